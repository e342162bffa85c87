/**
 * State shared by all requests of one HTTP server: the interfaces to the node, the limits, and a
 * few counters such as the next request id and the bytes of request bodies.
 */

import type { ClusterRequests } from '../../cluster/admin-requests.ts'
import type { UserAdmin } from '../../cluster/topology/users.ts'
import type { Clock, Logger } from '../../env.ts'
import type { BucketAdmin, DataRequests } from '../../replication/requests.ts'
import type { Admission } from '../admission.ts'
import type { ClientCounters } from '../client-counters.ts'
import { withJsonCollections } from '../json-collections.ts'
import type { ListQueue } from '../list-queue.ts'
import type { Listener } from '../listener.ts'
import type { Scheduler } from '../scheduler.ts'
import type { HealthSource, RequestServices, ServerLimits } from '../services.ts'
import { BudgetQueue } from './budget-queue.ts'
import { HttpCredentials } from './credentials.ts'
import { HostList } from './host-list.ts'
import { WatchEvents } from './watch-events.ts'

/** A body that has arrived only in part. */
export type ArrivingBody = {
  readonly sinceMs: number
  readonly bytesIn: () => number
  /** Refuses the request, which releases its memory. */
  readonly giveWay: () => void
}

/**
 * If memory for bodies is short, bodies slower than this rate are refused. The grace period
 * protects new ones.
 */
const bodyBytesPerMsMin = 64
const bodyGraceMs = 1000

export type HttpContextOptions = RequestServices & {
  /**
   * Prefix of all request ids: short visible ASCII, different for each thread and each start of a
   * node.
   */
  readonly requestIdPrefix: string
}

/** The shared state of one server's requests. */
export class HttpContext {
  readonly health: HealthSource
  readonly status: RequestServices['status']
  readonly metrics: () => Promise<string>
  readonly setDevLink: RequestServices['setDevLink']
  readonly version: string
  readonly nodeId: string
  readonly hosts: HostList
  readonly authenticator: RequestServices['authenticator']
  readonly credentials: HttpCredentials
  readonly router: DataRequests
  readonly lists: ListQueue
  readonly watchers: RequestServices['watchers']
  readonly watchEvents: WatchEvents
  readonly buckets: BucketAdmin
  readonly users: UserAdmin
  readonly cluster: ClusterRequests | undefined
  readonly clock: Clock
  readonly listener: Listener
  readonly limits: ServerLimits
  readonly counters: ClientCounters
  readonly logger: Logger | undefined
  /** Lists and batches that run, or wait for memory. */
  readonly budgetQueue: BudgetQueue
  readonly scheduler: Scheduler
  readonly admission: Admission
  /** Moving average of the bytes returned per read in a batch. */
  batchReadBytes = 0
  /** A request id is this prefix and a decimal number. */
  readonly requestIdPrefix: string
  /** The header line of a request id, up to that number. */
  readonly requestIdLineStart: Buffer
  /** The number in the latest request id. */
  requests = 0
  /** Whether a client has requested a key. */
  hasServedKeys = false
  /** Bodies that can be refused to free memory. */
  readonly arriving = new Set<ArrivingBody>()

  constructor(options: HttpContextOptions, listener: Listener) {
    this.listener = listener
    this.health = options.health
    this.status = options.status
    this.metrics = options.metrics
    this.setDevLink = options.setDevLink
    this.version = options.version
    this.nodeId = options.nodeId
    this.hosts = new HostList(options.allowedHosts)
    this.authenticator = options.authenticator
    this.credentials = new HttpCredentials(options.authenticator)
    this.router = withJsonCollections(options.router)
    this.lists = options.lists
    this.watchers = options.watchers
    this.watchEvents = new WatchEvents(options.admission.responses)
    this.buckets = options.buckets
    this.users = options.users
    this.cluster = options.cluster
    this.clock = options.clock
    this.limits = options.limits
    this.counters = options.counters
    this.logger = options.logger
    this.budgetQueue = new BudgetQueue(options.limits.pendingResponseBytesMax, options.admission.requests)
    this.scheduler = options.scheduler
    this.admission = options.admission
    this.requestIdPrefix = options.requestIdPrefix
    this.requestIdLineStart = Buffer.from(`Sunwise-Request-Id: ${options.requestIdPrefix}`)
  }

  /**
   * Returns whether a user may reserve `bytes` more for a body that has `ownBytes`. If necessary,
   * refuses bodies that arrive too slowly.
   */
  hasBodyCapacity(user: string, bytes: number, ownBytes: number): boolean {
    const { bodies } = this.admission
    if (bodies.fits(user, bytes)) return true
    this.#dismissSlowBodies()
    return ownBytes + bytes <= bodies.max && bodies.admits(user, bytes, ownBytes)
  }

  #dismissSlowBodies(): void {
    const nowMs = this.clock.monotonicMs()
    for (const body of this.arriving) {
      if (body.bytesIn() < (nowMs - body.sinceMs - bodyGraceMs) * bodyBytesPerMsMin) body.giveWay()
    }
  }
}

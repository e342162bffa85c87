/**
 * State shared by all requests of one HTTP server: the interfaces to the node, the limits, and a
 * few counters such as the next request id and the bytes of request bodies.
 *
 * A "batch" in this file is a client's request with many operations (batch-route.ts), not a batch
 * of frames between nodes. A budget (shared-budget.ts) gives each user a share of a limit. Its
 * `fits` checks that share. Its `admits` also lets a user that holds nothing else exceed the share,
 * because a request that is larger than the share could otherwise never run.
 */

import type { Clock } from '../../env.ts'
import type { BucketAdmin, DataRequests } from '../../model/requests.ts'
import { type Admission, mayPipeline } from '../admission.ts'
import type { ClientCounters } from '../client-counters.ts'
import { FairQueue, type Resources } from '../fair-queue.ts'
import { withJsonCollections } from '../json-collections.ts'
import type { Listener } from '../listener.ts'
import type { Scheduler } from '../scheduler.ts'
import type { HealthSource, RequestServices, ServerLimits } from '../services.ts'
import { SharedBudget } from '../shared-budget.ts'
import { HttpCredentials } from './parsing/credentials.ts'
import { HostList } from './parsing/host-list.ts'
import { WatchEvents } from './responses/watch-events.ts'

/** A body that has arrived only in part. */
export type ArrivingBody = {
  /** For how long the server has been ready to read it. */
  readonly readingMs: (nowMs: number) => number
  readonly bytesIn: () => number
  /** Refuses the request, which releases its memory. */
  readonly giveWay: () => void
}

/**
 * If memory for bodies is short, bodies that arrive more slowly than this are refused. Otherwise a
 * few slow uploads could hold all of that memory. The first `bodyGraceMs` of a body do not count.
 */
const bodyBytesPerMsMin = 64
const bodyGraceMs = 1000

/** Memory of a list or a batch besides what it reads. */
const bulkRequestBytes = 1024

export type HttpContextOptions = RequestServices & {
  /** Prefix of all request ids: short visible ASCII, different for each thread and each start of a node. */
  readonly requestIdPrefix: string
}

/** The shared state of one server's requests. */
export class HttpContext {
  /**
   * All services of the thread. Those that requests for keys need are repeated as fields below. The
   * router is omitted, because requests must use `router`, which wraps it (json-collections.ts).
   */
  readonly services: Omit<RequestServices, 'router'>
  readonly health: HealthSource
  readonly hosts: HostList
  readonly credentials: HttpCredentials
  readonly router: DataRequests
  readonly watchEvents: WatchEvents
  readonly buckets: BucketAdmin
  readonly clock: Clock
  readonly listener: Listener
  readonly limits: ServerLimits
  readonly counters: ClientCounters
  /** Lists and batches that run, or wait for their `bulkResources`. */
  readonly bulkQueue = new FairQueue()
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
  /** Whether a client has requested a key. That ends the warm-up (start.ts). */
  hasServedKeys = false
  /** The bodies that are still arriving. Slow ones are refused when memory is short. */
  readonly arriving = new Set<ArrivingBody>()
  /**
   * Memory of the running lists and batches. Finished responses that a client has not received yet
   * count in `Admission.responses`, so a slow client blocks no request in `bulkQueue`. Only the
   * results of a request that also writes wait here for that budget, because they cannot be read
   * again.
   */
  readonly bulkMemory: SharedBudget
  #bodiesCheckedAtMs = Number.NEGATIVE_INFINITY

  constructor(options: HttpContextOptions, listener: Listener) {
    this.services = options
    this.listener = listener
    this.health = options.health
    this.hosts = new HostList(options.allowedHosts)
    this.credentials = new HttpCredentials(options.authenticator)
    this.router = withJsonCollections(options.router)
    this.watchEvents = new WatchEvents(options.admission.responses)
    this.buckets = options.buckets
    this.clock = options.clock
    this.limits = options.limits
    this.counters = options.counters
    this.bulkMemory = new SharedBudget(options.limits.pendingResponseBytesMax)
    this.scheduler = options.scheduler
    this.admission = options.admission
    this.requestIdPrefix = options.requestIdPrefix
    this.requestIdLineStart = Buffer.from(`Sunwise-Request-Id: ${options.requestIdPrefix}`)
  }

  /**
   * Returns what a list or a batch reserves before it reads anything. Each can be large, so a few
   * at once could exhaust the node's memory. One request of a user is always allowed, whatever its
   * size.
   */
  bulkResources(user: string, readBytes: number, operations: number): Resources {
    const memory = this.bulkMemory
    const { requests } = this.admission
    const bytes = readBytes + bulkRequestBytes
    return {
      tryReserve() {
        // `hasOperations` says that the thread has capacity for `operations` more. A user with no
        // running list or batch is exempt from that limit. Requests for single keys may have used
        // it up, and `bulkQueue` does not retry when they end, so this request would wait in vain.
        const hasOperations = memory.heldBy(user) === 0 || mayPipeline(requests, user, operations)
        if (!hasOperations || !memory.admits(user, bytes)) return false
        memory.reserve(user, bytes)
        requests.reserve(user, operations)
        return true
      },
      release() {
        memory.release(user, bytes)
        requests.release(user, operations)
      },
    }
  }

  /** Call this while a body waits for memory. */
  refuseSlowBodies(): void {
    const nowMs = this.clock.monotonicMs()
    // Thousands of waiting connections may call this at once.
    if (nowMs - this.#bodiesCheckedAtMs < bodyGraceMs / 10) return
    this.#bodiesCheckedAtMs = nowMs
    for (const body of this.arriving) {
      if (body.bytesIn() < (body.readingMs(nowMs) - bodyGraceMs) * bodyBytesPerMsMin) body.giveWay()
    }
  }
}

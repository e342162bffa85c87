/**
 * A server with its connections and its health. Decides which connection carries a request.
 *
 * Responses come in the order of the requests, so a slow request delays all that follow it.
 * Therefore gets share connections only with gets, and puts and deletes only with each other. Every
 * other request has a connection to itself, and so has a large value. A transaction that only
 * checks keys and gets one, a **snapshot**, counts as a get while such values are small. A connection
 * whose oldest request is late takes no new ones. Neither reads nor the other requests can take all
 * connections.
 *
 * While a node hangs, so do all requests with `w: 'all'`, and others must not queue behind them. So
 * each **group**, which is a bucket and a level, prefers connections of its own, and no group that
 * can pipeline takes more than half of all connections.
 *
 * After a request was given up in silence, the connections that were silent for as long are
 * suspect. They take no new requests until they receive something, and the idle ones are closed.
 *
 * Writes that cannot be repeated have their own connections, so that a connection with repeatable
 * writes can be reset at any time without failing a call.
 *
 * Proxies serve the requests of a connection one by one. So connections are shared only after the
 * server has said that it runs them concurrently, in headers that proxies remove.
 */

import { LinkedList } from '../base/collections/linked-list.ts'
import { SunwiseError } from '../base/errors.ts'
import { partitionOfKey } from '../model/slots.ts'
import { performance, setImmediate } from '../os/real-time.ts'
import type { HttpCall, LatencyClass } from './call.ts'
import { Circuit } from './circuit.ts'
import {
  authorityOf,
  authorizationOf,
  type Credentials,
  checkEncrypted,
  type Environment,
  isInsecure,
  withoutSecrets,
} from './credentials.ts'
import { type Attempt, HttpConnection, pipelinedBodyBytesMax, type Target, type Tunnel } from './http-connection.ts'
import { Liveness } from './liveness.ts'
import type { HttpResponse } from './response-parser.ts'

/** A request is late after `least` ms plus `factor` times the usual duration, or after `most` ms. */
const lateMs = { least: 50, factor: 3, most: 1000 } as const
/**
 * Maximum requests, and size of their bodies, that wait for responses on one connection. The server
 * starts this many at once. Further ones would wait there, before their time limit begins.
 */
const pipelineMax = { requests: 256, bytes: 256 * 1024 } as const
/** Maximum connections of one pool until it is known whether the server pipelines. */
const firstConnectionsMax = 2
/** Further groups share the connections of others, because each connection costs system calls. */
const separateGroupsMax = 4
/** A connection that was idle for longer is not used, because the server may be closing it. */
const idleMsMax = 25_000
/** Time for which a server is believed to lack a quorum. The next request then finds out again. */
const noQuorumMs = 1000
/** Time after a large response to a snapshot in which snapshots share no connection. */
const largeSnapshotsMs = 10_000

/** The pool for one kind of request, with the requests that wait for a connection. */
class Pool {
  readonly queue = new LinkedList<Attempt>()
  usualMs = 0
  readonly isPipelined: boolean
  readonly isForGets: boolean

  constructor(requests: 'gets' | 'others', connections: 'pipelined' | 'exclusive') {
    this.isPipelined = connections === 'pipelined'
    this.isForGets = requests === 'gets'
  }
}

export class Endpoint {
  /** Scheme, host, port and the path prefix of a proxy. */
  readonly origin: string
  /** Only scheme, host and port, because the path of a proxy may be a secret. */
  readonly tracedOrigin: string
  readonly circuit = new Circuit(Math.random)
  readonly liveness = new Liveness()
  /** When a request of each class last succeeded here. */
  readonly progressAtMs: Record<LatencyClass, number> = { get: 0, write: 0, batch: 0, list: 0 }
  /** Id of the node at this endpoint, once it is known. */
  nodeId: string | undefined = undefined
  /** Its site, once it is known and if the cluster has several. */
  site: string | undefined = undefined
  /** Whether it belongs to another store than the client's (store-choice.ts). */
  isForeign = false
  /** Whether it has lately been much slower than the others (stragglers.ts). */
  isStraggling = false
  /** Whether the server keeps connections open. If so, a response that closes one means that the server is stopping. */
  keepsConnections = false
  /** Requests that the server runs concurrently on one connection. Undefined until it was asked. */
  depth: number | undefined = undefined
  /** When the server is asked for `depth` again. */
  depthDueAtMs = 0
  /** Whether that includes transactions that only read. */
  #pipelinesSnapshots = false
  #largeSnapshotsUntilMs = 0
  /** Until when the server is believed to lack a quorum, and for which partitions. Undefined means all. */
  #noQuorumUntilMs = 0
  #noQuorumIn: ReadonlySet<unknown> | undefined
  readonly #target: Target
  readonly #readCredentials: () => { readonly commonLines: string; readonly ca: string | undefined }
  #ca: string | undefined
  #credentialsReadMs = 0
  #credentialsChangedMs = 0
  readonly #connectionsMax: number
  /** Maximum connections for gets, and for all other requests together. */
  readonly #connectionsOfKindMax: number
  readonly #connectionsOfGroupMax: number
  #connections: HttpConnection[] = []
  readonly #gets = new Pool('gets', 'pipelined')
  readonly #repeatedGets = new Pool('gets', 'exclusive')
  readonly #writes = new Pool('others', 'pipelined')
  readonly #others = new Pool('others', 'exclusive')
  readonly #pools = [this.#gets, this.#repeatedGets, this.#writes, this.#others]
  /** The pool that is served first. This index rotates, so that no pool starves. */
  #firstPool = 0
  #isScheduled = false
  /** A connection that has received nothing after this time is suspect. */
  #silentSinceMs = Number.NEGATIVE_INFINITY

  /**
   * @throws SunwiseError `BAD_CONFIG` if `address` is not an http or https URL, has a query or a
   *   fragment, or the credentials are invalid or would cross the network in clear
   */
  constructor(
    address: string | URL,
    connectionsMax: number,
    credentials: Credentials,
    environment: Environment,
    tunnel?: Tunnel,
  ) {
    const url = URL.parse(String(address))
    const shown = withoutSecrets(String(address))
    if (url === null || !/^https?:$/.test(url.protocol)) {
      throw new SunwiseError('BAD_CONFIG', `The endpoint ${shown} is not an http or https URL`)
    }
    if (url.search !== '' || url.hash !== '') {
      throw new SunwiseError('BAD_CONFIG', `The endpoint ${shown} has a query or a fragment; leave it out`)
    }
    this.#readCredentials = () => {
      const authorization = authorizationOf(url, credentials, environment)
      if (!isInsecure(credentials, environment) && authorization !== undefined) checkEncrypted(url)
      const commonLines = ` HTTP/1.1\r\nhost: ${url.host}\r\n${authorization ? `authorization: ${authorization}\r\n` : ''}`
      return { commonLines, ca: authorityOf(url, credentials, environment) }
    }
    const { commonLines, ca } = this.#readCredentials()
    this.#ca = ca
    const isSecure = url.protocol === 'https:'
    const pathPrefix = url.pathname.replace(/\/+$/, '')
    this.origin = tunnel?.name ?? url.origin + pathPrefix
    this.tracedOrigin = url.origin
    this.#connectionsMax = connectionsMax
    this.#connectionsOfKindMax = Math.max(1, connectionsMax - Math.ceil(connectionsMax / 8))
    this.#connectionsOfGroupMax = Math.max(separateGroupsMax, Math.ceil(connectionsMax / 2))
    this.#target = {
      origin: this.origin,
      host: url.hostname.replace(/^\[|\]$/g, ''),
      port: Number(url.port || (isSecure ? 443 : 80)),
      secureContext: isSecure ? secureContextOf(ca) : undefined,
      tunnel,
      pathPrefix,
      commonLines,
    }
  }

  /**
   * Reads the files with the token, the password and the authority again, after an attempt from
   * `attemptMs` was refused. Returns whether they have changed since that attempt.
   */
  renewCredentials(attemptMs: number): boolean {
    // Attempts that fail together share one read.
    if (attemptMs >= this.#credentialsReadMs) {
      this.#credentialsReadMs = performance.now()
      try {
        const { commonLines, ca } = this.#readCredentials()
        if (ca !== this.#ca) this.#target.secureContext = secureContextOf(ca)
        if (ca !== this.#ca || commonLines !== this.#target.commonLines)
          this.#credentialsChangedMs = this.#credentialsReadMs
        this.#target.commonLines = commonLines
        this.#ca = ca
      } catch {
        // A file may be missing or empty while it is replaced. The caller reports the refusal.
      }
    }
    return attemptMs < this.#credentialsChangedMs
  }

  /** Sends a request at the end of this event loop iteration, or when a connection is free. */
  send(attempt: Attempt): void {
    const { isProbe, isPipelined, isRead, body } = attempt.call
    if (isProbe) this.#sendProbe(attempt)
    else if (isPipelined !== true || (body !== undefined && body.length > pipelinedBodyBytesMax))
      this.#enqueue(attempt, this.#others)
    else if (isSnapshot(attempt.call) && !this.#mayShareSnapshots) this.#enqueue(attempt, this.#others)
    else this.#enqueue(attempt, isRead ? this.#gets : this.#writes)
  }

  get #mayShareSnapshots(): boolean {
    return this.#pipelinesSnapshots && performance.now() >= this.#largeSnapshotsUntilMs
  }

  /**
   * Say 200 pipelined snapshots each read 1 MB. Most would be late and be sent again, and the server
   * would encode both responses until their time ran out. So after the first large response, a reset
   * makes the server drop the others, and each is sent again on a connection of its own.
   */
  learnSize(call: HttpCall, { body }: HttpResponse, nowMs: number): void {
    if (body.length <= pipelinedBodyBytesMax || !isSnapshot(call)) return
    this.#largeSnapshotsUntilMs = nowMs + largeSnapshotsMs
    for (const connection of this.#connections)
      if (connection.pool === this.#gets && connection.bodyBytes > 0) connection.reset()
  }

  /** Repeats a get that waited behind a late request. It gets its own connection, where nothing can block it. */
  resendBlockedGet(attempt: Attempt): void {
    this.#enqueue(attempt, this.#repeatedGets)
  }

  #enqueue(attempt: Attempt, pool: Pool): void {
    attempt.queue = pool.queue
    pool.queue.push(attempt)
    this.#schedule()
  }

  /** Uses a connection outside the pools, because theirs may all be busy or dead. */
  #sendProbe(attempt: Attempt): void {
    const connection: HttpConnection = new HttpConnection(this.#target, performance.now(), () => {
      if (connection.size === 0) connection.close()
    })
    connection.pool = { usualMs: 0 }
    connection.add(attempt)
  }

  /**
   * Learns from the response to `/readyz` whether the server pipelines. A proxy removes
   * `Keep-Alive` (nginx) or `Connection` (haproxy). Undefined means that there was no response.
   */
  learnDepth(response: HttpResponse | undefined): void {
    if (response === undefined) this.depth ??= 1
    else {
      const keepAlive = response.header('keep-alive') ?? ''
      const offered = /\bpipeline=([1-9]\d*)/.exec(keepAlive)?.[1] ?? 1
      this.#pipelinesSnapshots = keepAlive.includes('snapshots=1')
      this.depth = response.header('connection') === 'keep-alive' ? Math.min(pipelineMax.requests, Number(offered)) : 1
    }
    this.#schedule()
  }

  /**
   * Reports the gets that wait behind late requests. Closes late connections without callers, and
   * connections with an abandoned write, which the server must not start any more.
   */
  checkConnections(nowMs: number): void {
    for (const connection of this.#connections) {
      if (!isLate(connection, nowMs)) continue
      if (!connection.isAwaited) connection.close()
      else if (connection.pool === this.#writes && connection.needsReset(nowMs)) connection.reset()
      else if (connection.pool === this.#gets) this.#reportBlockedGets(connection, nowMs)
    }
  }

  /** Reports only as many gets as can have a connection at once. The others keep their place. */
  #reportBlockedGets(connection: HttpConnection, nowMs: number): void {
    const busy = this.#connections.filter(({ isClosed, size }) => !isClosed && size > 0)
    const busyWithGets = busy.filter(({ pool }) => (pool as Pool).isForGets)
    const free = Math.min(this.#connectionsMax - busy.length, this.#connectionsOfKindMax - busyWithGets.length)
    // If the gets of a group hang everywhere, they must leave connections for the others.
    const ofGroup = busy.filter(({ group }) => group === connection.group).length
    const freeInGroup = this.#connectionsOfGroupMax - ofGroup
    const { queue } = this.#repeatedGets
    for (let attempt = connection.oldest?.next; attempt !== undefined && queue.size < free; attempt = attempt.next) {
      if (attempt.isCancelled || (attempt.call.group === connection.group && queue.size >= freeInGroup)) continue
      attempt.blocked(nowMs)
    }
  }

  /** Call this when a request is given up whose connection has received nothing after `sinceMs`. */
  suspectSilence(sinceMs: number, nowMs: number): void {
    if (nowMs - sinceMs >= lateMs.least) this.#silentSinceMs = Math.max(this.#silentSinceMs, sinceMs)
  }

  #isSuspect(connection: HttpConnection): boolean {
    return connection.usedAtMs <= this.#silentSinceMs
  }

  /** Call this when the server has shown that it lacks a quorum. `partitions` is its list of them, if any. */
  recordNoQuorum(partitions: unknown, nowMs: number): void {
    this.#noQuorumUntilMs = nowMs + noQuorumMs
    this.#noQuorumIn = Array.isArray(partitions) ? new Set(partitions) : undefined
  }

  /** Whether the server is believed to lack a quorum: for the key of `call` if it has only one, else for any. */
  lacksQuorum(nowMs: number, call?: HttpCall): boolean {
    if (nowMs >= this.#noQuorumUntilMs) return false
    return !call?.isPipelined || call.key === undefined || this.#noQuorumIn?.has(partitionOfKey(call.key)) !== false
  }

  /** Whether the server is healthy, and has finished a request since `sinceMs` or has none to finish. */
  mayBeFasterSince(sinceMs: number): boolean {
    if (this.circuit.isOpen) return false
    if (Object.values(this.progressAtMs).some((atMs) => atMs > sinceMs)) return true
    return !this.#connections.some(({ isClosed, isAwaited }) => !isClosed && isAwaited)
  }

  /** Closes all connections. The caller must have cancelled all attempts. */
  close(): void {
    for (const connection of this.#connections) connection.close()
  }

  readonly #schedule = (): void => {
    if (this.#isScheduled) return
    for (const pool of this.#pools) this.#isScheduled ||= pool.queue.size > 0
    if (this.#isScheduled) setImmediate(this.#dispatch)
  }

  readonly #dispatch = (): void => {
    this.#isScheduled = false
    const nowMs = performance.now()
    const pools = this.#pools
    // Each pool fills one connection per turn, until no pool makes progress.
    for (let turn = this.#firstPool, idleTurns = 0; idleTurns < pools.length; turn = (turn + 1) % pools.length) {
      if (this.#fillConnection(pools[turn]!, nowMs)) {
        idleTurns = 0
        this.#firstPool = (turn + 1) % pools.length
      } else idleTurns++
    }
    for (const connection of this.#connections) connection.flush(nowMs)
  }

  /** Moves the first waiting requests of a pool to one connection. Returns whether any moved. */
  #fillConnection(pool: Pool, nowMs: number): boolean {
    const { queue } = pool
    if (queue.first === undefined) return false
    const { group } = queue.first.call
    const depth = pool.isPipelined ? (this.depth ?? 1) : 1
    let connection = depth === 1 ? undefined : this.#sharedConnection(pool, group, depth, nowMs)
    for (
      let attempt: Attempt | undefined = queue.first;
      attempt !== undefined && attempt.call.group === group;
      attempt = queue.first
    ) {
      if (connection !== undefined && isFull(connection, depth)) break
      if (!attempt.mayUse(connection)) continue
      connection ??= this.#freeConnection(pool, nowMs)
      if (connection === undefined) return false
      queue.remove(attempt)
      attempt.queue = undefined
      connection.add(attempt)
    }
    return true
  }

  /** Returns a busy connection of the pool for a request of `group`, or undefined if it should have another. */
  #sharedConnection(pool: Pool, group: string | undefined, depth: number, nowMs: number): HttpConnection | undefined {
    let others = 0
    let ownLate: HttpConnection | undefined
    let ofOther: HttpConnection | undefined
    for (const connection of this.#connections) {
      if (!this.#mayShare(connection, pool, depth)) continue
      const isOwn = connection.group === group
      if (isLate(connection, nowMs)) {
        if (isOwn) ownLate = connection
      } else if (isOwn) return connection
      else if (others++ === 0) ofOther = connection
    }
    if (ownLate !== undefined && this.#isGroupAtLimit(pool, group, nowMs)) return ownLate
    return others >= separateGroupsMax || this.#isExhausted(pool) ? ofOther : undefined
  }

  /** Whether a connection is busy with requests of `pool`, and can take another one. */
  #mayShare(connection: HttpConnection, pool: Pool, depth: number): boolean {
    if (connection.size === 0 || connection.pool !== pool || isFull(connection, depth)) return false
    return !connection.hasAbandonedWrite && !this.#isSuspect(connection)
  }

  /** Whether a group has as many busy connections as it may have. */
  #isGroupAtLimit(pool: Pool, group: string | undefined, nowMs: number): boolean {
    let ofGroup = 0
    for (const connection of this.#connections) {
      if (connection.size === 0 || connection.group !== group) continue
      // Gets that are served promptly are no reason to send a write behind a late one.
      if (isOfKind(connection, pool) || isLate(connection, nowMs)) ofGroup++
    }
    return ofGroup >= this.#connectionsOfGroupMax
  }

  /** Whether all connections that `pool` may use are busy. */
  #isExhausted(pool: Pool): boolean {
    let busy = 0
    let ofKind = 0
    for (const connection of this.#connections) {
      if (connection.size === 0) continue
      busy++
      if (isOfKind(connection, pool)) ofKind++
    }
    return busy >= this.#connectionsMax || ofKind >= this.#connectionsOfKindMax
  }

  /** Returns an idle or a new connection, or undefined if the pool may not have another one. */
  #freeConnection(pool: Pool, nowMs: number): HttpConnection | undefined {
    let idle: HttpConnection | undefined
    let open = 0
    let ofPool = 0
    let ofKind = 0
    for (const connection of this.#connections) {
      const isStale = nowMs - connection.usedAtMs > idleMsMax || this.#isSuspect(connection)
      if (connection.size === 0 && isStale) connection.close()
      if (connection.isClosed) continue
      open++
      if (connection.size === 0) {
        // The server is fastest if the requests of a connection resemble each other.
        if (idle === undefined || (idle.pool !== pool && connection.pool === pool)) idle = connection
        continue
      }
      if (connection.pool === pool) ofPool++
      if (isOfKind(connection, pool)) ofKind++
    }
    if (open < this.#connections.length) this.#connections = this.#connections.filter(({ isClosed }) => !isClosed)
    if (ofKind >= this.#connectionsOfKindMax) return undefined
    if (this.depth === undefined && pool.isPipelined && ofPool >= firstConnectionsMax) return undefined
    if (idle === undefined) {
      if (open >= this.#connectionsMax) return undefined
      idle = new HttpConnection(this.#target, nowMs, this.#schedule)
      this.#connections.push(idle)
    }
    idle.pool = pool
    return idle
  }
}

function secureContextOf(ca: string | undefined): Target['secureContext'] {
  return process.getBuiltinModule('node:tls').createSecureContext({ ca })
}

function isSnapshot({ isPipelined, isRead, body }: HttpCall): boolean {
  return isPipelined === true && isRead && body !== undefined
}

/** Whether a connection and a pool are both for gets, or both for other requests. */
function isOfKind(connection: HttpConnection, pool: Pool): boolean {
  return (connection.pool as Pool).isForGets === pool.isForGets
}

function isFull(connection: HttpConnection, depth: number): boolean {
  return connection.size >= depth || connection.bodyBytes >= pipelineMax.bytes
}

function isLate(connection: HttpConnection, nowMs: number): boolean {
  if (connection.isConnecting) return nowMs - connection.openedAtMs > lateMs.most
  const { oldest, pool } = connection
  if (oldest === undefined) return false
  return nowMs - oldest.sentAtMs > Math.min(lateMs.most, lateMs.least + lateMs.factor * pool!.usualMs)
}

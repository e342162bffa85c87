/**
 * Runs requests on a quorum of their key's replicas (Dynamo, DeCandia et al., SOSP
 * 2007). Any node coordinates a read, but only a replica coordinates a put or delete:
 *
 * put    A replica gets the request (forwards.ts), applies it to its own shard and sends the result
 *        to the other replicas. W acks complete it (quorum-write.ts).
 * get    One replica returns the version set, others return digests. Differences are merged and
 *        repaired. R equal replicas complete it (quorum-read.ts).
 * list   See quorum-list.ts.
 *
 * Writes without a context or with a precondition always go to the first live replica. So
 * successive writers create no siblings. If that replica cannot take a write and did nothing, the
 * next one gets it.
 *
 * Has no thread of its own: the caller starts requests and drives them with `tick`.
 * Other components decide which nodes are alive and which own a key.
 */

import { ByteBudget } from '../../base/byte-budget.ts'
import { pooledCopyOf } from '../../base/byte-pool.ts'
import { type ErrorCode, SunwiseError } from '../../base/errors.ts'
import { plantedBug } from '../../base/planted-bug.ts'
import { SipHash } from '../../base/siphash.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { type Durability, Limits } from '../../config.ts'
import type { Clock, Random } from '../../env.ts'
import { ActorRegistry } from '../../versions/actor-registry.ts'
import type { ContextEntry } from '../../versions/context.ts'
import { encodeSet } from '../../versions/set-codec.ts'
import { checkValue, parseETags } from '../checks.ts'
import {
  checkLevel,
  isTransient,
  nodesOf,
  quorumNotMet,
  retryDelayMs,
  suspectWaitMs,
  tooLate,
  waitsForSuspects,
  wrongEpoch,
} from '../quorum.ts'
import type { ForwardMessage } from '../replica/peer-message.ts'
import type { HintSink } from '../replica/replica.ts'
import type { Coordinated } from '../replica/replica-server.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type {
  Bucket,
  Callback,
  ListOptions,
  QuorumLevel,
  ReadOptions,
  SessionTokens,
  WriteOptions,
} from '../requests.ts'
import { Forwards } from './forwards.ts'
import { type InspectedReplica, KeyInspector } from './key-inspector.ts'
import { type FoundPage, QuorumList } from './quorum-list.ts'
import { type Found, QuorumReads } from './quorum-read.ts'
import { QuorumWrites, type WriteRequest, type WriteResult } from './quorum-write.ts'
import { checkedContext } from './response-builder.ts'
import { OpenSession, sessionOf } from './sessions.ts'

export type QuorumsOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly random: Random
  readonly replicas: Pick<Replicas, 'of' | 'own' | 'remote'>
  readonly hints: HintSink
  /** Returns the current topology. */
  readonly routing: () => Routing
  /** 16 bytes that all nodes of the cluster share. */
  readonly clusterKey: Uint8Array
  /** Durability for buckets that do not set one. */
  readonly durability: Durability
  /**
   * Maximum bytes of keys, values and version sets of unfinished requests. Default:
   * `Limits.pendingBytesMax`.
   */
  readonly pendingBytesMax?: number
  /** Maximum number of lists in progress. Default: `Limits.listsPendingMax`. */
  readonly listsMax?: number
  /** Maximum bytes of a session token. Default: `Limits.sessionBytesMax`. */
  readonly sessionBytesMax?: number
  /** Returns whether this node may lack writes to a partition that one of `nodes` has. */
  readonly isBehind: (partition: number, nodes: readonly string[]) => boolean
  /**
   * Returns whether this node's wall clock is too far from the other nodes' clocks to compare
   * timestamps.
   */
  readonly isClockSkewed: () => boolean
}

/** Errors that concern a single replica. The next one may be able to take the write. */
const replicaErrors: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'TABLE_CORRUPT',
  'RESYNCING',
  'DISK_FAILED',
  'DISK_FULL',
  'STORE_FULL',
  'SHARD_UNAVAILABLE',
  'CLOCK_UNSURE',
  'VALUE_TOO_LARGE',
])

/**
 * The nodes that a request needs for its quorum. `groups` and `fallbacks` return the current nodes.
 */
type Reachable = {
  readonly groups: () => readonly (readonly string[])[]
  readonly fallbacks: () => readonly string[]
  readonly level: QuorumLevel
  readonly heldBytes: number
  readonly deadlineMs: number
}

/** A request that starts or is retried at `atMs`. It has had no effect yet. */
type Postponed = { readonly atMs: number; readonly heldBytes: number; readonly begin: () => void }

export class Quorums {
  readonly #options: QuorumsOptions
  readonly #mac: SipHash
  /** Resolves the actor indexes in returned version sets. */
  readonly actors = new ActorRegistry()
  readonly #budget: ByteBudget
  readonly #reads: QuorumReads
  readonly #writes: QuorumWrites
  readonly #forwards: Forwards
  readonly #lists: QuorumList
  readonly #inspector: KeyInspector
  #postponed: Postponed[] = []

  constructor(options: QuorumsOptions) {
    this.#options = options
    this.#mac = new SipHash(options.clusterKey)
    this.#budget = new ByteBudget(options.pendingBytesMax ?? Limits.pendingBytesMax)
    const common = {
      ...options,
      actors: this.actors,
      budget: this.#budget,
      refusal: (bytes: number) => this.#refusal(bytes),
    }
    this.#reads = new QuorumReads(common)
    this.#writes = new QuorumWrites({
      ...common,
      reads: this.#reads,
      contextOf: (bucket, key, token) => checkedContext(this.#mac, bucket.id, key, token),
    })
    this.#forwards = new Forwards(common)
    this.#inspector = new KeyInspector(common)
    this.#lists = new QuorumList(common)
  }

  /** Number of unfinished requests, including completed writes that still wait for replicas. */
  get pendingCount(): number {
    return this.#budget.requests + this.#lists.pendingCount
  }

  /** Bytes of keys, values and version sets that unfinished requests hold. */
  get pendingBytes(): number {
    return this.#budget.bytes
  }

  /** Reads a key. The caller must have validated the request, and must not modify `key`. */
  read(
    bucket: Bucket,
    key: Uint8Array,
    options: ReadOptions,
    session: OpenSession | undefined,
    done: Callback<Found>,
  ): void {
    const level = options.r ?? bucket.r
    const problem = this.#checkLevel(bucket, key, level, 'r')
    if (problem !== undefined) return done(problem, undefined)
    const deadlineMs = this.#deadline(options.timeoutMs)
    if (session === undefined) this.#read(bucket, key, level, deadlineMs, done)
    else this.#readSeen(bucket, key, level, deadlineMs, session, done)
  }

  /**
   * Reads a key for a session. The response includes all writes that the session saw, or what
   * replaced them. Otherwise it is SESSION_NOT_MET.
   */
  #readSeen(
    bucket: Bucket,
    key: Uint8Array,
    level: QuorumLevel,
    deadlineMs: number,
    session: OpenSession,
    done: Callback<Found>,
  ): void {
    const hash = session.hashOf(bucket, key)
    const need = session.requirementOf(bucket, key, hash, level)
    if (need instanceof SunwiseError) return done(need, undefined)
    const read: Callback<WriteResult> = (error, found) => {
      if (found !== undefined) {
        session.recordRead(bucket, key, hash, found)
        return done(undefined, found)
      }
      const isForSession = need.level !== level && error?.code === 'QUORUM_NOT_MET'
      const message = `${error?.message}: the session token no longer lists this key, so the read needs more replicas`
      const { extra = {} } = error ?? {}
      done(isForSession ? new SunwiseError('SESSION_NOT_MET', message, { extra }) : error, undefined)
    }
    this.#read(bucket, key, need.level, deadlineMs, read, need.dots)
  }

  /** Returns the session that the tokens describe, or BAD_SESSION. */
  openSession(tokens: SessionTokens): OpenSession | SunwiseError {
    const { routing, sessionBytesMax = Limits.sessionBytesMax } = this.#options
    const session = sessionOf(this.#mac, tokens, routing().epoch)
    if (session instanceof SunwiseError) return session
    return new OpenSession({ siphash: this.#mac, actors: this.actors, routing, bytesMax: sessionBytesMax }, session)
  }

  list(bucket: Bucket, options: ListOptions, done: Callback<FoundPage>): void {
    this.#lists.list(bucket, options, done)
  }

  /** Returns what each replica of a key has. */
  inspect(bucket: Bucket, key: Uint8Array, done: Callback<readonly InspectedReplica[]>): void {
    this.#inspector.inspect(bucket, key, Limits.timeoutMsDefault / 2, done)
  }

  /** Handles deadlines, retries and hedges. */
  tick(): void {
    this.#writes.tick()
    this.#reads.tick()
    this.#lists.tick()
    if (this.#postponed.length > 0) this.#startPostponed()
  }

  // Writes.

  /** Writes a key. The caller must have validated the request, and must not modify `key`. */
  write(
    operation: 'put' | 'delete',
    bucket: Bucket,
    key: Uint8Array,
    value: Uint8Array,
    options: WriteOptions,
    done: Callback<WriteResult>,
  ): void {
    const problem = this.#checkLevel(bucket, key, options.w ?? bucket.w, 'w')
    if (problem !== undefined) return done(problem, undefined)
    const request: WriteRequest = {
      operation,
      key,
      value: pooledCopyOf(value),
      contentType: options.contentType ?? '',
      context: options.context === undefined ? undefined : pooledCopyOf(options.context),
      ifMatch: parseETags(options.ifMatch),
      ifNoneMatch: options.ifNoneMatch === '*',
      ttlMs: options.ttlMs,
      expiresAtMs: options.expiresAtMs,
      durability: options.durability,
      sloppy: options.sloppy,
      level: options.w,
      r: options.r,
    }
    this.#routeWrite(bucket, request, this.#deadline(options.timeoutMs), [], done)
  }

  /**
   * Lets the first suitable node coordinate a write. If that node cannot take it and did nothing,
   * the next one gets it. Its table may be damaged, for example, or its shard may be restarting.
   * `failed` lists the nodes that could not take it.
   */
  #routeWrite(
    bucket: Bucket,
    request: WriteRequest,
    deadlineMs: number,
    failed: readonly string[],
    done: Callback<WriteResult>,
  ): void {
    const coordinator = this.#coordinatorOf(bucket, request, failed)
    if (coordinator instanceof SunwiseError) return done(coordinator, undefined)
    const tryNext = (error: SunwiseError): void => {
      const others = [...failed, coordinator]
      if (this.#coordinatorOf(bucket, request, others) instanceof SunwiseError) done(error, undefined)
      else this.#routeWrite(bucket, request, deadlineMs, others, done)
    }
    const responded: Callback<WriteResult> = (error, written) => {
      BUG: if (plantedBug === 'retries a write that may be applied' && error && replicaErrors.has(error.code))
        return tryNext(error)
      if (error === undefined || error.outcome !== 'none') return done(error, written)
      if (replicaErrors.has(error.code)) return tryNext(error)
      const again = (): void => {
        // Messages carry whole milliseconds.
        if (deadlineMs - this.#options.clock.monotonicMs() < 1) done(error, undefined)
        else this.#routeWrite(bucket, request, deadlineMs, failed, done)
      }
      if (!isTransient(error) || !this.#postpone(request.key.length + request.value.length, deadlineMs, again))
        done(error, undefined)
    }
    if (coordinator === this.#options.self) return this.#coordinate(bucket, request, deadlineMs, responded)
    const message = { ...request, bucketId: bucket.id }
    if (this.#forwards.send(coordinator, message, deadlineMs, responded)) return
    const unreached = `Cannot reach ${coordinator}, which holds the key`
    tryNext(new SunwiseError('QUORUM_NOT_MET', unreached, { outcome: 'none' }))
  }

  #coordinate(bucket: Bucket, request: WriteRequest, deadlineMs: number, done: Callback<WriteResult>): void {
    const partition = partitionOfKey(request.key)
    const writers = (): readonly (readonly string[])[] => this.#options.routing().writersOf(partition, bucket.n)
    const fallbacks = (): readonly string[] =>
      (request.sloppy ?? bucket.sloppy)
        ? this.#options.routing().fallbacksOf(partition, bucket.n, writers()[0]![0]!)
        : []
    const heldBytes = request.key.length + request.value.length
    this.#whenReachable({ groups: writers, fallbacks, level: request.level ?? bucket.w, heldBytes, deadlineMs }, () =>
      this.#writes.write(bucket, request, deadlineMs, done),
    )
  }

  #read(
    bucket: Bucket,
    key: Uint8Array,
    level: QuorumLevel,
    deadlineMs: number,
    done: Callback<WriteResult>,
    dots?: readonly ContextEntry[],
  ): void {
    const partition = partitionOfKey(key)
    const groups = (): readonly (readonly string[])[] => [this.#options.routing().readersOf(partition, bucket.n)]
    this.#whenReachable({ groups, fallbacks: () => [], level, heldBytes: key.length, deadlineMs }, () =>
      this.#reads.read(bucket, key, level, deadlineMs, done, dots && { dots }),
    )
  }

  /**
   * Begins a request. If too few replicas respond and others are only suspected, first waits up to
   * `suspectWaitMs` for them to respond.
   */
  #whenReachable(wanted: Reachable, begin: () => void, untilMs?: number): void {
    const { groups, fallbacks, level, heldBytes, deadlineMs } = wanted
    const routing = this.#options.routing()
    const areAllThere = groups().every((group) => group.every((node) => routing.isAlive(node)))
    if (areAllThere || !waitsForSuspects(groups(), level, fallbacks(), routing)) return begin()
    const endMs = untilMs ?? Math.min(deadlineMs, this.#options.clock.monotonicMs() + suspectWaitMs)
    if (!this.#postpone(heldBytes, endMs, () => this.#whenReachable(wanted, begin, endMs))) begin()
  }

  /**
   * Returns the node that applies a write first: this node if it may, otherwise the first live
   * replica that is not in `failed`. If there is none, this node may act as a fallback.
   */
  #coordinatorOf(bucket: Bucket, request: WriteRequest, failed: readonly string[]): string | SunwiseError {
    const { self } = this.#options
    const routing = this.#options.routing()
    const writers = nodesOf(routing.writersOf(partitionOfKey(request.key), bucket.n))
    const able = writers.filter((node) => routing.isAlive(node) && !failed.includes(node))
    const isConditional = request.ifMatch !== undefined || request.ifNoneMatch
    if (able.length === 0) {
      const mayFallBack = (request.sloppy ?? bucket.sloppy) && !isConditional && ![...writers, ...failed].includes(self)
      return mayFallBack ? self : quorumNotMet(1, 0, writers.length, 'none')
    }
    const mustBeFirst = request.context === undefined || isConditional
    return !mustBeFirst && able.includes(self) ? self : able[0]!
  }

  /**
   * Starts a request after `retryDelayMs`. By then the nodes may agree on who holds the key and who
   * is alive. Returns false if its deadline comes first, or if there is no capacity.
   */
  #postpone(heldBytes: number, deadlineMs: number, begin: () => void): boolean {
    const atMs = this.#options.clock.monotonicMs() + retryDelayMs
    if (atMs >= deadlineMs || this.#refusal(heldBytes) !== undefined) return false
    this.#budget.enter(heldBytes)
    this.#postponed.push({ atMs, heldBytes, begin })
    return true
  }

  #startPostponed(): void {
    const nowMs = this.#options.clock.monotonicMs()
    const due = this.#postponed.filter(({ atMs }) => atMs <= nowMs)
    this.#postponed = this.#postponed.filter(({ atMs }) => atMs > nowMs)
    for (const { heldBytes, begin } of due) {
      this.#budget.leave(heldBytes)
      begin()
    }
  }

  /**
   * Handles a request that another node received from its client. It is coordinated or refused
   * here, and never forwarded again.
   */
  coordinate(bucket: Bucket, message: ForwardMessage, ageMs: number, done: Callback<Coordinated>): void {
    const { key, timeoutMs } = message
    const respond: Callback<WriteResult> = (error, written) =>
      done(
        error,
        written && {
          set: encodeSet(written.set, this.actors),
          receipt: written.receipt,
          siblingIndex: written.siblingIndex ?? 0,
        },
      )
    if (ageMs >= timeoutMs) return respond(tooLate(), undefined)
    // This node may have a lower --value-max than the sender.
    const problem = checkValue(bucket, message.value)
    if (problem !== undefined) return respond(problem, undefined)
    const deadlineMs = this.#options.clock.monotonicMs() + timeoutMs - ageMs
    const writers = nodesOf(this.#options.routing().writersOf(partitionOfKey(key), bucket.n))
    if (!writers.includes(this.#options.self)) return respond(wrongEpoch(), undefined)
    this.#coordinate(bucket, message, deadlineMs, respond)
  }

  // Shared by reads and writes.

  /** Checks a level against the number of replicas that the key has now. */
  #checkLevel(bucket: Bucket, key: Uint8Array, level: QuorumLevel, name: 'r' | 'w'): SunwiseError | undefined {
    if (typeof level !== 'number') return undefined
    const routing = this.#options.routing()
    const partition = partitionOfKey(key)
    const groups = name === 'r' ? [routing.readersOf(partition, bucket.n)] : routing.writersOf(partition, bucket.n)
    const replicas = Math.min(...groups.map((group) => group.length))
    return checkLevel(level, bucket.n, replicas, name)
  }

  /**
   * Returns why a new request of this size is refused, or undefined. Requests in progress are never
   * refused, although they may grow, for example by the responses of replicas.
   */
  #refusal(bytes: number): SunwiseError | undefined {
    if (this.pendingCount >= Limits.pendingRequestsMax) {
      const message = `Cannot accept the request: ${Limits.pendingRequestsMax} requests are already in progress; try again`
      return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
    }
    const budget = this.#budget
    if (budget.admits(bytes)) return undefined
    const message = `Cannot accept the request: pending requests already use ${budget.bytes} of ${budget.bytesMax} bytes; try again`
    return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
  }

  #deadline(timeoutMs: number | undefined): number {
    return this.#options.clock.monotonicMs() + (timeoutMs ?? Limits.timeoutMsDefault)
  }
}

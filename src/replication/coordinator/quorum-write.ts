/**
 * Coordinates writes. This node applies a write to its own replica and sends the resulting version
 * set to all others. It responds when enough of them have the set. While a partition moves, the
 * level must be reached among both the old and the new replicas. If the topology changes meanwhile,
 * the response waits for the current replicas. Replicas that missed the write get a hint.
 *
 * informed   Versions that the write depends on are read from other replicas, if this node may lack
 *            them (prior-reads.ts).
 * applied    This node's shard has applied the write. Before this step, a failure has no effect.
 *            After it, the outcome can be unknown. If no replica responds and fallbacks are allowed,
 *            this node creates the version (fallback-versions.ts) and is a fallback itself.
 * responded  W replicas of each group have the write, or no further ack can come.
 * ended      No response is outstanding.
 *
 * Two nodes may create the same key at the same moment, since neither sees a value. So each replica
 * reports whether it already has another value. Such an ack does not count for a create
 * (`If-None-Match: *`). Any two quorums share a replica, which receives one of the creates second.
 * So at most one succeeds. The other deletes its value and fails as `partial`, because a client may
 * have read that value in the meantime.
 *
 * The outcome of a failure is exact: `none` only if nothing was sent or applied, `partial` if at
 * least one replica has the write.
 */

import type { ByteBudget } from '../../base/byte-budget.ts'
import { keptBytesOf } from '../../base/byte-pool.ts'
import { SunwiseError } from '../../base/errors.ts'
import { IntMap } from '../../base/int-map.ts'
import { plantedBug } from '../../base/planted-bug.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { type Durability, versionSetBytesMax } from '../../config.ts'
import type { Clock, Random } from '../../env.ts'
import { type ContextEntry, contextTimeOf } from '../../versions/context.ts'
import { encodeSet } from '../../versions/set-codec.ts'
import type { VersionSet } from '../../versions/version-set.ts'
import {
  acksNeeded,
  decodedSet,
  isTransient,
  lacksCapacity,
  nodesOf,
  quorumNotMet,
  type ReplicaRefusal,
  retryDelayMs,
  tooLate,
} from '../quorum.ts'
import type { ForwardMessage } from '../replica/peer-message.ts'
import { clientCall, type HintSink, type MergeResponse } from '../replica/replica.ts'
import type { Routing } from '../replica/routing.ts'
import type { Bucket, Callback, QuorumLevel, Receipt, ReceiptNode, WriteOptions } from '../requests.ts'
import { FallbackVersions, type FallbackWrite } from './fallback-versions.ts'
import { NodeMap } from './node-map.ts'
import { PriorReads, type PriorReadsOptions } from './prior-reads.ts'

export type QuorumWritesOptions = PriorReadsOptions & {
  readonly random: Random
  readonly hints: HintSink
  readonly budget: ByteBudget
  /** Returns why a request of this size is refused, or undefined if it is accepted. */
  readonly refusal: (bytes: number) => SunwiseError | undefined
  /**
   * Returns whether this node's wall clock is too far from the other nodes' clocks to compare
   * timestamps.
   */
  readonly isClockSkewed: () => boolean
}

/** The versions of the key after a write, and the consistency that the write achieved. */
export type WriteResult = {
  readonly set: VersionSet
  readonly receipt: Receipt
  /**
   * Position of the written version in the set (set-codec.ts: siblingIndexOf). Undefined or 0: it
   * has no siblings, or its position is unknown.
   */
  readonly siblingIndex?: number
}

/** A put or delete that was not applied yet, with everything that its coordinator needs. */
export type WriteRequest = Omit<
  ForwardMessage,
  'type' | 'requestId' | 'epoch' | 'minEpoch' | 'timeoutMs' | 'bucketId' | 'operation'
> & {
  readonly operation: 'put' | 'delete'
}

/** The options of a write, and the replicas of its key. */
type PreparedWrite = {
  readonly bucket: Bucket
  readonly key: Uint8Array
  readonly partition: number
  readonly durability: Durability
  readonly level: QuorumLevel
  readonly sloppy: boolean
  readonly deadlineMs: number
  /**
   * Whether the write must create the key. False for last-write-wins, which never leaves siblings.
   */
  readonly isCreate: boolean
  readonly groups: readonly (readonly string[])[]
  readonly epoch: number
}

/** A write that this node has applied, or created as a fallback. */
type WriteOperation = Omit<PreparedWrite, 'groups' | 'epoch' | 'key'> & {
  /** Set if this node created the version because no replica was reachable. */
  readonly fallbackWrite: FallbackWrite | undefined
  key: Uint8Array
  set: VersionSet
  /** Position of the written version in `set`. */
  readonly siblingIndex: number
  bytes: Uint8Array
  readonly heldBytes: number
  /**
   * Whether the bytes are still slices of larger blocks. A write that takes longer gets copies
   * (`keep`).
   */
  isPooled: boolean
  groups: readonly (readonly string[])[]
  epoch: number
  /** Nodes that have the write. */
  readonly acks: NodeMap<ReceiptNode>
  /** For a create: replicas that already had another value. */
  crossed: NodeMap<true> | undefined
  /**
   * Nodes that have not responded yet. For a fallback, the value is the replica that it replaces.
   */
  readonly waiting: NodeMap<string | undefined>
  /** Replicas that missed the write and need a hint. */
  readonly missed: NodeMap<true>
  /** Replicas for which a fallback has the write. */
  readonly covered: NodeMap<true>
  /** Fallbacks that refused the write. */
  readonly refusedFallbacks: NodeMap<true>
  /** Replicas that have no capacity for the write. */
  refusals: ReplicaRefusal[] | undefined
  /** A node failed and may have applied the write. */
  isOutcomeUnknown: boolean
  /**
   * When to resend the write, by node. These nodes refused it, because they did not yet agree on
   * who holds the key.
   */
  readonly resendAtMs: NodeMap<number>
  /**
   * When replicas that are still silent get a hint, in case this node stops before the deadline. A
   * create that conflicted with another one is deleted at this time.
   */
  hintAtMs: number
  /** Undefined after the write got a response. */
  done: Callback<WriteResult> | undefined
}

const noBytes = new Uint8Array(0)
/** A replica that is silent for this long gets a hint. */
const silentMs = 1000

export class QuorumWrites {
  readonly #options: QuorumWritesOptions
  readonly #writes = new IntMap<WriteOperation>()
  #lastId = 0
  readonly #prior: PriorReads
  readonly #fallbackVersions: FallbackVersions

  constructor(options: QuorumWritesOptions) {
    this.#options = options
    this.#prior = new PriorReads(options)
    this.#fallbackVersions = new FallbackVersions(options.clock, options.random, options.actors)
  }

  /** Handles deadlines, retries and hints. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const [id, operation] of this.#writes) {
      if (operation.deadlineMs <= nowMs) this.#expire(id, operation)
      else {
        if (operation.isPooled) keep(operation)
        if (operation.resendAtMs.size > 0) this.#resend(id, operation, nowMs)
        BUG: if (plantedBug === 'leaves no hint before the deadline') continue
        if (operation.hintAtMs > nowMs) continue
        if (operation.done === undefined) this.#hintSilent(operation)
        else if (operation.crossed !== undefined) this.#withdraw(operation)
      }
    }
  }

  /**
   * Coordinates a write. This node must be a replica of the key, unless no replica is reachable.
   * `done` is called once.
   */
  write(bucket: Bucket, request: WriteRequest, deadlineMs: number, done: Callback<WriteResult>): void {
    if (!this.#prior.areNeeded(bucket, request)) return this.#coordinate(bucket, request, deadlineMs, done)
    this.#prior.read(bucket, request, deadlineMs, (error) => {
      if (error === undefined) this.#coordinate(bucket, request, deadlineMs, done)
      else done(error, undefined)
    })
  }

  #coordinate(bucket: Bucket, request: WriteRequest, deadlineMs: number, done: Callback<WriteResult>): void {
    const { clock, isClockSkewed, refusal } = this.#options
    // The write may have waited in a queue or for other replicas, or this process was suspended.
    if (deadlineMs <= clock.monotonicMs()) return done(tooLate(), undefined)
    const routing = this.#options.routing()
    const { key } = request
    const groups = routing.writersOf(partitionOfKey(key), bucket.n)
    const sloppy = request.sloppy ?? bucket.sloppy
    const level = request.level ?? bucket.w
    const problem =
      refusal(key.length + request.value.length) ?? (sloppy ? undefined : unreachable(groups, level, routing))
    if (problem !== undefined) return done(problem, undefined)
    const context = this.#options.contextOf(bucket, key, request.context)
    if (context instanceof SunwiseError) return done(context, undefined)
    const expiresAtMs = expiryOf(request.operation, request, bucket, clock)
    if ((expiresAtMs !== 0 || bucket.conflict === 'lww') && isClockSkewed()) return done(clockUnsure(), undefined)
    const prepared = {
      bucket,
      key,
      partition: partitionOfKey(key),
      durability: request.durability ?? bucket.durability ?? this.#options.durability,
      level,
      sloppy,
      deadlineMs,
      isCreate: request.ifNoneMatch && bucket.conflict !== 'lww',
      groups,
      epoch: routing.epoch,
    }
    if (nodesOf(groups).includes(this.#options.self)) this.#apply(request, prepared, context, expiresAtMs, done)
    else this.#applyAsFallback(request, prepared, context, expiresAtMs, done)
  }

  /** Applies a write to this node's own replica, and sends the result to the others. */
  #apply(
    request: WriteRequest,
    prepared: PreparedWrite,
    context: readonly ContextEntry[] | undefined,
    expiresAtMs: number,
    done: Callback<WriteResult>,
  ): void {
    const { bucket, key, durability, groups, sloppy, deadlineMs } = prepared
    const { self, budget, actors } = this.#options
    const bytes = key.length + request.value.length
    if (!sloppy) this.#hintBefore(bucket, key, groups)
    budget.enter(bytes)
    this.#options.replicas.own.write(
      {
        isDelete: request.operation === 'delete',
        bucketId: bucket.id,
        versionSetBytesMax: versionSetBytesMax(bucket.valueBytesMax, bucket.n),
        lastWriteWins: bucket.conflict === 'lww',
        key,
        value: request.value,
        context,
        ifMatch: request.ifMatch,
        ifNoneMatch: request.ifNoneMatch,
        contentType: request.contentType,
        expiresAtMs,
        notBeforeMs: notBefore(request.context, bucket),
        durability,
      },
      clientCall(this.#options.clock, deadlineMs),
      (error, written) => {
        budget.leave(bytes)
        if (written === undefined) return done(error, undefined)
        const set = decodedSet(written.set, actors)
        if (set instanceof SunwiseError) return done(set, undefined)
        const acks = new NodeMap<ReceiptNode>()
        acks.set(self, { node: self, isFallback: false, isDurable: written.isDurable })
        this.#begin(prepared, set, written.siblingIndex, written.set, acks, done)
      },
    )
  }

  /**
   * Creates the version on this node, which is not a replica, because no replica is reachable. This
   * node and other fallbacks keep it for the replicas.
   */
  #applyAsFallback(
    request: WriteRequest,
    prepared: PreparedWrite,
    context: readonly ContextEntry[] | undefined,
    expiresAtMs: number,
    done: Callback<WriteResult>,
  ): void {
    const { bucket, partition, groups, level } = prepared
    const isConditional = request.ifMatch !== undefined || request.ifNoneMatch
    if (!prepared.sloppy || isConditional) {
      const replicas = nodesOf(groups).length
      return done(quorumNotMet(acksNeeded(level, replicas), 0, replicas, 'none'), undefined)
    }
    const tombstone = request.operation === 'delete'
    BUG: if (plantedBug === 'accepts a blind delete on a fallback' && tombstone) context ??= []
    if (tombstone && context === undefined && bucket.conflict !== 'lww') return done(deletesNothing(), undefined)
    // A context with a dot covers the client's own last write only by its dot, which has no effect
    // without a replica.
    if (tombstone && context?.some(({ isDot }) => isDot === true)) return done(deletesNothing(), undefined)
    const { contentType, value } = request
    const version = { tombstone, expiresAtMs, contentType, value }
    const made = this.#fallbackVersions.write(
      partition,
      bucket,
      prepared.key,
      context,
      version,
      notBefore(request.context, bucket),
    )
    if (made instanceof SunwiseError) return done(made, undefined)
    this.#begin(
      prepared,
      made.set,
      made.siblingIndex,
      encodeSet(made.set, this.#options.actors),
      new NodeMap(),
      done,
      made,
    )
  }

  /** Sends an applied write to all replicas that lack it. The nodes in `acks` already have it. */
  #begin(
    prepared: PreparedWrite,
    set: VersionSet,
    siblingIndex: number,
    bytes: Uint8Array,
    acks: NodeMap<ReceiptNode>,
    done: Callback<WriteResult>,
    fallbackWrite?: FallbackWrite,
  ): void {
    const { bucket, key, partition, durability, level, sloppy, deadlineMs, isCreate, groups, epoch } = prepared
    const operation: WriteOperation = {
      bucket,
      key,
      partition,
      durability,
      level,
      sloppy,
      deadlineMs,
      isCreate,
      groups,
      epoch,
      fallbackWrite,
      set,
      siblingIndex,
      bytes,
      heldBytes: key.length + bytes.length,
      isPooled: true,
      acks,
      crossed: undefined,
      waiting: new NodeMap(),
      missed: new NodeMap(),
      covered: new NodeMap(),
      refusedFallbacks: new NodeMap(),
      refusals: undefined,
      isOutcomeUnknown: false,
      resendAtMs: new NodeMap(),
      hintAtMs: this.#options.clock.monotonicMs() + silentMs,
      done,
    }
    this.#lastId = (this.#lastId + 1) | 0
    const id = this.#lastId
    this.#writes.set(id, operation)
    this.#options.budget.enter(operation.heldBytes)
    this.#spread(id, operation)
    this.#evaluate(id, operation)
  }

  /**
   * Stores hints for unreachable replicas before the write is applied. So the hints precede the
   * write in the shard's log, usually in the same group, and no crash can lose the hints but keep
   * the write. If fallbacks are allowed, they store the hints instead.
   */
  #hintBefore(bucket: Bucket, key: Uint8Array, groups: readonly (readonly string[])[]): void {
    BUG: if (plantedBug === 'stores hints only after the write') return
    const routing = this.#options.routing()
    for (const node of nodesOf(groups)) {
      if (node !== this.#options.self && !routing.isAlive(node)) this.#options.hints.missed(node, bucket.id, key)
    }
  }

  /** Sends a write to every replica that did not get it yet. */
  #spread(id: number, operation: WriteOperation): void {
    const routing = this.#options.routing()
    for (const node of nodesOf(operation.groups)) {
      if (operation.acks.has(node) || operation.waiting.has(node) || operation.missed.has(node)) continue
      if (routing.isAlive(node) && this.#sendWrite(id, operation, node, undefined)) {
        operation.waiting.set(node, undefined)
      } else this.#miss(id, operation, node)
    }
  }

  /** Sends a write to a replica or a fallback. Returns false if that fails at once. */
  #sendWrite(id: number, operation: WriteOperation, node: string, hintFor: string | undefined): boolean {
    const { replicas, clock } = this.#options
    const { partition, bucket, key, bytes: set, durability, deadlineMs } = operation
    const lastWriteWins = bucket.conflict === 'lww'
    const request = { partition, bucketId: bucket.id, key, set, lastWriteWins, durability, hintFor }
    let isSent: boolean | undefined
    replicas.of(node).merge(request, clientCall(clock, deadlineMs), (error, response) => {
      // A success needs a shard or a peer, so only a failure can come before `merge` returns.
      if (isSent === undefined) isSent = false
      else if (this.#writes.get(id) === operation) this.#receiveWritten(id, operation, node, error, response)
    })
    isSent ??= true
    return isSent
  }

  /** Notes that a replica needs a hint. If fallbacks are allowed, sends the write to one. */
  #miss(id: number, operation: WriteOperation, node: string): void {
    operation.missed.set(node, true)
    if (!operation.sloppy || operation.done === undefined) return
    const { acks, waiting, refusedFallbacks, partition, bucket } = operation
    const routing = this.#options.routing()
    for (const fallback of routing.fallbacksOf(partition, bucket.n, node)) {
      if (acks.has(fallback) || waiting.has(fallback) || refusedFallbacks.has(fallback)) continue
      if (!routing.isAlive(fallback) || !this.#sendWrite(id, operation, fallback, node)) continue
      waiting.set(fallback, node)
      return
    }
  }

  #receiveWritten(
    id: number,
    operation: WriteOperation,
    from: string,
    error?: SunwiseError,
    response?: MergeResponse,
  ): void {
    if (!operation.waiting.has(from)) return
    const hintFor = operation.waiting.get(from)
    if (hintFor === undefined && operation.done !== undefined && isTransient(error)) {
      // One of the nodes is an epoch behind, or does not keep the partition yet. They will soon
      // agree.
      operation.resendAtMs.set(from, this.#options.clock.monotonicMs() + retryDelayMs)
      return
    }
    operation.waiting.delete(from)
    BUG: if (plantedBug === 'counts a failure as an ack') error = undefined
    if (error !== undefined) {
      if (error.outcome !== 'none') operation.isOutcomeUnknown = true
      if (hintFor !== undefined) operation.refusedFallbacks.set(from, true)
      else if (lacksCapacity(error.code))
        operation.refusals = [...(operation.refusals ?? []), { node: from, code: error.code }]
      this.#miss(id, operation, hintFor ?? from)
    } else {
      operation.acks.set(from, {
        node: from,
        isFallback: hintFor !== undefined,
        isDurable: response?.isDurable === true,
      })
      if (hintFor !== undefined) operation.covered.set(hintFor, true)
      if (response?.hasOthers === true && operation.isCreate) {
        operation.crossed ??= new NodeMap()
        operation.crossed.set(from, true)
      }
    }
    this.#evaluate(id, operation)
  }

  /** Retries replicas that failed transiently. Skips nodes that no longer own the key. */
  #resend(id: number, operation: WriteOperation, nowMs: number): void {
    const routing = this.#options.routing()
    for (const node of operation.resendAtMs.nodes()) {
      if (operation.resendAtMs.get(node)! > nowMs) continue
      operation.resendAtMs.delete(node)
      const isReplica = nodesOf(routing.writersOf(operation.partition, operation.bucket.n)).includes(node)
      if (isReplica && routing.isAlive(node) && this.#sendWrite(id, operation, node, undefined)) continue
      operation.waiting.delete(node)
      this.#miss(id, operation, node)
    }
    this.#evaluate(id, operation)
  }

  /**
   * Responds to a write when enough replicas have it, or when no further ack can come. Ends it when no
   * response is outstanding.
   */
  #evaluate(id: number, operation: WriteOperation): void {
    if (operation.done !== undefined) {
      if (this.#isMet(operation)) {
        const routing = this.#options.routing()
        if (routing.epoch !== operation.epoch) {
          // The current replicas must have the write, not the earlier ones.
          operation.epoch = routing.epoch
          operation.groups = routing.writersOf(operation.partition, operation.bucket.n)
          this.#spread(id, operation)
        }
        if (this.#isMet(operation)) this.#respondToWrite(operation)
      }
      if (operation.done !== undefined && operation.waiting.size === 0) {
        if (operation.crossed === undefined) this.#failWrite(operation)
        else this.#withdraw(operation)
      }
    }
    if (operation.waiting.size === 0) this.#endWrite(id, operation)
  }

  /** Returns whether every group of replicas has enough acks. */
  #isMet({ groups, level, acks, crossed, covered, sloppy }: WriteOperation): boolean {
    return groups.every((group) => {
      let count = 0
      for (const node of group) {
        const ack = acks.get(node)
        const isOwn = ack !== undefined && !ack.isFallback && crossed?.has(node) !== true
        if (isOwn || (sloppy && covered.has(node))) count++
      }
      BUG: if (plantedBug === 'needs only one ack') return count >= 1
      return count >= acksNeeded(level, group.length)
    })
  }

  /**
   * Deletes the value of a create, because another node created the key, too. Then the create
   * fails.
   */
  #withdraw(operation: WriteOperation): void {
    const { bucket, key, set, durability, level, sloppy, done } = operation
    const { actors } = this.#options
    operation.done = undefined
    const seen = set.vector.map(({ actor, counter }) => ({
      high: actors.highOf(actor),
      low: actors.lowOf(actor),
      counter,
    }))
    const request: WriteRequest = {
      operation: 'delete',
      key,
      value: noBytes,
      contentType: '',
      context: undefined,
      ifMatch: undefined,
      ifNoneMatch: false,
      ttlMs: undefined,
      durability,
      sloppy,
      level,
    }
    const routing = this.#options.routing()
    const groups = routing.writersOf(operation.partition, bucket.n)
    const prepared = { ...operation, isCreate: false, groups, epoch: routing.epoch }
    this.#apply(request, prepared, seen, 0, () => done?.(createdTwice(), undefined))
  }

  #respondToWrite(operation: WriteOperation): void {
    const { done, set, siblingIndex } = operation
    operation.done = undefined
    done?.(undefined, { set, receipt: this.#receiptOf(operation), siblingIndex })
  }

  #receiptOf({ acks, groups, epoch }: WriteOperation): Receipt {
    const replicaNodes = nodesOf(groups)
    const nodes: ReceiptNode[] = []
    let fallbacks = 0
    let durable = true
    for (const ack of acks.values()) {
      BUG: if (
        plantedBug === 'counts former replicas in a receipt' &&
        !ack.isFallback &&
        !replicaNodes.includes(ack.node)
      )
        nodes.push(ack)
      // Ignore acks from nodes that lost the key in a later epoch.
      if (!ack.isFallback && !replicaNodes.includes(ack.node)) continue
      nodes.push(ack)
      if (ack.isFallback) fallbacks++
      if (!ack.isDurable) durable = false
    }
    return {
      acks: nodes.length - fallbacks,
      replicas: replicaNodes.length,
      sloppy: fallbacks > 0,
      durable,
      epoch,
      nodes,
    }
  }

  #failWrite(operation: WriteOperation): void {
    const { done, acks, level, groups, waiting, isOutcomeUnknown, fallbackWrite, bucket, key } = operation
    operation.done = undefined
    const needed = Math.max(...groups.map((group) => acksNeeded(level, group.length)))
    // A coordinator that is a replica has an ack of its own. A fallback may end without any ack.
    const isUntaken = acks.size === 0 && waiting.size === 0 && !isOutcomeUnknown
    // A later write of the key may include this version. Then it can still appear.
    const isNowhere =
      isUntaken && (fallbackWrite === undefined || this.#fallbackVersions.takeBack(bucket.id, key, fallbackWrite))
    const outcome = acks.size > 0 ? 'partial' : isNowhere ? 'none' : 'unknown'
    done?.(quorumNotMet(needed, acks.size, nodesOf(groups).length, outcome, operation.refusals), undefined)
  }

  /**
   * Stores hints for replicas that are still silent. The client has its response, and this node may
   * stop before they respond.
   */
  #hintSilent(operation: WriteOperation): void {
    const { bucket, key, waiting, missed, acks } = operation
    operation.hintAtMs = Number.POSITIVE_INFINITY
    if (acks.get(this.#options.self)?.isFallback !== false) return
    const silent = waiting.nodes().filter((node) => waiting.get(node) === undefined)
    for (const node of [...silent, ...missed.nodes()]) this.#options.hints.missed(node, bucket.id, key)
  }

  /** Ends a write and stores hints for the replicas that did not acknowledge it. */
  #endWrite(id: number, operation: WriteOperation): void {
    this.#remove(id, operation)
    const { bucket, key, bytes, missed, waiting, covered, acks } = operation
    const { self, hints } = this.#options
    for (const node of waiting.nodes()) if (waiting.get(node) === undefined) missed.set(node, true)
    const isReplica = acks.get(self)?.isFallback === false
    for (const node of missed.nodes()) {
      // A hint is needed even if a fallback has the write. The replica will ask this node whether
      // it missed anything (catch-up.ts).
      if (isReplica) hints.missed(node, bucket.id, key)
      else if (covered.has(node)) continue
      // This node is not a replica, so the hint must contain the versions. A write without any ack
      // has failed and needs no hint.
      else if (acks.size > 0) hints.keep(node, bucket.id, key, bytes, 'os', () => {})
    }
  }

  #expire(id: number, operation: WriteOperation): void {
    if (operation.done !== undefined) this.#failWrite(operation)
    this.#endWrite(id, operation)
  }

  #remove(id: number, operation: WriteOperation): void {
    if (this.#writes.delete(id)) this.#options.budget.leave(operation.heldBytes)
  }
}

/** Returns why the live replicas cannot reach a level, or undefined if they can. */
function unreachable(
  groups: readonly (readonly string[])[],
  level: QuorumLevel,
  routing: Routing,
): SunwiseError | undefined {
  for (const group of groups) {
    const alive = group.filter((node) => routing.isAlive(node)).length
    const needed = acksNeeded(level, group.length)
    if (alive < needed) return quorumNotMet(needed, alive, group.length, 'none')
  }
  return undefined
}

/**
 * Returns the earliest timestamp of the write. For last-write-wins, it is later than anything that
 * the client saw.
 */
export function notBefore(context: Uint8Array | undefined, { conflict }: Bucket): number {
  return context === undefined || conflict !== 'lww' ? 0 : contextTimeOf(context) + 1
}

/** Returns when a value that is written now expires, in ms since 1970. 0: never. */
export function expiryOf(
  operation: 'put' | 'delete',
  own: Pick<WriteOptions, 'ttlMs' | 'expiresAtMs'>,
  bucket: Bucket,
  clock: Clock,
): number {
  if (operation === 'put' && own.expiresAtMs !== undefined) return own.expiresAtMs
  const ttlMs = own.ttlMs ?? bucket.ttlMs ?? Number.POSITIVE_INFINITY
  return operation === 'put' && ttlMs !== Number.POSITIVE_INFINITY ? clock.epochMs() + Math.ceil(ttlMs) : 0
}

function deletesNothing(): SunwiseError {
  const message =
    'Cannot delete the key without a context while none of its replicas responds. Send the context of a read, or try again'
  return new SunwiseError('QUORUM_NOT_MET', message, { outcome: 'none' })
}

function createdTwice(): SunwiseError {
  const message = 'Another client created the key at the same moment; read it, and try again if it has no value'
  return new SunwiseError('PRECONDITION_FAILED', message, { outcome: 'partial' })
}

function clockUnsure(): SunwiseError {
  const message =
    'Cannot accept a write with a TTL or to an lww bucket: ' +
    "this node's clock is too far from those of its peers. Correct the clock, or use another node"
  return new SunwiseError('CLOCK_UNSURE', message)
}

/**
 * Copies the bytes of a slow write. Thousands of writes may wait for an unresponsive replica. Each
 * must retain only the bytes that it was charged for, not the pooled blocks that contain them.
 */
function keep(operation: WriteOperation): void {
  const { key, bytes, set } = operation
  operation.isPooled = false
  operation.key = keptBytesOf(key)
  operation.bytes = keptBytesOf(bytes)
  operation.set = { ...set, versions: set.versions.map((each) => ({ ...each, value: keptBytesOf(each.value) })) }
}

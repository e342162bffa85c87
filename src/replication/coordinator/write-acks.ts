/**
 * Sends the version set of a write to the replicas of its key, and counts their acks. While a
 * partition moves, the level must be reached among both the old and the new replicas. If the topology
 * changes meanwhile, the response waits for the current replicas. Replicas that missed the set get a
 * hint. With `sloppy`, a fallback node keeps it for them, and its ack counts.
 *
 * responded  W replicas of each group have the set, or no further ack can come.
 * ended      No response is outstanding.
 */

import type { ByteBudget } from '../../base/byte-budget.ts'
import { keptBytesOf } from '../../base/byte-pool.ts'
import { SunwiseError } from '../../base/errors.ts'
import { IntMap } from '../../base/int-map.ts'
import { plantedBug } from '../../base/planted-bug.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import type { Durability } from '../../config.ts'
import type { Clock } from '../../env.ts'
import {
  acksNeeded,
  isTransient,
  lacksCapacity,
  nodesOf,
  quorumNotMet,
  type ReplicaRefusal,
  retryDelayMs,
} from '../quorum.ts'
import { clientCall, type HintSink, type MergeResponse } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { Bucket, Callback, QuorumLevel, Receipt, ReceiptNode } from '../requests.ts'
import { NodeMap } from './node-map.ts'

export type WriteAcksOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of'>
  readonly routing: () => Routing
  readonly hints: HintSink
  readonly budget: ByteBudget
}

/** The key of a write, and how many of its replicas must have the write by when. */
export type WriteTarget = {
  readonly bucket: Bucket
  readonly key: Uint8Array
  readonly level: QuorumLevel
  readonly sloppy: boolean
  readonly durability: Durability
  readonly deadlineMs: number
  /** Set by the leader of a strong bucket. A replica that has promised a later term does not ack. */
  readonly term?: number | undefined
}

/** Asks the replicas what else they know of the key. Returns whether a response speaks against the write. */
export type AckCheck = (response: MergeResponse) => boolean

export type Acked = {
  readonly receipt: Receipt
  readonly disputes: readonly MergeResponse[]
}

/** A set on its way to the replicas. */
type WriteOperation = Omit<WriteTarget, 'key'> & {
  readonly partition: number
  key: Uint8Array
  bytes: Uint8Array
  readonly heldBytes: number
  /**
   * Whether the bytes are still slices of larger blocks. A write that takes longer gets copies
   * (`keep`).
   */
  isPooled: boolean
  groups: readonly (readonly string[])[]
  epoch: number
  /** Undefined after the write got a response. */
  check: AckCheck | undefined
  /** Nodes that have the set. */
  readonly acks: NodeMap<ReceiptNode>
  /** Replicas that dispute the write. */
  readonly disputes: NodeMap<MergeResponse>
  /** Replicas that lost data, so that they cannot tell what else was written. */
  readonly resyncing: NodeMap<true>
  /**
   * Nodes that have not responded yet. For a fallback, the value is the replica that it replaces.
   */
  readonly waiting: NodeMap<string | undefined>
  /** Replicas that missed the write and need a hint. */
  readonly missed: NodeMap<true>
  /** Those of them that were not asked, because they could not be reached. */
  unreached: string[] | undefined
  /** Replicas for which a fallback or a hint has the write. */
  readonly covered: NodeMap<true>
  /** Fallbacks that refused the write. */
  readonly refusedFallbacks: NodeMap<true>
  /** Replicas that have no capacity for the write. */
  refusals: ReplicaRefusal[] | undefined
  /**
   * When to resend the write, by node. These nodes refused it, because they did not yet agree on
   * who holds the key.
   */
  readonly resendAtMs: NodeMap<number>
  /**
   * From then on, replicas that are still silent are not waited for if the level is met without them.
   * They get a hint, in case this node stops before the deadline.
   */
  silentAtMs: number
  /** Undefined after the write got a response. */
  done: Callback<Acked> | undefined
}

/** Which acks count: all, or those of replicas that lost no data. */
type Counted = 'all' | 'whole'

const silentMs = 1000

export class WriteAcks {
  readonly #options: WriteAcksOptions
  readonly #writes = new IntMap<WriteOperation>()
  #lastId = 0

  constructor(options: WriteAcksOptions) {
    this.#options = options
  }

  /** Handles deadlines, retries and hints. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const [id, operation] of this.#writes) {
      if (operation.deadlineMs <= nowMs) this.#expire(id, operation)
      else {
        if (operation.isPooled) keep(operation)
        if (operation.resendAtMs.size > 0) this.#resend(id, operation, nowMs)
        if (operation.unreached !== undefined && operation.done !== undefined) this.#sendToReturned(id, operation)
        if (operation.silentAtMs > nowMs) continue
        if (operation.done !== undefined) this.#evaluate(id, operation)
        BUG: if (plantedBug === 'leaves no hint before the deadline') continue
        if (operation.done === undefined) this.#storeHints(operation)
      }
    }
  }

  /**
   * Sends an encoded set to the replicas, and calls `done` once. If `node` is given, that replica has
   * the set already, and `response` is its ack.
   */
  collect(
    { bucket, key, level, sloppy, durability, deadlineMs, term }: WriteTarget,
    bytes: Uint8Array,
    node: string | undefined,
    response: MergeResponse | undefined,
    check: AckCheck | undefined,
    done: Callback<Acked>,
  ): void {
    const routing = this.#options.routing()
    const partition = partitionOfKey(key)
    const operation: WriteOperation = {
      bucket,
      key,
      partition,
      durability,
      level,
      sloppy,
      deadlineMs,
      term,
      groups: routing.writersOf(partition, bucket.n),
      epoch: routing.epoch,
      bytes,
      heldBytes: key.length + bytes.length,
      isPooled: true,
      check,
      acks: new NodeMap(),
      disputes: new NodeMap(),
      resyncing: new NodeMap(),
      waiting: new NodeMap(),
      missed: new NodeMap(),
      unreached: undefined,
      covered: new NodeMap(),
      refusedFallbacks: new NodeMap(),
      refusals: undefined,
      resendAtMs: new NodeMap(),
      silentAtMs: this.#options.clock.monotonicMs() + silentMs,
      done,
    }
    if (node !== undefined) noteAck(operation, node, false, response!)
    this.#lastId = (this.#lastId + 1) | 0
    const id = this.#lastId
    this.#writes.set(id, operation)
    this.#options.budget.enter(operation.heldBytes)
    this.#spread(id, operation)
    this.#evaluate(id, operation)
  }

  /** Sends a write to every replica that did not get it yet. */
  #spread(id: number, operation: WriteOperation): void {
    const routing = this.#options.routing()
    for (const node of nodesOf(operation.groups)) {
      if (operation.acks.has(node) || operation.waiting.has(node) || operation.missed.has(node)) continue
      if (routing.isAlive(node) && this.#sendWrite(id, operation, node, undefined)) {
        operation.waiting.set(node, undefined)
        continue
      }
      if (!routing.isAlive(node)) operation.unreached = [...(operation.unreached ?? []), node]
      this.#miss(id, operation, node)
    }
  }

  /** Sends a write to replicas that can be reached again, because those that it waits for may have failed. */
  #sendToReturned(id: number, operation: WriteOperation): void {
    const routing = this.#options.routing()
    operation.unreached = operation.unreached?.filter((node) => {
      if (!routing.isAlive(node) || !this.#sendWrite(id, operation, node, undefined)) return true
      operation.missed.delete(node)
      operation.waiting.set(node, undefined)
      return false
    })
  }

  /** Sends a write to a replica or a fallback. Returns false if that fails at once. */
  #sendWrite(id: number, operation: WriteOperation, node: string, hintFor: string | undefined): boolean {
    const { replicas, clock } = this.#options
    const { partition, bucket, key, bytes: set, durability, deadlineMs, term } = operation
    const isChecked = operation.check !== undefined
    const request = { partition, bucketId: bucket.id, key, set, isChecked, durability, hintFor, term }
    let isSent: boolean | undefined
    replicas.of(node).merge(request, clientCall(clock, deadlineMs), (error, response) => {
      if (error !== undefined && hintFor === undefined && lacksCapacity(error.code))
        operation.refusals = [...(operation.refusals ?? []), { node, code: error.code }]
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
    BUG: if (plantedBug === 'counts a failure as an ack')
      [error, response] = [undefined, response ?? { isDurable: false }]
    if (error !== undefined) {
      if (hintFor !== undefined) operation.refusedFallbacks.set(from, true)
      this.#miss(id, operation, hintFor ?? from)
    } else {
      noteAck(operation, from, hintFor !== undefined, response!)
      if (hintFor !== undefined) operation.covered.set(hintFor, true)
      else if (operation.check?.(response!) === true) operation.disputes.set(from, response!)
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
    if (operation.done !== undefined && isMet(operation, 'all')) {
      const routing = this.#options.routing()
      if (routing.epoch !== operation.epoch) {
        // The current replicas must have the write, not the earlier ones.
        operation.epoch = routing.epoch
        operation.groups = routing.writersOf(operation.partition, operation.bucket.n)
        this.#spread(id, operation)
      }
      if (isMet(operation, 'all') && !this.#awaitsOthers(operation)) this.#respond(operation)
    }
    if (operation.waiting.size === 0) this.#expire(id, operation)
  }

  /** Whether a check needs the responses of further replicas, although the level is met. */
  #awaitsOthers(operation: WriteOperation): boolean {
    const { check, waiting, silentAtMs } = operation
    if (check === undefined || isMet(operation, 'whole')) return false
    return mayMissEarlier(operation) || (waiting.size > 0 && this.#options.clock.monotonicMs() < silentAtMs)
  }

  #respond(operation: WriteOperation): void {
    const { done, disputes } = operation
    operation.done = undefined
    operation.check = undefined
    done?.(undefined, { receipt: this.#receiptOf(operation), disputes: disputes.values() })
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

  /** Ends a write, at its deadline or when no response is outstanding. */
  #expire(id: number, operation: WriteOperation): void {
    if (!this.#writes.delete(id)) return
    const { done, acks, resyncing, level, groups, refusals, heldBytes } = operation
    this.#options.budget.leave(heldBytes)
    this.#storeHints(operation)
    if (done === undefined) return
    operation.done = undefined
    const needed = Math.max(...groups.map((group) => acksNeeded(level, group.length)))
    if (isMet(operation, 'all') && resyncing.size > 0) return done(cannotOrder(resyncing.nodes()), undefined)
    done(quorumNotMet(needed, acks.size, nodesOf(groups).length, 'partial', refusals), undefined)
  }

  /** Stores hints for the replicas that missed the set or are still silent. */
  #storeHints(operation: WriteOperation): void {
    const { bucket, key, bytes, missed, waiting, covered, acks } = operation
    const { self, hints } = this.#options
    operation.silentAtMs = Number.POSITIVE_INFINITY
    if (missed.size === 0 && waiting.size === 0) return
    const silent = waiting.nodes().filter((node) => waiting.get(node) === undefined)
    const holders = acks.nodes().filter((node) => !acks.get(node)!.isFallback)
    for (const node of [...missed.nodes(), ...silent]) {
      if (covered.has(node)) continue
      covered.set(node, true)
      // If this node has the write, the hint is delivered with what it then has of the key.
      if (holders.includes(self)) hints.missed(node, bucket.id, key)
      else if (node !== self) hints.keep(node, bucket.id, key, bytes, 'os', () => {})
      else if (holders.length > 0) hints.missedHere(holders[0]!, key)
    }
  }
}

function noteAck(operation: WriteOperation, node: string, isFallback: boolean, response: MergeResponse): void {
  operation.acks.set(node, { node, isFallback, isDurable: response.isDurable })
  if (response.isResyncing === true) operation.resyncing.set(node, true)
}

/** Returns whether every group of replicas has enough acks. */
function isMet(operation: WriteOperation, counted: Counted): boolean {
  const { groups, level, acks, resyncing, covered, sloppy } = operation
  return groups.every((group) => {
    let count = 0
    for (const node of group) {
      const isLeftOut = counted === 'whole' && resyncing.has(node)
      if (!isLeftOut && (acks.get(node)?.isFallback === false || (sloppy && covered.has(node)))) count++
    }
    BUG: if (plantedBug === 'needs only one ack') return count >= 1
    return count >= acksNeeded(level, group.length)
  })
}

/**
 * Returns whether a write to a majority may have missed an earlier one: a replica that confirmed
 * both has lost it since, and the other replicas that have it did not respond.
 */
function mayMissEarlier({ groups, level, sloppy, acks, resyncing }: WriteOperation): boolean {
  // An earlier write reached a majority of every group, so one group that shows it is enough.
  return groups.every((group) => {
    const needed = acksNeeded(level, group.length)
    const responded = group.filter((node) => acks.has(node))
    const whole = responded.filter((node) => !resyncing.has(node))
    return !sloppy && 2 * needed > group.length && responded.length < group.length && 2 * whole.length <= group.length
  })
}

function cannotOrder(resyncing: readonly string[]): SunwiseError {
  const message =
    `Cannot replace the earlier writes of the key: ${resyncing.join(', ')} may have lost them, and another replica ` +
    'does not respond. Start that replica, or write with w=one'
  return new SunwiseError('RESYNCING', message, { outcome: 'partial' })
}

/**
 * Copies the bytes of a slow write. Thousands of writes may wait for an unresponsive replica. Each
 * must retain only the bytes that it was charged for, not the pooled blocks that contain them.
 */
function keep(operation: WriteOperation): void {
  operation.isPooled = false
  operation.key = keptBytesOf(operation.key)
  operation.bytes = keptBytesOf(operation.bytes)
}

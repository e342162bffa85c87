/**
 * Sends the version sets of writes to the replicas of their keys, and counts the acks. While a
 * partition moves, the level must be reached among both the old and the new replicas. If the topology
 * changes meanwhile, the response waits for the current replicas. Replicas that missed a set get a
 * hint. With `sloppy`, a fallback node keeps it for them, and its ack counts. A replica with a
 * stalled disk gets only the hint, unless the others fail or are slow.
 *
 * Writes that are named together and have the same replicas form a group (write-group.ts). Each
 * replica gets one message for them. Nothing waits for a group to fill.
 *
 * open       Writes may join, until the thread has handled what it has received so far.
 * responded  W replicas of each list have the sets, or no further ack can come.
 * ended      No response is outstanding.
 */

import type { ByteBudget } from '../../base/byte-budget.ts'
import { keptBytesOf } from '../../base/byte-pool.ts'
import { SunwiseError } from '../../base/errors.ts'
import { IntMap } from '../../base/int-map.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import type { Clock } from '../../env.ts'
import {
  acksNeeded,
  isBypassed,
  isTransient,
  lacksCapacity,
  nodesOf,
  quorumNotMet,
  retryDelayMs,
  stalledLast,
} from '../quorum.ts'
import { clientCall, type HintSink, type MergeResponse, type MergeResult } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { Callback } from '../requests.ts'
import type { Defer } from './read-groups.ts'
import {
  type AckCheck,
  type Acked,
  groupFor,
  hasAck,
  hasRoomFor,
  hasWriters,
  isMet,
  leaveGroup,
  mayMissEarlier,
  receiptOf,
  recordAck,
  type SetWrite,
  type WriteGroup,
  type WriteTarget,
} from './write-group.ts'

export type WriteAcksOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of'>
  readonly routing: () => Routing
  readonly hints: HintSink
  readonly budget: ByteBudget
  /** Without it, each write is sent at once and alone. */
  readonly defer?: Defer | undefined
}

const silentMs = 1000
const openGroupsMax = 32

export class WriteAcks {
  readonly #options: WriteAcksOptions
  #open: WriteGroup[] = []
  /** The groups that were sent and have not ended. */
  readonly #sent = new IntMap<WriteGroup>()
  #lastId = 0

  constructor(options: WriteAcksOptions) {
    this.#options = options
  }

  /** Handles deadlines, retries and hints. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const [, group] of this.#sent) {
      if (group.deadlineMs <= nowMs) this.#expire(group)
      else {
        if (group.isPooled) keep(group)
        if (group.resendAtMs.size > 0) for (const alone of this.#split(group)) this.#resend(alone, nowMs)
        if (group.unreached !== undefined && !group.hasResponded) this.#sendToReturned(group)
        if (group.silentAtMs > nowMs) continue
        if (!group.hasResponded) this.#evaluate(group)
        if (group.hasResponded) this.#storeHints(group)
      }
    }
  }

  /**
   * Sends an encoded set to the replicas, and calls `done` once. If `node` is given, that replica has
   * the set already, and `response` is its ack.
   */
  collect(
    target: WriteTarget,
    set: Uint8Array,
    node: string | undefined,
    response: MergeResponse | undefined,
    check: AckCheck | undefined,
    done: Callback<Acked>,
  ): void {
    const { clock, budget, defer } = this.#options
    const { key, term, deadlineMs } = target
    const routing = this.#options.routing()
    const partition = partitionOfKey(key)
    const writers = routing.writersOf(partition)
    const bytes = key.length + set.length
    const isChecked = check !== undefined
    const isFirst = this.#open.length === 0
    let group = this.#open.find(
      (open) =>
        open.epoch === routing.epoch &&
        open.isChecked === isChecked &&
        hasRoomFor(open, target, bytes) &&
        hasWriters(open, writers) &&
        hasAck(open, node, response),
    )
    if (group === undefined) {
      group = groupFor(target, isChecked, writers, routing.epoch, clock.monotonicMs() + silentMs)
      if (node !== undefined) recordAck(group, node, false, response!)
      this.#open.push(group)
    }
    group.writes.push({ partition, key, set, term, check, done, group })
    group.bytes += bytes
    group.deadlineMs = Math.max(group.deadlineMs, deadlineMs)
    budget.enter(bytes)
    if (defer === undefined || this.#open.length === openGroupsMax) this.#flush()
    else if (isFirst) defer(this.#flush)
  }

  readonly #flush = (): void => {
    const groups = this.#open
    this.#open = []
    for (const group of groups) {
      this.#register(group)
      this.#spread(group)
      this.#evaluate(group)
    }
  }

  #register(group: WriteGroup): WriteGroup {
    this.#lastId = (this.#lastId + 1) | 0
    group.id = this.#lastId
    this.#sent.set(group.id, group)
    return group
  }

  #hasEnded(group: WriteGroup): boolean {
    return this.#sent.get(group.id) !== group
  }

  /** Returns a group that has only this write. */
  #alone(write: SetWrite): WriteGroup {
    return write.group.writes.length === 1 ? write.group : this.#register(leaveGroup(write))
  }

  /** Gives each write a group of its own. Call this before asking for the replicas of a partition. */
  #split({ writes }: WriteGroup): WriteGroup[] {
    return writes.map((write) => this.#alone(write))
  }

  /** Sends the writes to every replica that did not get them yet. */
  #spread(group: WriteGroup): void {
    const routing = this.#options.routing()
    for (const node of nodesOf(group.writers)) {
      if (group.acks.has(node) || group.waiting.has(node) || group.missed.has(node)) continue
      const isAsked = routing.isAlive(node) && !this.#bypasses(group, node)
      if (isAsked && this.#send(group, node, undefined)) {
        group.waiting.set(node, undefined)
        continue
      }
      if (!isAsked) group.unreached = [...(group.unreached ?? []), node]
      this.#miss(group, node)
    }
  }

  /** Whether a group does without a replica for now. Writes that waited for its disk would fill the budget. */
  #bypasses({ writers, level, silentAtMs }: WriteGroup, node: string): boolean {
    const { routing, clock } = this.#options
    return isBypassed(node, writers, level, routing()) && clock.monotonicMs() < silentAtMs
  }

  /** Sends the writes to replicas that can be reached again, because those that they wait for may have failed. */
  #sendToReturned(group: WriteGroup): void {
    const routing = this.#options.routing()
    group.unreached = group.unreached?.filter((node) => {
      if (group.waiting.size > 0 && this.#bypasses(group, node)) return true
      if (!routing.isAlive(node) || !this.#send(group, node, undefined)) return true
      group.missed.delete(node)
      group.waiting.set(node, undefined)
      return false
    })
  }

  /** Sends the writes to a replica or a fallback. Returns false if that fails at once. */
  #send(group: WriteGroup, node: string, hintFor: string | undefined): boolean {
    const { replicas, clock } = this.#options
    const { bucket, durability, isChecked, deadlineMs, writes } = group
    const request = { bucketId: bucket.id, durability, isChecked, hintFor, entries: writes }
    let isSent: boolean | undefined
    replicas.of(node).mergeGroup(request, clientCall(clock, deadlineMs), (error, results) => {
      if (isSent !== undefined) return this.#receive(writes, node, error ?? results!)
      // A success needs a shard or a peer, so only failures can come before the call returns.
      isSent = false
      if (hintFor === undefined) recordRefusal(group, node, error ?? (results![0] as SunwiseError))
    })
    isSent ??= true
    return isSent
  }

  /** Records that a replica needs hints. If fallbacks are allowed, sends the write to one. */
  #miss(group: WriteGroup, node: string): void {
    group.missed.set(node, true)
    if (!group.sloppy || group.hasResponded) return
    const { acks, waiting, refusedFallbacks, writes } = group
    const routing = this.#options.routing()
    for (const fallback of stalledLast(routing.fallbacksOf(writes[0]!.partition, node), routing)) {
      if (acks.has(fallback) || waiting.has(fallback) || refusedFallbacks.has(fallback)) continue
      if (!routing.isAlive(fallback) || !this.#send(group, fallback, node)) continue
      waiting.set(fallback, node)
      return
    }
  }

  /** Handles the response to one call. Some of its writes may have left their group since. */
  #receive(writes: readonly SetWrite[], from: string, results: readonly MergeResult[] | SunwiseError): void {
    const groups: WriteGroup[] = []
    /** The result of all writes that stay in their groups: a failed call, or the first plain ack. */
    let shared: MergeResult | undefined = results instanceof SunwiseError ? results : undefined
    for (let at = 0; at < writes.length; at++) {
      const write = writes[at]!
      if (this.#hasEnded(write.group)) continue
      const result = results instanceof SunwiseError ? results : results[at]!
      const isConflict = !(result instanceof SunwiseError) && write.check?.(result) === true
      if (!isConflict && isPlainAck(result)) shared ??= result
      if (isConflict || !isAlike(result, shared)) this.#receiveWritten(this.#alone(write), from, result, isConflict)
      else if (!groups.includes(write.group)) groups.push(write.group)
    }
    for (const group of groups) this.#receiveWritten(group, from, shared!, false)
  }

  #receiveWritten(group: WriteGroup, from: string, result: MergeResult, isConflict: boolean): void {
    if (!group.waiting.has(from)) return
    const hintFor = group.waiting.get(from)
    if (hintFor === undefined && result instanceof SunwiseError) {
      recordRefusal(group, from, result)
      if (!group.hasResponded && isTransient(result)) {
        // One of the nodes is an epoch behind, or does not keep the partition yet. They will soon
        // agree.
        group.resendAtMs.set(from, this.#options.clock.monotonicMs() + retryDelayMs)
        return
      }
    }
    group.waiting.delete(from)
    if (result instanceof SunwiseError) {
      if (hintFor !== undefined) group.refusedFallbacks.set(from, true)
      this.#miss(group, hintFor ?? from)
    } else {
      recordAck(group, from, hintFor !== undefined, result)
      if (hintFor !== undefined) group.covered.set(hintFor, true)
      else if (isConflict) group.conflicts.set(from, result)
    }
    this.#evaluate(group)
  }

  /** Retries a single write at replicas that failed transiently. Skips nodes that no longer own its key. */
  #resend(group: WriteGroup, nowMs: number): void {
    const routing = this.#options.routing()
    for (const node of group.resendAtMs.nodes()) {
      if (group.resendAtMs.get(node)! > nowMs) continue
      group.resendAtMs.delete(node)
      const isReplica = nodesOf(routing.writersOf(group.writes[0]!.partition)).includes(node)
      if (isReplica && routing.isAlive(node) && this.#send(group, node, undefined)) continue
      group.waiting.delete(node)
      this.#miss(group, node)
    }
    this.#evaluate(group)
  }

  /**
   * Responds to the writes when enough replicas have them, or when no further ack can come. Ends the
   * group when no response is outstanding.
   */
  #evaluate(group: WriteGroup): void {
    if (!group.hasResponded && isMet(group, 'all')) {
      const routing = this.#options.routing()
      if (routing.epoch !== group.epoch) {
        // The current replicas must have the write, not the earlier ones.
        for (const alone of this.#split(group)) {
          alone.epoch = routing.epoch
          alone.writers = routing.writersOf(alone.writes[0]!.partition)
          this.#spread(alone)
          this.#evaluate(alone)
        }
        return
      }
      if (!this.#awaitsOthers(group))
        respond(group, undefined, { receipt: receiptOf(group), conflicts: group.conflicts.values() })
    }
    if (group.waiting.size === 0 && !group.hasResponded) this.#sendToReturned(group)
    if (group.waiting.size === 0) this.#expire(group)
  }

  /** Whether a check needs the responses of further replicas, although the level is met. */
  #awaitsOthers(group: WriteGroup): boolean {
    const { isChecked, waiting, silentAtMs } = group
    if (!isChecked || isMet(group, 'whole')) return false
    return mayMissEarlier(group) || (waiting.size > 0 && this.#options.clock.monotonicMs() < silentAtMs)
  }

  /** Ends a group, at its deadline or when no response is outstanding. */
  #expire(group: WriteGroup): void {
    if (!this.#sent.delete(group.id)) return
    const { acks, resyncing, level, writers, refusals } = group
    for (const { key, set } of group.writes) this.#options.budget.leave(key.length + set.length)
    this.#storeHints(group)
    if (group.hasResponded) return
    if (isMet(group, 'all') && resyncing.size > 0) return respond(group, cannotOrder(resyncing.nodes()), undefined)
    const needed = Math.max(...writers.map((nodes) => acksNeeded(level, nodes.length)))
    respond(group, quorumNotMet(needed, acks.size, nodesOf(writers).length, 'partial', refusals), undefined)
  }

  /** Stores hints for the replicas that missed the sets or are still silent. */
  #storeHints(group: WriteGroup): void {
    const { bucket, writes, missed, waiting, covered, acks } = group
    const { self, hints } = this.#options
    group.silentAtMs = Number.POSITIVE_INFINITY
    if (missed.size === 0 && waiting.size === 0) return
    const silent = waiting.nodes().filter((node) => waiting.get(node) === undefined)
    const holders = acks.nodes().filter((node) => !acks.get(node)!.isFallback)
    for (const node of [...missed.nodes(), ...silent]) {
      if (covered.has(node)) continue
      covered.set(node, true)
      for (const { key, set } of writes) {
        // If this node has the write, the hint is delivered with what it then has of the key.
        if (holders.includes(self)) hints.missed(node, bucket.id, key)
        else if (node !== self) hints.keep(node, bucket.id, key, set, 'os', () => {})
        else if (holders.length > 0) hints.missedHere(holders[0]!, key)
      }
    }
  }
}

function respond(group: WriteGroup, error: SunwiseError | undefined, acked: Acked | undefined): void {
  group.hasResponded = true
  group.isChecked = false
  for (const write of group.writes) {
    const done = write.done!
    write.done = undefined
    write.check = undefined
    done(error, acked)
  }
}

function isPlainAck(result: MergeResult | undefined): result is MergeResponse {
  return result !== undefined && !(result instanceof SunwiseError) && result.isResyncing !== true
}

function isAlike(a: MergeResult, b: MergeResult | undefined): boolean {
  return a === b || (isPlainAck(a) && isPlainAck(b) && a.isDurable === b.isDurable)
}

function recordRefusal(group: WriteGroup, node: string, { code }: SunwiseError): void {
  if (lacksCapacity(code)) group.refusals = [...(group.refusals ?? []), { node, code }]
}

function cannotOrder(resyncing: readonly string[]): SunwiseError {
  const message =
    `Cannot replace the earlier writes of the key: ${resyncing.join(', ')} may have lost them, and another replica ` +
    'does not respond. Start that replica, or write with w=one'
  return new SunwiseError('RESYNCING', message, { outcome: 'partial' })
}

/**
 * Copies the bytes of slow writes. Thousands may wait for an unresponsive replica. Each must retain
 * only the bytes that it was charged for, not the pooled blocks that contain them.
 */
function keep(group: WriteGroup): void {
  group.isPooled = false
  for (const write of group.writes) {
    write.key = keptBytesOf(write.key)
    write.set = keptBytesOf(write.set)
  }
}

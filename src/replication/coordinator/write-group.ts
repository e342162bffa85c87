/**
 * The state of writes that are on their way to the same replicas (write-acks.ts). A group counts
 * acks once for all its writes. So they stay together only while every replica treats them alike.
 */
import type { Durability } from '../../config.ts'
import { acksNeeded, nodesOf, type ReplicaRefusal } from '../quorum.ts'
import { type MergeResponse, mergeEntriesMax } from '../replica/replica.ts'
import type { Callback, QuorumLevel, Receipt, ReceiptNode, ResolvedBucket } from '../requests.ts'
import { NodeMap } from './node-map.ts'

/** The key of a write, and how many of its replicas must have the write by when. */
export type WriteTarget = {
  readonly bucket: ResolvedBucket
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
  readonly conflicts: readonly MergeResponse[]
}

/** An encoded version set on its way to the replicas. */
export type SetWrite = {
  readonly partition: number
  key: Uint8Array
  set: Uint8Array
  readonly term: number | undefined
  /** Both are undefined after the write got a response. */
  check: AckCheck | undefined
  done: Callback<Acked> | undefined
  group: WriteGroup
}

export type WriteGroup = Omit<WriteTarget, 'key' | 'term' | 'deadlineMs'> & {
  id: number
  /** The array does not change once it was sent. */
  writes: SetWrite[]
  /** Of the keys and sets, while the group is open. */
  bytes: number
  readonly firstDeadlineMs: number
  /** The latest deadline of the writes. */
  deadlineMs: number
  /** Whether keys and sets are still slices of larger blocks. Writes that take longer get copies. */
  isPooled: boolean
  isChecked: boolean
  hasResponded: boolean
  /** The lists of replicas that must each reach the level (routing.ts: writersOf). */
  writers: readonly (readonly string[])[]
  epoch: number
  /** Nodes that have the sets. */
  readonly acks: NodeMap<ReceiptNode>
  /** Replicas that report a conflict with the write. Such a write is alone in its group. */
  readonly conflicts: NodeMap<MergeResponse>
  /** Replicas that lost data, so that they cannot tell what else was written. */
  readonly resyncing: NodeMap<true>
  /** Nodes that have not responded yet. For a fallback, the value is the replica that it replaces. */
  readonly waiting: NodeMap<string | undefined>
  /** Replicas that missed the writes and need hints. */
  readonly missed: NodeMap<true>
  /** Those of them that were not asked, because they could not be reached. */
  unreached: readonly string[] | undefined
  /** Replicas for which a fallback or a hint has the writes. */
  readonly covered: NodeMap<true>
  /** Fallbacks that refused the write. */
  readonly refusedFallbacks: NodeMap<true>
  /** Replicas that have no capacity for the writes. */
  refusals: readonly ReplicaRefusal[] | undefined
  /** When to resend, by node. These nodes refused, because they did not yet agree on who holds a key. */
  readonly resendAtMs: NodeMap<number>
  /**
   * From then on, replicas that are still silent are not waited for if the level is met without them.
   * They get hints, in case this node stops before the deadline.
   */
  silentAtMs: number
}

/** A write joins no group whose keys and sets would then have more bytes. */
const groupBytesMax = 128 * 1024
/** The deadlines of a group differ by at most one tick, which is how exactly they are checked. */
const deadlineSpreadMsMax = 20

/** Returns a group without writes. */
export function groupFor(
  { bucket, level, sloppy, durability, deadlineMs }: WriteTarget,
  isChecked: boolean,
  writers: WriteGroup['writers'],
  epoch: number,
  silentAtMs: number,
): WriteGroup {
  return {
    bucket,
    level,
    sloppy,
    durability,
    id: 0,
    writes: [],
    bytes: 0,
    firstDeadlineMs: deadlineMs,
    deadlineMs,
    isPooled: true,
    isChecked,
    hasResponded: false,
    writers,
    epoch,
    acks: new NodeMap(),
    conflicts: new NodeMap(),
    resyncing: new NodeMap(),
    waiting: new NodeMap(),
    missed: new NodeMap(),
    unreached: undefined,
    covered: new NodeMap(),
    refusedFallbacks: new NodeMap(),
    refusals: undefined,
    resendAtMs: new NodeMap(),
    silentAtMs,
  }
}

/**
 * Returns whether an open group has room for a write of `bytes` with these settings. A sloppy write
 * stays alone, because each partition has its own fallbacks.
 */
export function hasRoomFor(group: WriteGroup, target: WriteTarget, bytes: number): boolean {
  return (
    group.bucket === target.bucket &&
    group.level === target.level &&
    group.durability === target.durability &&
    !(group.sloppy || target.sloppy) &&
    2 * Math.abs(target.deadlineMs - group.firstDeadlineMs) <= deadlineSpreadMsMax &&
    group.writes.length < mergeEntriesMax &&
    group.bytes + bytes <= groupBytesMax
  )
}

/** Returns whether a group has these replicas, in any order, and no partition of it moves. */
export function hasWriters(group: WriteGroup, writers: WriteGroup['writers']): boolean {
  const [own, other] = [group.writers[0]!, writers[0]!]
  if (group.writers.length > 1 || writers.length > 1 || own.length !== other.length) return false
  for (const node of other) if (!own.includes(node)) return false
  return true
}

/** Returns whether the only ack of an open group is this one, or whether both have none. */
export function hasAck({ acks, resyncing }: WriteGroup, node?: string, response?: MergeResponse): boolean {
  if (node === undefined) return acks.size === 0
  return acks.get(node)?.isDurable === response!.isDurable && resyncing.has(node) === (response!.isResyncing === true)
}

/** Takes a write out of its group. Returns a new group with the same state, and only that write. */
export function leaveGroup(write: SetWrite): WriteGroup {
  const { group } = write
  group.writes = group.writes.filter((other) => other !== write)
  write.group = {
    ...group,
    writes: [write],
    acks: group.acks.copy(),
    conflicts: group.conflicts.copy(),
    resyncing: group.resyncing.copy(),
    waiting: group.waiting.copy(),
    missed: group.missed.copy(),
    covered: group.covered.copy(),
    refusedFallbacks: group.refusedFallbacks.copy(),
    resendAtMs: group.resendAtMs.copy(),
  }
  return write.group
}

export function recordAck(group: WriteGroup, node: string, isFallback: boolean, response: MergeResponse): void {
  group.acks.set(node, { node, isFallback, isDurable: response.isDurable })
  if (response.isResyncing === true) group.resyncing.set(node, true)
}

/** Returns whether each list of replicas has enough acks. `whole` counts only replicas that lost no data. */
export function isMet(
  { writers, level, acks, resyncing, covered, sloppy }: WriteGroup,
  counted: 'all' | 'whole',
): boolean {
  return writers.every((nodes) => {
    let count = 0
    for (const node of nodes) {
      const isLeftOut = counted === 'whole' && resyncing.has(node)
      if (!isLeftOut && (acks.get(node)?.isFallback === false || (sloppy && covered.has(node)))) count++
    }
    return count >= acksNeeded(level, nodes.length)
  })
}

/**
 * Returns whether a write to a majority may have missed an earlier one: a replica that confirmed
 * both has lost it since, and the other replicas that have it did not respond.
 */
export function mayMissEarlier({ writers, level, sloppy, acks, resyncing }: WriteGroup): boolean {
  // An earlier write reached a majority of every list, so one list that shows it is enough.
  return writers.every((nodes) => {
    const needed = acksNeeded(level, nodes.length)
    const responded = nodes.filter((node) => acks.has(node))
    const whole = responded.filter((node) => !resyncing.has(node))
    return !sloppy && 2 * needed > nodes.length && responded.length < nodes.length && 2 * whole.length <= nodes.length
  })
}

export function receiptOf({ acks, writers, epoch }: WriteGroup): Receipt {
  const replicaNodes = nodesOf(writers)
  const nodes: ReceiptNode[] = []
  let fallbacks = 0
  let durable = true
  for (const ack of acks.values()) {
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

/**
 * Chooses and counts the replicas that one round of a list queries (quorum-list.ts). Unlike a read
 * of one key, a round covers many partitions, and a node gets one request for all of its
 * partitions. Here, a **read** is the state of the partitions that have the same replicas.
 */

import type { Receipt } from '../../model/requests.ts'
import { bitOf, firstPosition, hasPosition, maskOf } from '../masks.ts'
import { meetsLevel, ReplicaHealth, shortGroups } from '../quorum.ts'
import type { ReplicaPage } from '../replica/replica-pages.ts'

/** The state of the partitions of a round that have the same replicas. */
export type ReplicaSetRead = {
  /** The first of these partitions. */
  readonly partition: number
  /** The replicas and the epoch at the beginning of the round. The masks refer to `nodes`. */
  readonly nodes: readonly string[]
  readonly epoch: number
  /**
   * The groups that the level needs, and what is left of them if the read degrades. They are the
   * same array unless it does.
   */
  readonly wanted: readonly number[]
  readonly groups: readonly number[]
  readonly level: number
  readonly health: ReplicaHealth
  asked: number
  waiting: number
  acks: number
  /** In the order in which they arrived. */
  readonly responses: NodeResponse[]
}

/** Takes the place in a round of a partition that needs no replica, because its keys are counted already. */
export const noRead: ReplicaSetRead = {
  ...{ partition: -1, nodes: [], epoch: 0, wanted: [], groups: [], level: 0, health: new ReplicaHealth() },
  ...{ asked: 0, waiting: 0, acks: 0, responses: [] },
}

/** The response of a node. It has a page for each requested partition that the round still has. */
type NodeResponse = {
  readonly node: string
  /** The first partition of the round, whose page is at index 0. */
  readonly first: number
  readonly pages: readonly ReplicaPage[]
}

export const pageOf = ({ first, pages }: NodeResponse, partition: number): ReplicaPage => pages[partition - first]!

/**
 * What to request from one node: its reads, and their partitions in ascending order. It sends
 * values if it is the first replica of any of these reads.
 */
export type NodeQuery = { readonly reads: ReplicaSetRead[]; readonly partitions: number[]; sendsValues: boolean }

/** The part of a list that its current round needs. */
type ListRound = {
  /** The first partition of the round, and the read of each partition from there on. */
  readonly partition: number
  readonly round: ReplicaSetRead[]
  readonly slow: ReadonlySet<string>
}

/** Returns whether enough replicas responded, counting those of `more` too. */
export function isEnough({ groups, level, acks }: ReplicaSetRead, more = 0): boolean {
  return meetsLevel(groups, level, acks | more)
}

/** Returns the groups in which too few replicas responded, counting those of `more` too. */
function shortOf({ groups, level, acks }: ReplicaSetRead, more = 0): number {
  return shortGroups(groups, level, acks | more)
}

/**
 * Returns the next replica to query among the mask `short`, and marks it as waiting. Prefers this
 * node's own replica, and uses slow or stalled ones last.
 */
function takeNext({ slow }: ListRound, read: ReplicaSetRead, self: string, short: number): string | undefined {
  const { nodes, health } = read
  const askable = short & health.up & ~read.asked
  if (askable === 0) return undefined
  const fast = askable & ~health.stalled & (slow.size === 0 ? askable : ~maskOf(nodes, [...slow]))
  const own = nodes.indexOf(self)
  const position =
    own >= 0 && hasPosition(fast, own) ? own : firstPosition(fast & ~health.straggling || fast || askable)
  read.asked |= bitOf(position)
  read.waiting |= bitOf(position)
  return nodes[position]
}

/** Chooses the next replicas of reads. Returns what to request from each of these nodes. */
export function assignReplicas(
  list: ListRound,
  reads: readonly ReplicaSetRead[],
  self: string,
): Map<string, NodeQuery> {
  const { round, partition } = list
  const byNode = new Map<string, NodeQuery>()
  const byRead = new Map<ReplicaSetRead, NodeQuery[]>()
  for (const read of reads) {
    const shares: NodeQuery[] = []
    // If enough replicas are waiting already, choose one more all the same. That is a hedge: a
    // further request, in case one of them is slow.
    let node = takeNext(list, read, self, shortOf(read, read.waiting) || shortOf(read))
    for (; node !== undefined; node = takeNext(list, read, self, shortOf(read, read.waiting))) {
      const share = byNode.get(node) ?? { reads: [], partitions: [], sendsValues: false }
      byNode.set(node, share)
      // The replica of a hedge or a retry sends values too, because the replica that it replaces
      // may never send them.
      share.sendsValues ||= shares.length === 0
      share.reads.push(read)
      shares.push(share)
    }
    byRead.set(read, shares)
  }
  let shares: readonly NodeQuery[] = []
  for (let index = 0; index < round.length; index++) {
    if (index === 0 || round[index] !== round[index - 1]) shares = byRead.get(round[index]!) ?? []
    for (const share of shares) share.partitions.push(partition + index)
  }
  return byNode
}

/** Returns each read of the round once, ordered by their first partitions. */
export function readsOf({ round, partition }: ListRound): ReplicaSetRead[] {
  return round.filter((read, index) => read.partition === partition + index)
}

export function isInRound({ round, partition }: ListRound, read: ReplicaSetRead): boolean {
  return round[read.partition - partition] === read
}

/** Leaves a partition, and all after it, to the next round. */
export function endBefore(list: ListRound, partition: number | undefined): void {
  if (partition !== undefined) list.round.splice(partition - list.partition)
}

/**
 * Returns whether a partition has no keys, and would not weaken the receipt of the page. A page
 * that has no receipt yet must take one from this partition.
 */
export function addsNothing(
  { responses, wanted, groups }: ReplicaSetRead,
  partition: number,
  receipt: Receipt | undefined,
): boolean {
  if (receipt === undefined || responses.length < receipt.acks || (groups !== wanted && !receipt.degraded)) return false
  for (const response of responses) {
    const { entries, end, isDurable } = pageOf(response, partition)
    if (entries.length > 0 || end !== undefined || (receipt.durable && !isDurable)) return false
  }
  return true
}

export function receiptOf(read: ReplicaSetRead, pages: readonly ReplicaPage[]): Receipt {
  const { responses, groups, wanted, epoch } = read
  const nodes = responses.map(({ node }, at) => ({ node, isFallback: false, isDurable: pages[at]!.isDurable }))
  const durable = nodes.every(({ isDurable }) => isDurable)
  const degraded = groups !== wanted
  return { acks: nodes.length, replicas: read.nodes.length, degraded, durable, epoch, nodes, repaired: 0 }
}

/** Returns the receipt with fewer acks. It is durable only if both are, and degraded if either is. */
export function leastReceipt(a: Receipt, b: Receipt): Receipt {
  const least = b.acks < a.acks ? b : a
  const durable = a.durable && b.durable
  const degraded = a.degraded || b.degraded
  return least.durable === durable && least.degraded === degraded ? least : { ...least, durable, degraded }
}

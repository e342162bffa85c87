/**
 * Chooses which nodes hold which partitions, by consistent hashing. The result is recorded in the
 * topology, and changes only when the members or the number of replicas change. Then no more
 * replicas move than necessary. model/slots.ts hashes a key to its partition.
 *
 * 1. Keep: replicas stay on nodes that are still members.
 * 2. Walk: incomplete lists are filled from the ring of virtual nodes, clockwise from the
 *    partition's position (Karger et al., 1997; Dynamo, 2007). The walk takes distinct nodes,
 *    distinct zones first. It skips nodes that have their share (bounded loads: Mirrokni, Thorup,
 *    Zadimoghaddam, 2018).
 * 3. Backfill: a node that was already in most of the incomplete lists may still be below its
 *    share. It gets replicas that the walk has just placed, and that move in any case. They are
 *    passed on along a chain of nodes (an augmenting path, as in bipartite matching).
 * 4. Level: nodes below their share take replicas from the nodes furthest above theirs. At the end
 *    all are within one replica of their share, as far as zones allow. At first this evens out
 *    the walk. Later it moves data to nodes that join.
 * 5. Order: the first node of a list is the preferred replica, which usually leads the partition in
 *    strong buckets. Lists are reordered so that each node is first in its share of them. This
 *    moves no data.
 *
 * The result is deterministic and does not depend on the order of members. It takes a few
 * milliseconds for a hundred nodes.
 */
import { assert } from '../../base/assert.ts'
import { KeyHash } from '../../base/hashing/key-hash.ts'
import { Limits } from '../../config.ts'
import { countBy, fairShares, type PlacementMember, type ZoneSpread, zoneSpreadOf } from './fair-shares.ts'

/** Preference lists: the node ids of each partition's replicas, the preferred one first. */
export type Placement = readonly (readonly string[])[]

/**
 * A link of a chain: `to` takes the place of `from` in a partition's list. In the link `before`,
 * `to` gives up a place.
 */
type Link = {
  readonly from: string
  readonly to: string
  readonly partition: number
  readonly before: Link | undefined
}
type VirtualNode = { readonly position: number; readonly nodeId: string }

/** Virtual nodes of a member of average weight. */
const virtualNodes = 64
const virtualNodesMax = 4096
/** Tolerance for rounding errors: shares are sums of fractions. */
const rounding = 1e-9
/** How many partitions the walk fills before it drops nodes that have their share. */
const partitionsPerSweep = 32
const ringSeed = { low: 0x52_49_4e_47, high: 0x53_55_4e_57 }

/**
 * Places `replicationFactor` replicas of every partition, or one per member if there are fewer
 * members. Replicas of `before`, the current placement, stay where they can. There must be at least
 * one member. Ids are distinct and weights above 0. `partitions` is a power of two.
 */
export function placeReplicas(
  members: readonly PlacementMember[],
  replicationFactor: number,
  before?: Placement,
  partitions: number = Limits.partitions,
): Placement {
  assert(members.length > 0 && replicationFactor > 0, 'Placement requires at least one member')
  const sorted = [...members].sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1))
  const placing = new Placing(sorted, replicationFactor, partitions)
  placing.keep(before)
  placing.walk()
  placing.backfill()
  placing.level()
  placing.order()
  return placing.lists
}

class Placing {
  readonly lists: string[][]
  /** How many replicas of each list stayed. They are the first in the list. */
  readonly #kept: number[]
  readonly #partitions: number
  readonly #members: ReadonlyMap<string, PlacementMember>
  readonly #zones: ReadonlyMap<string, number>
  readonly #spread: ZoneSpread
  readonly #shares: ReadonlyMap<string, number>
  readonly #loads = new Map<string, number>()
  /** The nodes that have kept any replica. */
  readonly #holders = new Set<string>()
  readonly #hash = new KeyHash(ringSeed)
  readonly #bytes = new Map<string, Uint8Array>()

  constructor(members: readonly PlacementMember[], replicationFactor: number, partitions: number) {
    this.#partitions = partitions
    this.lists = Array.from({ length: partitions }, () => [])
    this.#kept = this.lists.map(() => 0)
    this.#members = new Map(members.map((member) => [member.nodeId, member]))
    assert(this.#members.size === members.length, 'Members must have distinct ids')
    assert(
      members.every(({ weight }) => Number.isFinite(weight) && weight > 0),
      'Weights must be above 0',
    )
    this.#zones = countBy(members)
    this.#spread = zoneSpreadOf(members, replicationFactor)
    this.#shares = fairShares(members, replicationFactor, partitions)
    for (const { nodeId } of members) {
      this.#loads.set(nodeId, 0)
      this.#bytes.set(nodeId, new TextEncoder().encode(nodeId))
    }
  }

  keep(before: Placement | undefined): void {
    if (before === undefined) return
    assert(before.length === this.#partitions, 'A placement must have a list for every partition')
    for (const [partition, list] of before.entries()) {
      for (const nodeId of list) {
        if (this.#members.has(nodeId) && this.#fits(partition, nodeId)) this.#add(partition, nodeId)
      }
      this.#kept[partition] = this.lists[partition]!.length
    }
    for (const [nodeId, load] of this.#loads) if (load > 0) this.#holders.add(nodeId)
  }

  walk(): void {
    let ring: readonly VirtualNode[] = this.#ring()
    for (const [partition, list] of this.lists.entries()) {
      // Drop nodes that already have their share. Otherwise the last walks on a large ring would
      // have to scan all of it.
      if (partition % partitionsPerSweep === 0) ring = ring.filter(({ nodeId }) => this.#excess(nodeId) < -rounding)
      if (list.length === this.#spread.replicationFactor) continue
      const start = firstAtOrAfter(ring, (partition / this.#partitions) * 2 ** 32)
      while (list.length < this.#spread.replicationFactor)
        this.#add(partition, this.#nextClockwise(partition, ring, start))
    }
  }

  /**
   * Returns the next node with capacity for a whole replica, else one with capacity for a part of
   * it, else the one that is least above its share. Among those with capacity for a part, a new node
   * comes first, because it may have been added since the others lack space.
   */
  #nextClockwise(partition: number, ring: readonly VirtualNode[], start: number): string {
    let partly: string | undefined
    for (let step = 0; step < ring.length; step++) {
      const { nodeId } = ring[(start + step) % ring.length]!
      const excess = this.#excess(nodeId)
      const isBetter = partly === undefined || (this.#holders.has(partly) && !this.#holders.has(nodeId))
      if (excess >= -rounding || (!isBetter && excess > rounding - 1)) continue
      if (!this.#fits(partition, nodeId)) continue
      if (excess <= rounding - 1) return nodeId
      partly = nodeId
    }
    return partly ?? this.#leastLoaded(partition)
  }

  /**
   * Reassigns replicas that must move anyway to nodes that are at least one replica below their
   * share. In a new cluster `level` does this.
   */
  backfill(): void {
    const backfilled = [...this.lists.keys()].filter((partition) => {
      const kept = this.#kept[partition]!
      return kept > 0 && kept < this.lists[partition]!.length
    })
    for (const nodeId of this.#loads.keys()) {
      while (this.#excess(nodeId) <= -1 && this.#backfillOne(nodeId, backfilled));
    }
  }

  /**
   * Gives `nodeId` a replica along the shortest chain to a node above its share. Each node in the
   * chain takes over one replica from the next. Returns false if that fails.
   */
  #backfillOne(nodeId: string, backfilled: readonly number[]): boolean {
    const met = new Set([nodeId])
    const ends: Link[] = [{ from: nodeId, to: nodeId, partition: -1, before: undefined }]
    for (const end of ends) {
      for (const partition of backfilled) {
        const list = this.lists[partition]!
        if (list.includes(end.from)) continue
        for (const from of list.slice(this.#kept[partition]!)) {
          if (met.has(from) || !this.#fits(partition, end.from, from)) continue
          met.add(from)
          const link = { from, to: end.from, partition, before: end }
          if (this.#excess(from) > rounding) return this.#shiftReplicas(link)
          ends.push(link)
        }
      }
    }
    return false
  }

  /**
   * Starts at the end of the chain, at the node with too many replicas. Each move may invalidate
   * the next one if both change the same list, so each is checked again.
   */
  #shiftReplicas(last: Link): boolean {
    for (let link = last; link.before !== undefined; link = link.before) {
      const { partition, from, to } = link
      if (!this.lists[partition]!.includes(from) || !this.#fits(partition, to, from)) return false
      this.#move(partition, from, to)
    }
    return true
  }

  /**
   * Moves single replicas from nodes above their share to nodes below theirs, as long as that evens
   * out their loads.
   */
  level(): void {
    for (let isMoving = true; isMoving; ) {
      isMoving = false
      for (const nodeId of this.#loads.keys()) {
        while (this.#excess(nodeId) <= -1 && this.#take(nodeId, 0)) isMoving = true
      }
      for (const nodeId of this.#loads.keys()) {
        while (this.#excess(nodeId) >= 1 && this.#give(nodeId)) isMoving = true
      }
    }
  }

  order(): void {
    const firsts = new Map<string, number>()
    const total = this.#partitions / [...this.#shares.values()].reduce((sum, share) => sum + share, 0)
    for (const list of this.lists) firsts.set(list[0]!, (firsts.get(list[0]!) ?? 0) + 1)
    const excess = (nodeId: string): number => (firsts.get(nodeId) ?? 0) - this.#shares.get(nodeId)! * total
    for (let isChanging = true; isChanging; ) {
      isChanging = false
      for (const list of this.lists) {
        let best = 0
        for (let position = 1; position < list.length; position++)
          if (excess(list[position]!) < excess(list[best]!)) best = position
        // Each swap lowers the sum of the squared excesses, so the loop ends.
        if (best === 0 || excess(list[0]!) - excess(list[best]!) <= 1 + 1e-9) continue
        firsts.set(list[0]!, firsts.get(list[0]!)! - 1)
        firsts.set(list[best]!, (firsts.get(list[best]!) ?? 0) + 1)
        ;[list[0], list[best]] = [list[best]!, list[0]!]
        isChanging = true
      }
    }
  }

  /** Returns how many replicas a node is above its share; negative if below. */
  #excess(nodeId: string): number {
    return this.#loads.get(nodeId)! - this.#shares.get(nodeId)!
  }

  #add(partition: number, nodeId: string): void {
    this.lists[partition]!.push(nodeId)
    this.#loads.set(nodeId, this.#loads.get(nodeId)! + 1)
  }

  /**
   * Whether a node may join the list, or take the place of `without`. It must not be in the list
   * yet, and the replicas must stay spread over zones as far as possible.
   */
  #fits(partition: number, nodeId: string, without?: string): boolean {
    const list = this.lists[partition]!
    if (list.includes(nodeId)) return false
    if (without === undefined && list.length >= this.#spread.replicationFactor) return false
    const { zone } = this.#members.get(nodeId)!
    const inZone = (wanted: string): number => {
      let count = 0
      for (const other of list) if (other !== without && this.#members.get(other)!.zone === wanted) count++
      return count
    }
    const { full, replicationFactor } = this.#spread
    const own = inZone(zone)
    if (own < Math.min(full, this.#zones.get(zone)!)) return true
    if (own > full) return false
    // The zone already has `full` replicas. Allow one more only if enough places remain for the
    // zones that have fewer.
    let lacking = 0
    for (const [other, nodes] of this.#zones)
      if (other !== zone) lacking += Math.max(0, Math.min(full, nodes) - inZone(other))
    const length = list.length - (without === undefined ? 0 : 1)
    return length + 1 + lacking <= replicationFactor
  }

  #leastLoaded(partition: number): string {
    let least: string | undefined
    for (const nodeId of this.#loads.keys()) {
      if (this.#fits(partition, nodeId) && (least === undefined || this.#excess(nodeId) < this.#excess(least)))
        least = nodeId
    }
    assert(least !== undefined, 'A partition must not have more replicas than there are nodes')
    return least
  }

  /**
   * Moves a replica to `nodeId` from the node furthest above its share, if that is more than
   * `least` above. Returns false if there is none.
   */
  #take(nodeId: string, least: number): boolean {
    let from: { readonly partition: number; readonly nodeId: string } | undefined
    let most = least
    let highest = least
    for (const other of this.#loads.keys()) highest = Math.max(highest, this.#excess(other))
    const start = this.#hashOf(nodeId, 0) % this.#partitions
    // No node exceeds `highest`, so the search can stop there.
    for (let step = 0; step < this.#partitions && most < highest; step++) {
      const partition = (start + step * 389) % this.#partitions
      const list = this.lists[partition]!
      if (list.includes(nodeId)) continue
      for (const other of list) {
        if (this.#excess(other) <= most || !this.#fits(partition, nodeId, other)) continue
        most = this.#excess(other)
        from = { partition, nodeId: other }
      }
    }
    if (from === undefined) return false
    this.#move(from.partition, from.nodeId, nodeId)
    return true
  }

  /** Moves a replica from `nodeId` to the node furthest below its share. Returns false if there is none. */
  #give(nodeId: string): boolean {
    let to: { readonly partition: number; readonly nodeId: string } | undefined
    let least = 0
    for (const [partition, list] of this.lists.entries()) {
      if (!list.includes(nodeId)) continue
      for (const other of this.#loads.keys()) {
        if (this.#excess(other) >= least || !this.#fits(partition, other, nodeId)) continue
        least = this.#excess(other)
        to = { partition, nodeId: other }
      }
    }
    if (to === undefined) return false
    this.#move(to.partition, nodeId, to.nodeId)
    return true
  }

  /** Replaces `from` with `to` in a partition's list. */
  #move(partition: number, from: string, to: string): void {
    const list = this.lists[partition]!
    list[list.indexOf(from)] = to
    this.#loads.set(from, this.#loads.get(from)! - 1)
    this.#loads.set(to, this.#loads.get(to)! + 1)
  }

  /** Returns the virtual nodes of all members, clockwise. */
  #ring(): readonly VirtualNode[] {
    const members = [...this.#members.values()]
    const average = members.reduce((sum, { weight }) => sum + weight, 0) / members.length
    const ring = members.flatMap(({ nodeId, weight }) => {
      const count = Math.min(virtualNodesMax, Math.max(1, Math.round((virtualNodes * weight) / average)))
      return Array.from({ length: count }, (_, index) => ({ position: this.#hashOf(nodeId, index + 1), nodeId }))
    })
    return ring.sort((a, b) => a.position - b.position || (a.nodeId < b.nodeId ? -1 : 1))
  }

  /** Returns a u32 hash of a node and a number. */
  #hashOf(nodeId: string, index: number): number {
    const bytes = this.#bytes.get(nodeId)!
    this.#hash.update(index, bytes, 0, bytes.length)
    return this.#hash.low >>> 0
  }
}

function firstAtOrAfter(ring: readonly { readonly position: number }[], position: number): number {
  let low = 0
  let high = ring.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (ring[middle]!.position < position) low = middle + 1
    else high = middle
  }
  return low === ring.length ? 0 : low
}

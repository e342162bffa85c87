/** Implements `ReplicaMap` with this node's latest topology and its view of the other members. */
import {
  ackGroups,
  checkEpochs,
  type Epochs,
  epochsAt,
  readGroups,
  replicasOf,
} from '../../cluster/topology/replica-sets.ts'
import { type Scope, type SiteOf, siteLookupOf } from '../../cluster/topology/sites.ts'
import type { PartitionState, Topology } from '../../cluster/topology/topology.ts'
import type { ReplicaMap, ScopeKind } from './replica-map.ts'

/** Which nodes this one can reach (reachability.ts). */
type PeersAlive = Pick<ReplicaMap, 'isAlive' | 'isSuspect' | 'isGone'>

/** The replicas of a partition by scope, as far as they were needed. */
type CachedReplicas = {
  readonly readers: Partial<Record<ScopeKind, readonly string[]>>
  readonly writers: Partial<Record<ScopeKind, readonly (readonly string[])[]>>
}

export class TopologyReplicaMap implements ReplicaMap {
  readonly topology: Topology
  readonly siteOf: SiteOf
  readonly speedOf: ReplicaMap['speedOf']
  readonly #self: string
  readonly #peers: PeersAlive
  readonly #zones: ReadonlyMap<string, string>
  /** For each partition, all members in ring order starting at that partition. */
  readonly #clockwise = new Map<number, readonly string[]>()
  /** Epochs with the same members share these, because a move changes only some partitions at a time. */
  readonly #placements: WeakMap<PartitionState, CachedReplicas>
  /** The distinct arrays of readers in `#placements`, by their content. */
  readonly #readerSets: Map<string, readonly string[]>

  constructor(
    topology: Topology,
    self: string,
    peers: PeersAlive,
    speedOf: ReplicaMap['speedOf'],
    before?: TopologyReplicaMap,
  ) {
    const hasSameMembers = before?.topology.members === topology.members
    this.#placements = hasSameMembers ? before.#placements : new WeakMap()
    this.#readerSets = hasSameMembers ? before.#readerSets : new Map()
    this.topology = topology
    this.siteOf = siteLookupOf(topology)
    this.#self = self
    this.#peers = peers
    this.speedOf = speedOf
    this.#zones = new Map(topology.members.map(({ nodeId, zone }) => [nodeId, zone]))
  }

  get epoch(): number {
    return this.topology.epoch
  }

  #scopeOf(kind: ScopeKind): Scope {
    return kind === 'site' ? { kind, site: this.siteOf(this.#self) } : { kind }
  }

  placementOf(partition: number): CachedReplicas {
    const state = this.topology.partitions[partition]!
    let placement = this.#placements.get(state)
    if (placement === undefined) {
      placement = { readers: {}, writers: {} }
      this.#placements.set(state, placement)
    }
    return placement
  }

  readersOf(partition: number, scope: ScopeKind): readonly string[] {
    const known = this.placementOf(partition).readers[scope]
    if (known !== undefined) return known
    const readers = readGroups(this.topology.partitions[partition]!, this.#scopeOf(scope), this.siteOf).flat()
    readers.sort((a, b) => this.#distanceTo(a) - this.#distanceTo(b))
    const shared = this.#readerSets.get(readers.join()) ?? readers
    this.#readerSets.set(readers.join(), shared)
    this.placementOf(partition).readers[scope] = shared
    return shared
  }

  #distanceTo(node: string): number {
    if (this.siteOf(node) !== this.siteOf(this.#self)) return 2
    return this.#zones.get(node) === this.#zones.get(this.#self) ? 0 : 1
  }

  writersOf(partition: number, scope: ScopeKind): readonly (readonly string[])[] {
    const { writers } = this.placementOf(partition)
    writers[scope] ??= ackGroups(this.topology.partitions[partition]!, this.#scopeOf(scope), this.siteOf)
    return writers[scope]
  }

  fallbacksOf(partition: number, missing: string): readonly string[] {
    const writers = replicasOf(this.topology.partitions[partition]!, 'write')
    const others = this.#clockwiseFrom(partition).filter(
      (nodeId) => !writers.includes(nodeId) && this.siteOf(nodeId) === this.siteOf(missing),
    )
    const isNear = (nodeId: string): boolean => this.#zones.get(nodeId) === this.#zones.get(missing)
    return [...others.filter(isNear), ...others.filter((nodeId) => !isNear(nodeId))]
  }

  /**
   * Returns all members in ring order, starting at a partition. Members are ordered by the first
   * partition that they hold from there on.
   */
  #clockwiseFrom(partition: number): readonly string[] {
    const known = this.#clockwise.get(partition)
    if (known !== undefined) return known
    const { partitions, members } = this.topology
    const met = new Set<string>()
    for (let step = 0; step < partitions.length && met.size < members.length; step++) {
      for (const nodeId of partitions[(partition + step) % partitions.length]!.old) met.add(nodeId)
    }
    // Joining members that hold nothing yet come last.
    for (const { nodeId } of members) met.add(nodeId)
    const order = [...met]
    this.#clockwise.set(partition, order)
    return order
  }

  isAlive(node: string): boolean {
    return this.#peers.isAlive(node)
  }

  isSiteAlive(site: string): boolean {
    return this.topology.members.some((member) => member.site === site && this.isAlive(member.nodeId))
  }

  isGone(node: string): boolean {
    return this.#peers.isGone(node)
  }

  isSuspect(node: string): boolean {
    if (!this.#peers.isSuspect(node)) return false
    // If all members of a site are gone, the link to it has probably failed. Gossip takes many
    // seconds to declare them dead, and until then each request would wait for these suspects in
    // vain.
    const site = this.siteOf(node)
    return this.topology.members.some((member) => member.site === site && !this.isGone(member.nodeId))
  }

  changedAt(partition: number): number {
    return Math.max(this.topology.partitions[partition]!.since, this.topology.etagEpoch ?? 0)
  }

  epochsAt(partition: number): Epochs {
    return epochsAt(this.topology, partition)
  }

  accepts(request: Epochs, partition: number): boolean {
    return checkEpochs(epochsAt(this.topology, partition), request) === 'accepted'
  }

  holds(partition: number): boolean {
    // A node that loses the partition still serves nodes that are one stage of the move behind.
    const { stage, old, new: added } = this.topology.partitions[partition]!
    return old.includes(this.#self) || (stage !== 'stable' && added.includes(this.#self))
  }
}

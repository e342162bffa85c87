/** Implements `Routing` with this node's latest topology and its view of the other members. */
import type { StalledDisks } from '../../cluster/membership/stalled-disks.ts'
import {
  ackGroups,
  checkEpochs,
  type Epochs,
  epochsAt,
  readSet,
  replicasOf,
} from '../../cluster/topology/replica-sets.ts'
import type { Topology } from '../../cluster/topology/topology.ts'
import type { Routing } from './routing.ts'

/** Which nodes this one can reach (reachability.ts). */
type PeersAlive = Pick<Routing, 'isAlive' | 'isSuspect'>

export class TopologyRouting implements Routing {
  readonly topology: Topology
  readonly #self: string
  readonly #peers: PeersAlive
  readonly #stalledDisks: Pick<StalledDisks, 'has'>
  readonly #zones: ReadonlyMap<string, string>
  /** For each partition, all members in ring order starting at that partition. */
  readonly #clockwise = new Map<number, readonly string[]>()
  /** Results by partition. They are cached because nearly every request needs them. */
  readonly #readers = new Map<number, readonly string[]>()
  readonly #writers = new Map<number, readonly (readonly string[])[]>()

  constructor(topology: Topology, self: string, peers: PeersAlive, stalledDisks: Pick<StalledDisks, 'has'>) {
    this.topology = topology
    this.#self = self
    this.#peers = peers
    this.#stalledDisks = stalledDisks
    this.#zones = new Map(topology.members.map(({ nodeId, zone }) => [nodeId, zone]))
  }

  get epoch(): number {
    return this.topology.epoch
  }

  readersOf(partition: number): readonly string[] {
    const known = this.#readers.get(partition)
    if (known !== undefined) return known
    const readers = readSet(this.topology.partitions[partition]!)
    const near = readers.filter((node) => this.#isNear(node))
    const order = [...near, ...readers.filter((node) => !near.includes(node))]
    this.#readers.set(partition, order)
    return order
  }

  #isNear(node: string): boolean {
    return this.#zones.get(node) === this.#zones.get(this.#self)
  }

  writersOf(partition: number): readonly (readonly string[])[] {
    const known = this.#writers.get(partition)
    if (known !== undefined) return known
    const groups = ackGroups(this.topology.partitions[partition]!)
    this.#writers.set(partition, groups)
    return groups
  }

  fallbacksOf(partition: number, missing: string): readonly string[] {
    const writers = replicasOf(this.topology.partitions[partition]!, 'write')
    const others = this.#clockwiseFrom(partition).filter((nodeId) => !writers.includes(nodeId))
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

  isSuspect(node: string): boolean {
    return this.#peers.isSuspect(node)
  }

  isStalled(node: string): boolean {
    return this.#stalledDisks.has(node)
  }

  changedAt(partition: number): number {
    return this.topology.partitions[partition]!.since
  }

  epochsAt(partition: number): Epochs {
    return epochsAt(this.topology, partition)
  }

  accepts(request: Epochs, partition: number): boolean {
    return checkEpochs(epochsAt(this.topology, partition), request) === 'accepted'
  }

  holds(partition: number): boolean {
    // A node that loses the partition still serves nodes that are one stage behind.
    return replicasOf(this.topology.partitions[partition]!, 'stability').includes(this.#self)
  }
}

/**
 * The replicas of a partition as positions, so that any set of them is a bit mask. The positions are
 * the same on every node, and terms use them too (../strong/term.ts).
 */
import type { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Span } from '../../storage/record-cursor.ts'
import { acksOfLevel, countOf, nodesOf, quorumLevel, quorumNotMet, verdict } from '../quorum.ts'
import { encodeReceipt } from '../receipts.ts'
import type { Routing } from './routing.ts'

/** Returns the mask of `some` of `nodes`. */
export function maskOf(nodes: readonly string[], some: readonly string[]): number {
  return some.reduce((mask, node) => mask | (1 << nodes.indexOf(node)), 0)
}

/** Returns the nodes in a mask. */
export function nodesIn(nodes: readonly string[], mask: number): string[] {
  return nodes.filter((_, position) => (mask >>> position) & 1)
}

/** Partitions with the same replicas share a route. */
export class PartitionRoute {
  readonly epoch: number
  readonly nodes: readonly string[]
  /** A write must reach its level in each group. While a partition moves, there are two. */
  readonly groups: readonly number[]
  readonly writers: number
  /** The replicas that serve reads, as the only group. One that is still being filled does not. */
  readonly readGroups: readonly [number]
  /** This node's bit, or 0. */
  readonly self: number
  /** All positions in the order in which to ask them: this node, then the readers, the nearest first. */
  readonly order: readonly number[]
  readonly #receipts = new Map<number, Span>()

  constructor(epoch: number, self: string, writers: readonly (readonly string[])[], readers: readonly string[]) {
    const nodes = [...new Set([...nodesOf(writers), ...readers])]
    this.epoch = epoch
    this.nodes = nodes
    this.groups = writers.map((group) => maskOf(nodes, group))
    this.writers = maskOf(nodes, nodesOf(writers))
    this.readGroups = [maskOf(nodes, readers)]
    this.self = nodes.includes(self) ? maskOf(nodes, [self]) : 0
    this.order = [...new Set([...nodesIn(nodes, this.self), ...readers, ...nodes])].map((node) => nodes.indexOf(node))
  }

  get readers(): number {
    return this.readGroups[0]
  }

  /** The replicas that may lead. The lowest position is the preferred one. */
  get candidates(): number {
    return this.readers & this.writers
  }

  /** Returns the first position of a mask to ask, or -1. Nodes of `stalled` come last. */
  firstOf(mask: number, stalled: number): number {
    const wanted = mask & ~stalled || mask
    for (let at = 0; at < this.order.length; at++) if ((wanted >>> this.order[at]!) & 1) return this.order[at]!
    return -1
  }

  /** Returns the receipt for the acks of replicas, out of the replicas in `of`. */
  receiptOf(of: number, acks: number, durable: number, repaired = 0): Span {
    const key = (acks | ((durable & acks) << 10) | (countOf(of) << 20) | (repaired << 24)) >>> 0
    return this.#receipts.get(key) ?? this.#newReceipt(key, of, acks, durable, repaired)
  }

  #newReceipt(key: number, of: number, acks: number, durable: number, repaired: number): Span {
    const nodes = this.order
      .filter((position) => (acks >>> position) & 1)
      .map((position) => ({
        node: this.nodes[position]!,
        isFallback: false,
        isDurable: ((durable >>> position) & 1) === 1,
      }))
    const receipt = encodeReceipt(this.epoch, countOf(of), repaired, nodes)
    if (this.#receipts.size < receiptsMax) this.#receipts.set(key, receipt)
    return receipt
  }
}

/** Maximum number of receipts that a route keeps. */
const receiptsMax = 16

export class Routes {
  readonly #self: string
  readonly #routing: () => Routing
  #epoch = -1
  #byPartition: (PartitionRoute | undefined)[] = []
  readonly #byNodes = new Map<string, PartitionRoute>()
  readonly #minEpochs = new Uint32Array(Limits.partitions)
  readonly #isHeld = new Uint8Array(Limits.partitions)

  constructor(self: string, routing: () => Routing) {
    this.#self = self
    this.#routing = routing
  }

  /** Returns the route of a partition in the current epoch. */
  of(partition: number): PartitionRoute {
    const routing = this.#routing()
    if (routing.epoch !== this.#epoch) {
      this.#epoch = routing.epoch
      this.#byPartition = new Array(Limits.partitions).fill(undefined)
      this.#byNodes.clear()
    }
    return this.#byPartition[partition] ?? this.#add(routing, partition)
  }

  #add(routing: Routing, partition: number): PartitionRoute {
    const [writers, readers] = [routing.writersOf(partition), routing.readersOf(partition)]
    const name = JSON.stringify([writers, readers])
    const route = this.#byNodes.get(name) ?? new PartitionRoute(routing.epoch, this.#self, writers, readers)
    this.#byNodes.set(name, route)
    this.#byPartition[partition] = route
    this.#minEpochs[partition] = routing.epochsAt(partition).minEpoch
    this.#isHeld[partition] = routing.holds(partition) ? 1 : 0
    return route
  }

  /** Like the methods of `Routing`, without allocating. */
  minEpochOf(partition: number): number {
    this.of(partition)
    return this.#minEpochs[partition]!
  }

  changedAt(partition: number): number {
    return this.#routing().changedAt(partition)
  }

  holds(partition: number): boolean {
    this.of(partition)
    return this.#isHeld[partition] === 1
  }

  /** Returns the mask of the nodes that this one can reach. */
  alive(nodes: readonly string[]): number {
    const routing = this.#routing()
    let mask = 0
    for (let position = 0; position < nodes.length; position++)
      if (routing.isAlive(nodes[position]!)) mask |= 1 << position
    return mask
  }

  /** Returns the mask of the nodes whose disks hang. */
  stalled(nodes: readonly string[]): number {
    const routing = this.#routing()
    let mask = 0
    for (let position = 0; position < nodes.length; position++)
      if (routing.isStalled(nodes[position]!)) mask |= 1 << position
    return mask
  }

  /** Returns the nodes with stalled disks, if the healthy replicas can meet a level without them. */
  bypassed(nodes: readonly string[], groups: readonly number[], level: number): number {
    const stalled = this.stalled(nodes)
    return stalled !== 0 && verdict(groups, level, this.alive(nodes) & ~stalled, 0) === 'met' ? stalled : 0
  }

  /** Returns why the reachable replicas cannot meet a level, or undefined if they can. */
  unreachable({ nodes }: PartitionRoute, groups: readonly number[], level = quorumLevel): SunwiseError | undefined {
    const alive = this.alive(nodes)
    for (let at = 0; at < groups.length; at++) {
      const [replicas, acks] = [countOf(groups[at]!), countOf(groups[at]! & alive)]
      if (acks < acksOfLevel(level, replicas)) return quorumNotMet(acksOfLevel(level, replicas), acks, replicas, 'none')
    }
    return undefined
  }

  /**
   * Returns whether too few replicas are alive now, but enough if the suspected ones respond.
   * Without waiting, a briefly slow node would fail requests while another node restarts.
   * `fallbacks` is the number of live nodes that may take a write instead of a replica.
   */
  waitsForSuspects({ nodes }: PartitionRoute, groups: readonly number[], level: number, fallbacks = 0): boolean {
    const alive = this.alive(nodes)
    const suspects = maskOf(
      nodes,
      nodes.filter((node) => this.#routing().isSuspect(node)),
    )
    const missingIn = (group: number): number => acksOfLevel(level, countOf(group)) - countOf(group & alive)
    return groups.some((group) => missingIn(group) > fallbacks && missingIn(group) <= countOf(group & suspects))
  }
}

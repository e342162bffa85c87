/**
 * Declares `ReplicaMap`, which tells requests which nodes are the replicas of a partition, and
 * which of them this node can reach. topology-replica-map.ts implements it for a cluster, and
 * ../../buckets/router/standalone.ts for a single node.
 */
import type { Epochs } from '../../cluster/topology/replica-sets.ts'
import type { Scope } from '../../cluster/topology/sites.ts'
import { bitOf } from '../masks.ts'
import { ReplicaHealth } from '../quorum.ts'

/** `site` means that of this node. */
export type ScopeKind = Scope['kind']

/**
 * How fast a node is that responds. Each state has the effects of the one before it:
 *
 *   straggling   This node has found it slower than others (stragglers.ts), and asks it last.
 *   slow         It has declared that (../membership/slow-nodes.ts). Others lead and assign dots.
 *   stalled      It has declared that its disk hangs. Writes skip it, unless they need it.
 */
export type NodeSpeed = 'normal' | 'straggling' | 'slow' | 'stalled'

/** Of several nodes that could do a job, the one with the lowest rank gets it. */
export const speedRanks: Readonly<Record<NodeSpeed, number>> = { normal: 0, straggling: 1, slow: 2, stalled: 3 }

const sitePrefix = 'site:'

/** Returns the target of a hint for all replicas of a site. Any other target is the id of a node. */
export function targetOfSite(site: string): string {
  return sitePrefix + site
}

/** Returns the site that a hint's target names, or undefined if it is a node. */
export function siteOfTarget(target: string): string | undefined {
  return target.startsWith(sitePrefix) ? target.slice(sitePrefix.length) : undefined
}

export type ReplicaMap = {
  /** Epoch of the topology. Every message carries it. */
  readonly epoch: number
  siteOf(node: string): string
  /**
   * Returns a key for caches. Partitions with the same key have the same readers and writers, also
   * in different epochs. Without this method, nothing is cached.
   */
  placementOf?(partition: number): object
  /**
   * Returns the replicas that serve reads of a partition. Those in this node's site and zone come
   * first. Equal results are the same array, so that a list can group partitions by it.
   */
  readersOf(partition: number, scope: ScopeKind): readonly string[]
  /**
   * Returns groups of replicas. A write must reach its level in each group. While a partition
   * moves, its old and its new replicas are separate groups.
   */
  writersOf(partition: number, scope: ScopeKind): readonly (readonly string[])[]
  /**
   * Returns the nodes that may keep hints for the unreachable replica `missing`: those in its site
   * that are not replicas. Those in its zone come first. Otherwise they are in ring order.
   */
  fallbacksOf(partition: number, missing: string): readonly string[]
  /** Returns whether this node can reach a node now. It can always reach itself. */
  isAlive(node: string): boolean
  /** Returns whether this node can reach any member of a site. */
  isSiteAlive(site: string): boolean
  /** Returns whether a node has been unresponsive long enough for requests to degrade. */
  isGone(node: string): boolean
  /** Returns whether a node cannot be reached now, but neither it nor its whole site is known to be down. */
  isSuspect(node: string): boolean
  speedOf(node: string): NodeSpeed
  /** Returns the epoch in which a partition last changed its replicas, the stage of its move, or its ETag base. */
  changedAt(partition: number): number
  /** Returns the epoch and minEpoch that requests for a partition carry. */
  epochsAt(partition: number): Epochs
  /**
   * Returns whether the sender of a request and this node are at most one stage apart in the
   * partition's move, with no fence between them.
   */
  accepts(request: Epochs, partition: number): boolean
  /** Returns whether this node is a replica of the partition, is becoming one, or is ceasing to be one. */
  holds(partition: number): boolean
}

/**
 * Updates `health` with the current states of the nodes. Leaves `resyncing` and `refused`
 * unchanged, because a request learns them from its own responses.
 */
export function healthOf(
  replicaMap: ReplicaMap,
  nodes: readonly string[],
  health = new ReplicaHealth(),
): ReplicaHealth {
  health.up = health.suspect = health.gone = health.straggling = health.slow = health.stalled = 0
  for (let position = 0; position < nodes.length; position++) {
    const node = nodes[position]!
    const speed = replicaMap.speedOf(node)
    if (speed !== 'normal') {
      health.straggling |= bitOf(position)
      if (speed !== 'straggling') health.slow |= bitOf(position)
      if (speed === 'stalled') health.stalled |= bitOf(position)
    }
    if (replicaMap.isAlive(node)) health.up |= bitOf(position)
    else {
      if (replicaMap.isSuspect(node)) health.suspect |= bitOf(position)
      if (replicaMap.isGone(node)) health.gone |= bitOf(position)
    }
  }
  return health
}

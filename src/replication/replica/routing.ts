/** The replicas of each partition as this node sees them now. topology-routing.ts implements it. */
import type { Epochs } from '../../cluster/topology/replica-sets.ts'

export type Routing = {
  /** Epoch of the topology. Every message carries it. */
  readonly epoch: number
  /** Returns the replicas that serve reads of a partition. Those in this node's zone come first. */
  readersOf(partition: number): readonly string[]
  /**
   * Returns groups of replicas. A write must reach its level in each group. While a partition
   * moves, its old and its new replicas are separate groups. Otherwise there is one.
   */
  writersOf(partition: number): readonly (readonly string[])[]
  /**
   * Returns other nodes that may keep writes for the unreachable replica `missing`. Those in its
   * zone come first. Otherwise they are in ring order.
   */
  fallbacksOf(partition: number, missing: string): readonly string[]
  /** Returns whether this node can reach a node now. It can always reach itself. */
  isAlive(node: string): boolean
  /** Returns whether a node cannot be reached now, but is not known to be down. */
  isSuspect(node: string): boolean
  /** Returns whether the disk of a node hangs or is very slow. Requests use that node only if they must. */
  isStalled(node: string): boolean
  /** Returns the epoch in which a partition last changed its replicas, or the stage of its move. */
  changedAt(partition: number): number
  /** Returns the epoch and minEpoch that requests for a partition carry. */
  epochsAt(partition: number): Epochs
  /**
   * Returns whether the sender of a request and this node are at most one stage apart in the
   * partition's move.
   */
  accepts(request: Epochs, partition: number): boolean
  /**
   * Returns whether this node is a replica of the partition, is becoming one, or is ceasing to be
   * one.
   */
  holds(partition: number): boolean
}

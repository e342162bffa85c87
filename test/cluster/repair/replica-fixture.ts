import { PartitionReplica, type TopologySummary } from '../../../src/cluster/repair/partition-replica.ts'
import type { PartitionState } from '../../../src/cluster/topology/topology.ts'

type Member = TopologySummary['members'][number]

/** The replica of partition 2 on node n0, with inputs that a test sets. */
export class ReplicaFixture {
  readonly alive = new Set(['n1', 'n2'])
  /** Epoch of the last exchange that gave each peer all data. */
  readonly sent = new Map<string, number>()
  readonly #members: Member[] = []
  isOnResyncList = false
  isResyncing = false
  epoch = 1
  readonly replica = new PartitionReplica(2, {
    self: 'n0',
    isOnResyncList: () => this.isOnResyncList,
    isResyncing: () => this.isResyncing,
    isAlive: (node) => this.alive.has(node),
    exchangedIn: (_partition, peer, isSent) => (isSent ? (this.sent.get(peer) ?? 0) : 0),
  })

  /** Places the partition on these nodes, as of `epoch`. */
  assign(old: readonly string[], stage: PartitionState['stage'] = 'stable', added = old): void {
    const { epoch } = this
    const topologySummary = { epoch, members: this.#members, removedWithData: [] }
    this.replica.adopt({ stage, old, new: added, since: epoch, minEpoch: epoch }, topologySummary)
  }

  /** Starts to remove a member from the cluster. */
  remove(nodeId: string, eviction?: Member['eviction']): void {
    this.#members.push({ nodeId, state: 'leaving', eviction } as Member)
  }
}

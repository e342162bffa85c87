/**
 * Shares the state of a cluster member with its workers, in shared memory. Only the node thread
 * writes. Readers never wait for it. While it is busy, they get slightly stale values.
 *
 * The array holds 64-bit floats, in the order of the getters. On 64-bit machines a number is never
 * half written. One byte for each partition follows, which is 1 while the node lacks its quorum.
 */
import { quorumsMissing } from '../../cluster/topology/replica-sets.ts'
import { Limits } from '../../config.ts'
import type { MemberStatus } from '../../member/lifecycle/lifecycle-options.ts'
import type { ClusterMember } from '../../member/member.ts'

const memberStatuses: readonly MemberStatus[] = ['waiting', 'member', 'removed', 'noCluster']
const valueCount = 4
const noPartitions: readonly number[] = []

export class SharedStatus {
  readonly #values: Float64Array
  readonly #lacksQuorum: Uint8Array
  /** The partitions of the latest `updateQuorums`. */
  #published = noPartitions

  static create(): SharedArrayBuffer {
    return new SharedArrayBuffer(8 * valueCount + Limits.partitions)
  }

  constructor(memory: SharedArrayBuffer) {
    this.#values = new Float64Array(memory, 0, valueCount)
    this.#lacksQuorum = new Uint8Array(memory, 8 * valueCount)
  }

  get memberStatus(): MemberStatus {
    return memberStatuses[this.#values[0]!]!
  }

  set memberStatus(memberStatus: MemberStatus) {
    this.#values[0] = memberStatuses.indexOf(memberStatus)
  }

  /** See `EpochSync.currentUntilMs`. All threads of a process share the monotonic clock. */
  get currentUntilMs(): number {
    return this.#values[1]!
  }

  set currentUntilMs(untilMs: number) {
    this.#values[1] = untilMs
  }

  /** See `SlowNodes.shedsClients`. */
  get shedsClients(): boolean {
    return this.#values[2] === 1
  }

  /** The partitions of which the node cannot reach a majority of the replicas in its site. */
  get partitionsWithoutQuorum(): readonly number[] {
    if (this.#values[3] === 0) return noPartitions
    return [...this.#lacksQuorum.keys()].filter((partition) => this.#lacksQuorum[partition] === 1)
  }

  /** Call this after each tick of the member, so that all threads know before new requests degrade. */
  updateQuorums(member: ClusterMember, self: string): void {
    const { topology } = member
    if (topology === undefined) return
    const site = topology.members.find(({ nodeId }) => nodeId === self)?.site
    const latest =
      site === undefined ? noPartitions : quorumsMissing(topology, (nodeId) => member.isAlive(nodeId), site)
    if (latest === this.#published) return
    this.#published = latest
    const missing = new Set(latest)
    this.#lacksQuorum.set(this.#lacksQuorum.map((_, partition) => Number(missing.has(partition))))
    this.#values[3] = missing.size
  }

  /** Updates `shedsClients`. */
  update(member: ClusterMember): void {
    this.#values[2] = Number(member.peers.slowNodes.shedsClients)
  }
}

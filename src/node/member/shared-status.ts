/**
 * Shares the state of a cluster member with its workers, in shared memory. Only the node thread
 * writes. Readers never wait for it. While it is busy, they get slightly stale values.
 *
 * The array holds 64-bit floats, in the order of the getters. On 64-bit machines a number is never
 * half written.
 */
import type { ClusterMember } from '../../replication/member.ts'

/**
 * Whether the node is a member of its cluster: not yet, now, or no longer. `noCluster`: it knows no
 * cluster yet.
 */
export const memberStatuses = ['waiting', 'member', 'removed', 'noCluster'] as const
export type MemberStatus = (typeof memberStatuses)[number]

const valueCount = 3

export class SharedStatus {
  readonly #values: Float64Array

  static create(): SharedArrayBuffer {
    return new SharedArrayBuffer(8 * valueCount)
  }

  constructor(memory: SharedArrayBuffer) {
    this.#values = new Float64Array(memory, 0, valueCount)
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

  /** See `StalledDisks.shedsClients`. */
  get shedsClients(): boolean {
    return this.#values[2] === 1
  }

  /** Updates all values. */
  update(member: ClusterMember): void {
    this.#values[2] = Number(member.stalledDisks.shedsClients)
  }
}

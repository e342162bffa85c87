/**
 * Shares the state of a cluster member with its workers, in shared memory. Only the node thread
 * writes. Readers never wait for it. While it is busy, they get slightly stale values.
 *
 * The array holds 64-bit floats, in the order of the getters. On 64-bit machines a number is never
 * half written. The warning about barred voters follows as text.
 */
import { SharedText } from '../../base/shared-text.ts'
import { quorumsMissing } from '../../cluster/topology/replica-sets.ts'
import type { Node } from '../../node.ts'

/**
 * Whether the node is a member of its cluster: not yet, now, or no longer. `noCluster`: it knows no
 * cluster yet.
 */
export const memberStatuses = ['waiting', 'member', 'removed', 'noCluster'] as const
export type MemberStatus = (typeof memberStatuses)[number]

const valueCount = 7
const warningBytesMax = 2048

export const oversizedWarning =
  'this node cannot store a key that other nodes hold: restart it with a --value-max as high as theirs'

/**
 * Returns the warning about this machine's clock. `offsetMs`: how far the other nodes' clocks are
 * ahead.
 */
export function clockWarning(offsetMs: number): string {
  const exact = Math.abs(offsetMs) / 1000
  const seconds = exact < 10 ? exact.toFixed(1) : Math.round(exact)
  const way = offsetMs < 0 ? 'ahead of' : 'behind'
  return `this machine's clock is ${seconds} s ${way} those of the other nodes: correct it. Until then, other replicas stamp its writes that expire or go to an lww bucket. Such a write fails if none of them has a correct clock`
}

export class SharedStatus {
  readonly #values: Float64Array
  readonly #barredWarning: SharedText

  /**
   * Allocates the memory. The node has not compared its clock yet, so the correction is
   * NaN.
   */
  static create(): SharedArrayBuffer {
    const memory = new SharedArrayBuffer(8 * valueCount + warningBytesMax)
    new SharedStatus(memory).clockCorrectionMs = Number.NaN
    return memory
  }

  constructor(memory: SharedArrayBuffer) {
    this.#values = new Float64Array(memory, 0, valueCount)
    this.#barredWarning = new SharedText(memory, 8 * valueCount)
  }

  /** Says which barred voters keep the cluster from changing. Undefined if none do. */
  get barredWarning(): string | undefined {
    return this.#barredWarning.read() || undefined
  }

  set barredWarning(warning: string | undefined) {
    this.#barredWarning.write(warning ?? '')
  }

  get memberStatus(): MemberStatus {
    return memberStatuses[this.#values[0]!]!
  }

  set memberStatus(memberStatus: MemberStatus) {
    this.#values[0] = memberStatuses.indexOf(memberStatus)
  }

  /** See `ClockSkewMonitor.correctionMs`. */
  get clockCorrectionMs(): number {
    return this.#values[1]!
  }

  set clockCorrectionMs(correctionMs: number) {
    this.#values[1] = correctionMs
  }

  /** See `EpochSync.currentUntilMs`. All threads of a process share the monotonic clock. */
  get currentUntilMs(): number {
    return this.#values[2]!
  }

  set currentUntilMs(untilMs: number) {
    this.#values[2] = untilMs
  }

  /** Milliseconds by which the other nodes' clocks are ahead of this node's. */
  get clockOffsetMs(): number {
    return this.#values[3]!
  }

  /** Number of partitions for which the node reaches no majority of the replicas. */
  get quorumsMissing(): number {
    return this.#values[4]!
  }

  /** Whether this node refuses a key of other replicas as too large. */
  get hasOversizedKeys(): boolean {
    return this.#values[5]! > 0
  }

  /** Whether every member is alive. False before the first update. */
  get areAllAlive(): boolean {
    return this.#values[6] === 1
  }

  /** Updates all values. */
  update(node: Node): void {
    const { members } = node.topology!
    // A single node has no other clock to compare with.
    this.clockCorrectionMs = members.length === 1 ? 0 : node.clockSkew.correctionMs
    this.#values[3] = node.clockSkew.offsetMs
    this.#values[4] = quorumsMissing(node.topology!, (nodeId) => node.isAlive(nodeId))
    this.#values[5] = node.oversized.countPartitions()
    this.#values[6] = Number(members.every(({ nodeId }) => node.membership.member(nodeId)?.state === 'alive'))
  }
}

/**
 * Shares the state of a cluster member with its workers, in shared memory: whether the node serves,
 * and the cluster metrics for `/metrics`. Only the node thread writes. Readers never wait for it.
 * While it is busy, they get slightly stale values.
 *
 * The array holds 64-bit floats: the membership state (`MemberStatus`), the clock correction,
 * `currentUntilMs`, then the gauges in the order of their table. On 64-bit machines a number is
 * never half written. The warning about barred voters follows as text.
 */
import { SharedText } from '../../base/shared-text.ts'
import { type MemberState, memberStates } from '../../cluster/membership/messages.ts'
import { movesLeft } from '../../cluster/topology/moves.ts'
import { quorumsMissing } from '../../cluster/topology/replica-sets.ts'
import type { Node } from '../../node.ts'
import { repairKinds } from '../../replication/repair/repair-budget.ts'
import type { PeerCounters } from '../peer/peer-counters.ts'

/**
 * Whether the node is a member of its cluster: not yet, now, or no longer. `noCluster`: it knows no
 * cluster yet.
 */
export const memberStatuses = ['waiting', 'member', 'removed', 'noCluster'] as const
export type MemberStatus = (typeof memberStatuses)[number]

/** Traffic with other nodes. */
export type PeerTraffic = {
  /** Number of connected nodes, and bytes queued for all nodes. */
  readonly connected: number
  readonly queueBytes: number
  readonly counters: PeerCounters
}

type Sources = {
  readonly node: Node
  readonly traffic: PeerTraffic
  /** Number of members in each state. */
  readonly states: Readonly<Record<MemberState, number>>
}

/** Rows with the same name must be adjacent. `labels` distinguishes them. */
type Gauge = {
  readonly name: string
  readonly help: string
  readonly type: 'counter' | 'gauge'
  readonly labels?: string
  readonly read: (sources: Sources) => number
}

const missing: Gauge = {
  name: 'sunwise_cluster_quorums_missing',
  help: 'Partitions for which this node cannot reach a majority of the replicas',
  type: 'gauge',
  read: ({ node }) => quorumsMissing(node.topology!, (nodeId) => node.isAlive(nodeId)),
}

const clockOffset: Gauge = {
  name: 'sunwise_clock_offset_seconds',
  help: 'How far the clocks of the other nodes are ahead of this node',
  type: 'gauge',
  read: ({ node }) => node.clockSkew.offsetMs / 1000,
}

const oversized: Gauge = {
  name: 'sunwise_oversized_partitions',
  help: 'Partitions with a key that is too large for the --value-max of this node',
  type: 'gauge',
  read: ({ node }) => node.oversized.countPartitions(),
}

const membersByState = memberStates.map(
  (state): Gauge => ({
    name: 'sunwise_cluster_members',
    help: 'Members of the cluster, by liveness',
    type: 'gauge',
    labels: `state="${state}"`,
    read: ({ states }) => states[state],
  }),
)

const gauges: readonly Gauge[] = [
  missing,
  {
    name: 'sunwise_cluster_epoch',
    help: 'Epoch of the topology that this node uses',
    type: 'gauge',
    read: ({ node }) => node.topology!.epoch,
  },
  ...membersByState,
  ...(['suspect', 'dead'] as const).map(
    (state): Gauge => ({
      name: 'sunwise_cluster_member_failures_total',
      help: 'Times that a member became suspect, or was declared dead',
      type: 'counter',
      labels: `state="${state}"`,
      read: ({ node }) => node.membership.failures[state],
    }),
  ),
  {
    name: 'sunwise_cluster_moves_left',
    help: 'Partitions that are moving or planned to move',
    type: 'gauge',
    read: ({ node }) => movesLeft(node.topology!),
  },
  {
    name: 'sunwise_left_over_partitions',
    help: 'Partitions that this node no longer owns and is still handing over',
    type: 'gauge',
    read: ({ node }) => node.replicaManager.leftOver.length,
  },
  oversized,
  clockOffset,
  {
    name: 'sunwise_exchanges_total',
    help: 'Finished comparisons of a partition with another replica',
    type: 'counter',
    read: ({ node }) => node.exchanges.ended,
  },
  {
    name: 'sunwise_exchanges_partial_total',
    help: 'Comparisons that left work for the next comparison',
    type: 'counter',
    read: ({ node }) => node.exchanges.partial,
  },
  {
    name: 'sunwise_exchanges_differing_total',
    help: 'Comparisons that found a difference',
    type: 'counter',
    read: ({ node }) => node.exchanges.differing,
  },
  {
    name: 'sunwise_exchange_keys_repaired_total',
    help: 'Keys that differed between replicas and were repaired',
    type: 'counter',
    read: ({ node }) => node.exchanges.keysRepaired,
  },
  {
    name: 'sunwise_repair_pairs_dirty',
    help: 'Partitions waiting for a priority comparison with another replica',
    type: 'gauge',
    read: ({ node }) => node.repairs.dirtyCount,
  },
  ...repairKinds.map(
    (kind): Gauge => ({
      name: 'sunwise_repair_bytes_total',
      help: 'Bytes charged to the repair budget',
      type: 'counter',
      labels: `kind="${kind}"`,
      read: ({ node }) => node.repairBudget.used[kind],
    }),
  ),
  {
    name: 'sunwise_hints',
    help: 'Hints: writes stored for unreachable nodes',
    type: 'gauge',
    read: ({ node }) => node.hints.count,
  },
  {
    name: 'sunwise_hint_bytes',
    help: 'Bytes of the hint budget in use',
    type: 'gauge',
    read: ({ node }) => node.hints.bytes,
  },
  {
    name: 'sunwise_hints_kept_total',
    help: 'Hints stored for unreachable nodes',
    type: 'counter',
    read: ({ node }) => node.hints.counters.kept,
  },
  {
    name: 'sunwise_hints_delivered_total',
    help: 'Hints delivered to their node',
    type: 'counter',
    read: ({ node }) => node.hints.counters.delivered,
  },
  ...(
    [
      ['full', 'droppedFull'],
      ['old', 'droppedOld'],
      ['moved', 'droppedMoved'],
    ] as const
  ).map(
    ([reason, counter]): Gauge => ({
      name: 'sunwise_hints_dropped_total',
      help: 'Hints dropped and left to repair',
      type: 'counter',
      labels: `reason="${reason}"`,
      read: ({ node }) => node.hints.counters[counter],
    }),
  ),
  {
    name: 'sunwise_peers_connected',
    help: 'Nodes that this node is connected to',
    type: 'gauge',
    read: ({ traffic }) => traffic.connected,
  },
  {
    name: 'sunwise_peer_queue_bytes',
    help: 'Bytes that wait to be sent to other nodes',
    type: 'gauge',
    read: ({ traffic }) => traffic.queueBytes,
  },
  ...(['Sent', 'Received'] as const).flatMap((way): Gauge[] => [
    {
      name: `sunwise_peer_${way.toLowerCase()}_bytes_total`,
      help: `Bytes ${way.toLowerCase()} over connections between nodes`,
      type: 'counter',
      read: ({ traffic }) => traffic.counters[`bytes${way}`],
    },
    {
      name: `sunwise_peer_messages_${way.toLowerCase()}_total`,
      help: `Messages ${way.toLowerCase()} over connections between nodes`,
      type: 'counter',
      read: ({ traffic }) => traffic.counters[`messages${way}`],
    },
  ]),
  {
    name: 'sunwise_peer_messages_refused_total',
    help: 'Messages refused because the send queue was full',
    type: 'counter',
    read: ({ traffic }) => traffic.counters.messagesRefused,
  },
  {
    name: 'sunwise_peer_messages_dropped_total',
    help: 'Messages that were lost with their connection',
    type: 'counter',
    read: ({ traffic }) => traffic.counters.messagesDropped,
  },
  {
    name: 'sunwise_peer_connects_total',
    help: 'Connections established to other nodes',
    type: 'counter',
    read: ({ traffic }) => traffic.counters.connects,
  },
  {
    name: 'sunwise_peer_disconnects_total',
    help: 'Connections to other nodes that closed or failed',
    type: 'counter',
    read: ({ traffic }) => traffic.counters.disconnects,
  },
  {
    name: 'sunwise_peer_messages_malformed_total',
    help: 'Messages of other nodes that could not be read',
    type: 'counter',
    read: ({ node }) => node.malformed,
  },
]

const firstGauge = 3

const valueCount = firstGauge + gauges.length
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
    return this.#values[firstGauge + gauges.indexOf(clockOffset)]! * 1000
  }

  /** Number of partitions for which the node reaches no majority of the replicas. */
  get quorumsMissing(): number {
    return this.#values[firstGauge + gauges.indexOf(missing)]!
  }

  /** Whether this node refuses a key of other replicas as too large. */
  get hasOversizedKeys(): boolean {
    return this.#values[firstGauge + gauges.indexOf(oversized)]! > 0
  }

  /** Whether every member is alive. False before the first update. */
  get areAllAlive(): boolean {
    const hasMembers = (gauge: Gauge): boolean => this.#values[firstGauge + gauges.indexOf(gauge)]! > 0
    return membersByState.every((gauge, index) => hasMembers(gauge) === (memberStates[index] === 'alive'))
  }

  /** Updates all values. */
  update(node: Node, traffic: PeerTraffic): void {
    const states = { alive: 0, suspect: 0, dead: 0, left: 0 }
    // A single node has no other clock to compare with.
    this.clockCorrectionMs = node.topology!.members.length === 1 ? 0 : node.clockSkew.correctionMs
    // Count only members. A removed node that has stopped would otherwise count as dead forever.
    for (const { nodeId } of node.topology!.members) states[node.membership.member(nodeId)?.state ?? 'dead']++
    for (const [index, { read }] of gauges.entries()) this.#values[firstGauge + index] = read({ node, traffic, states })
  }

  /** Returns the metrics as Prometheus text. */
  render(): string {
    let text = ''
    for (const [index, { name, help, type, labels }] of gauges.entries()) {
      if (gauges[index - 1]?.name !== name) text += `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n`
      text += `${name}${labels === undefined ? '' : `{${labels}}`} ${this.#values[firstGauge + index]}\n`
    }
    return text
  }
}

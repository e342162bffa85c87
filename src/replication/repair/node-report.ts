/**
 * A node's report on its own work. Members exchange reports, so that any of them can respond for
 * the whole cluster (reports.ts). Times are milliseconds since 1970.
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { flag, hex64, type Infer, integer, list, maybe, u32, uint } from '../../base/shape.ts'
import { waitReasons } from '../../cluster/topology/moves.ts'
import { Limits } from '../../config.ts'
import { repairStates } from './repair-tracker.ts'

/** Maximum number of entries in each list. The rest is left out. */
export const reportEntriesMax = 64

const partition = integer(0, Limits.partitionsMax - 1)

/** The size of a backlog when it last grew, and how much of it is left. */
const progressShape = v.object({
  total: uint,
  left: uint,
  /** Wall-clock time of the last increase. */
  sinceMs: uint,
})
export type TaskProgress = Infer<typeof progressShape>

/** A partition that this node gains or hands over in a move. */
const transferShape = v.object({
  partition,
  /**
   * True if the node is giving up the partition and sends its data to the new replicas. False if
   * the node is a new replica and receives data.
   */
  isHandingOver: flag,
  /** Number of replicas that it was compared with, and the number required. */
  compared: uint,
  needed: uint,
  /** Number of keys that differed. */
  keys: uint,
})
export type Transfer = Infer<typeof transferShape>

/** The repair state of a partition with one peer. */
const repairPairShape = v.object({
  partition,
  peer: hex64,
  state: v.picklist(repairStates),
  /** Everything written on either side before this time is on both. Undefined: unknown. */
  equalAsOfMs: maybe(uint),
  isUnderWay: flag,
})
export type RepairPair = Infer<typeof repairPairShape>

const repairRunShape = v.object({
  beganMs: uint,
  pairs: uint,
  /** Pairs compared since the run began. */
  done: uint,
  /** Pairs not compared yet whose other node does not respond. */
  blocked: uint,
})
export type RepairRun = Infer<typeof repairRunShape>

const repairReportShape = v.object({
  /** Number of pairs of a partition and another replica, by state. */
  pairs: v.object(v.entriesFromList(repairStates, uint)),
  /** The oldest time at which a pair was last found equal. Undefined: no pair was. */
  oldestEqualMs: maybe(uint),
  /** The latest request to compare all pairs. */
  run: maybe(repairRunShape),
  /** Pairs that are not equal, worst first. */
  worst: list(repairPairShape, reportEntriesMax),
})
export type RepairReport = Infer<typeof repairReportShape>

/**
 * Why a node is not in its normal state. With `starting`, the topology still lacks its name or its
 * vote. With the others, it refuses data that it should hold.
 */
export const nodeProblems = ['diskFull', 'memoryFull', 'keyTooLarge', 'starting'] as const
export type NodeProblem = (typeof nodeProblems)[number]

const reportShape = v.object({
  epoch: u32,
  dataBytes: uint,
  diskFreeBytes: uint,
  problems: list(v.picklist(nodeProblems), nodeProblems.length),
  /** Partitions that the node no longer holds and still hands over. */
  leftOver: progressShape,
  /** Partitions that lost data and were not compared with all replicas since. */
  resync: progressShape,
  /** What the moves that this node drives wait for. */
  waits: list(v.object({ nodeId: hex64, reason: v.picklist(waitReasons) }), reportEntriesMax),
  transfers: list(transferShape, reportEntriesMax),
  /** Writes that this node keeps for other nodes. */
  hints: list(v.object({ target: hex64, ...progressShape.entries }), reportEntriesMax),
  repair: repairReportShape,
})
export type NodeReport = Infer<typeof reportShape>

/** `know` requests a report. `repair` also starts to compare everything that the node holds. */
const intentShape = v.picklist(['know', 'repair'])
export type ReportIntent = Infer<typeof intentShape>

const messageShape = v.variant('type', [
  v.object({ type: v.literal('request'), requestId: u32, intent: intentShape }),
  v.object({ type: v.literal('response'), requestId: u32, report: reportShape }),
])

export const reportCodec = new Codec(4, messageShape)

/** Returns a report whose lists fit into a message. */
export function shortened(report: NodeReport): NodeReport {
  const first = <Entry>(entries: readonly Entry[]): readonly Entry[] => entries.slice(0, reportEntriesMax)
  return { ...report, waits: first(report.waits), transfers: first(report.transfers), hints: first(report.hints) }
}

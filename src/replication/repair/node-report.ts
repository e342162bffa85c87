/**
 * A node's report on its own work. Members exchange reports, so that any of them can answer for the
 * whole cluster (reports.ts). Little-endian, version 3:
 *
 *   ask        u8 version   u8 intent: 1 report, 2 report and compare all held partitions now
 *              u32 question
 *   answer     u8 version   u8 3   u32 question   report
 *
 *   report     u32 epoch   u64 bytes of data   u64 free bytes of the disk
 *              u8 problems, a bit for each of `nodeProblems`, then these parts:
 *   left over  partitions that the node no longer holds and still hands over: progress
 *   resync     partitions that lost data and were not compared with all replicas since: progress
 *   waits      what the moves that this node drives wait for:
 *              u8 count, then each: u64 node   u8 reason
 *   transfers  u8 count, then each:
 *              u16 partition   u8 1: hands over   u8 compared   u8 needed   u32 keys
 *   hints      u8 count, then each: u64 target   progress
 *   repair     pairs by state: u32 unknown   u32 equal   u32 behind   u32 dirty
 *              u64 oldest time at which a pair was last equal, or 0
 *              latest run: u64 start, or 0   u32 pairs   u32 compared   u32 blocked
 *   worst      u8 count, then each:
 *              u16 partition   u64 peer   u8 state   u64 equal as of, or 0   u8 1: being compared
 *
 *   progress   u32 left   u32 total   u64 since
 *
 * Times are milliseconds since 1970. Decoding accepts any bytes and never throws.
 */
import { ByteReader, ByteWriter, equalBytes } from '../../base/bytes.ts'
import { readId, writeId } from '../../base/hex-id.ts'
import { type MoveWait, waitReasons } from '../../cluster/topology/moves.ts'
import { type RepairState, repairStates } from './repair-ledger.ts'

/** The size of a backlog when it last grew, and how much of it is left. */
export type TaskProgress = {
  readonly total: number
  readonly left: number
  /** Wall-clock time of the last increase. */
  readonly sinceMs: number
}

/** A partition that this node gains or hands over in a move. */
export type Transfer = {
  readonly partition: number
  /**
   * True if the node is giving up the partition and sends its data to the new replicas. False if
   * the node is a new replica and receives data.
   */
  readonly isHandingOver: boolean
  /** Number of replicas that it was compared with, and the number required. */
  readonly compared: number
  readonly needed: number
  /** Number of keys that differed. */
  readonly keys: number
}

/** Writes that this node keeps for another one. */
export type HintReport = TaskProgress & { readonly target: string }

/** The repair state of a partition with one peer. */
export type RepairPair = {
  readonly partition: number
  readonly peer: string
  readonly state: RepairState
  /** Everything written on either side before this time is on both. Undefined: unknown. */
  readonly equalAsOfMs: number | undefined
  readonly isUnderWay: boolean
}

export type RepairRun = {
  readonly beganMs: number
  readonly pairs: number
  /** Pairs compared since the run began. */
  readonly done: number
  /** Pairs not compared yet whose other node does not answer. */
  readonly blocked: number
}

export type RepairReport = {
  /** Number of pairs of a partition and another replica, by state. */
  readonly pairs: Readonly<Record<RepairState, number>>
  /** The oldest time at which a pair was last found equal. Undefined: no pair was. */
  readonly oldestEqualMs: number | undefined
  /** The latest request to compare all pairs. */
  readonly run: RepairRun | undefined
  /** Pairs that are not equal, worst first. Limited to `reportEntriesMax`. */
  readonly worst: readonly RepairPair[]
}

/**
 * Why a node is not in its normal state. With `starting`, the topology still lacks its name or its
 * vote. With the others, it refuses data that it should hold.
 */
export const nodeProblems = ['diskFull', 'memoryFull', 'keyTooLarge', 'starting'] as const
export type NodeProblem = (typeof nodeProblems)[number]

export type NodeReport = {
  readonly epoch: number
  readonly dataBytes: number
  readonly diskFreeBytes: number
  readonly problems: readonly NodeProblem[]
  readonly leftOver: TaskProgress
  readonly resync: TaskProgress
  readonly waits: readonly MoveWait[]
  readonly transfers: readonly Transfer[]
  readonly hints: readonly HintReport[]
  readonly repair: RepairReport
}

/** `know` asks for a report. `repair` also starts to compare everything that the node holds. */
export type ReportIntent = 'know' | 'repair'

export type ReportMessage =
  | { readonly type: 'ask'; readonly question: number; readonly intent: ReportIntent }
  | { readonly type: 'answer'; readonly question: number; readonly report: NodeReport }

/** Maximum number of entries in each list. The rest is left out. */
export const reportEntriesMax = 64

const version = 3
const Kind = { know: 1, repair: 2, answer: 3 } as const

export function encodeReportMessage(message: ReportMessage): Uint8Array {
  const writer = new ByteWriter(message.type === 'ask' ? 6 : 512)
  writer.u8(version)
  writer.u8(message.type === 'ask' ? Kind[message.intent] : Kind.answer)
  writer.u32(message.question)
  if (message.type === 'answer') writeReport(writer, message.report)
  return writer.toBytes()
}

/** Decodes a message of `encodeReportMessage`. Returns undefined for any other bytes. */
export function decodeReportMessage(bytes: Uint8Array): ReportMessage | undefined {
  const message = readMessage(new ByteReader(bytes))
  if (message === undefined) return undefined
  const again = encodeReportMessage(message)
  return again.length === bytes.length && equalBytes(again, 0, bytes, 0, bytes.length) ? message : undefined
}

function readMessage(reader: ByteReader): ReportMessage | undefined {
  if (reader.u8() !== version) return undefined
  const kind = reader.u8()
  const question = reader.u32()
  const report = kind === Kind.answer ? readReport(reader) : undefined
  if (reader.failed) return undefined
  if (kind === Kind.answer) return report === undefined ? undefined : { type: 'answer', question, report }
  if (kind !== Kind.know && kind !== Kind.repair) return undefined
  return { type: 'ask', question, intent: kind === Kind.know ? 'know' : 'repair' }
}

function writeReport(writer: ByteWriter, report: NodeReport): void {
  writer.u32(report.epoch)
  writer.u64(report.dataBytes)
  writer.u64(report.diskFreeBytes)
  writer.u8(report.problems.reduce((bits, problem) => bits | (1 << nodeProblems.indexOf(problem)), 0))
  writeProgress(writer, report.leftOver)
  writeProgress(writer, report.resync)
  writeList(writer, report.waits, ({ nodeId, reason }) => {
    writeId(writer, nodeId)
    writer.u8(waitReasons.indexOf(reason))
  })
  writeList(writer, report.transfers, ({ partition, isHandingOver, compared, needed, keys }) => {
    writer.u16(partition)
    writer.u8(isHandingOver ? 1 : 0)
    writer.u8(compared)
    writer.u8(needed)
    writer.u32(keys)
  })
  writeList(writer, report.hints, (hint) => {
    writeId(writer, hint.target)
    writeProgress(writer, hint)
  })
  const { pairs, oldestEqualMs, run, worst } = report.repair
  for (const state of repairStates) writer.u32(pairs[state])
  writer.u64(oldestEqualMs ?? 0)
  writer.u64(run?.beganMs ?? 0)
  writer.u32(run?.pairs ?? 0)
  writer.u32(run?.done ?? 0)
  writer.u32(run?.blocked ?? 0)
  writeList(writer, worst, ({ partition, peer, state, equalAsOfMs, isUnderWay }) => {
    writer.u16(partition)
    writeId(writer, peer)
    writer.u8(repairStates.indexOf(state))
    writer.u64(equalAsOfMs ?? 0)
    writer.u8(isUnderWay ? 1 : 0)
  })
}

function readReport(reader: ByteReader): NodeReport | undefined {
  const epoch = reader.u32()
  const dataBytes = reader.u64()
  const diskFreeBytes = reader.u64()
  const problemBits = reader.u8()
  const leftOver = readProgress(reader)
  const resync = readProgress(reader)
  const waits = readList(reader, () => {
    const nodeId = readId(reader)
    const reason = waitReasons[reader.u8()]
    return reason === undefined ? undefined : { nodeId, reason }
  })
  const transfers = readList(reader, () => {
    const partition = reader.u16()
    const isHandingOver = reader.u8() === 1
    const compared = reader.u8()
    return { partition, isHandingOver, compared, needed: reader.u8(), keys: reader.u32() }
  })
  const hints = readList(reader, () => ({ target: readId(reader), ...readProgress(reader) }))
  const pairs = { unknown: reader.u32(), equal: reader.u32(), behind: reader.u32(), dirty: reader.u32() }
  const oldestEqualMs = reader.u64() || undefined
  const latest = { beganMs: reader.u64(), pairs: reader.u32(), done: reader.u32(), blocked: reader.u32() }
  const worst = readList(reader, () => {
    const partition = reader.u16()
    const peer = readId(reader)
    const state = repairStates[reader.u8()]
    const equalAsOfMs = reader.u64() || undefined
    const isUnderWay = reader.u8() === 1
    return state === undefined ? undefined : { partition, peer, state, equalAsOfMs, isUnderWay }
  })
  if (waits === undefined || transfers === undefined || hints === undefined || worst === undefined) return undefined
  const run = latest.beganMs === 0 ? undefined : latest
  return {
    epoch,
    dataBytes,
    diskFreeBytes,
    problems: nodeProblems.filter((_, index) => (problemBits & (1 << index)) !== 0),
    leftOver,
    resync,
    waits,
    transfers,
    hints,
    repair: { pairs, oldestEqualMs, run, worst },
  }
}

function writeProgress(writer: ByteWriter, { left, total, sinceMs }: TaskProgress): void {
  writer.u32(left)
  writer.u32(total)
  writer.u64(sinceMs)
}

function readProgress(reader: ByteReader): TaskProgress {
  return { left: reader.u32(), total: reader.u32(), sinceMs: reader.u64() }
}

function writeList<Entry>(writer: ByteWriter, list: readonly Entry[], write: (entry: Entry) => void): void {
  const written = list.slice(0, reportEntriesMax)
  writer.u8(written.length)
  for (const entry of written) write(entry)
}

function readList<Entry>(reader: ByteReader, read: () => Entry | undefined): readonly Entry[] | undefined {
  const list: Entry[] = []
  for (let left = reader.u8(); left > 0; left--) {
    const entry = read()
    if (entry === undefined || reader.failed) return undefined
    list.push(entry)
  }
  return list
}

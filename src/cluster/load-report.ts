/**
 * The part of a node's report (reports.ts) that says who has caused its load in the last minute.
 * Times count back from the moment of the report, so they can be compared although clocks differ.
 *
 * A node whose report does not decode looks down. So this shape has none of the limits of one
 * build, such as its number of rows, and takes any name of an operation or a cause.
 */
import * as v from 'valibot'
import { type Infer, maybe, textWhere, u32, uint } from '../base/shape.ts'

const rate = v.pipe(v.number(), v.finite(), v.minValue(0))
const rates = { readsPerSecond: rate, writesPerSecond: rate, bytesPerSecond: rate }
const name = v.string()
/** Each as its start and its end. The times are 0 or negative. */
const periods = v.array(v.tuple([v.number(), v.number()]))

/** See `RecordedKey` in server/load/load-recorder.ts. */
const key = v.object({
  start64: textWhere((start) => /^[\w-]*$/.test(start), 'it must be the start of a key in base64url'),
  bytes: uint,
  checksum: u32,
})

/** Limits a report to some buckets, and its list of users to one user. Undefined means all. */
export const loadScopeShape = v.object({ bucketIds: maybe(v.array(u32)), user: maybe(name) })
export type LoadScope = Infer<typeof loadScopeShape>

const slowRequestShape = v.object({
  agoMs: uint,
  bucketId: u32,
  user: name,
  client: maybe(v.string()),
  operation: v.string(),
  key: maybe(key),
  skippedKeys: v.optional(uint),
  bytes: uint,
  durationMs: uint,
  /** By cause (cluster/load.ts). */
  waitsMs: v.record(name, uint),
  /** The id of the node for which the request waited longest. */
  replica: maybe(v.string()),
})
export type ReportedSlowRequest = Infer<typeof slowRequestShape>

export const loadReportShape = v.object({
  /** The time that the report covers. */
  periodMs: uint,
  total: v.object(rates),
  slowCount: uint,
  buckets: v.array(v.object({ bucketId: u32, ...rates })),
  users: v.array(v.object({ user: name, ...rates })),
  keys: v.array(v.object({ bucketId: u32, key, ...rates })),
  tags: v.array(v.object({ bucketId: u32, key, ...rates })),
  slowRequests: v.array(slowRequestShape),
  /** When the disk was slow, and when threads often waited for a core. */
  slowDisk: periods,
  starved: periods,
  /** See `ThreadShares` in cluster/load.ts. */
  threads: maybe(v.object({ nodeThreadShare: rate, shardShare: rate, coreWaitShare: rate })),
})
export type LoadReport = Infer<typeof loadReportShape>

/** Builds the document of `GET /v1/load` (cluster/load.ts) from the reports of the nodes. */
import { escapeLine } from '../../base/control-characters.ts'
import type { ClusterLoad, LoadRates, NodeLoad, ShownKey, SlowRequest } from '../../cluster/load.ts'
import { compareNames } from '../../cluster/names.ts'
import { LoadLimits } from '../../config.ts'
import { overlapMs } from '../../os/disk/disk-timeline.ts'
import type { LoadReport, ReportedSlowRequest } from '../../replication/repair/load-report.ts'
import type { Caller } from '../../server/auth/caller.ts'
import { type RecordedKey, recordedKeyId } from '../../server/load/load-format.ts'
import { listOf } from '../status/problems.ts'
import { causeOf, knownWaitsOf } from './wait-times.ts'

/** `report` is undefined if the node did not respond. */
export type LoadNode = {
  readonly nodeId: string
  readonly name: string
  readonly site: string
  readonly report?: LoadReport | undefined
}

export type LoadView = {
  readonly atMs: number
  readonly nodes: readonly LoadNode[]
  /** The names of the buckets that the caller may see, by id. */
  readonly buckets: ReadonlyMap<number, string>
  readonly caller: Caller
}

/** The summary names a disk that was slow for this share of the time. */
const slowDiskShareMin = 0.1

export const userLabelOf = (user: string): string => user || '(anonymous)'

export function loadDocument(view: LoadView, servingNode: string): ClusterLoad {
  const { atMs, buckets, caller } = view
  const reports = view.nodes.flatMap(({ report }) => report ?? [])
  const nodes = view.nodes.map(nodeLoadOf).sort((a, b) => compareNames(a.name, b.name))
  const slowRequests = view.nodes
    .flatMap((node) => node.report?.slowRequests.flatMap((request) => slowRequestOf(request, node, view) ?? []) ?? [])
    .sort((a, b) => b.atMs - a.atMs)
  const isShown = ({ bucketId }: { bucketId: number }): boolean => buckets.has(bucketId)
  const keys = reports
    .flatMap((report) => report.keys)
    .filter((row) => isShown(row) && caller.may('read', buckets.get(row.bucketId)))
  const users = reports.flatMap((report) => report.users).filter(({ user }) => maySee(caller, user))
  return {
    atMs,
    node: servingNode,
    summary: summaryOf(nodes, slowRequests),
    nodes,
    buckets: busiest(reports.flatMap((report) => report.buckets).filter(isShown), (row) => row.bucketId).map(
      ([{ bucketId }, rates]) => ({ name: buckets.get(bucketId)!, ...rates }),
    ),
    users: busiest(users, (row) => row.user).map(([{ user }, rates]) => ({ name: userLabelOf(user), ...rates })),
    keys: busiest(keys, ({ bucketId, key }) => recordedKeyId(bucketId, key)).map(([{ bucketId, key }, rates]) => ({
      bucket: buckets.get(bucketId)!,
      ...shownKeyOf(key),
      ...rates,
    })),
    slowRequests: slowRequests.slice(0, LoadLimits.shownRowsMax),
  }
}

/** As in the list of users and in the events, only an admin of all buckets sees other users. */
const maySee = (caller: Caller, user: string): boolean => caller.may('admin') || caller.name === user

/**
 * Returns what the caller may see of a slow request of `node`. Undefined if it may not see the
 * bucket.
 */
export function slowRequestOf(request: ReportedSlowRequest, node: LoadNode, view: LoadView): SlowRequest | undefined {
  const { agoMs, user, client, operation, key, skippedKeys, bytes, durationMs } = request
  const bucket = view.buckets.get(request.bucketId)
  if (bucket === undefined) return undefined
  const waitsMs = knownWaitsOf(request.waitsMs)
  const cause = causeOf({ waitsMs })
  const other = view.nodes.find(({ nodeId }) => nodeId === request.replica)
  const replica = other?.name ?? request.replica
  // The replica cannot know which requests its disk has delayed. But if its disk was slow for most
  // of this wait, that is the cause.
  const replicaDiskMs = overlapMs(other?.report?.slowDisk ?? [], -agoMs - durationMs + waitsMs.queue, -agoMs)
  const waitedFor = {
    queue: `a queue on ${node.name}`,
    disk: `the disk of ${node.name}`,
    replica: `${2 * replicaDiskMs > waitsMs.replica ? 'the disk of' : 'the replica'} ${replica}`,
    other: `something else on ${node.name}`,
  }[cause]
  return {
    atMs: view.atMs - agoMs,
    node: node.name,
    ...(maySee(view.caller, user) && { user: userLabelOf(user), client }),
    bucket,
    operation,
    ...(key !== undefined && view.caller.may('read', bucket) && shownKeyOf(key)),
    ...(skippedKeys !== undefined && { skippedKeys }),
    bytes,
    durationMs,
    waitsMs,
    cause,
    replica,
    waitedFor,
  }
}

function nodeLoadOf({ name, site, report }: LoadNode): NodeLoad {
  if (report === undefined) return { name, site, hasResponded: false }
  const { total, slowCount, slowDisk, periodMs } = report
  const slowDiskShare = rounded(overlapMs(slowDisk, -periodMs, 0) / Math.max(1, periodMs))
  return { name, site, hasResponded: true, ...sumOf([total]), slowRequests: slowCount, slowDiskShare }
}

function summaryOf(nodes: readonly NodeLoad[], slowRequests: readonly SlowRequest[]): string {
  const count = nodes.reduce((sum, { slowRequests = 0 }) => sum + slowRequests, 0)
  const groups = [...Map.groupBy(slowRequests, ({ waitedFor }) => waitedFor)].sort((a, b) => b[1].length - a[1].length)
  const silent = nodes.flatMap(({ name, hasResponded }) => (hasResponded ? [] : name))
  const slow = count === 0 ? 'No request was' : count === 1 ? '1 request was' : `${count} requests were`
  return [
    `${slow} slow in the last minute.`,
    ...groups
      .slice(0, count === 0 ? 0 : 1)
      .map(([cause, { length }]) => `Of ${slowRequests.length} in the log, ${length} waited for ${cause}.`),
    ...slowDiskSentences(nodes),
    ...(silent.length === 0 ? [] : [`The figures lack ${listOf(silent)}, which did not respond.`]),
  ].join(' ')
}

/**
 * A node that is short of CPU measures slow disk calls too. So a disk is named only if it is about as
 * slow as the worst one, and the summary points to the CPU if that is true of all.
 */
function slowDiskSentences(nodes: readonly NodeLoad[]): string[] {
  const worst = Math.max(...nodes.map(({ slowDiskShare = 0 }) => slowDiskShare))
  const slow = nodes.filter(({ slowDiskShare = 0 }) => slowDiskShare >= Math.max(slowDiskShareMin, worst / 2))
  const named = slow.map(
    ({ name, slowDiskShare }) => `The disk of ${name} was slow ${Math.round(100 * slowDiskShare!)} % of the time.`,
  )
  const areAllSlow = slow.length > 1 && slow.length === nodes.length
  return areAllSlow ? [...named, 'That holds for all nodes, so check their CPU too.'] : named
}

const rounded = (value: number): number => Math.round(100 * value) / 100

function sumOf(rows: readonly LoadRates[]): LoadRates {
  const sum = (field: keyof LoadRates): number => rounded(rows.reduce((total, row) => total + row[field], 0))
  return {
    readsPerSecond: sum('readsPerSecond'),
    writesPerSecond: sum('writesPerSecond'),
    bytesPerSecond: sum('bytesPerSecond'),
  }
}

/** Adds up the rows of all nodes that have the same id. Returns one row of each, with the sums. */
function busiest<Row extends LoadRates>(rows: readonly Row[], idOf: (row: Row) => unknown): [Row, LoadRates][] {
  return [...Map.groupBy(rows, idOf).values()]
    .map((same): [Row, LoadRates] => [same[0]!, sumOf(same)])
    .sort(([, a], [, b]) => b.readsPerSecond + b.writesPerSecond - a.readsPerSecond - a.writesPerSecond)
    .slice(0, LoadLimits.shownRowsMax)
}

function shownKeyOf({ start64, bytes }: RecordedKey): ShownKey {
  const start = Buffer.from(start64, 'base64url')
  const isCut = bytes > start.length
  let text: string
  try {
    // With `stream`, a character that the cut has split is left out, and is no error.
    const decoded = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(start, { stream: isCut })
    text = escapeLine(decoded.replaceAll('\\', '\\\\'))
  } catch {
    const escaped = (byte: string): string => `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`
    text = start.toString('latin1').replace(/[^ -[\]-~]/g, escaped)
  }
  return { key: isCut ? `${text}...` : text, key64: start64, keyBytes: bytes }
}

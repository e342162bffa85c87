/**
 * The document of `GET /v1/load`: who has caused the load of the last minute, and which requests
 * were slow or refused. The server words every sentence, so that `sunwise top` and the console show
 * the same. The console uses this file in the browser, which limits its imports.
 */
import {
  base64url,
  boolean,
  enumOf,
  integer,
  type JsonOf,
  listOf,
  number,
  type ObjectOf,
  objectOf,
  optional,
  partial,
  type Schema,
  text,
} from '../base/json-schema.ts'

/**
 * Where the time of a slow request went:
 *
 *   queue    behind other requests: on its connection, for capacity, or in a shard of the node
 *   disk     the disk of the node that got the request
 *   replica  another node
 *   leader   a new leader for its key in a strong bucket
 *   cpu      the threads of the node waited for a core
 *   pause    the node's process did not run
 *   other    none of these, such as the request's own work or a slow client
 */
export const waitCauses = ['queue', 'disk', 'replica', 'leader', 'cpu', 'pause', 'other'] as const
export type WaitCause = (typeof waitCauses)[number]

/** Estimates from samples. Each key of a batch, a transaction or a Redis command is one operation. */
export type LoadRates = ObjectOf<typeof rates>
const rates = {
  readsPerSecond: number,
  writesPerSecond: number,
  /** Size of the requests and their responses. */
  bytesPerSecond: number,
}

export type ShownKey = ObjectOf<typeof shownKey>
const shownKey = {
  /** The key for people. Control characters and binary bytes are escaped, and a cut key ends with "...". */
  key: text,
  /** The key in base64url, or only its start if `keyBytes` is larger. */
  key64: base64url,
  keyBytes: integer,
}

export type NamedLoad = JsonOf<typeof namedLoad>
const namedLoad = objectOf({ name: text, ...rates })
export type KeyLoad = JsonOf<typeof keyLoad>
const keyLoad = objectOf({ bucket: text, ...shownKey, ...rates })

const waits = Object.fromEntries(waitCauses.map((cause) => [cause, integer])) as Record<WaitCause, Schema<number>>

/**
 * The key is the first of the request, or the prefix of a list. It is missing unless the caller may
 * read the bucket.
 */
export type SlowRequest = JsonOf<typeof slowRequest>
const slowRequest = objectOf({
  ...partial(shownKey),
  /** When the request ended, in milliseconds since 1970. */
  atMs: integer,
  /** Name of the node that got the request. */
  node: text,
  /** Only admins see the names and addresses of other users. */
  user: optional(text),
  client: optional(text),
  bucket: text,
  /** An operation as in the metrics, or a Redis command in upper case. */
  operation: text,
  /** About how many deleted or expired keys a list has passed, if any. */
  skippedKeys: optional(integer),
  /** Size of the request and its response. */
  bytes: integer,
  durationMs: integer,
  /** The parts of `durationMs`. `cause` is the largest. */
  waitsMs: objectOf(waits),
  cause: enumOf(waitCauses),
  /** Name of the node for which it waited longest, if it waited for any. */
  replica: optional(text),
  /** What it waited for, in words: "the disk of db2". */
  waitedFor: text,
})

/** The recent refusals (refusals.ts) that have the same command, reason, bucket and user, from all nodes. */
export type ShownRefusals = JsonOf<typeof shownRefusals>
const shownRefusals = objectOf({
  command: text,
  reason: text,
  /** The reason in a few words, such as "Sunwise has no lists", and what helps. */
  why: text,
  advice: text,
  /** Missing if the request was for no bucket. */
  bucket: optional(text),
  /** Only admins see the names of other users. */
  user: optional(text),
  /** A node counts until the kind has not occurred for ten minutes. */
  count: integer,
  /** When the last one occurred, in milliseconds since 1970. */
  atMs: integer,
  /** Names of the nodes that got the requests. */
  nodes: listOf(text),
})

/** Returns the nodes of refusals as a table shows them. */
export const nodeNamesText = (nodes: readonly string[]): string =>
  nodes.length > 3 ? `${nodes.length} nodes` : nodes.join(', ')

/** Shares of the time, from 0 to 1. Only Linux counts them. */
export type ThreadShares = ObjectOf<typeof threadShares>
const threadShares = {
  /** The node thread ran. */
  nodeThreadShare: number,
  /** The busiest shard ran. */
  shardShare: number,
  /** A thread was ready to run, but had no core. It is the figure of the thread that waited longest. */
  coreWaitShare: number,
}

/** From these shares on, a figure is trouble. `hot` is a share of all operations, the others of the time. */
export const troubleShares = { coreWait: 0.3, busy: 0.8, slowDisk: 0.2, hot: 0.2 } as const
/** From this lag on, a site is behind. A healthy site needs one round trip and one sync. */
export const troubleLagMs = 2000

export const operationsPerSecondOf = ({ readsPerSecond = 0, writesPerSecond = 0 }: Partial<LoadRates>): number =>
  readsPerSecond + writesPerSecond

export const percentText = (share: number): string => `${Math.round(100 * share)} %`

/** A reason why the cluster is slow, or may soon be (node/monitoring/load/causes.ts). */
export type LoadCause = JsonOf<typeof loadCause>
const loadCause = objectOf({
  kind: enumOf(['noResponse', 'cpu', 'disk', 'network', 'busyThread', 'siteLag', 'hotKey', 'hotTag', 'slowRequests']),
  /** The nodes that lack the resource, if the cause is about one. */
  nodes: optional(listOf(text)),
  /** Both are whole sentences. */
  message: text,
  advice: text,
})

/** The figures are missing if the node did not respond. */
export type NodeLoad = JsonOf<typeof nodeLoad>
const nodeLoad = objectOf({
  ...partial({ ...rates, ...threadShares }),
  name: text,
  site: text,
  hasResponded: boolean,
  /** Set while the node declares that one of its resources is much slower than that of its peers. */
  slowness: optional(
    objectOf({ cause: enumOf(['cpu', 'network', 'disk']), ownMs: number, peersMs: number, sinceMs: integer }),
  ),
  /** The time that the figures cover. */
  periodMs: optional(integer),
  /** Number of the slow requests of its clients. */
  slowRequests: optional(integer),
  /** Of the time in which it had enough CPU, the share in which its disk was slow, from 0 to 1. */
  slowDiskShare: optional(number),
})

/** Returns the operation of a slow request as a table shows it. */
export const operationTextOf = ({ operation, skippedKeys }: SlowRequest): string =>
  skippedKeys === undefined ? operation : `${operation} (${skippedKeys} skipped)`

export type ClusterLoad = JsonOf<typeof loadSchema>
export const loadSchema = objectOf({
  atMs: integer,
  /** Name of the serving node. */
  node: text,
  /** The worst first. Empty in a healthy cluster. */
  causes: listOf(loadCause),
  /** Sentences about the number of slow requests, and their most frequent wait. */
  summary: text,
  /** Sorted by name. */
  nodes: listOf(nodeLoad),
  /** The busiest first. Each list has only what the caller may see. */
  buckets: listOf(namedLoad),
  users: listOf(namedLoad),
  keys: listOf(keyLoad),
  /** The sums of all keys with the same tag. `key` is the tag in its braces. */
  tags: listOf(keyLoad),
  /** The latest first. */
  slowRequests: listOf(slowRequest),
  /** Of the last ten minutes, the most frequent first. */
  refusals: listOf(shownRefusals),
})

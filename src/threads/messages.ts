/**
 * Messages between the node thread and the threads that it manages, over their worker ports. They
 * are rare administrative messages, sent as structured clones. Data never travels here.
 */

import type { MessagePort } from 'node:worker_threads'
import type { ErrorCode, Outcome } from '../base/errors.ts'
import type { EventName, FieldsOf } from '../base/events.ts'
import type { HashSeed } from '../base/hashing/key-hash.ts'
import type { UserChange, UserSet } from '../cluster/topology/users.ts'
import type { Compression, Durability } from '../config.ts'
import type { PinnedShard } from '../engine/storage/file-pin.ts'
import type { KnownBuckets } from '../engine/storage/known-buckets.ts'
import type { LogPosition, LogSecret } from '../engine/storage/log/log-group.ts'
import type { ShardProgress } from '../engine/storage/manual-compaction.ts'
import type { ShardMemory } from '../engine/storage/shard-memory.ts'
import type { CatalogTables } from '../engine/storage/tables/table-catalog.ts'
import type { CatalogEdit } from '../env.ts'
import type { RequestedBucketProperties } from '../model/bucket-shape.ts'
import type { CompactionCall } from '../model/compaction.ts'
import type { MetadataCondition, Requester, ResolvedBucket } from '../model/requests.ts'
import type { PinnedDirectory } from '../os/disk/pinned-directory.ts'
import type { CounterMemory } from '../server/client-counters.ts'
import type { ListenOptions } from '../server/listener.ts'
import type { ProtocolName } from '../server/protocols.ts'
import type { ServerLimits } from '../server/services.ts'
import type { ServerCertificate } from '../server/tls-acceptor.ts'
import type { Link } from './thread-links.ts'

/** An error that crosses a thread boundary. */
export type ErrorMessage = { readonly code: ErrorCode; readonly message: string; readonly outcome?: Outcome }

/** The buckets, users and tokens, of which each serving thread has a copy. */
export type ThreadMetadata = UserSet & {
  /** False on a member that does not know its cluster yet. Its buckets are then hidden from clients. */
  readonly knowsStore: boolean
  readonly buckets: readonly ResolvedBucket[]
  /** The buckets in the catalog. A shard drops the data of a deleted bucket only once it is gone there. */
  readonly storedBuckets: KnownBuckets
  /** The store's bucket for Redis database 0. */
  readonly redisBucket: string
  /** The store's ETag base, or 0. */
  readonly etagBase: number
  /** The active cluster version. */
  readonly clusterVersion: number
  /** Changes only with the users or tokens. */
  readonly usersVersion: number
}

/** Initial data of every thread that serves requests. */
export type ThreadInit = ThreadMetadata & {
  readonly thread: number
  readonly shards: number
  readonly memories: readonly ShardMemory[]
  readonly counterMemory: CounterMemory
  /** Format: os/disk/disk-timeline.ts. */
  readonly diskTimeline: SharedArrayBuffer
  /** Format: thread-broadcasts.ts. */
  readonly broadcastMemory: SharedArrayBuffer
  /** Format: cluster/time/store-clock.ts. */
  readonly clockMemory: SharedArrayBuffer
  readonly links: readonly Link[]
  readonly hashSeed: HashSeed
  readonly clusterKey: Uint8Array
  readonly durability: Durability
  /** Whether the catalog records that acknowledged writes may not be on stable storage yet. */
  readonly unsyncedRecorded: boolean
  /** Undefined if the node is in no cluster. */
  readonly member: MemberInit | undefined
}

/** Additional initial data of a shard worker. */
export type ShardInit = {
  readonly shard: number
  readonly directory: PinnedDirectory
  /** This shard's log directory, relative to the data directory. */
  readonly logDirectory: string
  /** The log files that the catalog lists. */
  readonly logFiles: readonly string[]
  readonly logSecret: LogSecret
  readonly budgetBytes: number
  /** Memory of the whole node. */
  readonly memoryBytes: number
  /** Number of threads that compact for all shards. */
  readonly compactionThreads: number
  readonly actor: { readonly low: number; readonly high: number }
  readonly syncIntervalMs: number
  readonly compression: Compression
  /** This shard's part of the node's rate. */
  readonly scrubBytesPerSecond: number
  /** Up to where the catalog says that the log was synced. */
  readonly syncedEnd: LogPosition | undefined
  /** Catalog data about this shard's tables. */
  readonly tables: Omit<CatalogTables, 'manifest' | 'stats'> & Pick<PinnedShard, 'rows' | 'stats'>
  /** Partitions of this shard that may lack writes known to other nodes. */
  readonly resyncList: readonly number[]
  /** Undefined if the worker does not listen. */
  readonly serving: ServingInit | undefined
}

/** Shared memory in which the node thread shows the state of the cluster to all workers. */
export type MemberInit = {
  readonly nodeId: string
  /** Formats: shared-status.ts and cluster/replica/shared-replica-map.ts. */
  readonly status: SharedArrayBuffer
  readonly replicas: SharedArrayBuffer
}

/** Settings of a thread that listens for clients. */
export type ServingInit = {
  /** The ports are known to be free. */
  readonly listeners: readonly { readonly protocol: ProtocolName; readonly host: string; readonly port: number }[]
  /** The command that founds a cluster at this node, for messages. */
  readonly initCommand: string
  readonly nodeId: string
  /** A `SharedText` with the warnings of `/readyz`, one per line. */
  readonly warnings: SharedArrayBuffer
  /** The memory of `SharedSizes`. */
  readonly bucketSizes: SharedArrayBuffer
  /** A `SharedText` with the id of the store. It is empty until the node has one, and then never changes. */
  readonly storeId: SharedArrayBuffer
  readonly limits: ServerLimits
  readonly allowedHosts: readonly string[]
  readonly redisBucket?: string | undefined
  /** Shared memory of the authenticators. */
  readonly loginMemory: SharedArrayBuffer
  /** Whether a store without users serves everybody (client-security.ts). */
  readonly allowsOpenStore: boolean
  /** Time for the warm-up of a listener. 0 for none. */
  readonly warmUpMs: number
  /** Whether the node belongs to `dev --sites`. */
  readonly hasDevLink: boolean
}

/** How all listeners of a thread listen. */
export type ListenMode = Pick<ListenOptions, 'reusePort' | 'sockets' | 'certificate'>

/** What the thread of a shard is created with. Its `WorkerData` comes later, through `data`. */
export type WorkerStart = { readonly shard: number; readonly data: MessagePort }
export type WorkerData = { readonly init: ThreadInit; readonly shard: ShardInit }

/** The messages of thread-calls.ts. */
export type CallMessage =
  | { readonly type: 'call'; readonly id: number; readonly name: string; readonly args: unknown }
  | {
      readonly type: 'response'
      readonly id: number
      readonly error: ErrorMessage | undefined
      readonly result: unknown
    }

/** What the node thread can call in every thread that serves requests. */
export type MetadataHandlers = { readonly setMetadata: (metadata: ThreadMetadata) => void }

/** What the node thread can call in a shard worker. */
export type WorkerHandlers = MetadataHandlers & {
  /** Reads the log, and then serves. This is the first call. */
  readonly recover: () => Promise<{ readonly records: number; readonly droppedBytes: number }>
  readonly listen: (mode: ListenMode) => Promise<{ readonly reusePort: boolean }>
  /** Serves HTTP on the socket in the data directory. */
  readonly serveApi: (serving: ServingInit) => Promise<void>
  /** Pins the shard's files until the message `release`. */
  readonly pin: () => Promise<PinnedShard>
  /** Starts the manual compaction of a bucket, or of all. */
  readonly startCompaction: (what: { readonly bucketId: number | undefined }) => void
  /** Rejects if that compaction has failed. */
  readonly pollCompaction: () => Promise<ShardProgress & { readonly isDone: boolean }>
  readonly drain: (graceMs: number) => Promise<void>
  /** Resolves to the end of the log, once everything is on stable storage. */
  readonly close: () => Promise<LogPosition>
}

/** What every thread that serves requests can call in the node thread. */
export type AdminHandlers = { readonly admin: (request: AdminRequest) => Promise<unknown> }

/** What a shard worker can call in the node thread, which owns the job pool and the catalog. */
export type NodeHandlers = AdminHandlers & {
  readonly runJob: (job: { readonly kind: string; readonly input: unknown }) => Promise<unknown>
  /** Resolves to the tables among `unnamed` that no other shard uses. */
  readonly commitTables: (commit: {
    readonly edits: readonly CatalogEdit[]
    readonly unnamed: readonly string[]
  }) => Promise<readonly string[]>
}

/** Messages from the node thread. Only calls get a response. */
export type ToThread =
  | CallMessage
  | { readonly type: 'connect'; readonly link: Link }
  | { readonly type: 'shardDown'; readonly shard: number }
  | { readonly type: 'shardMemory'; readonly shard: number; readonly memory: ShardMemory }
  | { readonly type: 'unsyncedRecorded' }
  | { readonly type: 'actor'; readonly low: number; readonly high: number }
  | { readonly type: 'certificate'; readonly certificate: ServerCertificate }
  /** Asks a shard to time one write and sync (disk-probe.ts). */
  | { readonly type: 'probeDisk' }
  /** Release pinned files: only the log, once it is copied, or everything. */
  | { readonly type: 'release'; readonly what: 'log' | 'all' }
  | { readonly type: 'cancelCompaction' }

export type AdminRequest = {
  readonly requester?: Requester | undefined
  /** Only for a change of a bucket or a user. */
  readonly condition?: MetadataCondition | undefined
} & (
  | { readonly op: 'putBucket'; readonly name: string; readonly properties: RequestedBucketProperties }
  | { readonly op: 'deleteBucket'; readonly name: string }
  | { readonly op: 'setRedisBucket'; readonly name: string }
  | { readonly op: 'raiseETags'; readonly backedUp: number }
  | { readonly op: 'changeUsers'; readonly change: UserChange }
  | { readonly op: 'upgrade' }
  | { readonly op: 'compaction'; readonly call: CompactionCall }
  | { readonly op: 'metrics' }
  | { readonly op: 'load'; readonly requester: Requester }
  | { readonly op: 'slowLog'; readonly requester: Requester }
  | { readonly op: 'resetSlowLog' }
  | { readonly op: 'setDevLink'; readonly isCut: boolean }
  | { readonly op: 'status'; readonly sinceMs: number | undefined }
)

/** Messages of a shard worker. Only calls get a response. */
export type FromThread =
  | CallMessage
  /** The shard cannot continue. The node thread ends the worker, which fails its pending calls. */
  | { readonly type: 'failed'; readonly error: ErrorMessage }
  | { readonly type: 'unsyncedWanted' }
  /** The actor must be replaced: clients or other nodes have seen writes by it that are missing here. */
  | { readonly type: 'actorIsStale'; readonly low: number; readonly high: number }
  /** For the node's log. */
  | { readonly type: 'event'; readonly name: EventName; readonly fields: FieldsOf<EventName> }

/**
 * The fixed limits of the store, the settings that a user can change (`Config`), and the limits
 * that follow from those settings, in this order.
 *
 * Fixed limits are grouped by the part that owns them, each with its unit, reason and effect. The
 * build replaces their uses with numbers (deploy/build-code.ts). A limit that only one file uses,
 * and that no user meets, is a constant of that file.
 */

const KiB = 1024
const MiB = 1024 * KiB
const GiB = 1024 * MiB

/** The limits of keys, values and requests, which all parts share. */
export const Limits = {
  /**
   * Ring slots. Redis Cluster has the same number, so its cluster-aware clients can route. Part of
   * the on-disk format.
   */
  slots: 16384,
  /**
   * Partitions of a default cluster. With three replicas, the busiest node has less than 1.05 times
   * the mean load with up to 169 nodes, and less than 1.1 times with up to 337.
   */
  partitions: 1024,
  /** Maximum replicas of a partition in one site, and so the highest replication factor. */
  replicasMax: 5,
  /** The replication factor of a new cluster. */
  replicationFactorDefault: 3,
  /** Longest key. A longer one is 400 BAD_KEY. */
  keyBytesMax: 2048,
  /** Default maximum size of a value. A larger one is 413 VALUE_TOO_LARGE. */
  valueBytesDefault: 1 * MiB,
  /** Largest `valueBytesMax` that can be configured. */
  valueBytesMax: 16 * MiB,
  /** A longer content type is 400 BAD_REQUEST. */
  contentTypeBytesMax: 255,
  /** A longer If-Match list is 400 BAD_REQUEST. Frames hold its length in one byte. */
  ifMatchETagsMax: 255,
  /** A client may repeat a numbered write for this long after its first attempt. */
  repeatMsMax: 30_000,
  /** Operations of a transaction. More are 413 REQUEST_TOO_LARGE. */
  transactionOperationsMax: 256,
  /** Keys and ranges that the function of a transaction reads without `tx`. With more, it cannot write. */
  separateReadsMax: 100_000,
  /**
   * A context token longer than this is 400 BAD_CONTEXT. This size fits 64 actors. With a receipt,
   * the headers of a response stay within the 4 KiB that nginx allows.
   */
  contextBytesMax: 940,
  /** Longest time to live: 100 years. A longer one is 400 BAD_TTL, never clamped (CASSANDRA-14092). */
  ttlMsMax: 100 * 365 * 86_400_000,
  /** Time between the expiry of a version and its conversion to a tombstone, so that clock skew cannot revive it. */
  expiryGraceMs: 60_000,
  /** Operations per batch. More are 413 REQUEST_TOO_LARGE. */
  batchOperationsMax: 1000,
  /** Largest body of a batch. A larger one is 413 REQUEST_TOO_LARGE. */
  batchBytesMax: 16 * MiB,
  /** Maximum size of the values in a batch response. Operations beyond it get 413 RESPONSE_LIMIT each. */
  responseBytesMax: 16 * MiB,
  /** Keys per page of a list. */
  listLimitDefault: 1000,
  listLimitMax: 10_000,
  /** A page of a count ends with a cursor once it has counted this many keys. */
  countPageKeys: 50_000,
  /**
   * A stream reads a partition with at most this many keys, and at most `listResponseBytesMax`, in
   * one piece. It then sees the partition as of one moment.
   */
  listWholeKeysMax: 1000,
  /** List pages that a cluster member assembles at once. Further ones wait. */
  listsPendingMax: 32,
  /** Time limit of a request that sets none. */
  timeoutMsDefault: 5_000,
  /** A longer time limit is 400 BAD_TIMEOUT. */
  timeoutMsMax: 600_000,
  /** How long a call of the library or the client may wait for its turn, if it has no explicit time limit. */
  callWaitMsMax: 120_000,
  /** Memory of the calls that wait in one store or client. Further ones get OVERLOADED. */
  waitingCallsBytesMax: 1024 * MiB,
  /** Maximum size of the records in one list frame. The next frame continues the page. */
  listResponseBytesMax: 4 * MiB,
} as const

/** The limits of siblings, and of strong and merging buckets. */
export const BucketLimits = {
  /** The time for which a strong bucket remembers an idempotency key, and the response to its request. */
  idempotencyMs: 600_000,
  /**
   * Number of a strong key's latest writers that count as recent. Recent writers may have many
   * numbered writes open, so they get more space in the key's reply cache.
   */
  recentWritersMax: 16,
  /** Size of a key's reply cache for its recent writers. A writer that exceeds this size alone gets 503 OVERLOADED. */
  recentResponsesBytesMax: 256 * KiB,
  /**
   * Size of a key's reply cache for all other writers. Beyond this size or
   * `recentResponsesBytesMax`, the least recent writers are evicted, and their retries fail with an
   * unknown outcome.
   */
  olderResponsesBytesMax: 4 * KiB,
  /** A larger response to a numbered write is not stored, so a repeat gets 413 RESPONSE_LIMIT. */
  storedResponseBytesMax: 4 * KiB,
  /** Size of the values that a transaction reads. A transaction that reads more fails with 413 RESPONSE_LIMIT. */
  transactionResponseBytesMax: 8 * MiB,
  /** A transaction may read this much without waiting for memory, because the number of requests limits it. */
  uncountedReadBytesMax: 64 * KiB,
  /**
   * A small request, such as a `touch`, may rewrite a large record. A strong bucket's **window**
   * limits the bytes of such records in flight, so that they cannot fill the shared connections
   * (buckets/strong/leader.ts). The bucket sends further ones while less than this is in flight.
   */
  windowBytesMax: 2 * MiB,
  /** A step needs the window only if its records exceed twice its requests by more than this. */
  smallRecordsBytesMax: 16 * KiB,
  /** Bytes that one transaction may write, unless its bucket allows larger values (`transactionBytesMax`). */
  transactionBytesDefault: 4 * MiB,
  /**
   * A slot lock expires after this time (model/versions/strong/slot-locks.ts). The time must exceed
   * `RedisLimits.scriptMsMax`.
   */
  slotLockMs: 1_000,
  /** Size of the replaced values that a shard keeps for lists of whole transactions (buckets/strong/undo-logs.ts). */
  undoBytesMax: 32 * MiB,
  /** A write that leaves at least this many siblings counts as a warning. */
  siblingsWarn: 25,
  /** Maximum siblings of a key. Client writes that would add one more get 409 TOO_MANY_SIBLINGS. Repair is exempt. */
  siblingsMax: 100,
  /**
   * A replica refuses a write whose stamp is older than this by its own clock. So a tombstone need
   * not wait much longer for late writes (model/versions/stability.ts). At most
   * `Limits.expiryGraceMs`.
   */
  stampAgeMsMax: 60_000,
  /** Dedup ids of one key. At this number, the key refuses writes with a context. */
  dedupIdsMax: 1024,
  /**
   * Size up to which edits may grow a value of a merging bucket. Each write sends the whole value.
   * A merge of concurrent writes can exceed it.
   */
  mergingValueBytesMax: 128 * KiB,
  /**
   * Size of a value that a put may store in a merging bucket. It exceeds `mergingValueBytesMax`, so
   * that merged values can be restored.
   */
  mergingPutBytesMax: 512 * KiB,
  /**
   * Size of the unconfirmed writes that a key of a merging bucket remembers, to count their repeats
   * once. An increment takes 32 bytes. Above it, the key refuses writes that a client has numbered.
   */
  recentWritesBytesMax: 256 * KiB,
  /** Writers of those writes. At this number, the key refuses the numbered writes of further clients. */
  mergingWritersMax: 1024,
  /** Above this size of those writes, nodes stop hedging the writes of the key, which then add nothing to it. */
  hedgedWritesBytesMax: 320 * KiB,
  /** Waiting writes to one key that a node sends together. */
  combinedWritesMax: 255,
} as const

/** The limits of the topology: members, buckets and users. */
export const ClusterLimits = {
  /** Partitions of the largest cluster: one per slot. */
  partitionsMax: 16384,
  /** Maximum replicas of a partition in all sites. A term has four bits for its leader. */
  replicasInAllSitesMax: 15,
  /**
   * Members of a cluster. Further nodes cannot join. Placement takes a few milliseconds for several
   * hundred members.
   */
  clusterMembersMax: 1000,
  /** Longest address, zone, site name and name of a member. */
  memberAddressBytesMax: 255,
  zoneBytesMax: 64,
  siteNameBytesMax: 32,
  memberNameBytesMax: 64,
  /**
   * Maximum offset between a node's clock and those of its peers. Beyond it, the node reports a
   * problem, and uses their time (cluster/time/).
   */
  clockOffsetMsMax: 500,
  /** The most partitions that move at the same time: all of a default cluster. */
  movingPartitionsMax: 1024,
  /**
   * Recent changes listed in a topology. A node that lags by at most this many epochs can still
   * tell whether its own change was applied.
   */
  topologyChangesMax: 64,
  /** Maximum size of an encoded topology. The largest valid one takes 2.8 MiB. */
  topologyBytesMax: 3 * MiB,
  /** Nodes that can wait for an operator to add them. */
  waitingNodesMax: 64,
  /** How long a member is down before it is evicted (`cluster heal-after`): default, minimum and maximum. */
  healAfterMsDefault: 10 * 60_000,
  healAfterMsMin: 10_000,
  healAfterMsMax: 30 * 86_400_000,
  /** Time in which an evicted or removed node may return with its data. The cluster then forgets it. */
  rejoinMsMax: 86_400_000,
  /** Evicted nodes that the cluster remembers, and likewise removed ones with data. Beyond that, it forgets the earliest. */
  evictedNodesMax: 256,
  /** Removed nodes that have handed over their data, and may forward requests. Beyond that, the cluster forgets the earliest. */
  removedNodesMax: 1000,
  /** Buckets of a cluster. Creating one more is 409 TOO_MANY_BUCKETS. */
  bucketsMax: 1000,
  /** Users of a cluster, and tokens of all users together. One more is 409 CONFLICT. */
  usersMax: 200,
  tokensMax: 500,
  /** A user with this many tokens cannot create more for itself, so that one user cannot use up `tokensMax`. */
  ownTokensMax: 16,
  /** Buckets that one user can be limited to. */
  userBucketsMax: 16,
  /** Longest name of a user, description of a token, and name of a bucket. */
  userNameBytesMax: 64,
  tokenDescriptionBytesMax: 100,
  bucketNameBytesMax: 128,
} as const

/** The limits of hints, repair and transfers. */
export const RepairLimits = {
  /** Longest node name in the key of a hint. */
  hintTargetBytesMax: 255,
  /**
   * Maximum size of the hints that a node stores for others. Beyond it, a hint for a replica is
   * dropped, and the partition is compared with that replica first. A hint on a fallback node is
   * refused with OVERLOADED.
   */
  hintBytesMax: 64 * MiB,
  /**
   * A hint that could not be delivered for this long is dropped if another replica has the data.
   * The partition is then compared first.
   */
  hintAgeMsMax: 3 * 3_600_000,
  /**
   * Default combined rate limit for hints, replica comparison and moves, and what they read. It is
   * a quarter of a gigabit link, which leaves the rest to requests.
   */
  repairBytesPerSecondDefault: 32 * MiB,
  /** Default rate limit of transfers while they slow down no client: about a gigabit link. */
  transferBytesPerSecondDefault: 128 * MiB,
  /**
   * Writes that a node has in flight to another site, and that it relays for other sites. Further
   * ones become hints. Repair has as many in flight, because most of them are on the link.
   */
  siteWritesPendingMax: 2048,
  siteBytesPendingMax: 8 * MiB,
  /** Tables that a node receives at a time. Each waits in memory until it is written. */
  ingestsMax: 4,
  /** A received table is written when it has this size, or earlier if the shard has little memory. */
  ingestBytesMax: 16 * MiB,
  /**
   * Size of a small chunk of a transfer or a load, unless it has only one key. It fits in one frame
   * (`PeerLimits.frameBytesMax`), because joining the pieces of a longer message copies them twice.
   */
  transferChunkBytesMax: 224 * KiB,
  /**
   * Bytes that one step of building a hash tree reads from tables. A listing of leaves stops at
   * four times as much. Repair waits for its budget between two steps.
   */
  repairStepBytes: 256 * KiB,
} as const

/** The limits of memory and disk. */
export const StorageLimits = {
  /**
   * Longest key in the log and in tables. It is the key of a hint, which also contains a node name
   * and a bucket id (engine/shard/hint-record.ts).
   */
  storedKeyBytesMax: 2048 + 1 + 255 + 4,
  /** Maximum arena of one shard. Addresses are u32 counts of 4-byte units, which reach 16 GiB. */
  arenaBytesMax: 16 * GiB,
  /**
   * Maximum size of a SharedArrayBuffer. It keeps element indices within the engine's small
   * integers, and lets memory be freed in slabs.
   */
  slabBytesMax: 1 * GiB,
  /**
   * Size of the buffers that a job thread keeps between jobs: what a compaction of many tables
   * needs. They count towards the memory budget and never take more than `jobMemoryShare` of it.
   */
  jobMemoryBytes: 16 * MiB,
  jobMemoryShare: 1 / 8,
  /**
   * Share of a shard's memory for the filters and indexes of its tables, which need about 3 bytes
   * per record of 100 bytes, and 7 per record of 1 KB. Beyond it, writes that grow the data get 507
   * STORE_FULL. The rest is for newer records and caches.
   */
  tableIndexShare: 3 / 8,
  /** The status warns once filters and indexes take this much of their share. */
  tableIndexWarnShare: 7 / 8,
  /** The status warns of a larger partition. It is half of the largest table, which must hold the partition. */
  partitionBytesWarn: 8 * GiB,
  /**
   * Memory that a compaction needs for each key that it writes. The status warns of a partition for
   * which that exceeds `jobMemoryShare` of the node's memory.
   */
  compactionBytesPerKey: 25,
  /** Maximum size of an unwritten log group. At the limit, the shard stops reading its ring buffers. */
  openGroupBytesMax: 512 * KiB,
  /**
   * Maximum size of the reserve file. It is released when the disk is full, so that flushes and
   * compactions can go on. If the remaining free space is smaller than the reserve, writes that
   * grow the data get 507 DISK_FULL. The file is smaller if the memory budget or the disk is small.
   */
  diskReserveBytesMax: 128 * MiB,
  diskReserveMemoryShare: 1 / 8,
  diskReserveDiskShare: 1 / 32,
  /**
   * Maximum share of the disk that must be free in addition to the reserve: a compaction writes
   * whole partitions, and there are 1024 of them. A node with less data than this needs less.
   */
  diskSlackShareMax: 1 / 256,
  /**
   * How long a checkpoint may pin the logs, whose memory cannot be reused meanwhile. After that,
   * the checkpoint fails with OVERLOADED. For large logs, the limit is their size divided by
   * `checkpointLogBytesPerSecond` (node/data-directory/pin-lease.ts).
   */
  checkpointLogPinMs: 60_000,
  /**
   * A checkpoint or `verify` that has been silent for this long is aborted, because replaced tables
   * stay on the disk while they are pinned.
   */
  pinSilenceMs: 300_000,
  /** A write or a sync of the log is slow if it takes this long. */
  diskSlowMs: 200,
  /** Like `diskSlowMs`, for a large sync, a new file and a commit of the catalog. */
  diskSlowBulkMs: 1_000,
  /**
   * This many failures of the shards' storage within `storageFailureWindowMs` end the process.
   * Other crashes of a shard never do.
   */
  storageFailuresMax: 3,
  storageFailureWindowMs: 60_000,
} as const

/** The limits of threads and of the queues between them. */
export const ThreadLimits = {
  /** Shards of one node. */
  shardsMax: 64,
  /** Requests that one thread runs for its clients, and that a member coordinates. Further ones wait. */
  pendingRequestsMax: 8192,
  /**
   * Maximum size of the keys, values and version sets in requests that a cluster member
   * coordinates. As much again may wait, and further ones get 503 OVERLOADED. It equals
   * `queueBytesAllMax` in node/transport/peer-transport.ts, because most of this data waits for
   * peers.
   */
  pendingBytesMax: 256 * MiB,
  /** Size of the ring buffer between two threads. Messages larger than a quarter of it are split. */
  ringBytes: 1 * MiB,
  /**
   * Size of the outbox in which messages wait for one ring buffer. Requests beyond it get 503
   * OVERLOADED with outcome none.
   */
  ringOutboxBytesMax: 64 * MiB,
  /** Largest message between threads: the largest record of a 128 MiB segment, plus headers. A larger one is a bug. */
  ringMessageBytesMax: 100 * MiB,
  /** Memory of the watchers of one thread. cluster/watch/watchers.ts says what happens at the limit. */
  watchBytesMax: 160 * MiB,
  /** Changed keys that wait for a slow watcher. Beyond that it gets a reset. */
  watchChangedKeysMax: 10_000,
  /** A watch over HTTP sends a comment after this much silence. */
  watchHeartbeatMs: 4000,
  /** Size of a broadcast, such as a message of pub/sub, and of all its responses. A larger one fails. */
  broadcastBytesMax: 4 * MiB,
  /**
   * Bytes that wait for another thread or member, beyond which broadcasts to it are dropped and
   * counted. The rest of the queue is kept for data.
   */
  broadcastQueueBytesMax: 4 * MiB,
  /** Repeats of an event are summed up over this time. */
  eventPeriodMs: 60_000,
  /** While a worker's last heartbeat is older than this, the other members avoid its node. */
  workerStallMs: 2_000,
  /** A worker whose last heartbeat is older than this is considered hung and is restarted. */
  workerHangMs: 5_000,
} as const

/** The limits of the metrics of buckets, of `sunwise top`, and of the log of slow requests. */
export const LoadLimits = {
  /** Buckets with their own label in the metrics of a node. Further ones count as `(other)`. */
  bucketLabelsMax: 64,
  /** The time over which `sunwise top` sums up. Its oldest sixth is dropped at once. */
  loadPeriodMs: 60_000,
  /** Rows in each list of `sunwise top`. A node reports twice as many, because the lists of nodes differ. */
  shownRowsMax: 20,
  /** Keys that a node counts in each sixth of `loadPeriodMs`. At the limit, it forgets the rarer half. */
  trackedKeysMax: 512,
  /** Only this much of a key is recorded. */
  shownKeyBytesMax: 128,
  /** Slow requests that a node keeps. A further one replaces the oldest. */
  slowRequestsKeptMax: 128,
  /** Slow requests that a thread records per protocol and half second: a power of two. Others are only counted. */
  slowRequestsPerTickMax: 8,
  /** Kinds of refusals that a thread records per protocol and half second: a power of two. Others count as `(other)`. */
  refusalsPerTickMax: 64,
  /** Kinds of refusals that a node keeps. A further one replaces the oldest of the user who has the most. */
  refusalsKeptMax: 64,
  /** A kind of refusal is shown for this long after its last occurrence. */
  refusalsShownMs: 600_000,
  /** Pairs of a command and a reason with their own series in the metrics. Further commands count as `(other)`. */
  refusalLabelsMax: 128,
  /** A disk is slow during a call that takes at least this long. */
  slowCallMs: 10,
} as const

/** The limits of the connections of clients, and of their logins. */
export const ConnectionLimits = {
  /**
   * Share of the process's file descriptors that clients must leave for files and other nodes. A
   * connection that would take one of them is closed at once. Connections from other nodes may use
   * half of them.
   */
  descriptorsKeptShare: 1 / 4,
  /** Usual time for which the connections of a thread start work, before its shard and its timers run. */
  turnMs: 5,
  /** The part of a shared budget that one user can get (server/shared-budget.ts). */
  userShare: 3 / 4,
  /** Connections of one thread. A further one replaces the oldest without a login, or is closed at once. */
  connectionsMax: 10_000,
  /** Time that a new connection has to log in. After that, the connection is closed. */
  loginMs: 10_000,
  /** Requests that a connection may send without a login. One more closes the connection. */
  unauthenticatedRequestsMax: 16,
  /** Memory for all connections of a thread without a login. Beyond it, the oldest is closed. */
  unauthenticatedBytesMax: 24 * MiB,
  /** Empty lines before a request. One more closes the connection. */
  emptyLinesMax: 16,
  /**
   * Share of the memory budget for input that waits to be parsed, and for small responses that wait
   * to be sent. A connection is closed if its user exceeds that user's share. See `httpBytesMax`.
   */
  connectionBuffersShare: 1 / 4,
  connectionBuffersBytesMin: 48 * MiB,
  /**
   * Share of the memory budget for request bodies. All threads divide it, and a body that does not
   * fit in its thread's part waits in its socket. See `httpBytesMax`.
   */
  requestBodiesShare: 1 / 8,
  /** Share of the memory budget for responses that wait for slow clients. A read that does not fit waits. */
  responsesWaitingShare: 1 / 8,
  /**
   * Lower bound of each thread's budget for bodies, and of its budget for responses: slightly more
   * than the largest batch.
   */
  httpBytesMin: 24 * MiB,
  /** Longest request target (path and query). A longer one is 414 URI_TOO_LONG. */
  targetCharactersMax: 12 * KiB,
  /** Maximum size of the request line and the headers. More is 431 HEADERS_TOO_LARGE. */
  headerBytesMax: 16 * KiB,
  /** Length of a new password. Others are 400 BAD_USER. */
  passwordCharactersMin: 8,
  passwordBytesMax: 256,
  /** Lifetime of a session, such as a login to the console. After it, requests get 401 UNAUTHENTICATED. */
  sessionMs: 12 * 3_600_000,
  /** A longer Authorization header cannot hold valid credentials. It is 401 UNAUTHENTICATED. */
  authorizationCharactersMax: 512,
  /**
   * Different passwords that wait for a check on one thread, and the longest wait. Beyond either,
   * an attempt gets 429 TOO_MANY_LOGINS.
   */
  loginsWaitingMax: 256,
  loginWaitMsMax: 7_000,
  /** Delay of the response to wrong credentials. It doubles with each failure of the address. */
  loginDelayMsMin: 50,
  loginDelayMsMax: 2000,
  /** The failures of an address are forgotten after this time without another one. */
  loginFailuresKeptMs: 60_000,
  /** Maximum nesting of JSON from clients. Deeper is 400 BAD_REQUEST. */
  jsonDepthMax: 32,
  /** Maximum nesting of a JSON `value` in a batch or a transaction. Deeper is 400 BAD_REQUEST. */
  jsonValueDepthMax: 1000,
  /** Largest body with bucket properties. A larger one is 413 REQUEST_TOO_LARGE. */
  propertiesBytesMax: 64 * KiB,
  /** The server reads and discards a refused body for at most this time before it closes the connection. */
  lingerMs: 1000,
  /** How often the certificate files are read again, to pick up changes. */
  certificateReloadMs: 10_000,
  /** Time before the expiry of a certificate at which warnings start. */
  certificateWarningMs: 14 * 86_400_000,
} as const

/** The limits of the Redis protocol. */
export const RedisLimits = {
  /** Size of one Redis command, or of the commands between MULTI and EXEC. A larger one closes its connection. */
  requestBytesMax: 17 * MiB,
  /** Size of the values that one Redis command reads, and of its reply. Beyond it, the command fails. */
  replyBytesMax: 17 * MiB,
  /** An EXEC that is not atomic starts no further command after this time. The rest fail with TRYAGAIN. */
  execMsMax: 10_000,
  /** Name of a Redis connection, or of its library. A longer one is refused. */
  nameBytesMax: 256,
  /**
   * Memory for the SCAN cursors of one thread. Beyond it, the oldest cursors are dropped, and their
   * scans return some keys again.
   */
  cursorsBytesMax: 1 * MiB,
  /** Keys that `DBSIZE` counts exactly. For a larger database, it returns an estimate. */
  countedKeysMax: 100_000,
  /** Size of the pattern of a Redis scan. A longer one is refused. */
  patternBytesMax: 4096,
  /**
   * Work of one Redis command, transaction or script, in units (model/redis/work.ts). Beyond it,
   * the whole request fails and changes nothing. The limit is enough to edit any hash or set of the
   * default size.
   */
  workUnitsMax: 64_000_000,
  /**
   * Work that may run without waiting for a turn: about a hundredth of `workUnitsMax`. Heavier
   * commands of one user take turns (server/redis/heavy-work.ts). Pipelined commands and the
   * requests of a step run together up to this much.
   */
  lightWorkUnitsMax: 750_000,
  /** Size of the name of a Redis channel, or of a pattern for channels. A longer one is refused. */
  channelBytesMax: 1024,
  /** Memory for the subscriptions of one Redis connection. Further ones are refused. */
  subscriptionBytesMax: 16 * MiB,
  /** Memory for the subscriptions of all connections of a thread. */
  subscriptionBytesAllMax: 64 * MiB,
  /** A Lua script that runs longer is stopped, and changes nothing. */
  scriptMsMax: 700,
  /** Size of a script's text. A larger one is refused. */
  scriptBytesMax: 1 * MiB,
  /**
   * Size of the scripts that a thread caches for EVALSHA. Beyond it, the user with the most cached
   * loses the least recently used of these scripts.
   */
  scriptCacheBytesMax: 8 * MiB,
  /** Size of the messages that one script publishes. Beyond it, PUBLISH fails. */
  scriptMessagesBytesMax: 1 * MiB,
  /** Threads that run the scripts of one serving thread. One user gets two. Further scripts wait. */
  scriptThreadsMax: 3,
} as const

/** The limits of the connections between nodes. */
export const PeerLimits = {
  /**
   * Largest message between nodes: the largest record of a 128 MiB segment, plus headers. A longer
   * one is not sent, and receiving one ends the connection.
   */
  messageBytesMax: 100 * MiB,
  /**
   * Largest frame between nodes, including its header. Longer messages are split, so that pings can
   * pass between the parts.
   */
  frameBytesMax: 256 * KiB,
  /**
   * Addresses for which a node keeps connections or connection history. At the limit, the least
   * recently used is dropped. If none can be dropped, `send` refuses.
   */
  addressesMax: 4096,
  /** A probe connection without messages for this long is closed. */
  probeIdleMs: 30_000,
  /** Peer connections before the end of the handshake. At the limit, the oldest is closed. */
  unidentifiedMax: 256,
  /** Time limit for each side of the handshake. After it, the connection is closed. */
  handshakeMs: 5_000,
  /** Time between two pings on a bulk connection. */
  pingMs: 5_000,
  /** A connection is dead if a ping got no response, or nothing could be written, for this long. */
  deadMs: 10_000,
} as const

/**
 * Bucket id of hints (engine/shard/hint-record.ts). Real bucket ids count up from 1 and never reach
 * it, so its records never belong to a client or a deleted bucket. It is local to a node: peers
 * cannot name it.
 */
export const hintBucketId = 0xffff_fffe

// Settings.

/** The settings of a node, after node/node-config.ts has checked them and filled in the defaults. */
export type Config = {
  /** Path of the data directory. */
  readonly directory: string
  /** Number of shard worker threads. It can be changed without losing data. */
  readonly shards: number
  /**
   * Memory budget in bytes for records, their index, ring buffers, caches and queues. Data beyond
   * it goes to tables.
   */
  readonly memoryBytes: number
  /** Durability of a write, if neither the request nor its bucket sets one. */
  readonly durability: Durability
  /** Time between syncs with `interval` durability. */
  readonly syncIntervalMs: number
  /** Maximum size of a value in bytes. A bucket may set a lower limit. */
  readonly valueBytesMax: number
  /** Compression of tables that are written by compactions from now on. Existing tables stay readable. */
  readonly compression: Compression
  /** Rate at which an idle node checks tables for damage, in bytes per second. 0 turns the check off. */
  readonly scrubBytesPerSecond: number
  /** A member's combined rate limit for hints, replica comparison and moves, in bytes per second. 0: the defaults. */
  readonly repairBytesPerSecond: number
  /** A request that takes at least this long enters the log of slow requests. */
  readonly slowRequestMs: number
  /**
   * Size of a log segment and of an arena segment, in bytes. 0 derives it from the memory budget
   * and `valueBytesMax`.
   */
  readonly segmentBytes: number
}

export const ConfigDefaults = {
  /** 0 derives the number from the machine (node/node-config.ts). */
  shards: 0,
  /** Less if the memory limit requires it (node/memory-limit.ts). */
  memoryBytes: 1 * GiB,
  durability: 'sync',
  syncIntervalMs: 100,
  valueBytesMax: Limits.valueBytesDefault,
  compression: 'none',
  scrubBytesPerSecond: 4 * MiB,
  repairBytesPerSecond: 0,
  slowRequestMs: 100,
  segmentBytes: 0,
} as const satisfies Omit<Config, 'directory'>

/**
 * When a replica acknowledges a write:
 * - `sync`: once it is on stable storage (fdatasync), so that it survives a power cut
 * - `interval`: once the operating system has it. A sync follows every `syncIntervalMs`
 * - `os`: once the operating system has it, so that it survives a crash of the process
 */
export type Durability = 'sync' | 'interval' | 'os'

/** Numbers the durability levels for frames between threads. */
export const DurabilityNumber = { os: 0, interval: 1, sync: 2 } as const satisfies Record<Durability, number>

/** How table blocks are stored on disk. Data in memory, including caches, is never compressed. */
export type Compression = 'none' | 'zstd'

/** Paths of the PEM files of a certificate and its private key. */
export type KeyPairFiles = {
  /** The certificate, followed by the intermediate ones up to the authority. */
  readonly certificate: string
  readonly key: string
}

/** Paths of the PEM files with which nodes authenticate each other. */
export type CertificateFiles = KeyPairFiles & { readonly authority: string }

/** Days for which `sunwise cert` makes a certificate valid. */
export const certificateDaysDefault = 365

// Limits that follow from the settings.

/**
 * Returns how many bytes one of `shards` HTTP threads may hold in bodies or responses, if all of
 * them may hold `share` of the memory budget.
 */
export function httpBytesMax(share: number, { memoryBytes, shards }: Pick<Config, 'memoryBytes' | 'shards'>): number {
  return Math.max(ConnectionLimits.httpBytesMin, Math.floor((share * memoryBytes) / shards))
}

/**
 * Returns the heap limit for old objects of a shard's thread, in bytes. Beyond it, the thread dies
 * and the node restarts it. The thread needs 15 MiB plus the bodies and responses in flight. The
 * limit allows twice their share of the budget.
 *
 * The limit also controls how often V8 collects garbage. Below 2 GiB, V8 lets a heap grow to 1.3 to
 * 2 times its live size. Above, it allows four times, which wastes memory (V8,
 * heap/heap-controller.cc).
 */
export function shardHeapBytesMax({ memoryBytes, shards }: Pick<Config, 'memoryBytes' | 'shards'>): number {
  return Math.max(
    1 * GiB,
    Math.floor(
      ((ConnectionLimits.requestBodiesShare + ConnectionLimits.responsesWaitingShare) * 2 * memoryBytes) / shards,
    ),
  )
}

/** Log space needed in addition to values: segment and group headers, and tombstones, which are never refused. */
const recordOverheadBytes = 64 * KiB

/**
 * Returns the maximum combined size of one key's versions, in bytes. Client writes above it are
 * refused. Repair is exempt.
 *
 * With values of up to 1 MiB, a single node allows 4 MiB, and each of three replicas almost 2 MiB.
 *
 * Replicas that cannot reach each other can each accept this much. The merged set must still fit
 * into one record on every node, however little memory it has. So the replicas share the capacity
 * of the smallest segment (`segmentBytesOf` in threads/memory-plan.ts), which is 1.5 times the
 * limit of a single node. With 5 replicas, each still accepts a value of the maximum size.
 *
 * With several sites, the capacity has five shares too. If more replicas are all isolated from each
 * other and fill their shares, the status reports the key until a client merges its siblings.
 */
export function versionSetBytesMax(valueBytesMax: number, replicas = 1): number {
  const alone = Math.max(4 * valueBytesMax, BucketLimits.transactionBytesDefault)
  return Math.min(alone, Math.floor((1.5 * alone - recordOverheadBytes) / Math.min(replicas, Limits.replicasMax)))
}

/** Returns how much one transaction may write. All its writes must fit into one record. */
export function transactionBytesMax(valueBytesMax: number, spareBytes = 0): number {
  return Math.min(versionSetBytesMax(valueBytesMax), Limits.valueBytesMax + spareBytes)
}

/**
 * The largest JSON of one key, as a line of an export or with the rest of a page. A key's merged
 * versions can have 1.5 times `versionSetBytesMax`, and JSON at most doubles a value
 * (base/control-characters.ts).
 */
export const keyJsonBytesMax = 3 * versionSetBytesMax(Limits.valueBytesMax) + 64 * MiB

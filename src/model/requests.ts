/**
 * Declares the interface between a router and its callers (HTTP, Redis, library): plain values, and
 * one callback per request. Each thread has one router, which serves all callers on that thread.
 *
 * Ownership: `key`, `value` and `context` belong to the router only until the method returns (it
 * copies them into a request frame). Responses belong to the caller, unless it sets `borrows`.
 * `done` is called exactly once, possibly before the method returns, with either an error or a
 * response.
 */

import type { SunwiseError } from '../base/errors.ts'
import type { Durability } from '../config.ts'
import type { BucketInForce, RequestedBucketProperties } from './bucket-shape.ts'
import type { Role } from './names.ts'
import type { DotRange } from './versions/dot-set.ts'
import type { Edit } from './versions/merging/edit.ts'
import type { WriteMutationKind } from './versions/mutation.ts'
import type { SlotLock } from './versions/strong/slot-locks.ts'

/** A bucket as requests use it (cluster/topology/buckets.ts: bucketInForce). */
export type ResolvedBucket = BucketInForce

/**
 * How many replicas must respond. `one`, `quorum` (a majority) and numbers count those in the
 * coordinator's site. `prefer-quorum` is `quorum` while one can be reached, and otherwise degrades
 * to the replicas that are left. `each` needs a majority in every site, and `all` every replica.
 */
export type QuorumLevel = 'one' | 'prefer-quorum' | 'quorum' | 'each' | 'all' | number

/**
 * Lower-case hexadecimal digits, without quotes. In an available bucket there are 16 digits, from a
 * version set's digest. In a strong one there are 32, and they grow with each change of the key.
 */
export type ETag = string

/** Says whether the client of a request has gone. It is polled, so an `AbortSignal` fits too. */
export type ClientSignal = {
  readonly aborted: boolean
  /** Set if the writes of the client's connection continue after it has closed (buckets/router/late-writes.ts). */
  readonly lateStamps?: LateStamps
}

/** The stamps of one connection's writes, in microseconds since 1970. */
export type LateStamps = {
  readonly isClosed: boolean
  /** Returns the stamp for a write after the close. It is above those of the connection's earlier writes of the key. */
  stampUsOf(keyHash: number): number
  /** Records the stamp that a write of the connection has taken. */
  add(keyHash: number, stampUs: number): void
}

export type ReadOptions = {
  /** The reads of one user wait for memory behind each other, and not behind those of others. */
  readonly user?: string | undefined
  readonly r?: QuorumLevel | undefined
  readonly timeoutMs?: number | undefined
  /**
   * The caller uses the response only until its callback returns or makes another request. The
   * router then reuses its objects, and the memory of values up to `scratchBytesMax`.
   */
  readonly borrows?: boolean | undefined
  /**
   * Returns hashes and sets as Redis commands need them: with their index
   * (model/versions/collection-format.ts), and in a merging bucket with strings as the values of
   * all fields.
   */
  readonly isStoredForm?: boolean | undefined
  /**
   * Called with the approximate size of the value before the read copies it or waits for it. After
   * a wait it is called with 0, in case the caller no longer needs the value. If it returns false,
   * the read fails with `noMemoryForValue`.
   */
  readonly reserve?: ((bytes: number) => boolean) | undefined
}

/**
 * All operations of a batch share one deadline. The other options are defaults for operations that
 * do not set their own.
 */
export type BatchRequestOptions = Pick<ReadOptions, 'r' | 'reserve'> &
  Pick<WriteRequestOptions, 'w' | 'durability' | 'timeoutMs' | 'signal' | 'timeoutSignal' | 'user'>

/** Identifies a write over all its attempts, so that a repeat counts once. */
export type WriteIdentity = {
  /** A random id of the client, from 1 to 2^53 - 1. With `sequence` it identifies the write. */
  readonly id: number
  /** The client's number for this write, the same in all its attempts. Default: 0. */
  readonly sequence?: number | undefined
  /**
   * The client no longer waits for its writes to this key with lower sequences. A strong bucket
   * forgets their responses, and refuses them if they still arrive. A merging bucket forgets the
   * writes. So a client must take a new id after a write that it has repeated, that was hedged, or
   * whose outcome it does not know. Default: 0.
   */
  readonly openFrom?: number | undefined
  /**
   * When the client made its first attempt, by its own clock, in ms since 1970. If set, a strong
   * bucket never applies a retry twice, even if clocks are wrong.
   */
  readonly issuedAtMs?: number | undefined
  /** An earlier attempt, at most `Limits.repeatMsMax` ago, may have been applied. */
  readonly isRepeat?: boolean | undefined
}

export type WriteRequestOptions = {
  readonly w?: QuorumLevel | undefined
  readonly timeoutMs?: number | undefined
  /**
   * Opaque bytes from an earlier response. The write replaces exactly what that response showed.
   * BAD_CONTEXT if they are unreadable.
   */
  readonly context?: Uint8Array | undefined
  /**
   * The write applies only if the key has one of these ETags, or any value. Otherwise it is
   * PRECONDITION_FAILED. Conditions need a strong bucket.
   */
  readonly ifMatch?: readonly ETag[] | '*' | undefined
  /** The write applies only if the key has no live value. */
  readonly ifNoneMatch?: '*' | undefined
  /**
   * Milliseconds from now. Undefined: the bucket's default. Infinity: the value does not expire,
   * even if the bucket has a default.
   */
  readonly ttlMs?: number | undefined
  /** When the value expires, in ms since 1970. An alternative to `ttlMs`. */
  readonly expiresAtMs?: number | undefined
  /** Stored and returned with the value. Undefined: application/octet-stream. */
  readonly contentType?: string | undefined
  readonly durability?: Durability | undefined
  /** See `ReadOptions`. */
  readonly borrows?: boolean | undefined
  /** If false, the callback of a write that succeeds gets no response. */
  readonly needsResponse?: boolean | undefined
  readonly identity?: WriteIdentity | undefined
  /**
   * For `BucketLimits.idempotencyMs`, an equal request with this text gets the first response, and
   * any other gets IDEMPOTENCY_KEY_REUSED. Its scope is `user`, the bucket and the tag, or the key
   * if that has no tag. It has 1 to 255 visible ASCII characters, needs a strong bucket, and
   * overrides `identity`.
   */
  readonly idempotencyKey?: string | undefined
  /**
   * The name of the user. It is the scope of `identity` and `idempotencyKey`, and users take turns
   * at a busy shard. Undefined or empty: no user has logged in.
   */
  readonly user?: string | undefined
  /** Ignored for an operation of a batch, which uses the batch's signal. */
  readonly signal?: ClientSignal | undefined
  /**
   * Aborts when the caller has received TIMEOUT before the deadline, because its clock runs while
   * that of this thread stands still. Unlike `signal`, it does not identify a connection.
   */
  readonly timeoutSignal?: ClientSignal | undefined
  /** Set by a batch: when the batch began, by the monotonic clock of the thread that runs it. */
  readonly beganMs?: number | undefined
}

export type TransactRequestOptions = Pick<
  WriteRequestOptions,
  'timeoutMs' | 'signal' | 'timeoutSignal' | 'identity' | 'idempotencyKey' | 'user'
> &
  Pick<ReadOptions, 'isStoredForm'> & {
    /** Acquires or releases the lock on the keys' slot. Other requests for the slot wait while it is locked. */
    readonly slotLock?: SlotLock | undefined
    /**
     * For a transaction that only reads. If its values are large, it waits for up to this much
     * memory (buckets/router/read-memory.ts). If they are even larger, it fails with RESPONSE_LIMIT.
     * With `slotLock` it does not wait, so the caller must limit the number of such transactions.
     */
    readonly readBytesMax?: number | undefined
  }

/** One node's part in a response. */
export type ReceiptNode = {
  readonly node: string
  /** The node keeps the value for a replica that was unreachable. */
  readonly isFallback: boolean
  /** The node's data was on stable storage when it responded. */
  readonly isDurable: boolean
}

/** The consistency that a request actually achieved. */
export type Receipt = {
  /** Number of the key's replicas that responded in time. */
  readonly acks: number
  /** Number of the replicas that the level counts: those of one site, or of all. */
  readonly replicas: number
  /** No quorum could be reached, so the request continued with fewer replicas. */
  readonly degraded: boolean
  /** Every ack was on stable storage. */
  readonly durable: boolean
  /** Epoch of the topology that the request used. */
  readonly epoch: number
  /** The nodes that responded. Undefined outside of a cluster. */
  readonly nodes?: readonly ReceiptNode[] | undefined
  /** Number of live values of the key. Undefined for a page of a list. */
  readonly siblings?: number | undefined
  /** Number of stale replicas that a read repaired. */
  readonly repaired?: number | undefined
  /** Whether the response reflects every write that ended before the request. Only in strong buckets. */
  readonly linearizable?: boolean | undefined
}

export type ResponseValue = {
  readonly value: Uint8Array
  readonly contentType: string
  /** Milliseconds since 1970. Undefined: the value does not expire. */
  readonly expiresAtMs: number | undefined
  /** When the value was written, in milliseconds since 1970. */
  readonly modifiedAtMs?: number | undefined
}

export type ReadResponse = {
  /** Live values: none (absent or deleted), one, or siblings with the deterministic winner first. */
  readonly values: readonly ResponseValue[]
  /** Undefined if the key was never written. */
  readonly etag: ETag | undefined
  /** The context for the next write, present even if the key has no value. Undefined in a strong or merging bucket. */
  readonly context: Uint8Array | undefined
  readonly receipt: Receipt
}

export type WriteResponse = {
  /** Undefined if a delete found nothing. */
  readonly etag: ETag | undefined
  readonly context: Uint8Array | undefined
  /** Number of live values that the key has now. */
  readonly siblings: number
  /** Whether the key had a live value before. Exact in a strong bucket. */
  readonly existed?: boolean | undefined
  /** When the value of a put was written. See `ResponseValue`. */
  readonly modifiedAtMs?: number | undefined
  /** The key's new value, if the write computed it. Or its encoded state, if an edit has claimed it. */
  readonly value?: Uint8Array | undefined
  readonly expiresAtMs: number | undefined
  readonly receipt: Receipt
  /** In a merging bucket: the new totals of the counters that the write has incremented, in its order. */
  readonly totals?: readonly bigint[] | undefined
  /** In a merging bucket: several replicas may have applied the write. See `WriteIdentity.openFrom`. */
  readonly isHedged?: boolean | undefined
}

/** A change of one key. */
export type WriteOperation = {
  readonly op: WriteMutationKind
  readonly key: Uint8Array
  /** The operand, such as the value of a put or the JSON of an edit. */
  readonly value?: Uint8Array | undefined
  /** An edit that needs no parsing, instead of `value`. Its expiry comes from the options. Not in a batch. */
  readonly edit?: Edit | undefined
  readonly options?: WriteRequestOptions | undefined
}

export type DataOperation = { readonly op: 'get'; readonly key: Uint8Array } | WriteOperation

/** One result for each operation, in the order of the request. */
export type DataOperationResult =
  | { readonly op: 'get'; readonly response: ReadResponse }
  | { readonly op: WriteOperation['op']; readonly response: WriteResponse }
  | { readonly op: DataOperation['op']; readonly error: SunwiseError }

/** An operation that has only a condition. */
export type CheckOperation = {
  readonly op: 'check'
  readonly key: Uint8Array
  readonly options: Pick<WriteRequestOptions, 'ifMatch' | 'ifNoneMatch'>
}

/** A read within a transaction, which may have a condition. */
export type TransactRead = {
  readonly op: 'get'
  /**
   * Returns no value, but an ETag even if the key is absent (versions/strong/absences.ts). In a
   * cluster, that needs `firstVersionWith.watchedAbsences`.
   */
  readonly watches?: true
  readonly key: Uint8Array
  readonly options?: CheckOperation['options'] | undefined
}

export type TransactOperation = TransactRead | WriteOperation | CheckOperation

/**
 * A request to run a Redis command sequence (model/redis/command-sequence.ts). The commands may use
 * `key` and the keys of the checks, and run only if all checks pass.
 */
export type CommandSequenceRequest = {
  readonly key: Uint8Array
  readonly checks: readonly CheckOperation[]
  readonly value: Uint8Array
  /** None of the commands needs more space, so they can run while the replicas are full. */
  readonly neverGrows: boolean
  readonly options: TransactRequestOptions
}

export type TransactOperationResult =
  | Exclude<DataOperationResult, { readonly error: SunwiseError }>
  | { readonly op: 'check' }

export type TransactionResponse = {
  /** One result for each operation, in order. */
  readonly results: readonly TransactOperationResult[]
  readonly receipt: Receipt
}

/** Whole keys that bound a list or a watch. They need a prefix with a tag. */
export type BoundOptions = {
  readonly gt?: Uint8Array | undefined
  readonly gte?: Uint8Array | undefined
  readonly lt?: Uint8Array | undefined
  readonly lte?: Uint8Array | undefined
}

export type ListRequestOptions = BoundOptions & {
  /** How many replicas of each partition are queried. Undefined: the bucket's `r`. */
  readonly r?: QuorumLevel | undefined
  readonly prefix?: Uint8Array | undefined
  /** Needs a prefix with a tag. */
  readonly reverse?: boolean | undefined
  /**
   * The cursor of an earlier page. The list fails with BAD_CURSOR if `values`, a bound or any
   * option above except `r` has changed since.
   */
  readonly cursor?: Uint8Array | undefined
  /**
   * While a strong bucket has no majority, reads a majority of this
   * site's replicas instead. Such a page is degraded: it may be old, and may show parts of
   * transactions.
   */
  readonly localFallback?: boolean | undefined
  /** Where a list without a cursor begins: after a key of a partition, or at its start. */
  readonly start?: { readonly partition: number; readonly after: Uint8Array | undefined } | undefined
  /** The list ends before this partition. */
  readonly endPartition?: number | undefined
  readonly limit: number
  /**
   * Returns a partition with at most `Limits.listWholeKeysMax` keys in one page, which may then
   * exceed `limit`. So the page shows the partition as it was at one moment. Has no effect if
   * several replicas are queried, because they share no such moment.
   */
  readonly wholePartitions?: boolean | undefined
  readonly values: boolean
  /**
   * The caller uses each `response` of the page only until the thread's next read, as with
   * `ReadOptions.borrows`. It may then be built anew on each access, and has no values if they have
   * expired since the list.
   */
  readonly borrows?: boolean | undefined
  /**
   * The page has only the values that a read could have returned, and names the keys that it cannot
   * vouch for as `unverified`. Only with `values`, and without `borrows`.
   */
  readonly verifies?: boolean | undefined
  /** Also lists the deleted keys of which a replica has a record. A page with `values` drops them again. */
  readonly withDeleted?: boolean | undefined
  /** The page has only the `count` of its keys, which may exceed `limit`. Only without `values`. */
  readonly counts?: boolean | undefined
  readonly timeoutMs?: number | undefined
}

export type ListResponseKey = {
  /** Without `response`, this may be a view of all listed keys of its partition. */
  readonly key: Uint8Array
  /** Present if `values` was set. Siblings have the winner first. */
  readonly response: ReadResponse | undefined
  /** Set if `response` is built on each access: the size of its values. */
  readonly valueBytes?: number
}

/** Keys are ordered by partition, then by their bytes. So they are not sorted across the bucket. */
export type ListPage = {
  readonly keys: readonly ListResponseKey[]
  /** Set if the list `counts`. It then has no `keys`. */
  readonly count?: number | undefined
  /** Undefined at the end of the bucket. */
  readonly cursor: Uint8Array | undefined
  /**
   * Receipt of the partition with the fewest acks. It is durable only if the whole page is.
   * Undefined outside of a cluster, or if no partition was read.
   */
  readonly receipt?: Receipt | undefined
  /** See `ListRequestOptions.verifies`. A node outside a cluster has no such keys. */
  readonly unverified?: readonly Uint8Array[] | undefined
  /** About how many deleted or expired keys the page has passed. */
  readonly skippedKeys?: number | undefined
}

export type Callback<Response> = (error: SunwiseError | undefined, response: Response | undefined) => void

/**
 * All requests for data. Keys and values of single-key requests are copied before the call returns,
 * so the caller may reuse their memory.
 */
export type DataRequests = {
  get(bucket: ResolvedBucket, key: Uint8Array, options: ReadOptions, done: Callback<ReadResponse>): void
  mutate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void
  /**
   * Writes of one key that have the same signal and the same result here apply in the order of
   * their calls, so the caller may start them together. Undefined: the write keeps no order by
   * itself.
   */
  sharedKindOf(bucket: ResolvedBucket, op: WriteOperation['op'], options: WriteRequestOptions): string | undefined
  /**
   * Not atomic. Operations on the same key apply in the order of the request. `done` is called when
   * all have ended. `timeoutMs` is one deadline for all.
   */
  batch(
    bucket: ResolvedBucket,
    operations: readonly DataOperation[],
    options: BatchRequestOptions,
    done: Callback<readonly DataOperationResult[]>,
  ): void
  /**
   * Runs operations on keys of one slot in a strong bucket, in order and as of one moment. If one
   * fails, none applies, and the error has its index as `extra.operation`.
   */
  transact(
    bucket: ResolvedBucket,
    operations: readonly TransactOperation[],
    options: TransactRequestOptions,
    done: Callback<TransactionResponse>,
  ): void
  /**
   * Runs a Redis command sequence like a transaction. Responds with its output, in pooled memory.
   * The request is copied before the call returns.
   */
  runCommandSequence(bucket: ResolvedBucket, request: CommandSequenceRequest, done: Callback<Uint8Array>): void
  /** Stores checked rows of an available bucket as tables (cluster/bulk/bulk-loads.ts). After an error, put them. */
  bulkLoad(bucket: ResolvedBucket, rows: readonly ParsedRow[], timeoutMs: number, done: Callback<BulkOutcome>): void
  list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<ListPage>): void
}

/** The rights with which a request was accepted, and its token or the password that it proved. */
export type Requester = {
  readonly name: string
  readonly role: Role
  /** Names of the buckets that the role is limited to. Undefined: all. */
  readonly buckets: readonly string[] | undefined
  readonly tokenId?: string
  /** Must not be logged. */
  readonly passwordHash?: string
}

export type RowValue = {
  readonly value: Uint8Array
  readonly contentType: string
  readonly expiresAtMs: number | undefined
}

export type ParsedRow = { readonly partition: number; readonly key: Uint8Array; readonly values: readonly RowValue[] }

export type BulkOutcome = {
  /** The dots that a first replica has assigned. */
  readonly ranges: DotRange[]
  /** The keys that a replica may have had before, as `keyText`. They still need a put. */
  readonly heldKeys: Set<string>
  /** Whether the clients of a replica wait longer than usual (cluster/replica/congestion.ts). */
  isCongested: boolean
}

/** What must hold for a bucket or a user at the moment of its change. Otherwise: PRECONDITION_FAILED. */
export type MetadataCondition = {
  /** It has one of these etags. `*`: it exists. */
  readonly ifMatch: readonly string[] | '*' | undefined
  /** It does not exist. */
  readonly ifNoneMatch: '*' | undefined
}

/** All requests for buckets. Names have 1 to 128 bytes of A-Z a-z 0-9 . _ - */
export type BucketAdmin = {
  /** Looks the bucket up in memory, without I/O. */
  find(name: string): ResolvedBucket | undefined
  /** Returns the error for a name that `find` does not know. */
  missing(name: string): SunwiseError
  /** @throws NOT_READY on a member that does not know its cluster yet */
  all(): readonly ResolvedBucket[]
  /** Creates the bucket or changes its properties. `conflict` and `consistency` are immutable: CONFLICT. */
  put(
    name: string,
    properties: RequestedBucketProperties,
    requester: Requester | undefined,
    done: Callback<{ readonly bucket: ResolvedBucket; readonly created: boolean }>,
    condition?: MetadataCondition,
  ): void
  /**
   * Retires the bucket's id. Its data is inaccessible at once, and its space is reclaimed later.
   * The bucket `default` cannot be deleted (CONFLICT).
   */
  delete(name: string, requester: Requester | undefined, done: Callback<undefined>, condition?: MetadataCondition): void
  /** The store's bucket for Redis database 0. It need not exist. */
  readonly redisBucket: string
  setRedisBucket(name: string, requester: Requester | undefined, done: Callback<undefined>): void
  /** The store's ETag base (versions/strong/etag-base.ts), or 0. */
  readonly etagBase: number
  /** Sets a new base for a restore. `backedUp` is the base in its backup. */
  raiseETags(backedUp: number, requester: Requester | undefined, done: Callback<undefined>): void
}

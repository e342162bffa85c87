/// <reference lib="esnext.disposable" preserve="true" />
/**
 * The common interface of all stores. `open` from `sunwise` returns a store in this process, and
 * `connect` from `sunwise/client` returns one behind HTTP. Code that uses this interface works with
 * both: names, options, results and error codes are the same.
 *
 * ```ts
 * const store: Store = await open({ dir: './data' })
 * // or: connect({ endpoints: ['http://127.0.0.1:7070'] })
 * await store.put('user:42', { name: 'Ada' }, { ttlMs: 3_600_000 })
 * const user = (await store.get('user:42'))?.json()
 * ```
 *
 * Every promise settles within its time limit. It rejects with a `SunwiseError`, whose `code` says
 * what failed and whose `outcome` says whether anything was written. Times are in milliseconds, and
 * their names end in `Ms`.
 */
import type { SunwiseError } from '../base/errors.ts'
import type { BytesLike } from '../base/to-bytes.ts'
import type { Durability } from '../config.ts'
import type { QuorumLevel, Receipt } from '../replication/requests.ts'

/**
 * A key of 1 to 2,048 bytes. A string is encoded as UTF-8. A buffer or a view contributes the bytes
 * that it covers.
 */
export type Key = string | BytesLike

/**
 * A value to store:
 * - a string: its UTF-8 bytes, without quotes
 * - an ArrayBuffer or a view of one (Buffer, any typed array, DataView): the bytes that it covers
 * - an entry, or one of its values: the same bytes and content type
 * - anything else that has a JSON form (objects, arrays, numbers, booleans, null): its JSON, with
 *   the content type `application/json`
 *
 * Values that JSON cannot represent are refused with BAD_REQUEST, at any depth: undefined,
 * functions, NaN, nested bytes, and objects such as Map, Set and Promise. There are two exceptions.
 * A property that is undefined is left out. An object with `toJSON`, such as a Date, is stored as
 * the result of that method.
 */
export type Value = string | BytesLike | number | boolean | object | null

export type CallOptions = {
  /** Time limit of the call in milliseconds. Default 5,000. */
  readonly timeoutMs?: number
  /**
   * Aborts the call, which then rejects with ABORTED. A write that has been sent may still
   * take effect, so its outcome is `unknown`.
   */
  readonly signal?: AbortSignal
}

export type GetOptions = CallOptions & {
  /** Replicas that must respond. Default: the bucket's setting. */
  readonly r?: QuorumLevel
}

export type WriteOptions = CallOptions & {
  /**
   * Replicas that must respond if the call has to read first, as `update` and preconditions do.
   * Default: the bucket's setting.
   */
  readonly r?: QuorumLevel
  /** Replicas that must have the write. Default: the bucket's setting. */
  readonly w?: QuorumLevel
  /**
   * Whether other nodes may accept the write for unreachable replicas. The receipt says if they
   * did. One replica must still respond.
   */
  readonly sloppy?: boolean
  /** How durable the write is on each replica when it is acknowledged. */
  readonly durability?: Durability
}

export type ValueOptions = {
  /**
   * Time to live in milliseconds. With Infinity, the value never expires, even if the bucket has a
   * time to live.
   */
  readonly ttlMs?: number
  /**
   * Stored with the value. Default: `application/json` for JSON, else `application/octet-stream`.
   */
  readonly contentType?: string
}

/** Controls what a write replaces, and when it applies. */
export type Preconditions = {
  /**
   * The context of an earlier result about the key. The write replaces exactly the values of that
   * result, and leaves concurrent ones as siblings. A write without a context replaces all earlier
   * values, and of concurrent ones only one stays. Buckets with `conflict: 'lww'` ignore contexts.
   */
  readonly context?: string | undefined
  /**
   * Applies the write only if the key has this etag, one of these, or (`*`) any value. Otherwise
   * the call fails with PRECONDITION_FAILED. In a cluster, a condition can miss a concurrent write.
   */
  readonly ifMatch?: string | readonly string[]
  /**
   * Writes to this key with the same text count once, for at least 10 minutes. It has 1 to 255
   * visible ASCII characters. Use it if your own code repeats a write.
   */
  readonly idempotencyKey?: string
}

export type DeleteOptions = WriteOptions & Preconditions

export type PutOptions = DeleteOptions &
  ValueOptions & {
    /**
     * With `*`, applies the write only if the key has no value. Otherwise the call fails with
     * PRECONDITION_FAILED.
     */
    readonly ifNoneMatch?: '*'
  }

export type UpdateOptions = WriteOptions & ValueOptions

/** Options for all operations of a batch. */
export type BatchOptions = GetOptions & WriteOptions

export type ListOptions = CallOptions & {
  /** Replicas per partition that must respond. Default: the bucket's setting for reads. */
  readonly r?: QuorumLevel
  readonly prefix?: Key
  /** Maximum number of keys. */
  readonly limit?: number
  /** Whether to include the values. Default true. */
  readonly values?: boolean
}

/** One value of a key. */
export type StoredValue = {
  readonly value: Uint8Array
  readonly contentType: string
  /** Milliseconds since 1970, or undefined if the value never expires. */
  readonly expiresAtMs: number | undefined
  /** Decodes the value as UTF-8. */
  text(): string
  /** Parses the value as JSON. @throws SyntaxError if it is not JSON */
  json<Content = unknown>(): Content
}

export type ListedKey = {
  /** The key as text. @throws BAD_KEY if it is not UTF-8; use `keyBytes` then */
  readonly key: string
  readonly keyBytes: Uint8Array
}

/**
 * A key with its values. `value` and its properties belong to the winner, which is the same on
 * every node.
 */
export type ListedEntry = ListedKey &
  StoredValue & {
    /**
     * All values, the winner first. There are several after concurrent writes. `update` merges
     * them.
     */
    readonly values: readonly StoredValue[]
    /** Changes whenever the key changes. Use it with `ifMatch`. */
    readonly etag: string
    /**
     * Opaque. Pass it to the next write of the key. Undefined if more actors wrote the key than a
     * context can name.
     */
    readonly context: string | undefined
  }

/** The result of `get`. */
export type Entry = ListedEntry & {
  /** The consistency of the result. */
  readonly receipt: Receipt
}

/** The state of a key after a write. */
export type Written = {
  /** Undefined if the deleted key did not exist. */
  readonly etag: string | undefined
  /** The context for the next write, as in an entry. */
  readonly context: string | undefined
  readonly expiresAtMs: number | undefined
  /**
   * Number of values that the key has now. It is above 1 if the write was concurrent with others.
   */
  readonly siblings: number
  readonly receipt: Receipt
}

export type BatchOperation =
  | { readonly op: 'get'; readonly key: Key }
  | ({ readonly op: 'put'; readonly key: Key; readonly value: Value } & Pick<
      PutOptions,
      'context' | 'ifMatch' | 'ifNoneMatch' | 'idempotencyKey' | 'ttlMs' | 'contentType'
    >)
  | ({ readonly op: 'delete'; readonly key: Key } & Preconditions)

/**
 * The result of one operation. It has `error` if the operation failed. Otherwise it has `entry` for
 * a get (undefined if the key has no value) or `written` for a write.
 */
export type BatchResult = {
  readonly error?: SunwiseError
  readonly entry?: Entry | undefined
  readonly written?: Written
}

/** Returns the new value of a key. Null deletes the key, and undefined leaves it unchanged. */
export type Merge = (values: readonly StoredValue[]) => Value | undefined | Promise<Value | undefined>

/**
 * Properties of a bucket. Omitted ones stay unchanged. `n` and `conflict` cannot be changed later.
 */
export type BucketProperties = {
  /** Replicas of each key. */
  readonly n?: number
  readonly r?: QuorumLevel
  readonly w?: QuorumLevel
  readonly sloppy?: boolean
  /** `siblings` keeps all concurrent values. `lww` ignores contexts, and keeps the last one. */
  readonly conflict?: 'siblings' | 'lww'
  /** Null uses the server's default. */
  readonly durability?: Durability | null
  /** Default time to live of values in milliseconds, or null for none. */
  readonly ttlMs?: number | null
  readonly valueBytesMax?: number
}

export type BucketInfo = Required<BucketProperties> & { readonly name: string }

/** The keys of one bucket. */
export interface Bucket {
  readonly name: string

  /** Returns the entry of a key, or undefined if it has no value. */
  get(key: Key, options?: GetOptions): Promise<Entry | undefined>

  /** Stores a value. With the client, its bytes must not change until the promise settles. */
  put(key: Key, value: Value, options?: PutOptions): Promise<Written>

  /** Deletes a key. Succeeds if it does not exist. */
  delete(key: Key, options?: DeleteOptions): Promise<Written>

  /**
   * Reads a key, calls `merge` with its values (none, one, or siblings), and writes the result if
   * the key has not changed in the meantime. Otherwise it starts again, until its time limit.
   * Returns the resulting entry, or undefined if the key has no value. The key keeps its expiry and
   * its content type, unless `options` has `ttlMs` or `contentType`.
   *
   * In a cluster, an update and a concurrent write can both succeed and leave siblings, which the
   * next update merges. `merge` can run several times, and should not depend on the order of the
   * values.
   */
  update(key: Key, merge: Merge, options?: UpdateOptions): Promise<Entry | undefined>

  /**
   * Runs up to 1,000 operations in one call. The batch is not atomic. Operations on the same key
   * apply in order. Results are in the order of `operations`.
   */
  batch(operations: readonly BatchOperation[], options?: BatchOptions): Promise<readonly BatchResult[]>

  /** Yields all keys with a prefix, in no particular order. The time limit applies to each page. */
  list(options: ListOptions & { readonly values: false }): AsyncGenerator<ListedKey, void, undefined>
  list(options?: ListOptions): AsyncGenerator<ListedEntry, void, undefined>
}

/**
 * A client session over any number of buckets. Its reads reflect all its earlier reads and writes,
 * whichever node responds. A read that cannot guarantee this rejects with SESSION_NOT_MET.
 */
export interface Session extends Bucket {
  /**
   * The state of the session, or undefined if it has none yet. `store.session(token)` continues the
   * session, also in another process.
   */
  readonly sessionToken: string | undefined
  /** Returns another bucket in the same session. */
  bucket(name: string): Bucket
}

/** A store. Its own methods use the keys of the bucket `default`. */
export interface Store extends Bucket, AsyncDisposable {
  /** Returns another bucket. Create it first with `putBucket`. */
  bucket(name: string): Bucket

  /** Starts a session, or continues the session of `token`. */
  session(token?: string): Session

  buckets(): Promise<readonly BucketInfo[]>

  /** Creates a bucket, or changes its properties. */
  putBucket(name: string, properties?: BucketProperties): Promise<BucketInfo>

  /** Deletes a bucket with all its keys. */
  deleteBucket(name: string): Promise<void>

  /** Closes the store. Later calls reject with CLOSED. */
  close(): Promise<void>
}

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
import type { SunwiseError } from '../../base/errors.ts'
import type { Durability } from '../../config.ts'
import type { QuorumLevel, Receipt } from '../../model/requests.ts'
import type { BytesLike } from './to-bytes.ts'

export type { BytesLike }

// Stores and buckets.

/** A store. Its own methods use the keys of the bucket `default`. All its buckets also have `Extra`. */
export interface Store<Extra = unknown> extends AvailableBucket, AsyncDisposable {
  /** Returns the built-in bucket `strong`, with only the methods of a strong bucket. */
  bucket<Content = unknown, Input = InputOf<Content>>(
    name: 'strong',
    options?: BucketOptions<Content, Input>,
  ): StrongBucket<Content, Input> & Extra
  /** Returns the built-in bucket `default`, with only the methods of an available bucket. */
  bucket<Content = unknown, Input = InputOf<Content>>(
    name: 'default',
    options?: BucketOptions<Content, Input>,
  ): AvailableBucket<Content, Input> & Extra
  /**
   * Returns a bucket that exists. A type argument gives its values a type. A schema does that too,
   * and checks them. The compiler knows the kind of a built-in bucket, and allows all methods for
   * any other.
   *
   * ```ts
   * const users = store.bucket<User>('users')
   * const checked = store.bucket('users', { schema: userSchema })
   * ```
   *
   * It sends no request. If the bucket is missing, its calls fail with BUCKET_NOT_FOUND.
   *
   * @throws BAD_REQUEST if an option is unknown, or `schema` is not a schema
   */
  bucket<Content = unknown, Input = InputOf<Content>>(
    name: string,
    options?: BucketOptions<Content, Input>,
  ): Bucket<Content, Input> & Extra

  /** Returns all buckets with their properties. */
  buckets(options?: CallOptions): Promise<readonly BucketInfo[]>

  /** Creates or changes a strong bucket, like the general form of `putBucket`. */
  putBucket<Content = unknown, Input = InputOf<Content>>(
    name: string,
    properties: BucketProperties & { readonly consistency: 'strong' },
    options?: BucketOptions<Content, Input> & CallOptions,
  ): Promise<StrongBucket<Content, Input> & Extra>
  /** Creates or changes a merging bucket, like the general form of `putBucket`. */
  putBucket<Content = unknown, Input = InputOf<Content>>(
    name: string,
    properties: BucketProperties & { readonly conflict: 'merge' },
    options?: BucketOptions<Content, Input> & CallOptions,
  ): Promise<MergingBucket<Content, Input> & Extra>
  /**
   * Creates a bucket, or changes its properties. Returns it as `bucket` does, but with only the
   * methods of the kind that `properties` names. A name has 1 to 128 of the characters `A-Z a-z 0-9
   * . _ -`, and does not end in a dot. `timeoutMs` and `signal` limit only this call.
   *
   * @throws BAD_BUCKET if the name or a property is invalid
   * @throws CONFLICT if it would change `consistency` or `conflict` of an existing bucket
   * @throws TOO_MANY_BUCKETS if there are 1,000 already
   */
  putBucket<Content = unknown, Input = InputOf<Content>>(
    name: string,
    properties?: BucketProperties,
    options?: BucketOptions<Content, Input> & CallOptions,
  ): Promise<AvailableBucket<Content, Input> & Extra>

  /**
   * Deletes a bucket with all its keys.
   *
   * @throws BUCKET_NOT_FOUND if it does not exist
   * @throws CONFLICT for the built-in buckets `default` and `strong`
   */
  deleteBucket(name: string, options?: CallOptions): Promise<void>

  /**
   * Rewrites the files of all members, and so frees the space of old values. When it resolves, no
   * table, log or hint has a value of the bucket that was deleted or replaced before the call. It
   * has no time limit, and needs the role `admin` for the whole store.
   *
   * @throws BUCKET_NOT_FOUND if the bucket does not exist
   * @throws NOT_READY if a member is unreachable or restarts, or data is moving
   * @throws CONFLICT if another compaction is running, the members change, or a cluster has not
   *   been upgraded to cluster version 3
   * @throws DISK_FULL if a node has no space for the data that stays
   */
  compact(options?: CompactOptions): Promise<CompactResult>

  /**
   * Closes the store. Later calls reject with CLOSED. Writes that have begun end first, within their
   * time limits, so a store that does not respond delays this by at most one time limit.
   */
  close(): Promise<void>
}

/**
 * The keys of one bucket, with the methods of all kinds of buckets. Reads give values of the type
 * `Content`, and writes take `Input`.
 *
 * A call that fails rejects with a `SunwiseError`, whose `outcome` says whether anything was
 * written. Each method lists its own codes. These are the usual ones that the methods share:
 *
 * - BAD_KEY, BAD_TTL, BAD_QUORUM, BAD_TIMEOUT, BAD_REQUEST: an argument or an option is invalid
 * - BUCKET_NOT_FOUND: the bucket does not exist
 * - UNAUTHENTICATED, FORBIDDEN: the server refuses the credentials, or the user lacks the role
 * - QUORUM_NOT_MET, NOT_READY, OVERLOADED: the cluster cannot serve the call now
 * - STORE_FULL, DISK_FULL: there is no space for a write
 * - INVALID_VALUE, INVALID_STORED_VALUE: the schema refuses a value
 * - TIMEOUT, ABORTED, CLOSED: the time limit, the signal or `close` has ended the call
 */
export interface Bucket<Content = unknown, Input = InputOf<Content>> {
  /** The name of the bucket. */
  readonly name: string

  /** Returns the entry of a key, or undefined if it has no value. */
  get(key: Key, options?: GetOptions): Promise<Entry<Content> | undefined>

  /** Returns whether a key has a value. The client does not fetch the value. */
  has(key: Key, options?: GetOptions): Promise<boolean>

  /**
   * Returns the entries of any number of keys, in their order, like a batch of gets. Rejects if one
   * of them cannot be read.
   */
  getMany<const Keys extends readonly Key[]>(keys: Keys, options?: GetOptions): Promise<Entries<Content, Keys>>

  /**
   * Stores a value, and returns the new etag, context and expiry of the key. You may reuse the
   * value's buffer as soon as the call returns, unless an asynchronous schema is still checking it.
   *
   * @throws VALUE_TOO_LARGE if the value exceeds the limit of the bucket
   * @throws PRECONDITION_FAILED if a condition does not hold
   * @throws NEEDS_STRONG_BUCKET for a condition or an idempotency key in another kind of bucket
   * @throws BAD_CONTEXT if the context is unreadable, or belongs to another key
   * @throws TOO_MANY_SIBLINGS or VERSION_SET_TOO_LARGE if the key cannot take another sibling
   */
  put(key: Key, value: Input | StoredValue<Input>, options?: PutOptions): Promise<PutResult>

  /**
   * Deletes a key. Succeeds if it does not exist: `existed` of the result says whether it did.
   *
   * @throws PRECONDITION_FAILED if a condition does not hold
   * @throws NEEDS_STRONG_BUCKET for a condition or an idempotency key in another kind of bucket
   * @throws BAD_CONTEXT if the context is unreadable, or belongs to another key
   */
  delete(key: Key, options?: DeleteOptions): Promise<DeleteResult>

  /**
   * Deletes all keys with a prefix, or with `all: true` every key, and returns their number. It is
   * not atomic: a key that is written meanwhile may stay. `timeoutMs` limits the whole call.
   * Without it, each request has the default limit, and the call runs as long as it advances.
   *
   * If it fails after it has deleted some keys, the error has the outcome `partial`.
   *
   * @throws BAD_REQUEST if `options` has neither a prefix nor `all`
   */
  clear(options: ClearOptions): Promise<number>

  /**
   * Gives a key a new time to live, in milliseconds from now, and keeps its value. With Infinity it
   * never expires. Returns undefined if the key has no value, and else its new etag and expiry.
   *
   * @throws NEEDS_STRONG_BUCKET unless the bucket is strong or merging
   * @throws PRECONDITION_FAILED if a condition does not hold
   */
  touch(key: Key, ttlMs: number, options?: TouchOptions): Promise<PutResult | undefined>

  /**
   * Adds the safe integer `by` (default 1, may be negative) to a key. The result has the new
   * `total`. A key without a value counts as 0. The value is decimal text, as `put(key, 5)` stores
   * it. A refused increment changes nothing, and does not create the key.
   *
   * A merging bucket has no `min` and `max`, and its total lacks the increments that have not
   * reached this site yet.
   *
   * @throws NEEDS_STRONG_BUCKET unless the bucket is strong or merging
   * @throws NOT_AN_INTEGER if the key has any other value
   * @throws INTEGER_OVERFLOW if the total would pass `Number.MAX_SAFE_INTEGER` in either direction
   * @throws OUT_OF_BOUNDS if the total would pass `min` or `max`. A total that is already outside
   *   the bounds may move towards them
   * @throws PRECONDITION_FAILED if a condition does not hold
   */
  increment(this: BucketOfNumbers, key: Key, by?: number, options?: IncrementOptions): Promise<IncrementResult>

  /**
   * Changes members of a set or fields of a map, atomically. It needs a merging bucket. `get`
   * returns a set as a JSON array of strings, and a map as a JSON object in which counters are
   * numbers. A key that becomes empty is deleted.
   *
   * The result has the `totals` of the incremented fields. A refused edit changes nothing.
   *
   * ```ts
   * await posts.edit('tags:7', { add: ['red'], remove: ['blue'] })
   * await carts.edit('cart:ada', { set: { note: 'gift' }, increment: { pear: 2 } })
   * ```
   *
   * @throws NEEDS_MERGING_BUCKET in any other kind of bucket
   * @throws WRONG_TYPE if the key has another type
   * @throws NOT_AN_INTEGER if an incremented field is not an integer
   * @throws VALUE_TOO_LARGE if the value would grow beyond 128 KiB
   */
  edit(key: Key, changes: Changes<Input>, options?: EditOptions): Promise<EditResult>

  /**
   * Changes a value exactly: reads it, calls `next`, and writes the result unless the key has
   * changed meanwhile. If it has, the update starts again. It needs a strong bucket, also on one
   * node.
   *
   * Returns the resulting entry, or undefined if the key has no value. The key keeps its expiry,
   * and its content type if that fits the new value, unless `options` has others.
   *
   * `next` can run several times, and only the result of its last run is written. If it throws, the
   * update rejects with that error and changes nothing. The updates of one store on one key run
   * one after another, but the others pass a function that takes over a second. If other writers
   * come first until the time limit, the update fails with PRECONDITION_FAILED and changes nothing.
   * That can also happen if `next` writes the key with a separate call, which each run repeats.
   *
   * `next` gets a stored integer beyond 2^53 as a bigint, so declare such a field as `number | bigint`.
   * The bigints of its result are stored as JSON integers, and unchanged decimals keep their digits.
   *
   * ```ts
   * await strong.update<number>('stock', (left = 0) => {
   *   if (left === 0) throw new Error('Sold out')
   *   return left - 1
   * })
   * ```
   *
   * @throws NEEDS_STRONG_BUCKET in any other kind of bucket
   * @throws BAD_REQUEST if `next` is a generator
   */
  update<Old extends Content = Content>(
    key: Key,
    next: Update<Old, PresentValue<Input>>,
    options?: UpdateOptions,
  ): Promise<Entry<Content>>
  /**
   * Like the other form of `update`, but `next` may return null to delete the key, or undefined to
   * leave it unchanged. Returns undefined if the key then has no value.
   */
  update<Old extends Content = Content>(
    key: Key,
    next: Update<Old, NextValue<Input>>,
    options?: UpdateOptions,
  ): Promise<Entry<Content> | undefined>

  /**
   * Reads all values of a key, calls `next`, and replaces those values with its result. In a strong
   * bucket there is at most one value, and it works like `update`.
   *
   * In an available bucket it is not exact. Calls of different processes leave siblings, which the
   * next call gets, and one that overlaps a delete keeps its value. With `conflict: 'lww'` they
   * overwrite each other instead. `next` should not depend on the order of the values. A merging
   * bucket refuses it: use `edit` there.
   *
   * ```ts
   * await store.resolve<string[]>('cart', (carts) => [...new Set([...carts.flat(), 'pear'])])
   * ```
   *
   * @returns the resulting entry
   * @throws NEEDS_STRONG_BUCKET in a merging bucket
   * @throws BAD_REQUEST if `next` is a generator
   */
  resolve<Old extends Content = Content>(
    key: Key,
    next: Resolve<Old, PresentValue<Input>>,
    options?: ResolveOptions,
  ): Promise<Entry<Content>>
  /**
   * Like the other form of `resolve`, but `next` may return null to delete the key, or undefined to
   * leave it unchanged. Returns undefined if the key then has no value.
   */
  resolve<Old extends Content = Content>(
    key: Key,
    next: Resolve<Old, NextValue<Input>>,
    options?: ResolveOptions,
  ): Promise<Entry<Content> | undefined>

  /**
   * Runs any number of operations. The batch is not atomic. Operations on the same key apply in
   * order. Results are in the order of `operations`.
   *
   * A long or large batch is sent in parts, so its operations and their bytes must not change until
   * the promise settles. It ends early after `timeoutMs`, or without that option if no operation
   * succeeds for the store's time limit. The operations that were not sent then have an error with
   * the outcome `none`.
   *
   * If an operation fails, the others still run, and the call then rejects with the code of a failed
   * one. The `outcome` is that of the whole batch: `unknown` if a failed write may have applied,
   * else `partial` if another write has applied, else `none`. `extra.results` has a `BatchResult`
   * for each operation, unless an argument is invalid or the store was closed before the call.
   */
  batch<const Kinds extends OperationKinds>(
    operations: OperationsOf<Kinds, BatchOperation<Input>>,
    options?: BatchOptions,
  ): Promise<TransactionResults<Content, Kinds>>

  /**
   * Like `batch`, but an operation that fails does not reject the promise, so check the `error` of
   * each result. It rejects if an argument is invalid, its first request fails, or it is aborted.
   */
  batchSettled<const Kinds extends OperationKinds>(
    operations: OperationsOf<Kinds, BatchOperation<Input>>,
    options?: BatchOptions,
  ): Promise<BatchResults<Content, Kinds>>

  /**
   * Runs a function that reads and writes keys of one `{tag}`, and returns its result. The writes
   * apply together, and only if all that it has read is unchanged, including keys that were absent.
   * Otherwise the function runs again. It needs a strong bucket, and takes at most 256 keys.
   *
   * Read through `transaction`, write through it, and await everything. A separate write of a key
   * that `transaction` has read makes the function run until its time limit, and each run repeats it.
   * If the function reads a key from the bucket itself, and then writes it through `transaction`,
   * the commit checks that read too.
   *
   * The function sees one consistent state, and its own writes. It can run several times, so it
   * should have no other effects. If it throws, the call rejects with that error and changes nothing.
   * The same goes for an error of a method of `transaction`, even if the function catches it.
   *
   * Calls of one store that change the same key take turns, but the others pass a function that
   * takes over a second. The time limit covers all runs. If other writers come first until it ends,
   * the call fails with PRECONDITION_FAILED and changes nothing.
   *
   * ```ts
   * await bank.transaction(async (tx) => {
   *   const balance = (await tx.get('{eur}a'))?.json<number>() ?? 0
   *   if (balance < 30) throw new Error('Too little money')
   *   tx.put('{eur}a', balance - 30)
   *   tx.increment('{eur}b', 30)
   * })
   * ```
   *
   * @throws NEEDS_STRONG_BUCKET in any other kind of bucket
   * @throws CROSS_SLOT if two keys have different tags
   * @throws REQUEST_TOO_LARGE if it uses more than 256 keys, writes more than 4 MiB, or writes
   *   after it has read more than 100,000 keys with separate calls
   * @throws RESPONSE_LIMIT if the values that it reads at once exceed 8 MiB
   * @throws BAD_REQUEST if the function returns before its work with `transaction` has ended, or
   *   is a generator
   */
  transaction<Result>(
    decide: (transaction: Transaction<Content, Input>) => Result,
    options?: CallOptions,
  ): Promise<Awaited<Result>>
  /**
   * Runs `operations` in order and atomically, if all `checks` hold. This form is for operations
   * that are known in advance. It takes one request, which is not repeated if a check fails.
   * Returns one result for each operation. It needs a strong bucket, and all keys must have the
   * same `{tag}`. Checks and operations together are limited to 256.
   *
   * A failed check rejects with PRECONDITION_FAILED. The error's `extra` has the `key`, its current
   * `etag` if it has a value, and the index of the `check`, or of the `operation` that failed.
   *
   * ```ts
   * await bank.transaction([], [
   *   { op: 'increment', key: '{eur}a', by: -30, min: 0 },
   *   { op: 'increment', key: '{eur}b', by: 30 },
   * ], { idempotencyKey: 'rent-2030-01' })
   * ```
   *
   * @throws NEEDS_STRONG_BUCKET in any other kind of bucket
   * @throws CROSS_SLOT if the keys are not stored together, because their tags differ
   * @throws REQUEST_TOO_LARGE if there are too many checks and operations
   * @throws RESPONSE_LIMIT if the values that it reads exceed 8 MiB
   */
  transaction<const Kinds extends OperationKinds>(
    checks: readonly Check[],
    operations: OperationsOf<Kinds, TransactionOperation<Input>>,
    options?: TransactionOptions,
  ): Promise<TransactionResults<Content, Kinds>>

  /** Lists only the keys, without fetching their values. */
  list(options: ListOptions & { readonly values: false }): AsyncGenerator<ListedKey, void, undefined>
  /**
   * Yields all keys with a prefix. If it has a whole tag, such as `{user:42}`, they are sorted by
   * their bytes. Otherwise they are in no particular order. `timeoutMs` limits each wait for the
   * next key. Without it, each request has the default limit.
   */
  list(options?: ListOptions): AsyncGenerator<ListedEntry<Content>, void, undefined>

  /** Returns one page of keys, without fetching their values. */
  listPage(options: ListPageOptions & { readonly values: false }): Promise<EntryPage<ListedKey>>
  /**
   * Returns one page of a list, with at most `limit` keys, and never more than 1,000. Only a
   * missing cursor marks the end: a page may be shorter. A cursor fails with BAD_CURSOR if it was
   * changed, or belongs to another bucket, prefix, range or `values`. When the time limit ends, it
   * returns the keys that it has, or fails with TIMEOUT if it has none.
   */
  listPage(options?: ListPageOptions): Promise<EntryPage<ListedEntry<Content>>>

  /**
   * Returns the number of keys that `list` would yield, without fetching them. Like a list, it is
   * no snapshot, and its time grows with the number of keys. It runs as long as it advances:
   * `timeoutMs` limits each of its requests, and `signal` ends the whole call.
   */
  count(options?: CountOptions): Promise<number>

  /** Yields the changes of keys, without their entries. */
  watch(options: WatchOptions & { readonly values: false }): AsyncGenerator<KeyEvent, void, undefined>
  /**
   * Yields the present values of a key, or of a prefix within the bounds of `list`, and then each
   * change. The events converge to the current state, also through failures, but may skip states
   * that are already replaced. Each is a read at the bucket's level. The loop ends when the signal
   * aborts or the store closes.
   *
   * Throws BUCKET_NOT_FOUND, UNAUTHENTICATED or FORBIDDEN at once, and other errors after
   * `timeoutMs`.
   *
   * ```ts
   * for await (const { key, entry } of bucket.watch({ prefix: 'flags/' })) flags.set(key, entry?.text())
   * ```
   */
  watch(options?: WatchOptions): AsyncGenerator<WatchEvent<Content>, void, undefined>
}

/**
 * What the function of `Bucket.transaction` reads and writes with. Writes return nothing, because
 * they are sent when the function has returned. Using a method after that fails the call with
 * BAD_REQUEST, whose outcome is `unknown` if the other writes were sent already.
 * There is no `list`, because the commit could not check that no key was added.
 */
export interface Transaction<Content = unknown, Input = InputOf<Content>> {
  /**
   * Returns the value of a key, or undefined if it has none. Reads that start together share one
   * request. It rejects if an earlier read is outdated, and the function then runs again. So wait
   * for concurrent work with `Promise.all`, which leaves no rejection unhandled.
   *
   * An integer beyond 2^53 in the value is a bigint, as in `Bucket.update`.
   */
  get(key: Key): Promise<StoredValue<Content> | undefined>

  /** Returns the values of several keys, in their order. */
  getMany<const Keys extends readonly Key[]>(
    keys: Keys,
  ): Promise<{ -readonly [Index in keyof Keys]: StoredValue<Content> | undefined }>

  /**
   * Stores a value. If the function has read the key, it keeps its expiry, its content type and the
   * fields that a schema drops, as in `Bucket.update`. Otherwise this works like `Bucket.put`.
   * Do not change `value` while a read of the key or an asynchronous schema is in progress.
   */
  put(key: Key, value: Input | bigint | StoredValue<Input>, options?: ValueOptions): void

  /** Deletes a key, if it exists. */
  delete(key: Key): void

  /**
   * Adds the safe integer `by` (default 1) to a key, like `Bucket.increment`. Transactions that
   * increment a key without reading it do not conflict over it. If the total would pass `min` or
   * `max`, the whole transaction fails with OUT_OF_BOUNDS.
   */
  increment(key: Key, by?: number, options?: TransactionIncrementOptions): void
}

/** A bucket that keeps siblings or the last write, such as `default`. */
export interface AvailableBucket<Content = unknown, Input = InputOf<Content>>
  extends Omit<Bucket<Content, Input>, 'touch' | 'increment' | 'edit' | 'update' | 'transaction'> {}

/** A bucket with `consistency: 'strong'`, such as `strong`. */
export interface StrongBucket<Content = unknown, Input = InputOf<Content>>
  extends Omit<Bucket<Content, Input>, 'edit'> {}

/** A bucket with `conflict: 'merge'`. */
export interface MergingBucket<Content = unknown, Input = InputOf<Content>>
  extends Omit<Bucket<Content, Input>, 'update' | 'resolve' | 'transaction'> {}

/** Properties of a bucket. Omitted ones stay unchanged. `consistency` and `conflict` cannot be changed later. */
export type BucketProperties = {
  /**
   * `available`, the default, accepts concurrent writes. `strong` orders all operations on a key,
   * and needs a majority of its replicas. It refuses weaker properties, except `r: 'one'`.
   */
  readonly consistency?: 'available' | 'strong' | undefined
  /** The default level of reads. Initially `prefer-quorum`, or `quorum` in a strong bucket. */
  readonly r?: QuorumLevel | undefined
  /** The default level of writes. Initially `prefer-quorum`, or `quorum` in a strong bucket. */
  readonly w?: QuorumLevel | undefined
  /**
   * `siblings`, the default, keeps all concurrent values. `lww` ignores contexts, and keeps the
   * last one. `merge` has counters, sets and maps, whose concurrent changes add up.
   */
  readonly conflict?: 'siblings' | 'lww' | 'merge' | undefined
  /** The default durability of writes. Null uses the server's default, or `sync` in a strong bucket. */
  readonly durability?: Durability | null | undefined
  /** Default time to live of values in milliseconds, or null for none. */
  readonly ttlMs?: number | null | undefined
  /** Maximum size of a value in bytes. The server's limit, by default 1 MiB, also applies. */
  readonly valueBytesMax?: number | undefined
  /**
   * Allows a Redis `MULTI`, `MSET` or `RENAME` that cannot be atomic, such as one across slots.
   * `MULTI` then runs command by command, `MSET` slot by slot, and `RENAME` copies the key and
   * deletes it. By default they are refused, except `MSET` in a bucket that is not strong.
   */
  readonly nonAtomicMulti?: boolean | undefined
  /**
   * Allows Redis `SET NX` and `SETNX` in a merging bucket. They are not a lock there: two clients
   * can both win, in different sites or after a failover. Keep locks in a strong bucket.
   */
  readonly nonExclusiveNx?: boolean | undefined
}

/** The name and all properties of a bucket, as `buckets` returns them. */
export type BucketInfo = { readonly name: string } & {
  readonly [Name in keyof BucketProperties]-?: Exclude<BucketProperties[Name], undefined>
}

// Keys, values and schemas.

/** A key of 1 to 2,048 bytes. A string is encoded as UTF-8. A buffer or a view contributes the bytes that it covers. */
export type Key = string | BytesLike

/**
 * A value to store:
 * - a string: its UTF-8 bytes, without quotes, with the content type `text/plain; charset=utf-8`
 * - an ArrayBuffer or a view of one (Buffer, any typed array, DataView): the bytes that it covers
 * - an entry, or one of its values: the same bytes and content type
 * - anything else that has a JSON form (objects, arrays, numbers, booleans, null): its JSON, with
 *   the content type `application/json`
 *
 * Values that JSON cannot represent are refused with BAD_REQUEST, at any depth: undefined,
 * functions, NaN, nested bytes, instances with only private fields, and objects such as Map, Set and
 * Promise. There are two exceptions. A property that is undefined is left out. An object with
 * `toJSON`, such as a Date, is stored as the result of that method.
 */
export type Value = string | BytesLike | number | boolean | object | null

/** The type that a bucket takes in writes, if its values have the type `Content`. */
export type InputOf<Content> = unknown extends Content ? Value : Content

/**
 * A validator with the Standard Schema interface, version 1 (https://standardschema.dev). The
 * schemas of zod, valibot and arktype have it.
 */
export type StandardSchema<Input = unknown, Output = Input> = {
  readonly '~standard': {
    readonly version: 1
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}

/** The result of a schema: its output, or the reasons why it refuses the value. */
export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] }

/** A reason why a schema refuses a value. An error has them as `extra.issues`. */
export type SchemaIssue = {
  /** What is wrong, in the words of the schema. */
  readonly message: string
  /** Where in the value the problem is, such as `['address', 'zip']`. */
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** The options of `bucket` and `putBucket`. They apply only to the bucket object that is returned. */
export type BucketOptions<Content = unknown, Input = unknown> = {
  /**
   * Checks each value that this bucket object writes or reads. The server does not know the schema.
   *
   * `update` and `resolve` keep the stored fields that the schema drops.
   *
   * A write stores the schema's output, or fails with INVALID_VALUE. A read gives the schema's
   * output, or fails with INVALID_STORED_VALUE. The server computes the results of `increment` and
   * `edit`, so only the next read checks them. An asynchronous schema has `timeoutMs` for each
   * check, in addition to the time of the request.
   */
  readonly schema?: StandardSchema<Input, Content> | undefined
}

// The arguments and options of calls.

/** The options of `compact`. */
export type CompactOptions = {
  /** Default: all buckets, including deleted ones. */
  readonly bucket?: string | undefined
  /** Is called several times a second. */
  readonly onProgress?: ((progress: CompactProgress) => void) | undefined
  /** Cancels the compaction, and the call then rejects with ABORTED. */
  readonly signal?: AbortSignal | undefined
}

/** How far a compaction is. */
export type CompactProgress = {
  readonly id: string
  /** What the node that is furthest behind is doing. */
  readonly step: 'prepare' | 'hints' | 'repair' | 'merge' | 'flush' | 'tables' | 'responses' | 'files'
  /** The rewritten partitions of all nodes. A node starts again after it has waited for responses. */
  readonly partitions: number
  readonly partitionsTotal: number
}

/** The result of `compact`. */
export type CompactResult = {
  /** The size of the logs and tables of all members. */
  readonly bytesBefore: number
  readonly bytesAfter: number
  /** Nodes that were evicted or removed while they were down. Their disks may still have old values. */
  readonly evicted: readonly string[]
  /** Files that a salvage has set aside, as `NODE: PATH`. They may still have old values. */
  readonly salvaged: readonly string[]
}

/** The options that limit how long a call runs. */
export type CallOptions = {
  /**
   * Time limit of the call in milliseconds, including its wait behind other calls. It must be above
   * 0 and at most 600,000, or the call fails with BAD_TIMEOUT. If neither the call nor the client
   * sets one, a call may wait up to two minutes in a queue that advances, and then has 5,000 ms.
   * That default does not count the time in which the application blocks its thread or is paused.
   */
  readonly timeoutMs?: number | undefined
  /**
   * Aborts the call, which then rejects with ABORTED. A write that has been sent may still
   * take effect, so its outcome is `unknown`.
   */
  readonly signal?: AbortSignal | undefined
}

/** The options of `get`, `has` and `getMany`. @interface */
export type GetOptions = CallOptions & {
  /** Replicas that must respond. Default: the bucket's setting. */
  readonly r?: QuorumLevel | undefined
  /**
   * Called for each degraded response, before the call returns or yields its result. It serves the
   * results that have no receipt, such as an absent key, a list, or the count of `clear`.
   */
  readonly onDegraded?: (() => void) | undefined
}

/** The options that say when a write is acknowledged. @interface */
export type WriteOptions = CallOptions & {
  /** Replicas that must have the write. Default: the bucket's setting. */
  readonly w?: QuorumLevel | undefined
  /** How durable the write is on each replica when it is acknowledged. Default: the bucket's setting. */
  readonly durability?: Durability | undefined
}

/** The expiry and the content type that are stored with a value. */
export type ValueOptions = {
  /**
   * Time to live in milliseconds. It must be above 0 and at most 100 years, or the call fails with
   * BAD_TTL. With Infinity, the value never expires, even if the bucket has a time to live.
   */
  readonly ttlMs?: number | undefined
  /**
   * When the value expires, in milliseconds since 1970. An alternative to `ttlMs`. With a time in
   * the past, the write replaces the old value and leaves the key without one.
   */
  readonly expiresAtMs?: number | undefined
  /**
   * The media type, of at most 255 bytes. Default: `application/json` for JSON, `text/plain;
   * charset=utf-8` for a string, and `application/octet-stream` for bytes.
   */
  readonly contentType?: string | undefined
}

/** The expiry that is stored with a value. @interface */
export type ExpiryOptions = Omit<ValueOptions, 'contentType'>

/**
 * Controls what a write replaces, and when it applies. Leave out the options that you do not need:
 * except for `ifUnchanged`, one that is undefined or null fails with BAD_REQUEST.
 */
export type Preconditions = {
  /**
   * The context of an earlier result about the key. The write replaces exactly the values of that
   * result, and leaves concurrent ones as siblings. A write without a context replaces all earlier
   * values, and of concurrent ones only one stays. Buckets with `conflict: 'lww'` ignore contexts.
   * Strong and merging buckets have none. Neither has an absent key, so use `resolve` for it.
   */
  readonly context?: string | undefined
  /**
   * Applies the write only if the key has this etag, one of these, or (`*`) any value. Otherwise
   * the call fails with PRECONDITION_FAILED. It needs a strong bucket.
   */
  readonly ifMatch?: string | readonly string[]
  /**
   * With `*`, applies the write only if the key has no value. Otherwise the call fails with
   * PRECONDITION_FAILED. It needs a strong bucket.
   */
  readonly ifNoneMatch?: '*'
  /**
   * The result of a `get` or a `put` of the key. Applies the write only if the key still has that
   * etag or, for undefined and null, has no value. Otherwise the call fails with
   * PRECONDITION_FAILED. It needs a strong bucket.
   */
  readonly ifUnchanged?: { readonly etag: string } | undefined | null
  /**
   * Makes a write count once if your own code repeats it. For 10 minutes, an equal call with this
   * text gets the first result, and any other throws `IDEMPOTENCY_KEY_REUSED`. The text belongs to
   * the user, the bucket and the key's `{tag}`, or the key if it has none. It has 1 to 255 visible
   * ASCII characters. Needs a strong bucket.
   */
  readonly idempotencyKey?: string
}

/** The options of `delete`. @interface */
export type DeleteOptions = WriteOptions & Preconditions

/** The options of `put`. @interface */
export type PutOptions = DeleteOptions & ValueOptions

/** The options of `touch`. @interface */
export type TouchOptions = WriteOptions & Omit<Preconditions, 'context'> & Pick<GetOptions, 'onDegraded'>

/**
 * The options of `increment`. The expiry applies only if the increment creates the key. Later
 * increments keep it.
 *
 * @interface
 */
export type IncrementOptions = WriteOptions &
  Omit<Preconditions, 'context'> &
  ExpiryOptions & {
    /** A safe integer. An increment that would lower the total below it fails with OUT_OF_BOUNDS. */
    readonly min?: number
    /** A safe integer. An increment that would raise the total above it fails with OUT_OF_BOUNDS. */
    readonly max?: number
  }

/** The options of `Transaction.increment`. @interface */
export type TransactionIncrementOptions = ExpiryOptions & Pick<IncrementOptions, 'min' | 'max'>

/**
 * The changes of an `edit`. A set takes `add` and `remove`, and a map takes `set`, `increment` and
 * `remove`. A name may be in only one part. `Content` is the type of the map, if it has one.
 */
export type Changes<Content = unknown> = {
  /** Members to add. Each stays if it is removed concurrently, even if the set had it already. */
  readonly add?: readonly string[] | undefined
  /** Members or fields to remove. */
  readonly remove?: readonly string[] | undefined
  /** The new values of fields, which may be any JSON values. Of concurrent values, the later one stays. */
  readonly set?: Readonly<Partial<FieldsOf<Content>>> | undefined
  /** Safe integers to add to fields. A missing field counts as 0. */
  readonly increment?: CountersOf<FieldsOf<Content>> | undefined
}

/** The new value of a key. Null deletes the key, and undefined leaves it unchanged. */
export type NextValue<Input = Value> = Input | bigint | null | undefined | Promise<Input | bigint | null | undefined>

/** The function of `update`. It gets the `content` of the key, or undefined if there is no value. */
export type Update<Content = unknown, Next = NextValue> = (value: Content | undefined) => Next

/** The function of `resolve`. It gets the `content` of none, one or several values. */
export type Resolve<Content = unknown, Next = NextValue> = (values: Content[]) => Next

/**
 * The options of `edit`. An expiry applies to the whole key. Without one, the key keeps its own.
 *
 * @interface
 */
export type EditOptions = WriteOptions & ExpiryOptions

/** The options of `update`. The time limit covers all its attempts. @interface */
export type UpdateOptions = CallOptions & ValueOptions

/** The options of `resolve`. `r` applies to its read, and `w` to its write. @interface */
export type ResolveOptions = GetOptions & WriteOptions & ValueOptions

/** The options of a `transaction` with checks and operations. @interface */
export type TransactionOptions = CallOptions & Pick<Preconditions, 'idempotencyKey'>

/** Options for all operations of a batch. @interface */
export type BatchOptions = GetOptions & WriteOptions

/**
 * Selects keys. The bounds are whole keys, which are compared by their bytes. They need a prefix
 * with a whole tag, such as `{user:42}`, because only the keys of one tag are sorted. A prefix or a
 * bound that is empty or undefined is refused.
 */
export type KeyRange = {
  /** Only keys that begin with these bytes. Default: all keys. */
  readonly prefix?: Key
  /** Only keys greater than this one. */
  readonly gt?: Key
  /** Only keys greater than or equal to this one. */
  readonly gte?: Key
  /** Only keys less than this one. */
  readonly lt?: Key
  /** Only keys less than or equal to this one. */
  readonly lte?: Key
}

/** The options of `list`. `r` counts the replicas of each partition. @interface */
export type ListOptions = GetOptions &
  KeyRange & {
    /** Lists the greatest key first. It needs a prefix with a whole tag. */
    readonly reverse?: boolean | undefined
    /** Maximum number of keys, a positive integer. Default: all for `list`, and 1,000 for `listPage`. */
    readonly limit?: number | undefined
    /** Whether to include the values. Default true. */
    readonly values?: boolean | undefined
  }

/** The options of `listPage`. @interface */
export type ListPageOptions = ListOptions & {
  /** The cursor of the previous page. Without one, the page is the first. */
  readonly cursor?: string | null | undefined
}

/** The options of `count`. `r` counts the replicas of each partition. @interface */
export type CountOptions = GetOptions & KeyRange

/** The options of `clear`: either a prefix or `all`. `r` is for the list that finds the keys. */
export type ClearOptions = BatchOptions &
  KeyRange &
  ({ readonly prefix: Key; readonly all?: never } | { readonly all: true; readonly prefix?: never })

/** The options of `watch`. A prefix, a bound or a key that is empty or undefined is refused. @interface */
export type WatchOptions = KeyRange & {
  /** Watches one key, instead of a prefix and its bounds. If it has no value, the first event is a delete. */
  readonly key?: Key
  /** Whether events have entries. Default: true. */
  readonly values?: boolean | undefined
  /** Called once, when the loop has handled the events of all present values. */
  readonly onReady?: (() => void) | undefined
  /** Called for each degraded read or list, also if it gives no event. The watcher may then miss changes. */
  readonly onDegraded?: (() => void) | undefined
  /** Ends the loop, without an error. */
  readonly signal?: AbortSignal | undefined
  /**
   * How long the watcher tries to reach a node that can read, in milliseconds. May be Infinity.
   * Default: 30,000, but a watcher that cannot even start fails like any other call.
   */
  readonly timeoutMs?: number | undefined
}

// Results.

/** One value of a key. `JSON.stringify` shows `content` as `value`, and bytes in base64 as `value64`. */
export type StoredValue<Content = unknown> = {
  /**
   * The value as `put` was given it. The content type decides: JSON is parsed, `text/*` is a
   * string, and all else is a Uint8Array. A counter is a number. With a schema, it is the schema's
   * output.
   *
   * @throws CONFLICT if the value is not the JSON that its content type says, and INTEGER_OVERFLOW
   *   for a counter that a number would round
   */
  readonly content: Content
  /** The stored bytes. */
  readonly value: Uint8Array
  /** The media type that was stored with the value, such as `application/json`. */
  readonly contentType: string
  /** When the value expires, in milliseconds since 1970, or undefined if it never does. */
  readonly expiresAtMs: number | undefined
  /** When the value was written, in milliseconds since 1970, by the clock of a server. */
  readonly modifiedAtMs: number
  /** Decodes the value as UTF-8. */
  text(): string
  /**
   * Parses the value as JSON, whatever its content type. With a schema, returns `content`.
   *
   * @throws CONFLICT if it is not JSON
   */
  json<Result extends JsonOf<Content> = JsonOf<Content>>(): Result
}

/** A key without its value, as a list with `values: false` yields it. */
export type ListedKey = {
  /**
   * The key as text.
   *
   * @throws BAD_KEY if it is not UTF-8; use `keyBytes` then
   */
  readonly key: string
  /** The key as bytes. */
  readonly keyBytes: Uint8Array
}

/**
 * A key with its values. If it has several (siblings), `content`, `value`, `text()` and `json()`
 * throw HAS_SIBLINGS. The other properties of a value then belong to the winner, `values[0]`.
 *
 * @interface
 */
export type ListedEntry<Content = unknown> = ListedKey &
  StoredValue<Content> & {
    /**
     * All values, the winner first, in the same order on every node. There are several only if a
     * `resolve`, or a write with a context, was concurrent with another write. `resolve` replaces them.
     */
    readonly values: readonly StoredValue<Content>[]
    /**
     * Changes whenever the key changes. Use it with `ifMatch`. In a strong bucket it has 32
     * hexadecimal digits and only grows, also across a delete, so it serves as a fencing token.
     */
    readonly etag: string
    /**
     * Opaque. Pass it to the next write of the key. Undefined in a strong or merging bucket, and if
     * more actors wrote the key than a context can name.
     */
    readonly context: string | undefined
  }

/** The result of `get`. @interface */
export type Entry<Content = unknown> = ListedEntry<Content> & {
  /** How many replicas responded, and whether the read was degraded. */
  readonly receipt: Receipt
}

/** An entry or undefined for each key. If `Keys` is a tuple, so is this type. */
export type Entries<Content, Keys extends readonly Key[]> = {
  -readonly [Index in keyof Keys]: Entry<Content> | undefined
}

/** The result of `listPage`. */
export type EntryPage<Listed = ListedEntry> = {
  /** The keys of this page, with their values unless `values` was false. */
  readonly entries: readonly Listed[]
  /** Where the next page starts, as text that is safe in a URL. Undefined on the last page. */
  readonly cursor: string | undefined
}

/** The state of a key after a write. */
export type Written = {
  /**
   * Whether the key had a value before the write. Undefined for a put in an available bucket, which
   * does not read the key.
   */
  readonly existed: boolean | undefined
  /** The new etag, as in an entry. Undefined if the deleted key did not exist. */
  readonly etag: string | undefined
  /** The context for the next write, as in an entry. */
  readonly context: string | undefined
  /** When the value expires, in milliseconds since 1970, or undefined if it never does. */
  readonly expiresAtMs: number | undefined
  /** When the value was written, as in an entry. Undefined after a delete. */
  readonly modifiedAtMs: number | undefined
  /** Number of values that the key has now. It is above 1 if the write was concurrent with others. */
  readonly siblings: number
  /** How many replicas have the write, and whether it was degraded. */
  readonly receipt: Receipt
}

/** The result of `put` and `touch`. @interface */
export type PutResult = Written & { readonly etag: string }

/** The result of `delete`. */
export type DeleteResult = Written & {
  /**
   * Whether the key had a value. It is exact in a strong bucket. In an available one, concurrent
   * deletes can both see the value, and a delete that had to be repeated may see none.
   */
  readonly existed: boolean
}

/** The result of `increment`. `total` is the value of the counter after it. @interface */
export type IncrementResult = PutResult & { readonly total: number }

/**
 * The result of `edit`. `totals` has the new values of the fields that it has incremented.
 *
 * @interface
 */
export type EditResult = Written & { readonly totals: Readonly<Record<string, number>> }

/** A change of a key. An expiry is a delete. @interface */
export type KeyEvent = ListedKey & {
  /** `put` if the key has a value now, and `delete` if it has none. */
  readonly type: 'put' | 'delete'
  /** No quorum could be read, so the state may be old. The event is repeated when a quorum confirms it. */
  readonly degraded: boolean
}

/** A change of a key, with the entry that `get` would return. */
export type WatchEvent<Content = unknown> = KeyEvent &
  ({ readonly type: 'put'; readonly entry: Entry<Content> } | { readonly type: 'delete'; readonly entry: undefined })

// Batches and transactions.

/**
 * One operation of a batch. `op` names a method of `Bucket`, and the other fields are its arguments
 * and options, as in `{ op: 'put', key: 'a', value: 1, ttlMs: 60_000 }`. Consistency levels,
 * durability and the time limit belong to the whole batch.
 */
export type BatchOperation<Input = Value> =
  | { readonly op: 'get'; readonly key: Key }
  | ({ readonly op: 'put'; readonly key: Key; readonly value: Input | StoredValue<Input> } & Preconditions &
      ValueOptions)
  | ({ readonly op: 'delete'; readonly key: Key } & Preconditions)
  | ({ readonly op: 'touch'; readonly key: Key; readonly ttlMs: number } & Omit<Preconditions, 'context'>)
  | ({ readonly op: 'increment'; readonly key: Key; readonly by?: number | undefined } & Omit<
      IncrementOptions,
      keyof WriteOptions
    >)
  | ({ readonly op: 'edit'; readonly key: Key } & Changes<Input> & Omit<EditOptions, keyof WriteOptions>)

/** A key of a transaction with exactly one condition, which means the same as in a write. */
export type Check = { readonly key: Key } & (
  | { readonly ifUnchanged: Preconditions['ifUnchanged']; readonly ifMatch?: never; readonly ifNoneMatch?: never }
  | { readonly ifMatch: string | readonly string[]; readonly ifNoneMatch?: never; readonly ifUnchanged?: never }
  | { readonly ifNoneMatch: '*'; readonly ifMatch?: never; readonly ifUnchanged?: never }
)

/** An operation of a transaction. The idempotency key belongs to the whole transaction. */
export type TransactionOperation<Input = Value> = Exclude<BatchOperation<Input>, { op: 'edit' }> & {
  readonly context?: never
  readonly idempotencyKey?: never
}

/**
 * The result of an operation of the kind `Op`. A get has `entry`, and a write has `written`. An
 * increment also has its `total`, and an edit its `totals`.
 */
export type TransactionResult<
  Content = unknown,
  Op extends BatchOperation['op'] = BatchOperation['op'],
> = WithAllFields<ResultFields<Content>[Op]>

/** The result of one operation of a batch. It has only `error` if the operation failed. */
export type BatchResult<Content = unknown, Op extends BatchOperation['op'] = BatchOperation['op']> =
  | TransactionResult<Content, Op>
  | WithAllFields<{ readonly error: SunwiseError }>

/**
 * Operations whose kinds are `Kinds`, such as `['get', 'put']`. The compiler infers those from the
 * argument, and gives each result the type of its kind.
 */
export type OperationsOf<Kinds extends OperationKinds, Operation> = {
  readonly [Index in keyof Kinds]: Operation & { readonly op: Kinds[Index] }
}

/** The `op` of each operation of a batch or a transaction, such as `['get', 'put']`. */
export type OperationKinds = readonly BatchOperation['op'][]

/** The results of `batchSettled`, one for each operation, in their order. */
export type BatchResults<Content, Kinds extends OperationKinds> = {
  readonly [Index in keyof Kinds]: BatchResult<Content, Kinds[Index]>
}

/** The results of `batch` or `transaction`, one for each operation, in their order. Checks have none. */
export type TransactionResults<Content, Kinds extends OperationKinds> = {
  readonly [Index in keyof Kinds]: TransactionResult<Content, Kinds[Index]>
}

// Types that only guide inference.

/** The fields of the maps among the values of a bucket. Without a declared type, a map may have any. */
type FieldsOf<Content> = unknown extends Content
  ? Record<string, Value>
  : object extends Content
    ? Record<string, Value>
    : Exclude<Extract<Content, object>, readonly unknown[] | BytesLike>

/** The fields that can hold a number. */
type CountersOf<Fields> = Fields extends unknown
  ? { readonly [Name in keyof Fields]?: number extends Fields[Name] ? number : never }
  : never

/** Strings and bytes are not stored as JSON, so their type says nothing about the result of `json()`. */
type JsonOf<Content> = Content extends string | BytesLike ? unknown : Content

/** The fields that the result of each kind of operation has. */
type ResultFields<Content> = {
  /** `entry` is undefined if the key has no value. */
  get: { readonly entry: Entry<Content> | undefined }
  put: { readonly written: PutResult }
  delete: { readonly written: DeleteResult }
  /** `written` is undefined if the key has no value. */
  touch: { readonly written: PutResult | undefined }
  increment: { readonly written: PutResult; readonly total: number }
  edit: { readonly written: Written; readonly totals: EditResult['totals'] }
}

/** Adds the fields of other results as undefined, so that code can read any field of any result. */
type WithAllFields<Fields> = Fields extends unknown
  ? Fields & {
      readonly [Name in Exclude<'error' | 'entry' | 'written' | 'total' | 'totals', keyof Fields>]?: undefined
    }
  : never

/** A `NextValue` that leaves the key with a value. */
export type PresentValue<Input = Value> =
  | WithoutPromises<NonNullable<Input>>
  | bigint
  | Promise<NonNullable<Input> | bigint>

/** Narrows a type such as `object`, which a promise of undefined would have too. */
type WithoutPromises<Type> = Type extends unknown
  ? Promise<undefined> extends Type
    ? Extract<string | number | boolean | BytesLike | readonly unknown[] | Record<string, unknown>, Type>
    : Type
  : never

/** A bucket whose values have no declared type, or one that includes numbers. */
type BucketOfNumbers = { put(key: Key, value: number): unknown }

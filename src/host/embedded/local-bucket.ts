/** Buckets and sessions of an embedded store. They convert calls to requests to the coordinator. */

import {
  checkOperation,
  checkTimeout,
  keysMaxOf,
  optionsOfBatch,
  optionsOfGet,
  optionsOfList,
  optionsOfUpdate,
} from '../../api/option-checks.ts'
import { entryOf, KeyResult, ListedResult, textOfContext, WrittenResult } from '../../api/results.ts'
import type { SessionCarrier } from '../../api/session-carrier.ts'
import type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  Bucket,
  CallOptions,
  DeleteOptions,
  Entry,
  GetOptions,
  Key,
  ListedEntry,
  ListedKey,
  ListOptions,
  Merge,
  PutOptions,
  Session,
  UpdateOptions,
  Value,
  Written,
} from '../../api/store.ts'
import type { UpdatePutOptions, Updates } from '../../api/updates.ts'
import { encodeValue } from '../../api/value-encoding.ts'
import { copyOf } from '../../base/bytes.ts'
import { type Outcome, SunwiseError } from '../../base/errors.ts'
import { checkSignal } from '../../base/option-validator.ts'
import { type BytesLike, bytesOfBuffer, bytesOfKey, malformedText, ownBytesOfKey } from '../../base/to-bytes.ts'
import { isBucketName } from '../../cluster/names.ts'
import { Limits } from '../../config.ts'
import { checkQuorum } from '../../replication/quorum.ts'
import type {
  Bucket as BucketRow,
  Callback,
  BatchOperation as CoordinatorOperation,
  BatchResult as CoordinatorResult,
  ListPage,
  ReadOptions,
  ReadResponse,
  WriteOptions,
  WriteResponse,
} from '../../replication/requests.ts'
import { parseSession } from '../../server/http/request-fields.ts'
import type { EmbeddedStore } from './embedded-store.ts'
import { deleteOptionsOf, noOptions, putOptionsOf, valueOptionsOf, writeOptionsOf } from './write-options.ts'

const encoder = new TextEncoder()
/** Scratch buffer for the keys of synchronous reads. */
const keyScratch = new Uint8Array(3 * Limits.keyBytesMax)

/** Starts a call to the coordinator. */
type StartCall<Result> = (
  bucket: BucketRow,
  call: Pick<ReadOptions, 'timeoutMs' | 'session'>,
  done: Callback<Result>,
) => void

/** A bucket of a store in this process. It can also read on the calling thread. */
export class LocalBucket implements Bucket {
  readonly name: string
  readonly #embedded: EmbeddedStore
  readonly #updates: Updates
  /** Undefined if the calls do not belong to a session. */
  readonly #session: SessionCarrier | undefined
  /** The bucket's row in version `#foundVersion` of the bucket table. */
  #found: BucketRow | undefined
  #foundVersion = -1

  /** @internal Use `open` and `bucket` instead. */
  constructor(embedded: EmbeddedStore, name: string, updates: Updates, session?: SessionCarrier) {
    this.#embedded = embedded
    this.name = name
    this.#updates = updates
    this.#session = session
  }

  get(key: Key, options: GetOptions = noOptions): Promise<Entry | undefined> {
    if (options.signal !== undefined || this.#session !== undefined) {
      return this.#find(key, options).then((found) => entryOf(typeof key === 'string' ? key : found.key, found))
    }
    return new Promise((resolve, reject) => {
      if (options !== noOptions) optionsOfGet.check(options)
      const own = typeof key === 'string' ? key : ownBytesOfKey(key)
      const request = options === noOptions ? noOptions : { r: options.r, timeoutMs: options.timeoutMs }
      this.#embedded.coordinator.get(this.#bucket(), bytesOfKey(own), request, (error, response) => {
        if (error === undefined) resolve(entryOf(own, response!))
        else reject(error)
      })
    })
  }

  put(key: Key, value: Value, options: PutOptions = noOptions): Promise<Written> {
    if (options.signal !== undefined || this.#session !== undefined) {
      return this.#write(options, () => this.#putting(key, value, putOptionsOf(key, value, options)))
    }
    // This is the path of most writes, so it uses as few closures as possible.
    return new Promise((resolve, reject) => {
      const wanted = putOptionsOf(key, value, options)
      const { coordinator } = this.#embedded
      coordinator.put(this.#bucket(), bytesOfKey(key), encodeValue(value), wanted, settling(resolve, reject))
    })
  }

  delete(key: Key, options: DeleteOptions = noOptions): Promise<Written> {
    if (options.signal !== undefined || this.#session !== undefined) {
      return this.#write(options, () => {
        const wanted = deleteOptionsOf(key, options)
        const own = ownBytesOfKey(key)
        return (bucket, call, done) => this.#embedded.coordinator.delete(bucket, own, { ...wanted, ...call }, done)
      })
    }
    return new Promise((resolve, reject) => {
      const wanted = deleteOptionsOf(key, options)
      this.#embedded.coordinator.delete(this.#bucket(), bytesOfKey(key), wanted, settling(resolve, reject))
    })
  }

  async update(key: Key, merge: Merge, options: UpdateOptions = {}): Promise<Entry | undefined> {
    optionsOfUpdate.check(options)
    const bucket = {
      name: this.name,
      find: (own: Key, call: GetOptions) => this.#find(own, call),
      put: (own: Key, value: Uint8Array, putOptions: UpdatePutOptions) =>
        this.#write(putOptions, () =>
          this.#putting(own, value, { ...writeOptionsOf(own, putOptions), expiresAtMs: putOptions.expiresAtMs }),
        ),
      delete: (own: Key, wanted: DeleteOptions) => this.delete(own, wanted),
    }
    return await this.#updates.run(bucket, key, merge, options, Limits.timeoutMsDefault)
  }

  async batch(operations: readonly BatchOperation[], options: BatchOptions = {}): Promise<readonly BatchResult[]> {
    optionsOfBatch.check(options)
    const { r, w, sloppy, durability, timeoutMs } = options
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    // A session may delay the call, so copy the caller's bytes.
    const keep = this.#session === undefined ? (bytes: Uint8Array) => bytes : copyOf
    const wanted = operations.map((operation): CoordinatorOperation => {
      checkOperation(operation)
      if (operation.op === 'get') return { op: 'get', key: ownBytesOfKey(operation.key) }
      const key = keep(bytesOfKey(operation.key))
      if (operation.op === 'delete') return { op: 'delete', key, options: writeOptionsOf(operation.key, operation) }
      const { value } = operation
      return new PutOperation(key, keep(encodeValue(value)), valueOptionsOf(operation.key, value, operation))
    })
    const outcomes = await this.#call<readonly CoordinatorResult[]>(
      options,
      (bucket, call, done) => {
        checkQuorum('r', r, bucket)
        checkQuorum('w', w, bucket)
        this.#embedded.coordinator.batch(bucket, wanted, { r, w, sloppy, durability, ...call }, done)
      },
      (results) => {
        const succeeded = results.find((result) => 'response' in result)
        return succeeded !== undefined && 'response' in succeeded ? succeeded.response.session : undefined
      },
    )
    return outcomes.map((result, index) => {
      if ('error' in result) return { error: result.error }
      return result.op === 'get'
        ? { entry: entryOf(wanted[index]!.key, result.response) }
        : new WrittenOperation(new WrittenResult(result.response))
    })
  }

  /**
   * Returns a copy of a key's value, or undefined if it has none. If the key is not in memory, the
   * call blocks the thread while it reads the disk.
   *
   * @throws SHARD_UNAVAILABLE while the key's shard recovers, and NOT_RESIDENT if only other nodes
   *   of the cluster hold the key
   */
  getSync(key: Key): Uint8Array | undefined {
    const bucket = this.#bucket()
    if (typeof key !== 'string') {
      const keyBytes = bytesOfKey(key)
      checkKeyBytes(keyBytes.length)
      return this.#embedded.reads.get(bucket.id, keyBytes, 0, keyBytes.length)
    }
    const bytes = this.#keyInto(key)
    checkKeyBytes(bytes)
    return this.#embedded.reads.get(bucket.id, keyScratch, 0, bytes)
  }

  /**
   * Copies the value of a key into `into` without allocating. Returns the length of the value, or
   * -1 if the key has none. If `into` is too small, returns `-2 - length`. Up to three bytes after
   * the value may be set to zero, because whole words are copied. Throws the same errors as
   * `getSync`.
   */
  getInto(key: Key, into: BytesLike): number {
    return this.#getInto(this.#embedded.reads, key, targetOf(into))
  }

  #getInto(reads: EmbeddedStore['reads'], key: Key, into: Uint8Array): number {
    const bucket = this.#bucket()
    if (typeof key !== 'string') {
      const keyBytes = bytesOfKey(key)
      checkKeyBytes(keyBytes.length)
      return reads.getInto(bucket.id, keyBytes, 0, keyBytes.length, into)
    }
    const bytes = this.#keyInto(key)
    checkKeyBytes(bytes)
    return reads.getInto(bucket.id, keyScratch, 0, bytes, into)
  }

  /**
   * Copies the value of a key like `getInto`, but never blocks the thread. Returns the same number,
   * or a promise of it if the read needs a slow disk or another node. Do not use `into` until the
   * promise settles.
   */
  readInto(key: Key, into: BytesLike): number | Promise<number> {
    const target = targetOf(into)
    try {
      return this.#getInto(this.#embedded.promptReads, key, target)
    } catch (error) {
      if (!(error instanceof SunwiseError) || error.code !== 'NOT_RESIDENT') throw error
      return this.get(ownBytesOfKey(key)).then((entry) => {
        if (entry === undefined) return -1
        const { value } = entry
        if (value.length > target.length) return -2 - value.length
        target.set(value)
        return value.length
      })
    }
  }

  list(options: ListOptions & { readonly values: false }): AsyncGenerator<ListedKey, void, undefined>
  list(options?: ListOptions): AsyncGenerator<ListedEntry, void, undefined>
  async *list(options: ListOptions = {}): AsyncGenerator<ListedKey, void, undefined> {
    optionsOfList.check(options)
    const { r, values = true } = options
    const prefix = options.prefix === undefined ? undefined : ownBytesOfKey(options.prefix)
    let left = keysMaxOf(options)
    let cursor: Uint8Array | undefined
    while (left > 0) {
      const wholePartitions = left === Number.POSITIVE_INFINITY
      const page = { prefix, cursor, r, limit: Math.min(Limits.listLimitDefault, left), wholePartitions, values }
      const { keys, cursor: next } = await this.#callWithSignal<ListPage>(options.signal, (bucket, done) => {
        this.#embedded.coordinator.list(bucket, { ...page, timeoutMs: options.timeoutMs }, done)
      })
      for (const { key, response } of keys) {
        // Copies the key, so that an application that keeps it does not keep the whole page.
        yield response === undefined ? new KeyResult(copyOf(key)) : new ListedResult(key, response)
      }
      if (next === undefined) return
      left -= keys.length
      cursor = next
    }
  }

  /**
   * Encodes a string key into the scratch buffer. Returns its length, or a number above the limit
   * if it is too long.
   */
  #keyInto(key: string): number {
    if (key.length > Limits.keyBytesMax) return Limits.keyBytesMax + 1
    for (let index = 0; index < key.length; index++) {
      const code = key.charCodeAt(index)
      if (code >= 0x80) {
        if (!key.isWellFormed()) throw malformedText('key', 'BAD_KEY')
        return encoder.encodeInto(key, keyScratch).written
      }
      keyScratch[index] = code
    }
    return key.length
  }

  #bucket(): BucketRow {
    const { failure, runtime } = this.#embedded
    if (failure !== undefined) throw failure
    const { buckets } = runtime
    if (this.#found !== undefined && this.#foundVersion === buckets.version) return this.#found
    const bucket = buckets.find(this.name)
    this.#found = bucket
    this.#foundVersion = buckets.version
    if (!isBucketName(this.name)) throw new SunwiseError('BAD_BUCKET', `"${this.name}" is not a valid bucket name`)
    if (bucket === undefined) throw buckets.missing(this.name)
    return bucket
  }

  /** Reads a key. Also returns the context of a deleted key. */
  async #find(key: Key, options: GetOptions): Promise<ReadResponse & { readonly key: Uint8Array }> {
    if (options !== noOptions) optionsOfGet.check(options)
    const own = ownBytesOfKey(key)
    const response = await this.#call<ReadResponse>(
      options,
      (bucket, call, done) => this.#embedded.coordinator.get(bucket, own, { r: options.r, ...call }, done),
      ({ session }) => session,
    )
    return { ...response, key: own }
  }

  #putting(key: Key, value: Value, wanted: WriteOptions): StartCall<WriteResponse> {
    // A session may delay the call, so copy the caller's bytes.
    const [ownKey, ownValue] = [ownBytesOfKey(key), copyOf(encodeValue(value))]
    return (bucket, call, done) =>
      this.#embedded.coordinator.put(bucket, ownKey, ownValue, { ...wanted, ...call }, done)
  }

  async #write(options: CallOptions, prepare: () => StartCall<WriteResponse>): Promise<Written> {
    return new WrittenResult(await this.#call(options, prepare(), ({ session }) => session))
  }

  /**
   * Makes one call. In a session, the call carries the session's tokens, and `tokenOf` extracts the
   * next token from the response.
   */
  #call<Result>(
    { timeoutMs, signal }: CallOptions,
    start: StartCall<Result>,
    tokenOf: (response: Result) => Uint8Array | undefined,
  ): Promise<Result> {
    if (this.#session === undefined) {
      return this.#callWithSignal(signal, (bucket, done) => start(bucket, { timeoutMs }, done))
    }
    return this.#session.run(
      { timeoutMs: timeoutMs ?? Limits.timeoutMsDefault, signal },
      (text, leftMs) => {
        const call = { timeoutMs: timeoutMs === undefined ? undefined : leftMs, session: parseSession(text) }
        return this.#callWithSignal(signal, (bucket, done) => start(bucket, call, done))
      },
      (response) => textOfContext(tokenOf(response)),
    )
  }

  #callWithSignal<Result>(
    signal: AbortSignal | undefined,
    start: (bucket: BucketRow, done: Callback<Result>) => void,
  ): Promise<Result> {
    return new Promise((resolve, reject) => {
      const bucket = this.#bucket()
      if (signal === undefined) {
        start(bucket, (error, response) => (error === undefined ? resolve(response!) : reject(error)))
        return
      }
      checkSignal(signal)
      if (signal.aborted) throw aborted(signal, 'none')
      const onAbort = (): void => reject(aborted(signal, 'unknown'))
      signal.addEventListener('abort', onAbort, { once: true })
      start(bucket, (error, response) => {
        signal.removeEventListener('abort', onAbort)
        if (error === undefined) resolve(response!)
        else reject(error)
      })
    })
  }
}

export class LocalSession extends LocalBucket implements Session {
  readonly #open: (name: string) => LocalBucket
  readonly #carrier: SessionCarrier

  /** @internal Use `session` instead. */
  constructor(embedded: EmbeddedStore, updates: Updates, carrier: SessionCarrier) {
    super(embedded, 'default', updates, carrier)
    this.#open = (name) => new LocalBucket(embedded, name, updates, carrier)
    this.#carrier = carrier
  }

  get sessionToken(): string | undefined {
    return this.#carrier.token
  }

  bucket(name: string): Bucket {
    return this.#open(name)
  }
}

function targetOf(into: BytesLike): Uint8Array {
  return into instanceof Uint8Array && into.length > 0 ? into : bytesOfBuffer(into, 'target', 'BAD_REQUEST')
}

function checkKeyBytes(bytes: number): void {
  if (bytes >= 1 && bytes <= Limits.keyBytesMax) return
  throw new SunwiseError('BAD_KEY', `Cannot use a key of ${bytes} bytes: it must have 1 to ${Limits.keyBytesMax}`)
}

function aborted(signal: AbortSignal, outcome: Outcome): SunwiseError {
  return new SunwiseError('ABORTED', 'The caller aborted the request', { outcome, cause: signal.reason })
}

/** Returns a callback that settles the promise of a write. */
function settling(resolve: (written: Written) => void, reject: (error: SunwiseError) => void): Callback<WriteResponse> {
  return (error, response) => {
    if (error === undefined) resolve(new WrittenResult(response!))
    else reject(error)
  }
}

// Classes instead of object literals, for the reason given in single-replica-write.ts.

class PutOperation {
  readonly op = 'put'
  readonly key: Uint8Array
  readonly value: Uint8Array
  readonly options: WriteOptions

  constructor(key: Uint8Array, value: Uint8Array, options: WriteOptions) {
    this.key = key
    this.value = value
    this.options = options
  }
}

class WrittenOperation {
  readonly written: Written

  constructor(written: Written) {
    this.written = written
  }
}

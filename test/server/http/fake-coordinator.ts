/**
 * An in-memory coordinator and its buckets, for tests of the front end. A write with a context
 * replaces the versions that the context covers and keeps the others as siblings. A write without a
 * context replaces all versions. The coordinator counts applied writes, can fail the next call, and
 * can hold responses back.
 */
import { SunwiseError } from '../../../src/base/errors.ts'
import { bucketIdOf } from '../../../src/base/ids.ts'
import type { BucketProperties } from '../../../src/cluster/topology/buckets.ts'
import { withProperties } from '../../../src/cluster/topology/buckets.ts'
import type {
  BatchOperation,
  BatchResult,
  Bucket,
  BucketAdmin,
  Callback,
  DataRequests,
  ListOptions,
  ListPage,
  ReadOptions,
  ReadResponse,
  Receipt,
  StoredValue,
  TransactionOperation,
  TransactionOptions,
  TransactionResponse,
  TransactionResult,
  WriteOperation,
  WriteOptions,
  WriteResponse,
} from '../../../src/replication/requests.ts'
import { bucketOf } from '../../support/bucket.ts'

type Version = { readonly number: number; readonly stored: StoredValue | undefined }
type Entry = { readonly key: Uint8Array; versions: Version[]; seen: number; response: ReadResponse }

const receipt: Receipt = { acks: 1, replicas: 1, sloppy: false, durable: true, epoch: 1 }

function contextOf(number: number): Uint8Array {
  const bytes = new Uint8Array(8)
  new DataView(bytes.buffer).setFloat64(0, number)
  return bytes
}

const absent: ReadResponse = { values: [], etag: undefined, context: undefined, receipt }

function responseOf(entry: Entry): ReadResponse {
  const values = entry.versions.flatMap((version) => (version.stored === undefined ? [] : [version.stored]))
  return { values, etag: entry.seen.toString(16).padStart(16, '0'), context: contextOf(entry.seen), receipt }
}

export class FakeCoordinator implements DataRequests {
  readonly #entries = new Map<string, Entry>()
  #version = 0
  /** Number of writes applied. */
  writes = 0
  /** Number of calls of `list`. */
  lists = 0
  /** Receipt of every response within a batch. */
  batchReceipt = receipt
  /** Receipt of every list. */
  listReceipt: Receipt | undefined
  /** The options of the last call. */
  lastOptions: ReadOptions | WriteOptions | ListOptions | undefined
  lastOperations: readonly BatchOperation[] = []
  /** Error of the next call. */
  nextError: SunwiseError | undefined
  /** While true, responses wait in `held`. */
  holding = false
  readonly held: (() => void)[] = []
  nowMs = 1_000_000

  #entryOf(bucket: Bucket, key: Uint8Array): Entry | undefined {
    return this.#entries.get(`${bucket.id}/${Buffer.from(key).toString('latin1')}`)
  }

  /** Number of keys written so far, including deleted ones. Used to check that nothing changed. */
  get size(): number {
    return this.#entries.size
  }

  #settle<Response>(done: Callback<Response>, act: () => Response): void {
    let error = this.nextError
    this.nextError = undefined
    let response: Response | undefined
    try {
      if (error === undefined) response = act()
    } catch (thrown) {
      if (!(thrown instanceof SunwiseError)) throw thrown
      error = thrown
    }
    const finish = (): void => (error === undefined ? done(undefined, response) : done(error, undefined))
    if (this.holding) this.held.push(finish)
    else finish()
  }

  #read(entry: Entry | undefined): ReadResponse {
    return entry === undefined ? absent : entry.response
  }

  #write(bucket: Bucket, key: Uint8Array, value: Uint8Array | undefined, options: WriteOptions): WriteResponse {
    const present = this.#entryOf(bucket, key)
    const before = this.#read(present)
    const failed =
      (options.ifNoneMatch === '*' && before.values.length > 0) ||
      (options.ifMatch === '*' && before.values.length === 0) ||
      (Array.isArray(options.ifMatch) && !options.ifMatch.includes(before.etag))
    if (failed) {
      const extra = { etag: before.etag }
      throw new SunwiseError('PRECONDITION_FAILED', 'The key has another version', { extra })
    }
    if (value === undefined && present === undefined) {
      return { etag: undefined, context: undefined, siblings: 0, expiresAtMs: undefined, receipt }
    }
    let seen = Number.POSITIVE_INFINITY
    if (options.context !== undefined) {
      if (options.context.length !== 8) throw new SunwiseError('BAD_CONTEXT', 'The context is unreadable')
      seen = new DataView(options.context.buffer, options.context.byteOffset).getFloat64(0)
    }
    this.writes++
    this.#version++
    const entry = present ?? { key: key.slice(), versions: [], seen: 0, response: absent }
    const ttlMs = options.ttlMs ?? bucket.ttlMs
    const expiresAtMs = ttlMs === undefined || ttlMs === Number.POSITIVE_INFINITY ? undefined : this.nowMs + ttlMs
    const contentType = options.contentType ?? 'application/octet-stream'
    const stored = value === undefined ? undefined : { value: value.slice(), contentType, expiresAtMs }
    entry.versions = [{ number: this.#version, stored }, ...entry.versions.filter((version) => version.number > seen)]
    entry.seen = this.#version
    entry.response = responseOf(entry)
    this.#entries.set(`${bucket.id}/${Buffer.from(key).toString('latin1')}`, entry)
    const response = this.#read(entry)
    return { ...response, siblings: response.values.length, expiresAtMs }
  }

  get(bucket: Bucket, key: Uint8Array, options: ReadOptions, done: Callback<ReadResponse>): void {
    this.lastOptions = options
    this.#settle(done, () => this.#read(this.#entryOf(bucket, key)))
  }

  mutate(bucket: Bucket, { key, value, options = {} }: WriteOperation, done: Callback<WriteResponse>): void {
    this.lastOptions = options
    // The caller may reuse the memory of the value once this returns.
    const copy = value && Buffer.from(value)
    this.#settle(done, () => this.#write(bucket, key, copy, options))
  }

  batch(
    bucket: Bucket,
    operations: readonly BatchOperation[],
    options: { readonly timeoutMs?: number | undefined },
    done: Callback<readonly BatchResult[]>,
  ): void {
    this.lastOptions = options
    this.lastOperations = operations
    this.#settle(done, () => operations.map((operation) => this.#apply(bucket, operation)))
  }

  transact(
    bucket: Bucket,
    operations: readonly TransactionOperation[],
    options: TransactionOptions,
    done: Callback<TransactionResponse>,
  ): void {
    this.lastOptions = options
    // It is not atomic, and its checks always hold.
    const resultOf = (operation: TransactionOperation): TransactionResult => {
      const result = operation.op === 'check' ? { op: operation.op } : this.#apply(bucket, operation)
      if ('error' in result) throw result.error
      return result
    }
    this.#settle(done, () => ({ results: operations.map(resultOf), receipt }))
  }

  #apply(bucket: Bucket, operation: BatchOperation): BatchResult {
    const { op, key } = operation
    try {
      const { batchReceipt } = this
      if (op === 'get') return { op, response: { ...this.#read(this.#entryOf(bucket, key)), receipt: batchReceipt } }
      const value = op === 'put' ? operation.value : undefined
      return { op, response: { ...this.#write(bucket, key, value, operation.options ?? {}), receipt: batchReceipt } }
    } catch (thrown) {
      if (!(thrown instanceof SunwiseError)) throw thrown
      return { op, error: thrown }
    }
  }

  runProgram(): void {
    throw new Error('HTTP runs no programs')
  }

  list(bucket: Bucket, options: ListOptions, done: Callback<ListPage>): void {
    this.lists++
    this.lastOptions = options
    this.#settle(done, () => {
      const prefix = Buffer.from(options.prefix ?? new Uint8Array(0))
      const after = options.cursor === undefined ? undefined : Buffer.from(options.cursor)
      const entries = [...this.#entries]
        .filter(([name, entry]) => name.startsWith(`${bucket.id}/`) && this.#read(entry).values.length > 0)
        .map(([, entry]) => entry)
        .filter(({ key }) => prefix.equals(key.subarray(0, prefix.length)))
        .sort((a, b) => Buffer.compare(a.key, b.key))
        .filter(({ key }) => after === undefined || Buffer.compare(key, after) > 0)
      const page = entries.slice(0, options.limit)
      return {
        keys: page.map((entry) => ({ key: entry.key, response: options.values ? this.#read(entry) : undefined })),
        cursor: page.length < entries.length ? page.at(-1)?.key : undefined,
        receipt: this.listReceipt,
      }
    })
  }
}

export class FakeBuckets implements BucketAdmin {
  readonly #buckets = new Map<string, Bucket>()

  constructor() {
    this.#create('default', {})
  }

  #create(name: string, properties: BucketProperties): Bucket {
    const made = bucketOf({ id: bucketIdOf(this.#buckets.size + 1), name, valueBytesMax: 1024 * 1024 })
    const bucket = withProperties(made, properties)
    this.#buckets.set(name, bucket)
    return bucket
  }

  find(name: string): Bucket | undefined {
    return this.#buckets.get(name)
  }

  all(): readonly Bucket[] {
    return [...this.#buckets.values()]
  }

  missing(name: string): SunwiseError {
    return new SunwiseError('BUCKET_NOT_FOUND', `There is no bucket "${name}"; create it first`)
  }

  put(name: string, properties: BucketProperties, _requester: unknown, done: Parameters<BucketAdmin['put']>[3]): void {
    const present = this.#buckets.get(name)
    if (present === undefined) {
      done(undefined, { bucket: this.#create(name, properties), created: true })
      return
    }
    if (properties.n !== undefined && properties.n !== present.n) {
      done(new SunwiseError('CONFLICT', 'n cannot change'), undefined)
      return
    }
    const bucket = withProperties(present, properties)
    this.#buckets.set(name, bucket)
    done(undefined, { bucket, created: false })
  }

  delete(name: string, _requester: unknown, done: Callback<undefined>): void {
    if (name === 'default') {
      done(new SunwiseError('CONFLICT', 'The bucket default cannot be deleted'), undefined)
      return
    }
    this.#buckets.delete(name)
    done(undefined, undefined)
  }
}

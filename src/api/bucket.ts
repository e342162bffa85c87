/**
 * The calls of a bucket, for the embedded store and the client alike. This class checks options,
 * encodes values, builds results, pages lists and carries sessions. A `Transport` does the rest.
 */
import { copyOf } from '../base/bytes.ts'
import { SunwiseError } from '../base/errors.ts'
import { checkIdempotencyKey } from '../base/idempotency-key.ts'
import { ownBytesOfKey } from '../base/to-bytes.ts'
import { Limits } from '../config.ts'
import type { OperationLimit } from './operation-limit.ts'
import {
  checkOperation,
  checkTimeout,
  keysMaxOf,
  optionsOfBatch,
  optionsOfDelete,
  optionsOfGet,
  optionsOfList,
  optionsOfPut,
  optionsOfUpdate,
} from './option-checks.ts'
import { entryOf, type Found, KeyResult, ListedResult, textOfContext, writtenOf } from './results.ts'
import { SessionCarrier } from './session-carrier.ts'
import type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  Bucket,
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
} from './store.ts'
import {
  noOptions,
  Operation,
  type OperationResult,
  type Page,
  type ReadRequest,
  type Transport,
  unchanged,
  type WriteKind,
  type WriteRequest,
} from './transport.ts'
import type { UpdatedBucket, UpdatePutOptions, Updates } from './updates.ts'
import { contentTypeOf, encodeValue } from './value-encoding.ts'

/** Keys in the first page of a list with values, whose sizes are not known yet. */
const FIRST_PAGE_KEYS = 16
/** Pages with fewer bytes of values grow, and pages with more shrink. */
const PAGE_BYTES = { least: 2 * 1024 * 1024, most: 16 * 1024 * 1024 } as const

/** The state that all buckets and sessions of one store share. */
export type StoreState<Own extends Transport = Transport> = {
  readonly transportOf: (bucketName: string) => Own
  /** Default time limit of a call. */
  readonly timeoutMs: number
  readonly updates: Updates
  /** Undefined if only the limits of the transport apply. */
  readonly limit: OperationLimit | undefined
}

// The methods for one key are not `async`, which would add a promise to every call.
export class StoreBucket implements Bucket {
  readonly name: string
  readonly #store: StoreState
  readonly #transport: Transport
  /** Undefined if the calls do not belong to a session. */
  readonly #session: SessionCarrier | undefined

  /** @internal Use `bucket` of a store instead. */
  constructor(store: StoreState, name: string, session?: SessionCarrier, transport = store.transportOf(name)) {
    this.name = name
    this.#store = store
    this.#transport = transport
    this.#session = session
  }

  get(key: Key, options: GetOptions = noOptions): Promise<Entry | undefined> {
    try {
      if (options !== noOptions) optionsOfGet.check(options)
      this.#store.limit?.check(1)
      return this.#tracked(1, this.#get(ownKeyOf(key), options, entryOf))
    } catch (error) {
      return Promise.reject(error)
    }
  }

  put(key: Key, value: Value, options: PutOptions = noOptions): Promise<Written> {
    try {
      if (options !== noOptions) optionsOfPut.check(options)
      this.#store.limit?.check(1)
      return this.#tracked(
        1,
        this.#write('put', key, encodeValue(value), writeRequestOf(options, contentTypeOf(value))),
      )
    } catch (error) {
      return Promise.reject(error)
    }
  }

  delete(key: Key, options: DeleteOptions = noOptions): Promise<Written> {
    try {
      if (options !== noOptions) optionsOfDelete.check(options)
      this.#store.limit?.check(1)
      return this.#tracked(1, this.#write('delete', key, undefined, writeRequestOf(options)))
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async update(key: Key, merge: Merge, options: UpdateOptions = noOptions): Promise<Entry | undefined> {
    optionsOfUpdate.check(options)
    const { limit, updates, timeoutMs } = this.#store
    limit?.check(1)
    const bucket: UpdatedBucket = {
      name: this.name,
      find: (own, read) => this.#get(own, read, unchanged),
      put: (own, value, write) => this.#write('put', own, value, writeRequestOf(write)),
      delete: (own, write) => this.#write('delete', own, undefined, writeRequestOf(write)),
    }
    return await this.#tracked(1, updates.run(bucket, key, merge, options, timeoutMs))
  }

  async batch(operations: readonly BatchOperation[], options: BatchOptions = {}): Promise<readonly BatchResult[]> {
    optionsOfBatch.check(options)
    const { r, w, sloppy, durability, timeoutMs, signal } = options
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    this.#store.limit?.check(operations.length)
    const isDelayed = this.#session !== undefined
    const encoded = operations.map((operation) => operationOf(operation, isDelayed))
    const request = { r, w, sloppy, durability, timeoutMs, signal }
    const sent = isDelayed
      ? this.#inSession(request, (own) => this.#transport.batch(encoded, own), sessionOfBatch)
      : this.#transport.batch(encoded, request)
    return (await this.#tracked(operations.length, sent)).map((result, index) => {
      if ('error' in result) return { error: result.error }
      if (result.op === 'get') return { entry: entryOf(result.response, encoded[index]!.key) }
      return new WrittenOperation(writtenOf(result.response))
    })
  }

  list(options: ListOptions & { readonly values: false }): AsyncGenerator<ListedKey, void, undefined>
  list(options?: ListOptions): AsyncGenerator<ListedEntry, void, undefined>
  async *list(options: ListOptions = {}): AsyncGenerator<ListedKey, void, undefined> {
    optionsOfList.check(options)
    const { r, values = true, timeoutMs, signal } = options
    const prefix = options.prefix === undefined ? undefined : ownBytesOfKey(options.prefix)
    let left = keysMaxOf(options)
    const request = { prefix, r, values, timeoutMs, signal, wholePartitions: left === Number.POSITIVE_INFINITY }
    // The size of a page adapts to the size of the values, to bound the memory.
    let pageKeys: number = values ? FIRST_PAGE_KEYS : Limits.listLimitDefault
    let cursor: Page['cursor']
    while (left > 0) {
      let page: Page
      try {
        page = await this.#transport.list({ ...request, cursor, limit: Math.min(pageKeys, left) })
      } catch (error) {
        if (!(error instanceof SunwiseError) || error.code !== 'RESPONSE_LIMIT' || pageKeys === 1) throw error
        pageKeys = Math.max(1, pageKeys >> 2)
        continue
      }
      let bytes = 0
      for (const { key, response } of page.keys) {
        // Copies the key, so that an application that keeps it does not keep the whole page.
        if (response === undefined) yield new KeyResult(copyOf(key))
        else if (response.values.length > 0) {
          for (const { value } of response.values) bytes += value.length
          yield new ListedResult(key, response)
        }
      }
      if (page.cursor === undefined) return
      left -= page.keys.length
      cursor = page.cursor
      if (bytes < PAGE_BYTES.least) pageKeys = Math.min(Limits.listLimitDefault, pageKeys * 2)
      else if (bytes > PAGE_BYTES.most) pageKeys = Math.max(1, pageKeys >> 1)
    }
  }

  /** `key` must not change. */
  #get<Result>(key: Key, options: GetOptions, resultOf: (found: Found, key: Key) => Result): Promise<Result> {
    if (this.#session === undefined) return this.#transport.get(key, options, resultOf)
    const { r, timeoutMs, signal } = options
    const send = (own: ReadRequest) => this.#transport.get(key, own, unchanged)
    return this.#inSession({ r, timeoutMs, signal }, send, sessionOf).then((found) => resultOf(found, key))
  }

  #write(op: WriteKind, key: Key, value: Uint8Array | undefined, request: WriteRequest): Promise<Written> {
    if (this.#session === undefined) return this.#transport.write(op, key, value, request, writtenOf)
    const [ownKey, ownValue] = [ownKeyOf(key), value && copyOf(value)]
    const send = (own: WriteRequest) => this.#transport.write(op, ownKey, ownValue, own, unchanged)
    return this.#inSession(request, send, sessionOf).then(writtenOf)
  }

  /**
   * Sends a request with the tokens of the session, and keeps the token of the response. The session
   * may delay the request, so `send` must not use the application's bytes.
   */
  #inSession<Request extends ReadRequest, Response>(
    request: Request,
    send: (request: Request) => Promise<Response>,
    tokenOf: (response: Response) => string | undefined,
  ): Promise<Response> {
    const limits = { timeoutMs: request.timeoutMs ?? this.#store.timeoutMs, signal: request.signal }
    return this.#session!.run(limits, (session, timeoutMs) => send({ ...request, session, timeoutMs }), tokenOf)
  }

  #tracked<Result>(operations: number, work: Promise<Result>): Promise<Result> {
    const { limit } = this.#store
    return limit === undefined ? work : limit.track(operations, work)
  }
}

export class StoreSession extends StoreBucket implements Session {
  readonly #store: StoreState
  readonly #carrier: SessionCarrier

  /** @internal Use `session` of a store instead. */
  constructor(store: StoreState, token: string | undefined) {
    const carrier = new SessionCarrier(token)
    super(store, 'default', carrier)
    this.#store = store
    this.#carrier = carrier
  }

  get sessionToken(): string | undefined {
    return this.#carrier.token
  }

  bucket(name: string): Bucket {
    return new StoreBucket(this.#store, name, this.#carrier)
  }
}

/** Returns a key that stays the same when the application reuses its buffer. */
const ownKeyOf = (key: Key): string | Uint8Array => (typeof key === 'string' ? key : ownBytesOfKey(key))

const sessionOf = ({ session }: Pick<Found, 'session'>): string | undefined => textOfContext(session)

/** Every response of a batch has the token of the whole batch. */
function sessionOfBatch(results: readonly OperationResult[]): string | undefined {
  const succeeded = results.find((result) => 'response' in result)
  return succeeded === undefined ? undefined : sessionOf(succeeded.response)
}

/** `contentType` applies if `options` has none. */
function writeRequestOf(options: UpdatePutOptions, contentType?: string): WriteRequest {
  if (options === noOptions && contentType === undefined) return noOptions
  const { ifMatch } = options
  return {
    timeoutMs: options.timeoutMs,
    signal: options.signal,
    r: options.r,
    w: options.w,
    sloppy: options.sloppy,
    durability: options.durability,
    context: options.context,
    ifMatch: typeof ifMatch === 'string' && ifMatch !== '*' ? [ifMatch] : ifMatch,
    ifNoneMatch: options.ifNoneMatch,
    ttlMs: options.ttlMs,
    expiresAtMs: options.expiresAtMs,
    contentType: options.contentType ?? contentType,
    idempotencyKey: checkIdempotencyKey(options.idempotencyKey),
  }
}

/** With `isDelayed`, the result shares no bytes with the application. */
function operationOf(operation: BatchOperation, isDelayed: boolean): Operation {
  checkOperation(operation)
  const key = ownKeyOf(operation.key)
  if (operation.op === 'get') return new Operation('get', key, undefined, noOptions)
  if (operation.op === 'delete') return new Operation('delete', key, undefined, writeRequestOf(operation))
  const value = encodeValue(operation.value)
  const write = writeRequestOf(operation, contentTypeOf(operation.value))
  return new Operation('put', key, isDelayed ? copyOf(value) : value, write)
}

/** A class instead of an object literal, for the reason given in single-replica-write.ts. */
class WrittenOperation {
  readonly written: Written

  constructor(written: Written) {
    this.written = written
  }
}

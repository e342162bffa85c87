/**
 * The client of a cluster, `sunwise/client`. It has no dependencies.
 *
 * ```ts
 * import { connect } from 'sunwise/client'
 * await using client = connect({ endpoints: ['http://10.0.0.1:7070', 'http://10.0.0.2:7070'] })
 * await client.put('user:42', 'Ada')
 * ```
 *
 * Every promise settles by its deadline. Each get, put and delete is one request, which goes to a
 * server that holds the key. If a server fails, the request goes to another one
 * when a retry is safe (see http-sender.ts). Failures are SunwiseErrors with the codes of the
 * servers. Their `outcome` is reliable: `none` means that nothing was written.
 *
 * The client does not cache, merges siblings only in `update`, and contacts only its endpoints.
 */
import '../host/require-node.ts'
import {
  checkOperation,
  isTimeout,
  keysMaxOf,
  optionsOfBatch,
  optionsOfDelete,
  optionsOfGet,
  optionsOfList,
  optionsOfPut,
  optionsOfUpdate,
  propertiesOfBucket,
} from '../api/option-checks.ts'
import { entryOf, KeyResult, ListedResult, WrittenResult } from '../api/results.ts'
import { SessionCarrier } from '../api/session-carrier.ts'
import type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  Bucket,
  BucketInfo,
  BucketProperties,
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
  Store,
  StoredValue,
  UpdateOptions,
  Value,
  ValueOptions,
  Written,
} from '../api/store.ts'
import { type UpdatePutOptions, Updates } from '../api/updates.ts'
import { contentTypeOf, encodeValue } from '../api/value-encoding.ts'
import { parseDurationMs } from '../base/duration.ts'
import { type Outcome, SunwiseError } from '../base/errors.ts'
import { OptionValidator } from '../base/option-validator.ts'
import { roundMs } from '../base/round-ms.ts'
import { bytesOfKey, ownBytesOfKey } from '../base/to-bytes.ts'
import { type Durability, Limits } from '../config.ts'
import type { QuorumLevel, Receipt } from '../replication/requests.ts'
import type { Credentials } from './credentials.ts'
import { type ClientBatchOperation, HttpClient } from './http-client.ts'

export type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  Bucket,
  BucketInfo,
  BucketProperties,
  CallOptions,
  DeleteOptions,
  Durability,
  Entry,
  GetOptions,
  Key,
  ListedEntry,
  ListedKey,
  ListOptions,
  Merge,
  Outcome,
  PutOptions,
  QuorumLevel,
  Receipt,
  Session,
  Store,
  StoredValue,
  UpdateOptions,
  Value,
  Written,
}
export { SunwiseError }

/** Default maximum of operations in progress. Further ones fail with `OVERLOADED`. */
const OPERATIONS_MAX = 16_384
/** Default maximum of connections per server. */
const CONNECTIONS_MAX = 32
/** Default maximum of attempts per request. With backoff, the deadline usually comes first. */
const ATTEMPTS_MAX = 16

export type ConnectOptions = Credentials & {
  /**
   * Origins of servers of one cluster, such as `http://10.0.0.1:7070`. With more of them, the
   * client survives more failures.
   */
  readonly endpoints: readonly (string | URL)[]
  /** Time limit of each call in milliseconds. Default 5,000. */
  readonly timeoutMs?: number
  /** Maximum connections per server. Default 32. */
  readonly connectionsMax?: number
  /**
   * Maximum operations in progress. Default 16,384. Further ones fail with `OVERLOADED` and outcome
   * none.
   */
  readonly operationsMax?: number
  /** Maximum attempts per request within its deadline. Default 16. */
  readonly attemptsMax?: number
  /** Whether slow reads are also sent to a second server. Default true. */
  readonly hedges?: boolean
}

const optionsOfConnect = new OptionValidator<ConnectOptions>(
  {
    endpoints: true,
    token: true,
    tokenFile: true,
    user: true,
    password: true,
    passwordFile: true,
    ca: true,
    timeoutMs: true,
    connectionsMax: true,
    operationsMax: true,
    attemptsMax: true,
    hedges: true,
  },
  { endpoint: 'endpoints', username: 'user', deadline: 'timeoutMs', timeout: 'timeoutMs' },
  'BAD_CONFIG',
)

/**
 * Returns a client for the cluster of the endpoints. Close it with `close()` or `await using`.
 *
 * @throws SunwiseError `BAD_CONFIG`
 */
export function connect(options: ConnectOptions): Client {
  optionsOfConnect.check(options)
  for (const name of ['connectionsMax', 'operationsMax', 'attemptsMax'] as const) {
    const value = options[name]
    if (value !== undefined && !(Number.isSafeInteger(value) && value >= 1)) {
      throw new SunwiseError('BAD_CONFIG', `${name} is ${value}; expected a positive integer`)
    }
  }
  const { timeoutMs = Limits.timeoutMsDefault } = options
  if (!isTimeout(timeoutMs)) {
    throw new SunwiseError('BAD_CONFIG', `timeoutMs is ${timeoutMs}; expected a number up to ${Limits.timeoutMsMax}`)
  }
  const { endpoints, connectionsMax = CONNECTIONS_MAX, attemptsMax = ATTEMPTS_MAX, hedges = true } = options
  const operationsMax = options.operationsMax ?? OPERATIONS_MAX
  const http = new HttpClient({
    endpoint: endpoints,
    timeoutMs,
    connectionsMax,
    attemptsMax,
    hedges,
    credentials: options,
    // `Connection` counts operations, and there are never more requests than operations.
    pendingMax: operationsMax,
  })
  return new Client(new Connection(http, timeoutMs, operationsMax))
}

/** The state shared by all buckets and sessions of a client. */
class Connection {
  readonly http: HttpClient
  readonly timeoutMs: number
  readonly updates = new Updates()
  readonly #operationsMax: number
  #operations = 0

  constructor(http: HttpClient, timeoutMs: number, operationsMax: number) {
    this.http = http
    this.timeoutMs = timeoutMs
    this.#operationsMax = operationsMax
  }

  /** Runs `work`, which counts as `operations` operations in progress. */
  async counted<Result>(operations: number, work: () => Promise<Result>): Promise<Result> {
    if (this.#operations > 0 && this.#operations + operations > this.#operationsMax) {
      throw new SunwiseError(
        'OVERLOADED',
        `This client already has ${this.#operations} pending operations; send fewer at a time`,
      )
    }
    this.#operations += operations
    try {
      return await work()
    } finally {
      this.#operations -= operations
    }
  }
}

/** Converts the options of a write to those of HttpClient. */
function withTags<Options extends DeleteOptions>({ ifMatch, ...others }: Options) {
  const tags =
    typeof ifMatch === 'string' && ifMatch !== '*' ? [ifMatch] : (ifMatch as readonly string[] | '*' | undefined)
  return tags === undefined ? others : { ...others, ifMatch: tags }
}

function withType<Options extends ValueOptions>(value: Value, options: Options): Options {
  const contentType = options.contentType ?? contentTypeOf(value)
  return contentType === undefined ? options : { ...options, contentType }
}

class ClientBucket implements Bucket {
  readonly name: string
  readonly #http: HttpClient
  readonly #connection: Connection

  /** @internal Use `connect` and `bucket` instead. */
  constructor(connection: Connection, name: string, session?: SessionCarrier) {
    this.name = name
    this.#http = connection.http.view(name, session)
    this.#connection = connection
  }

  get(key: Key, options: GetOptions = {}): Promise<Entry | undefined> {
    return this.#connection.counted(1, async () => {
      optionsOfGet.check(options)
      const own = ownBytesOfKey(key)
      return entryOf(own, await this.#http.get(own, options))
    })
  }

  /**
   * Stores a value, which must not change until the promise settles. A write with an etag in
   * `ifMatch` is retried even if it may have been applied. At worst it then fails with
   * PRECONDITION_FAILED and outcome `unknown`.
   */
  put(key: Key, value: Value, putOptions: PutOptions = {}): Promise<Written> {
    return this.#connection.counted(1, async () => {
      optionsOfPut.check(putOptions)
      const own = ownBytesOfKey(key)
      const bytes = encodeValue(value)
      const options = withType(value, putOptions)
      const written = await this.#http.put(own, bytes, { ...withTags(options), isRepeatable: isRepeatable(options) })
      return new WrittenResult(written)
    })
  }

  delete(key: Key, options: DeleteOptions = {}): Promise<Written> {
    return this.#connection.counted(1, async () => {
      optionsOfDelete.check(options)
      const own = ownBytesOfKey(key)
      const written = await this.#http.delete(own, { ...withTags(options), isRepeatable: isRepeatable(options) })
      return new WrittenResult(written)
    })
  }

  update(key: Key, merge: Merge, options: UpdateOptions = {}): Promise<Entry | undefined> {
    return this.#connection.counted(1, async () => {
      optionsOfUpdate.check(options)
      const http = this.#http
      const bucket = {
        name: this.name,
        find: (own: Key, call: GetOptions) => http.get(bytesOfKey(own), call),
        put: async (own: Key, value: Uint8Array, wanted: UpdatePutOptions) =>
          new WrittenResult(await http.put(bytesOfKey(own), value, withTags(wanted))),
        delete: async (own: Key, wanted: DeleteOptions) =>
          new WrittenResult(await http.delete(bytesOfKey(own), withTags(wanted))),
      }
      return await this.#connection.updates.run(bucket, key, merge, options, this.#connection.timeoutMs)
    })
  }

  batch(operations: readonly BatchOperation[], options: BatchOptions = {}): Promise<readonly BatchResult[]> {
    return this.#connection.counted(operations.length, async () => {
      optionsOfBatch.check(options)
      const rows = operations.map((operation): ClientBatchOperation => {
        checkOperation(operation)
        const key = ownBytesOfKey(operation.key)
        if (operation.op === 'get') return { op: 'get', key }
        if (operation.op === 'delete') return { ...withTags(operation), key }
        return { ...withTags(withType(operation.value, operation)), key, value: encodeValue(operation.value) }
      })
      const results = await this.#http.batch(rows, options)
      return results.map(({ entry, error }, index): BatchResult => {
        if (error !== undefined) return { error }
        const { op, key } = rows[index]!
        return op === 'get' ? { entry: entryOf(key, entry) } : { written: new WrittenResult(entry) }
      })
    })
  }

  list(options: ListOptions & { readonly values: false }): AsyncGenerator<ListedKey, void, undefined>
  list(options?: ListOptions): AsyncGenerator<ListedEntry, void, undefined>
  async *list(options: ListOptions = {}): AsyncGenerator<ListedKey, void, undefined> {
    optionsOfList.check(options)
    keysMaxOf(options)
    const { prefix, values = true, ...others } = options
    const own = prefix === undefined ? {} : { prefix: ownBytesOfKey(prefix) }
    for await (const { key, entry } of this.#http.list({ ...others, ...own, values })) {
      yield entry === undefined ? new KeyResult(key) : new ListedResult(key, entry)
    }
  }
}

class ClientSession extends ClientBucket implements Session {
  readonly #connection: Connection
  readonly #carrier: SessionCarrier

  /** @internal Use `session` instead. */
  constructor(connection: Connection, carrier: SessionCarrier) {
    super(connection, 'default', carrier)
    this.#connection = connection
    this.#carrier = carrier
  }

  get sessionToken(): string | undefined {
    return this.#carrier.token
  }

  bucket(name: string): Bucket {
    return new ClientBucket(this.#connection, name, this.#carrier)
  }
}

/** A bucket as the server describes it. */
type BucketJson = Omit<BucketInfo, 'ttlMs'> & { readonly ttl: string | null }

function infoOf({ ttl, ...others }: BucketJson): BucketInfo {
  return { ...others, ttlMs: ttl === null ? null : (parseDurationMs(ttl) ?? null) }
}

/** A store behind HTTP. */
export class Client extends ClientBucket implements Store {
  readonly #connection: Connection

  /** @internal Use `connect` instead. */
  constructor(connection: Connection) {
    super(connection, 'default')
    this.#connection = connection
  }

  /**
   * Epoch of the ring used to route keys. Undefined if none is known yet, or with a single
   * endpoint.
   */
  get ringEpoch(): number | undefined {
    return this.#connection.http.ringEpoch
  }

  bucket(name: string): Bucket {
    return new ClientBucket(this.#connection, name)
  }

  session(token?: string): Session {
    return new ClientSession(this.#connection, new SessionCarrier(token))
  }

  async buckets(): Promise<readonly BucketInfo[]> {
    const { buckets } = (await this.#connection.http.buckets()) as { readonly buckets: readonly BucketJson[] }
    return buckets.map(infoOf)
  }

  async putBucket(name: string, properties: BucketProperties = {}): Promise<BucketInfo> {
    propertiesOfBucket.check(properties as BucketInfo)
    const { ttlMs, name: _, ...others } = properties as Partial<BucketInfo>
    const ttl = typeof ttlMs === 'number' ? `${roundMs(ttlMs)}ms` : ttlMs
    const { bucket } = await this.#connection.http.putBucket(name, ttl === undefined ? others : { ...others, ttl })
    return infoOf(bucket as BucketJson)
  }

  deleteBucket(name: string): Promise<void> {
    return this.#connection.http.deleteBucket(name)
  }

  /** Closes all connections. Calls in progress fail with CLOSED. */
  async close(): Promise<void> {
    this.#connection.http.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

/**
 * Whether a write has no effect when it is applied again. This holds for `ifMatch` with etags,
 * because a replaced etag never returns. It does not hold for `ifNoneMatch`, because the first
 * write may have been deleted since.
 */
function isRepeatable({ ifMatch }: DeleteOptions): boolean {
  return ifMatch !== undefined && ifMatch !== '*'
}

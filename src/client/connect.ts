/**
 * The client of a cluster, `sunwise/client`. It has no dependencies.
 *
 * ```ts
 * import { connect } from 'sunwise/client'
 * await using client = connect({ endpoints: ['http://10.0.0.1:7070', 'http://10.0.0.2:7070'] })
 * await client.put('user:42', 'Ada')
 * ```
 *
 * Every promise settles by its deadline. Gets, puts and deletes are pipelined to a server that
 * holds the key. If a server fails, the request goes to another one when a retry is safe (see
 * http-sender.ts). Failures are SunwiseErrors with the codes of the servers. Their `outcome` is
 * reliable: `none` means that nothing was written.
 *
 * The client does not cache, replaces siblings only in `resolve`, and contacts only its endpoints.
 *
 * @module sunwise/client
 */
import { endpointsOfOpenClients } from './api/same-store.ts'
import '../os/require-node.ts'
import { parseDurationMs, roundMs } from '../base/duration.ts'
import { type Outcome, SunwiseError } from '../base/errors.ts'
import { OptionValidator } from '../base/option-validator.ts'
import { type Durability, Limits } from '../config.ts'
import type { QuorumLevel, Receipt } from '../model/requests.ts'
import { StoreBucket } from './api/bucket.ts'
import { runCompaction } from './api/compaction.ts'
import { bucketSegment } from './api/key-bytes.ts'
import { checkPutBucket, isTimeout, optionsOf } from './api/option-checks.ts'
import type {
  Bucket,
  BucketInfo,
  BucketOptions,
  BucketProperties,
  CallOptions,
  CompactOptions,
  CompactResult,
  InputOf,
  Store,
} from './api/store.ts'
import { type CallTrace, newTrace, tracePromise } from './api/tracing.ts'
import type { HttpCall } from './call.ts'
import type { Credentials } from './credentials.ts'
import { HttpClient, jsonBody } from './http-client.ts'
import { parseJson } from './http-response.ts'

export type { ErrorCode } from '../base/errors.ts'
export type { ReceiptNode } from '../model/requests.ts'
export type * from './api/store.ts'
export type { CallTrace, Durability, Outcome, QuorumLevel, Receipt }
export { SunwiseError }

/** Default maximum of connections per server. */
const connectionsMaxDefault = 32
/** Default maximum of attempts per request. With backoff, the deadline usually comes first. */
const attemptsMaxDefault = 16

/** The options of `connect`. @interface */
export type ConnectOptions = Credentials & {
  /**
   * Origins of servers of one cluster, such as `http://10.0.0.1:7070`. With more of them, the
   * client survives more failures.
   */
  readonly endpoints: readonly (string | URL)[]
  /**
   * Time limit of each call in milliseconds, including its wait behind other calls. Without it, a
   * call may wait for its turn, and then has 5,000.
   */
  readonly timeoutMs?: number | undefined
  /** Maximum connections per server. Default 32. */
  readonly connectionsMax?: number | undefined
  /** Maximum attempts per request within its deadline. Default 16. */
  readonly attemptsMax?: number | undefined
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
    insecure: true,
    timeoutMs: true,
    connectionsMax: true,
    attemptsMax: true,
  },
  { endpoint: 'endpoints', username: 'user', deadline: 'timeoutMs', timeout: 'timeoutMs' },
  'BAD_CONFIG',
  {},
  ['endpoints'],
)

/**
 * Returns a client for the cluster of the endpoints. Close it with `close()` or `await using`.
 *
 * @throws SunwiseError `BAD_CONFIG`
 */
export function connect(options: ConnectOptions): Client
/** The short form: `connect('http://127.0.0.1:7070')`, or with an array of endpoints. */
export function connect(
  endpoints: string | URL | readonly (string | URL)[],
  options?: Omit<ConnectOptions, 'endpoints'>,
): Client
export function connect(first: unknown, others?: object): Client {
  const isShort = typeof first === 'string' || first instanceof URL || Array.isArray(first)
  const options = (isShort ? { ...others, endpoints: [first].flat() } : first) as ConnectOptions
  optionsOfConnect.check(options)
  for (const name of ['connectionsMax', 'attemptsMax'] as const) {
    const value = options[name]
    if (value !== undefined && !(Number.isSafeInteger(value) && value >= 1)) {
      throw new SunwiseError('BAD_CONFIG', `${name} is ${value}; expected a positive integer`)
    }
  }
  const { timeoutMs } = options
  if (timeoutMs !== undefined && !isTimeout(timeoutMs)) {
    throw new SunwiseError('BAD_CONFIG', `timeoutMs is ${timeoutMs}; expected a number up to ${Limits.timeoutMsMax}`)
  }
  const { endpoints, connectionsMax = connectionsMaxDefault, attemptsMax = attemptsMaxDefault } = options
  const limits = { connectionsMax, attemptsMax, ...(timeoutMs && { timeoutMs }) }
  const client = new HttpStore(new HttpClient({ endpoint: endpoints, credentials: options, ...limits }))
  endpointsOfOpenClients.set(
    client,
    [endpoints].flat().map((each) => String(each).replace(/\/$/, '')),
  )
  return client
}

/** A bucket as the server describes it. */
type BucketJson = Omit<BucketInfo, 'ttlMs'> & {
  readonly ttl: string | null
  readonly etag?: string
  readonly keys?: number
  readonly bytes?: number
}

/** Leaves out the etag and the size, so that the result is that of the library, and `putBucket` takes its properties. */
function infoOf({ ttl, etag: _etag, keys: _keys, bytes: _bytes, ...others }: BucketJson): BucketInfo {
  return { ...others, ttlMs: ttl === null ? null : (parseDurationMs(ttl) ?? null) }
}

const pathOf = (bucket: string): string => `/v1/buckets/${bucketSegment(bucket)}`

/** A store behind HTTP. */
export interface Client extends Store {
  /** Epoch of the ring used to route keys. Undefined if none is known yet, or with a single endpoint. */
  readonly ringEpoch: number | undefined
}

class HttpStore extends StoreBucket implements Client {
  readonly #http: HttpClient

  constructor(http: HttpClient) {
    super(http.state, 'default')
    this.#http = http
  }

  get ringEpoch(): number | undefined {
    return this.#http.ringEpoch
  }

  bucket<Content = unknown, Input = InputOf<Content>>(
    name: string,
    options?: BucketOptions<Content, Input>,
  ): Bucket<Content, Input> {
    return new StoreBucket<Content, Input>(this.#http.state, name, options)
  }

  buckets(options: CallOptions = {}): Promise<readonly BucketInfo[]> {
    return tracePromise(newTrace('buckets'), async (trace) => {
      const body = await this.#send({ method: 'GET', path: '/v1/buckets', options }, trace)
      return (parseJson(body) as { readonly buckets: readonly BucketJson[] }).buckets.map(infoOf)
    })
  }

  putBucket<Content, Input>(
    name: string,
    properties: BucketProperties = {},
    options: BucketOptions<Content, Input> & CallOptions = {},
  ): Promise<Bucket<Content, Input>> {
    return tracePromise(newTrace('putBucket', name), async (trace) => {
      checkPutBucket(properties, options)
      const { schema, ...limits } = options
      const bucket = this.bucket(name, { schema })
      const { ttlMs, name: _, ...others } = properties as Partial<BucketInfo>
      const ttl = typeof ttlMs === 'number' ? `${roundMs(ttlMs)}ms` : ttlMs
      await this.#send({ method: 'PUT', path: pathOf(name), ...jsonBody({ ...others, ttl }), options: limits }, trace)
      return bucket
    })
  }

  deleteBucket(name: string, options: CallOptions = {}): Promise<void> {
    return tracePromise(newTrace('deleteBucket', name), async (trace) => {
      await this.#send({ method: 'DELETE', path: pathOf(name), options }, trace)
    })
  }

  compact(options: CompactOptions = {}): Promise<CompactResult> {
    return tracePromise(newTrace('compact', options?.bucket), () =>
      runCompaction((call) => {
        this.#http.state.queues.checkOpen()
        return this.#http.compaction(call)
      }, options),
    )
  }

  /** Sends a request about buckets, and returns the body of its response. */
  async #send(call: Omit<HttpCall, 'isRead' | 'accepted'>, trace: CallTrace): Promise<Buffer> {
    optionsOf.admin.check(call.options)
    const isRead = call.method === 'GET'
    const { sender, state } = this.#http
    const send = () => sender.call({ ...call, isRead, accepted: [200, 201, 204] }, trace)
    state.queues.checkOpen()
    return (await (isRead ? send() : state.queues.keepOpen(send))).body
  }

  /** Closes all connections once the writes have ended. Reads that are still in progress fail with CLOSED. */
  close(): Promise<void> {
    endpointsOfOpenClients.delete(this)
    return tracePromise(newTrace('close'), () => this.#http[Symbol.asyncDispose]())
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

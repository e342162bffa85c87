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
 * The client does not cache, merges siblings only in `merge`, and contacts only its endpoints.
 */
import '../os/require-node.ts'
import { StoreBucket } from '../api/bucket.ts'
import { isTimeout, propertiesOfBucket } from '../api/option-checks.ts'
import type { Bucket, BucketInfo, BucketOptions, BucketProperties, InputOf, Store } from '../api/store.ts'
import { parseDurationMs, roundMs } from '../base/duration.ts'
import { type Outcome, SunwiseError } from '../base/errors.ts'
import { OptionValidator } from '../base/option-validator.ts'
import { type Durability, Limits } from '../config.ts'
import type { QuorumLevel, Receipt } from '../replication/requests.ts'
import type { Credentials } from './credentials.ts'
import { HttpClient } from './http-client.ts'

export type * from '../api/store.ts'
export type { Durability, Outcome, QuorumLevel, Receipt }
export { SunwiseError }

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
  /**
   * Time limit of each call in milliseconds, including its wait behind other calls. Without it, a call may
   * wait for its turn, and then has 5,000.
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
    timeoutMs: true,
    connectionsMax: true,
    attemptsMax: true,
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
  const { endpoints, connectionsMax = CONNECTIONS_MAX, attemptsMax = ATTEMPTS_MAX } = options
  const limits = { connectionsMax, attemptsMax, ...(timeoutMs && { timeoutMs }) }
  return new HttpStore(new HttpClient({ endpoint: endpoints, credentials: options, ...limits }))
}

/** A bucket as the server describes it. */
type BucketJson = Omit<BucketInfo, 'ttlMs'> & { readonly ttl: string | null }

function infoOf({ ttl, ...others }: BucketJson): BucketInfo {
  return { ...others, ttlMs: ttl === null ? null : (parseDurationMs(ttl) ?? null) }
}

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

  async buckets(): Promise<readonly BucketInfo[]> {
    const { buckets } = (await this.#http.buckets()) as { readonly buckets: readonly BucketJson[] }
    return buckets.map(infoOf)
  }

  async putBucket<Content, Input>(
    name: string,
    properties: BucketProperties = {},
    options?: BucketOptions<Content, Input>,
  ): Promise<Bucket<Content, Input>> {
    const bucket = this.bucket(name, options)
    propertiesOfBucket.check(properties as BucketInfo)
    const { ttlMs, name: _, ...others } = properties as Partial<BucketInfo>
    const ttl = typeof ttlMs === 'number' ? `${roundMs(ttlMs)}ms` : ttlMs
    await this.#http.putBucket(name, ttl === undefined ? others : { ...others, ttl })
    return bucket
  }

  deleteBucket(name: string): Promise<void> {
    return this.#http.deleteBucket(name)
  }

  /** Closes all connections. Calls in progress fail with CLOSED. */
  async close(): Promise<void> {
    this.#http.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}

/**
 * The HTTP API as methods. Each one sends a request to one server, or to one of several (see
 * http-sender.ts). Requests about keys are in http-transport.ts. It has no dependencies.
 *
 * - Every promise settles by its deadline, which covers all attempts, or when its signal aborts.
 * - A request is retried if that is safe: see http-sender.ts.
 * - Failures are SunwiseErrors, with the code and outcome of the server's problem document if there
 *   is one.
 *
 * The client does not merge siblings, cache, batch on its own, or follow redirects.
 */
import { StoreBucket, type StoreState } from '../api/bucket.ts'
import { bucketSegment, keyTarget } from '../api/key-bytes.ts'
import type { Bucket } from '../api/store.ts'
import { Updates } from '../api/updates.ts'
import type { ClusterChangeName, ClusterSubject } from '../cluster/admin-requests.ts'
import { Limits } from '../config.ts'
import type { Credentials, Environment } from './credentials.ts'
import type { Tunnel } from './http-connection.ts'
import { type Json, parseJson } from './http-response.ts'
import { type HttpCallOptions, HttpSender } from './http-sender.ts'
import { HttpTransport } from './http-transport.ts'

/** Default maximum of connections. */
const CONNECTIONS_MAX = 64
/** Default maximum of attempts per request. */
const ATTEMPTS_MAX = 5
/** Default maximum of requests in progress. */
const PENDING_MAX = 16_384

export type HttpClientOptions = {
  /** Origin of a server, such as `http://127.0.0.1:7070`, or of several servers of one cluster. */
  readonly endpoint: string | URL | readonly (string | URL)[]
  /** Carries the requests instead of the network. `endpoint` then gives only their Host. */
  readonly tunnel?: Tunnel
  /** The bucket of all keys. Default `default`. */
  readonly bucket?: string
  /** Default time limit of a request, in milliseconds. */
  readonly timeoutMs?: number
  /**
   * Maximum concurrent requests per server. Others wait for a free connection, and their deadline
   * keeps running.
   */
  readonly connectionsMax?: number
  /** Maximum attempts per request within its deadline. */
  readonly attemptsMax?: number
  /** Maximum requests in progress. Further ones fail with `OVERLOADED`. */
  readonly pendingMax?: number
  readonly credentials?: Credentials
  /** The source of credentials that were not given. Default: that of the process. */
  readonly environment?: Environment
}

const isList = (value: unknown): value is readonly (string | URL)[] => Array.isArray(value)

/**
 * A client for one server, or for several of one cluster. Close it with `close()` or `await using`.
 */
export class HttpClient {
  /** The state for buckets that use the connections of this client. */
  readonly state: StoreState
  readonly #bucket: string
  readonly #timeoutMs: number
  readonly #sender: HttpSender

  /** @throws SunwiseError `BAD_CONFIG` if an endpoint is not an http or https URL */
  constructor(options: HttpClientOptions) {
    this.#bucket = options.bucket ?? 'default'
    this.#timeoutMs = options.timeoutMs ?? Limits.timeoutMsDefault
    const transportOf = (name: string) => this.transport(name)
    this.state = { transportOf, timeoutMs: this.#timeoutMs, updates: new Updates(), limit: undefined }
    this.#sender = new HttpSender({
      endpoints: isList(options.endpoint) ? options.endpoint : [options.endpoint],
      tunnel: options.tunnel,
      timeoutMs: this.#timeoutMs,
      connectionsMax: options.connectionsMax ?? CONNECTIONS_MAX,
      attemptsMax: options.attemptsMax ?? ATTEMPTS_MAX,
      pendingMax: options.pendingMax ?? PENDING_MAX,
      credentials: options.credentials,
      environment: options.environment,
    })
  }

  /** Returns a bucket. The default is that of the options. */
  bucket(name = this.#bucket): Bucket {
    return new StoreBucket(this.state, name)
  }

  /** Returns the requests of a bucket, for callers that need more of a response than an entry. */
  transport(bucket = this.#bucket): HttpTransport {
    return new HttpTransport(this.#sender, bucket)
  }

  /** Returns the server's description of all buckets, or of the bucket `name`. */
  async buckets(name?: string, options: HttpCallOptions = {}): Promise<unknown> {
    const path = name === undefined ? '/v1/buckets' : `/v1/buckets/${bucketSegment(name)}`
    return parseJson((await this.#sender.call({ method: 'GET', path, isRead: true, accepted: [200], options })).body)
  }

  /**
   * Creates the bucket `name` or changes its properties. Returns whether it is new, and the
   * server's description.
   */
  async putBucket(
    name: string,
    properties: Json,
    options: HttpCallOptions = {},
  ): Promise<{ readonly isNew: boolean; readonly bucket: unknown }> {
    const response = await this.#sender.call({
      method: 'PUT',
      path: `/v1/buckets/${bucketSegment(name)}`,
      headers: { 'content-type': 'application/json' },
      body: Buffer.from(JSON.stringify(properties)),
      isRead: false,
      accepted: [200, 201],
      options,
    })
    return { isNew: response.status === 201, bucket: parseJson(response.body) }
  }

  /** Deletes the bucket `name` with all its keys. */
  async deleteBucket(name: string, options: HttpCallOptions = {}): Promise<void> {
    const path = `/v1/buckets/${bucketSegment(name)}`
    await this.#sender.call({ method: 'DELETE', path, isRead: false, accepted: [200, 204], options })
  }

  /** Calls a route of users or tokens. `route` is the path below `/v1/`. */
  async users(
    method: 'GET' | 'PUT' | 'POST' | 'DELETE',
    route: string,
    fields?: Json,
  ): Promise<{ readonly isNew: boolean; readonly document: Json }> {
    const body = fields && {
      headers: { 'content-type': 'application/json' },
      body: Buffer.from(JSON.stringify(fields)),
    }
    const call = { method, path: `/v1/${route}`, ...body, isRead: method === 'GET', accepted: [200, 201], options: {} }
    const response = await this.#sender.call(call)
    return { isNew: response.status === 201, document: parseJson(response.body) as Json }
  }

  /** Returns one of the server's documents about the cluster. */
  async cluster(about: ClusterSubject | 'status', options: HttpCallOptions = {}): Promise<unknown> {
    const path = `/v1/${about}`
    return parseJson((await this.#sender.call({ method: 'GET', path, isRead: true, accepted: [200], options })).body)
  }

  /** Returns where a key is stored, which nodes its requests need, and what each replica has. */
  async explain(key: string | Uint8Array, options: HttpCallOptions = {}): Promise<unknown> {
    const path = `/v1/explain/${bucketSegment(this.#bucket)}/${keyTarget(key)}`
    return parseJson((await this.#sender.call({ method: 'GET', path, isRead: true, accepted: [200], options })).body)
  }

  /**
   * Changes the cluster with `POST /v1/cluster/...`. Resolves when the nodes have agreed on the
   * change. Data moves afterwards. With mode `preview`, only returns the effects of the change.
   */
  async changeCluster(change: ClusterChangeName, body: Json = {}, options: HttpCallOptions = {}): Promise<unknown> {
    const response = await this.#sender.call({
      method: 'POST',
      path: `/v1/cluster/${change}`,
      headers: { 'content-type': 'application/json' },
      body: Buffer.from(JSON.stringify(body)),
      isRead: body['mode'] === 'preview',
      accepted: [200],
      options,
    })
    return parseJson(response.body)
  }

  /** Starts a comparison of all replicas. Resolves when it has started. */
  async repair(options: HttpCallOptions = {}): Promise<unknown> {
    const response = await this.#sender.call({
      method: 'POST',
      path: '/v1/repair',
      isRead: false,
      isRepeatable: true,
      accepted: [200],
      options,
    })
    return parseJson(response.body)
  }

  /** Returns the size of the largest value that the server accepts. */
  async valueBytesMax(): Promise<number> {
    const call = { method: 'GET', path: '/v1/limits', isRead: true, accepted: [200], options: {} } as const
    return Number((parseJson((await this.#sender.call(call)).body) as Json)['valueBytesMax'])
  }

  /** Returns the server's version document. */
  async version(options: HttpCallOptions = {}): Promise<unknown> {
    return parseJson(
      (await this.#sender.call({ method: 'GET', path: '/version', isRead: true, accepted: [200], options })).body,
    )
  }

  /** Epoch of the ring by which requests are routed, or undefined if none is known. */
  get ringEpoch(): number | undefined {
    return this.#sender.ringEpoch
  }

  /** Closes all connections. Requests in progress fail with `CLOSED`. */
  close(): void {
    this.#sender.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }
}

/**
 * The HTTP API as methods. Each one sends a request to one server, or to one of several (see
 * http-sender.ts). It has no dependencies.
 *
 * - Every promise settles by its deadline, which covers all attempts, or when its signal aborts.
 * - A request is retried only if it is a read or certainly changed nothing: there was no
 *   connection, or the server returned `outcome: none` and retryable. A write whose response was lost
 *   fails with outcome `unknown`, unless the caller says that its precondition makes it repeatable.
 * - Failures are SunwiseErrors, with the code and outcome of the server's problem document if there
 *   is one.
 *
 * The client does not merge siblings, cache, batch on its own, or follow redirects.
 */
import type { OutgoingHttpHeaders } from 'node:http'
import type { SessionCarrier } from '../api/session-carrier.ts'
import { plainBytes } from '../base/bytes.ts'
import { SunwiseError } from '../base/errors.ts'
import { plainETag } from '../base/etag.ts'
import { roundMs } from '../base/round-ms.ts'
import { quote } from '../base/suggestion.ts'
import { bytesOfKey as bytesOfAnyKey } from '../base/to-bytes.ts'
import { bucketNameRule, isBucketName } from '../cluster/names.ts'
import { type Durability, Limits } from '../config.ts'
import type { QuorumLevel, Receipt } from '../replication/requests.ts'
import type { ClusterChangeName } from '../server/http/cluster-change.ts'
import type { ClusterSubject } from '../server/http/cluster-routes.ts'
import type { Credentials, Environment } from './credentials.ts'
import {
  bytesIn,
  type ClientEntry,
  type ClientReceipt,
  entryIn,
  errorOfProblem,
  errorOfResponse,
  errorOfStatus,
  type HttpResponse,
  headerOf,
  isObject,
  type Json,
  parseJson,
  receiptOf,
  stringIn,
  valuesIn,
} from './http-response.ts'
import { type Call, type CallOptions, HttpSender } from './http-sender.ts'
import { bytesOfKey, keyMember, keySegment, valueMember } from './key-bytes.ts'

/** Default maximum of connections. */
const CONNECTIONS_MAX = 64
/** Default maximum of attempts per request. */
const ATTEMPTS_MAX = 5
/** Default maximum of requests in progress. */
const PENDING_MAX = 16_384
/** Pages with fewer bytes of values grow, and pages with more shrink. */
const PAGE_BYTES = { least: 2 * 1024 * 1024, most: 16 * 1024 * 1024 } as const

export type HttpClientOptions = {
  /** Origin of a server, such as `http://127.0.0.1:7070`, or of several servers of one cluster. */
  readonly endpoint: string | URL | readonly (string | URL)[]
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
  /** Whether slow reads are also sent to a second server. Default true. */
  readonly hedges?: boolean
  readonly credentials?: Credentials
  /** The source of credentials that were not given. Default: that of the process. */
  readonly environment?: Environment
}

export type GetOptions = CallOptions & {
  readonly r?: QuorumLevel
  /**
   * Fetches only the winner, which is the same on every replica. By default, all siblings are
   * fetched.
   */
  readonly siblings?: 'winner'
}

/** Options for all operations of a batch. */
export type BatchCallOptions = CallOptions & {
  readonly r?: QuorumLevel
  readonly w?: QuorumLevel
  readonly durability?: Durability
  /** Whether other nodes may accept writes for unreachable replicas. */
  readonly sloppy?: boolean
}

export type WriteCallOptions = CallOptions & {
  readonly r?: QuorumLevel
  readonly w?: QuorumLevel
  readonly durability?: Durability
  /** The context of an earlier response. Opaque. */
  readonly context?: string | undefined
  /** Etags without quotes, or `*`. */
  readonly ifMatch?: readonly string[] | '*'
  readonly ifNoneMatch?: '*'
  /** If false, nothing is written unless enough replicas of the key can be reached. */
  readonly sloppy?: boolean
  /**
   * Retries the write even if it may have been applied. Its precondition must keep a second
   * application from replacing anything.
   */
  readonly isRepeatable?: boolean
}

export type PutOptions = WriteCallOptions & {
  /** Milliseconds. Infinity means no expiry, even if the bucket has a time to live. */
  readonly ttlMs?: number
  /** When the value expires, in milliseconds since 1970. An alternative to `ttlMs`. */
  readonly expiresAtMs?: number
  readonly contentType?: string
}

type BatchCondition = {
  readonly context?: string | undefined
  readonly ifMatch?: readonly string[] | '*' | undefined
  readonly ifNoneMatch?: '*' | undefined
}

export type ClientBatchOperation =
  | { readonly op: 'get'; readonly key: string | Uint8Array }
  | ({
      readonly op: 'put'
      readonly key: string | Uint8Array
      readonly value: Uint8Array
      readonly ttlMs?: number | undefined
      readonly contentType?: string | undefined
    } & BatchCondition)
  | ({ readonly op: 'delete'; readonly key: string | Uint8Array } & BatchCondition)

/** The result of one operation: an entry (without values for writes) or an error. */
export type ClientBatchResult =
  | { readonly status: number; readonly entry: ClientEntry; readonly error?: undefined }
  | { readonly status: number; readonly error: SunwiseError; readonly entry?: undefined }

export type ListCallOptions = CallOptions & {
  /** Replicas per partition that must respond. */
  readonly r?: QuorumLevel
  readonly prefix?: string | Uint8Array
  readonly values?: boolean
  /** Maximum number of keys. Undefined returns all. */
  readonly limit?: number
  /** Keys per request. */
  readonly pageLimit?: number
}

export type ListedEntry = {
  readonly key: Uint8Array
  /** Undefined unless values were requested. */
  readonly entry: ClientEntry | undefined
}

export type ClientPage = { readonly keys: readonly ListedEntry[]; readonly cursor: string | undefined }

function writeHeaders(options: WriteCallOptions): OutgoingHttpHeaders {
  const headers: OutgoingHttpHeaders = {}
  if (options.context !== undefined) headers['sunwise-context'] = options.context
  if (options.ifNoneMatch !== undefined) headers['if-none-match'] = '*'
  if (options.ifMatch !== undefined) {
    headers['if-match'] =
      options.ifMatch === '*' ? '*' : options.ifMatch.map((etag) => `"${plainETag(String(etag))}"`).join(', ')
  }
  return headers
}

/**
 * Formats a duration for a request. Passes on anything that is not a number, for the server to
 * refuse.
 */
const durationOf = (durationMs: number | undefined) =>
  typeof durationMs === 'number' ? `${roundMs(durationMs)}ms` : durationMs
const isList = (value: unknown): value is readonly (string | URL)[] => Array.isArray(value)
/** Formats a time to live. Infinity is `none`. */
const ttlOf = (ttlMs: number | undefined) => (ttlMs === Number.POSITIVE_INFINITY ? 'none' : durationOf(ttlMs))
const choiceOf = (choice: boolean | undefined): 0 | 1 | undefined => (choice === undefined ? undefined : choice ? 1 : 0)

/**
 * Returns a bucket name as a segment of a path. The server cannot do this check, because a proxy
 * may turn `a/../b` into the name of another bucket.
 * @throws SunwiseError `BAD_BUCKET`
 */
function bucketSegment(name: string): string {
  if (typeof name === 'string' && isBucketName(name)) return name
  throw new SunwiseError('BAD_BUCKET', `The bucket name ${quote(String(name))} is not ${bucketNameRule}`)
}

type QueryValues = Readonly<Record<string, string | number | undefined>>

function queryOf(parameters: QueryValues): string {
  const parts = Object.entries(parameters)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`)
  return parts.length === 0 ? '' : `?${parts.join('&')}`
}

/**
 * A client for one server, or for several of one cluster. Close it with `close()` or `await using`.
 */
export class HttpClient {
  readonly #options: HttpClientOptions
  readonly #bucket: string
  readonly #timeoutMs: number
  readonly #sender: HttpSender
  /** Undefined if the requests do not belong to a session. */
  readonly #session: SessionCarrier | undefined

  /**
   * `within` shares the connections of another client and adds a session.
   * @throws SunwiseError `BAD_CONFIG` if an endpoint is not an http or https URL
   */
  constructor(
    options: HttpClientOptions,
    within?: { readonly sender: HttpSender; readonly session: SessionCarrier | undefined },
  ) {
    this.#options = options
    this.#bucket = options.bucket ?? 'default'
    this.#timeoutMs = options.timeoutMs ?? Limits.timeoutMsDefault
    this.#session = within?.session
    if (within !== undefined) {
      this.#sender = within.sender
      return
    }
    this.#sender = new HttpSender({
      endpoints: isList(options.endpoint) ? options.endpoint : [options.endpoint],
      timeoutMs: this.#timeoutMs,
      connectionsMax: options.connectionsMax ?? CONNECTIONS_MAX,
      attemptsMax: options.attemptsMax ?? ATTEMPTS_MAX,
      pendingMax: options.pendingMax ?? PENDING_MAX,
      hedges: options.hedges ?? true,
      credentials: options.credentials,
      environment: options.environment,
    })
  }

  /**
   * Returns a client for another bucket, optionally in a session, that uses the same connections.
   */
  view(bucket: string, session?: SessionCarrier): HttpClient {
    return new HttpClient({ ...this.#options, bucket }, { sender: this.#sender, session })
  }

  /** Sends a request about keys, within the session if there is one. */
  #call(call: Call): Promise<HttpResponse> {
    if (this.#session === undefined) return this.#sender.call(call)
    const { timeoutMs = this.#timeoutMs, signal } = call.options
    return this.#session.run(
      { timeoutMs, signal },
      (session, leftMs) => {
        const headers = { ...call.headers, 'sunwise-session': session }
        return this.#sender.call({ ...call, headers, options: { ...call.options, timeoutMs: leftMs } })
      },
      (response) => headerOf(response, 'sunwise-session'),
    )
  }

  /** Returns the entry of `key`. It has no values if the key does not exist. */
  async get(key: string | Uint8Array, options: GetOptions = {}): Promise<ClientEntry> {
    const timeout = durationOf(options.timeoutMs ?? this.#timeoutMs)
    const response = await this.#call({
      method: 'GET',
      path: this.#keyTarget('kv', key, { siblings: options.siblings, r: options.r, timeout, receipt: 1 }),
      isRead: true,
      isPipelined: true,
      key: bytesOfKey(key),
      latencyClass: 'get',
      accepted: [200, 300, 404],
      options,
    })
    if (response.status === 404) {
      const error = errorOfResponse(response, true)
      if (error.code !== 'NOT_FOUND') throw error
      return { ...this.#receiptOf(response, 0), siblings: 0, values: [] }
    }
    const receipt = this.#receiptOf(response, 1)
    if (response.status === 200) {
      const contentType = headerOf(response, 'content-type') ?? 'application/octet-stream'
      return {
        ...receipt,
        values: [{ value: plainBytes(response.body), contentType, expiresAtMs: receipt.expiresAtMs }],
      }
    }
    const content = parseJson(response.body)
    const values = valuesIn(isObject(content) ? (content['values'] ?? content['siblings']) : content)
    if (values === undefined) throw new SunwiseError('INTERNAL', 'The server returned an unreadable list of siblings')
    return { ...receipt, siblings: values.length, expiresAtMs: values[0]?.expiresAtMs, values }
  }

  async put(key: string | Uint8Array, value: Uint8Array, options: PutOptions = {}): Promise<ClientReceipt> {
    const { r, w, durability, ttlMs: ttl } = options
    const timeout = durationOf(options.timeoutMs ?? this.#timeoutMs)
    const response = await this.#call({
      method: 'PUT',
      path: this.#keyTarget('kv', key, {
        r,
        w,
        durability,
        ttl: ttlOf(ttl),
        expiresAtMs: options.expiresAtMs,
        timeout,
        sloppy: choiceOf(options.sloppy),
        receipt: 1,
      }),
      headers: { ...writeHeaders(options), 'content-type': options.contentType ?? 'application/octet-stream' },
      body: value,
      isRead: false,
      isRepeatable: options.isRepeatable,
      isPipelined: true,
      key: bytesOfKey(key),
      accepted: [200, 201, 204],
      options,
    })
    return this.#receiptOf(response, 1)
  }

  /** Deletes `key`. Succeeds if it does not exist. */
  async delete(key: string | Uint8Array, options: WriteCallOptions = {}): Promise<ClientReceipt> {
    const { r, w, durability } = options
    const timeout = durationOf(options.timeoutMs ?? this.#timeoutMs)
    const response = await this.#call({
      method: 'DELETE',
      path: this.#keyTarget('kv', key, { r, w, durability, timeout, sloppy: choiceOf(options.sloppy), receipt: 1 }),
      headers: writeHeaders(options),
      isRead: false,
      isRepeatable: options.isRepeatable,
      isPipelined: true,
      key: bytesOfKey(key),
      accepted: [200, 204],
      options,
    })
    return this.#receiptOf(response, 0)
  }

  /**
   * Runs several operations in one request. The batch is not atomic. Results are in request order.
   * Rejects only if the whole request failed. A batch of reads can be retried like a read. The
   * request goes to a server that holds the first key.
   */
  async batch(
    operations: readonly ClientBatchOperation[],
    options: BatchCallOptions = {},
  ): Promise<ClientBatchResult[]> {
    const isRead = operations.every((operation) => operation.op === 'get')
    const rows = operations.map((operation) => ({
      op: operation.op,
      ...keyMember(bytesOfAnyKey(operation.key)),
      ...(operation.op === 'put' ? valueMember(operation.value) : {}),
      ...(operation.op === 'put' ? { ttl: ttlOf(operation.ttlMs), contentType: operation.contentType } : {}),
      ...(operation.op === 'get'
        ? {}
        : { context: operation.context, ifMatch: operation.ifMatch, ifNoneMatch: operation.ifNoneMatch }),
    }))
    const [first] = operations
    const { r, w, durability } = options
    const query = queryOf({
      timeout: durationOf(options.timeoutMs ?? this.#timeoutMs),
      r,
      w,
      durability,
      sloppy: choiceOf(options.sloppy),
      receipt: 1,
    })
    const response = await this.#call({
      method: 'POST',
      path: `/v1/batch/${bucketSegment(this.#bucket)}${query}`,
      headers: { 'content-type': 'application/json', accept: 'application/json' },
      body: Buffer.from(JSON.stringify(rows)),
      isRead,
      ...(first === undefined ? {} : { key: bytesOfAnyKey(first.key) }),
      latencyClass: 'batch',
      accepted: [200],
      options,
    })
    const content = parseJson(response.body)
    const results = isObject(content) ? content['results'] : content
    if (!Array.isArray(results) || results.length !== operations.length) {
      throw new SunwiseError('INTERNAL', 'The server returned an unreadable batch', {
        outcome: isRead ? 'none' : 'unknown',
      })
    }
    return results.map((row: unknown, index): ClientBatchResult => {
      const result = isObject(row) ? row : {}
      const status = typeof result['status'] === 'number' ? result['status'] : 500
      const problem = result['problem']
      if (isObject(problem) && problem['code'] !== 'NOT_FOUND') {
        return { status, error: errorOfProblem(problem, status, operations[index]!.op === 'get') }
      }
      if (status >= 400 && status !== 404) {
        return { status, error: errorOfStatus(status, `HTTP status ${status}`, operations[index]!.op === 'get') }
      }
      const entry = entryIn(result, operations[index]!.op === 'put' ? 1 : undefined)
      this.#noteEpoch(entry.receipt)
      return { status, entry }
    })
  }

  /** Returns one page of keys, in the server's order. */
  async listPage(options: ListCallOptions & { readonly cursor?: string | undefined } = {}): Promise<ClientPage> {
    const prefix = options.prefix === undefined ? undefined : Buffer.from(bytesOfAnyKey(options.prefix))
    const query = queryOf({
      // With percent-encoding, the longest prefix and its cursor would exceed a proxy's 8 KiB.
      prefix64: prefix?.toString('base64url') || undefined,
      r: options.r,
      limit: options.limit,
      values: options.values === true ? 1 : undefined,
      cursor: options.cursor,
      timeout: durationOf(options.timeoutMs ?? this.#timeoutMs),
    })
    const path = `/v1/kv/${bucketSegment(this.#bucket)}${query}`
    const headers = { accept: 'application/json' }
    const response = await this.#sender.call({ method: 'GET', path, headers, isRead: true, accepted: [200], options })
    const content = parseJson(response.body)
    const rows = isObject(content) ? content['keys'] : undefined
    if (!isObject(content) || !Array.isArray(rows)) {
      throw new SunwiseError('INTERNAL', 'The server returned an unreadable list', { outcome: 'none' })
    }
    const keys = rows.map((row: unknown): ListedEntry => {
      const key =
        typeof row === 'string' ? new TextEncoder().encode(row) : isObject(row) ? bytesIn(row, 'key') : undefined
      if (key === undefined) throw new SunwiseError('INTERNAL', 'The server listed an unreadable key')
      return { key, entry: options.values === true && isObject(row) ? entryIn(row) : undefined }
    })
    return { keys, cursor: stringIn(content, 'cursor') }
  }

  /**
   * Yields keys page by page. The time limit applies to each page. With values, the page size
   * adapts to the size of the values, to bound the memory.
   */
  async *list(options: ListCallOptions = {}): AsyncGenerator<ListedEntry, void, undefined> {
    let remaining = options.limit ?? Number.POSITIVE_INFINITY
    const pageLimitMax = options.pageLimit ?? Limits.listLimitDefault
    let pageLimit = options.values === true ? Math.min(16, pageLimitMax) : pageLimitMax
    let cursor: string | undefined
    while (remaining > 0) {
      let page: ClientPage
      try {
        page = await this.listPage({ ...options, limit: Math.min(pageLimit, remaining), cursor })
      } catch (error) {
        if (!(error instanceof SunwiseError) || error.code !== 'RESPONSE_LIMIT' || pageLimit === 1) throw error
        pageLimit = Math.max(1, pageLimit >> 2)
        continue
      }
      let bytes = 0
      for (const listed of page.keys) {
        for (const { value } of listed.entry?.values ?? []) bytes += value.length
        yield listed
      }
      remaining -= page.keys.length
      cursor = page.cursor
      if (cursor === undefined) return
      if (bytes < PAGE_BYTES.least) pageLimit = Math.min(pageLimitMax, pageLimit * 2)
      else if (bytes > PAGE_BYTES.most) pageLimit = Math.max(1, pageLimit >> 1)
    }
  }

  /** Returns the server's description of all buckets, or of the bucket `name`. */
  async buckets(name?: string, options: CallOptions = {}): Promise<unknown> {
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
    options: CallOptions = {},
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
  async deleteBucket(name: string, options: CallOptions = {}): Promise<void> {
    const path = `/v1/buckets/${bucketSegment(name)}`
    await this.#sender.call({ method: 'DELETE', path, isRead: false, accepted: [200, 204], options })
  }

  /** Returns one of the server's documents about the cluster. */
  async cluster(about: ClusterSubject, options: CallOptions = {}): Promise<unknown> {
    const path = about === 'plan' ? '/v1/cluster/plan' : `/v1/${about}`
    return parseJson((await this.#sender.call({ method: 'GET', path, isRead: true, accepted: [200], options })).body)
  }

  /** Returns where a key is stored, which nodes its requests need, and what each replica has. */
  async explain(key: string | Uint8Array, options: CallOptions = {}): Promise<unknown> {
    const path = this.#keyTarget('explain', key, {})
    return parseJson((await this.#sender.call({ method: 'GET', path, isRead: true, accepted: [200], options })).body)
  }

  /**
   * Changes the cluster with `POST /v1/cluster/...`. Resolves when the nodes have agreed on the
   * change. Data moves afterwards. With mode `preview`, only returns the effects of the change.
   */
  async changeCluster(change: ClusterChangeName, body: Json = {}, options: CallOptions = {}): Promise<unknown> {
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
  async repair(options: CallOptions = {}): Promise<unknown> {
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

  /** Returns the server's version document. */
  async version(options: CallOptions = {}): Promise<unknown> {
    return parseJson(
      (await this.#sender.call({ method: 'GET', path: '/version', isRead: true, accepted: [200], options })).body,
    )
  }

  /** Epoch of the ring by which requests are routed, or undefined if none is known. */
  get ringEpoch(): number | undefined {
    return this.#sender.ringEpoch
  }

  /** Closes all connections, including those of views. Requests in progress fail with `CLOSED`. */
  close(): void {
    this.#sender.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }

  #receiptOf(response: HttpResponse, siblingsDefault: number): ClientReceipt {
    const parsed = receiptOf(response, siblingsDefault)
    this.#noteEpoch(parsed.receipt)
    return parsed
  }

  /** The default receipt, which claims nothing, has epoch 0. */
  #noteEpoch({ epoch }: Receipt): void {
    if (epoch > 0) this.#sender.noteEpoch(epoch)
  }

  /** Returns the path and query of a request about one key. */
  #keyTarget(route: 'kv' | 'explain', key: string | Uint8Array, parameters: QueryValues): string {
    const { segment, key64 } = keySegment(bytesOfKey(key))
    return `/v1/${route}/${bucketSegment(this.#bucket)}/${segment}${queryOf({ key64, ...parameters })}`
  }
}

/** Sends the requests of a bucket to the HTTP API, each as one call of the sender. */

import { SunwiseError } from '../base/errors.ts'
import { plainETag } from '../base/etag.ts'
import { pooledCopyOf } from '../base/memory/byte-pool.ts'
import { decodeIncrement } from '../model/versions/counter.ts'
import { writeKinds } from '../model/write-kinds.ts'
import type { RequestLimits } from './api/back-pressure/time-limit.ts'
import { bucketSegment, keyTarget, keyToBytes } from './api/key-bytes.ts'
import type { BatchOptions, GetOptions, Key } from './api/store.ts'
import { keyToOwnBytes } from './api/to-bytes.ts'
import type { CallTrace } from './api/tracing.ts'
import type {
  Committed,
  OperationOrCheck,
  OperationResult,
  Page,
  PageRequest,
  Presence,
  StoreOperation,
  StreamEvent,
  TransactionRequest,
  Transport,
  WatchRequest,
  WriteKind,
  WriteRequest,
} from './api/transport.ts'
import { isReadOnly, unchanged } from './api/transport.ts'
import { BatchRun, committedIn, rowOf } from './batch-run.ts'
import type { CallHeaders, HttpCall } from './call.ts'
import { eventsIn } from './event-stream.ts'
import { bytesIn, entryIn, isObject, parseJson, stringIn } from './http-response.ts'
import type { HttpSender } from './http-sender.ts'
import { epochOf, foundIn, KeyResponse, writtenIn } from './key-response.ts'
import { NumberedWrite } from './numbered-write.ts'
import { queryOf } from './option-formats.ts'
import type { HttpResponse } from './response-parser.ts'

const written = [200, 201, 202, 204] as const
const accepted = {
  get: [200, 204, 300, 404],
  write: written,
  writeIfPresent: [...written, 404],
  json: [200],
} as const
const noHeaders: CallHeaders = Object.freeze({})
const bytesHeaders: CallHeaders = Object.freeze({ 'content-type': 'application/octet-stream' })
const jsonHeaders: CallHeaders = Object.freeze({ 'content-type': 'application/json', accept: 'application/json' })

export class HttpTransport implements Transport {
  readonly #sender: HttpSender
  readonly #name: string
  readonly #trace: CallTrace | undefined
  /** The path of all keys. Undefined until the name of the bucket has been checked. */
  #keysPath: string | undefined

  constructor(sender: HttpSender, name: string, trace?: CallTrace) {
    this.#sender = sender
    this.#name = name
    this.#trace = trace
  }

  /** With `siblings: 'winner'`, fetches only the winner, which is the same on every replica. */
  get<Result>(
    key: Key,
    request: GetOptions & { readonly siblings?: 'winner' | undefined },
    resultOf: (found: KeyResponse, key: Key) => Result,
  ): Promise<Result> {
    const query = queryOf('get', request)
    return this.#read(key, query, request).then((response) => resultOf(foundIn(this.#withEpochRecorded(response)), key))
  }

  /** Does not use HEAD, whose errors have no problem document. */
  async has(key: Key, request: GetOptions): Promise<Presence> {
    const response = this.#withEpochRecorded(await this.#read(key, `${queryOf('get', request)}&values=0`, request))
    const found = response.status === 204 ? new KeyResponse(response, 1) : foundIn(response)
    return { hasValue: found.siblings > 0, etag: found.etag, receipt: found.receipt }
  }

  #read(key: Key, query: string, request: GetOptions): Promise<HttpResponse> {
    return this.#call({
      method: 'GET',
      path: this.#pathOf(key, query),
      headers: headersOf(request, noHeaders),
      isRead: true,
      isPipelined: true,
      group: this.#groupOf(request.r),
      // The bytes are only needed to choose a server.
      key: this.#sender.hasSeveralServers ? keyToBytes(key) : undefined,
      latencyClass: 'get',
      accepted: accepted.get,
      sendsTimeout: true,
      options: request,
    })
  }

  write<Result>(
    op: WriteKind,
    key: Key,
    value: Uint8Array | undefined,
    request: WriteRequest,
    resultOf: (response: KeyResponse) => Result,
  ): Promise<Result> {
    const bytes = keyToOwnBytes(key)
    const { method, needsValue } = writeKinds[op]
    // The body is sent later, and perhaps several times. By then the application may have reused its buffer.
    const body = op === 'increment' ? undefined : value && pooledCopyOf(value)
    const query = queryOf(op, request)
    const path = this.#pathOf(key, op === 'increment' ? query + queryOfIncrement(value!) : query)
    const headers = headersOf(request, body === undefined ? noHeaders : bodyHeadersOf(op, request))
    const response = this.#call({
      method,
      path,
      headers,
      body,
      isRead: false,
      isRepeatable: true,
      isPipelined: true,
      key: bytes,
      bucket: this.#name,
      group: this.#groupOf(request.w),
      commutes: op === 'increment',
      latencyClass: 'write',
      accepted: needsValue ? accepted.writeIfPresent : accepted.write,
      sendsTimeout: true,
      options: request,
      isNumbered: true,
    })
    return response.then((response) => resultOf(writtenIn(this.#withEpochRecorded(response), op)))
  }

  async batch(operations: readonly StoreOperation[], request: BatchOptions): Promise<readonly OperationResult[]> {
    const path = `/v1/batch/${bucketSegment(this.#name)}?${queryOf('batch', request)}`
    const common = { path, headers: headersOf(request, jsonHeaders), options: request }
    const run = new BatchRun(operations, common, this.#sender.writeNumbers)
    try {
      await this.#call(run.call()).catch((error: SunwiseError) => run.fail(error))
    } finally {
      // With `using`, the bundler's helpers would add 800 bytes to the client.
      run.close()
    }
    const { results } = run
    for (const result of results)
      if ('response' in result) this.#sender.balancer.recordEpoch(result.response.receipt.epoch)
    return results
  }

  async transaction(operations: readonly OperationOrCheck[], request: TransactionRequest): Promise<Committed> {
    if (operations.length === 1 && operations[0]!.op === 'get' && request.idempotencyKey === undefined) {
      const response = await this.#linearizableGet(operations[0]!.key, request)
      if (response !== undefined) return [{ op: 'get', response }]
    }
    const isRead = isReadOnly(operations)
    // Several values could delay the responses behind them for long.
    const isPipelined = isRead && operations.filter(({ op }) => op === 'get').length <= 1
    const path = `/v1/transaction/${bucketSegment(this.#name)}?${queryOf('transaction', request)}`
    const key = operations[0] && keyToBytes(operations[0].key)
    const number = isRead ? undefined : new NumberedWrite(this.#sender.writeNumbers, key!)
    try {
      const response = await this.#call({
        method: 'POST',
        path: path + (number?.parameters ?? ''),
        headers: headersOf(request, jsonHeaders),
        body: Buffer.from(JSON.stringify(operations.map(rowOf))),
        isRead,
        isRepeatable: true,
        isPipelined,
        group: isPipelined ? this.#groupOf('quorum') : undefined,
        key,
        latencyClass: 'batch',
        accepted: accepted.json,
        sendsTimeout: true,
        options: request,
      })
      return committedIn(response, operations, isRead)
    } finally {
      number?.close()
    }
  }

  /**
   * Reads the only key of a transaction. A get is just as atomic, and can share a connection. Returns
   * undefined for a wrong key or kind of bucket, so that the transaction gets its own error. It also
   * does if a proxy has removed the ETag, which a transaction has in its body.
   */
  async #linearizableGet(key: Key, limits: RequestLimits): Promise<KeyResponse | undefined> {
    try {
      const found = await this.get(key, { ...limits, r: 'quorum' }, unchanged)
      const hasVersion = found.values.length === 0 || found.etag !== undefined
      return found.receipt.linearizable === true && hasVersion ? found : undefined
    } catch (error) {
      if (error instanceof SunwiseError && error.code === 'BAD_KEY') return undefined
      throw error
    }
  }

  async list(request: PageRequest): Promise<Page> {
    const { prefix, values, counts } = request
    const given = { ...request, prefix: prefix?.length ? prefix : undefined, values: values || undefined }
    const query = queryOf(counts ? 'count' : 'list', given, '')
    const response = await this.#call({
      method: 'GET',
      path: `/v1/${counts ? 'count' : 'kv'}/${bucketSegment(this.#name)}${query.replace('&', '?')}`,
      headers: { accept: 'application/json' },
      isRead: true,
      latencyClass: 'list',
      accepted: accepted.json,
      sendsTimeout: true,
      options: request,
    }).catch((error: SunwiseError) => {
      throw counts && error?.code === 'ROUTE_NOT_FOUND' ? tooOldTo('count keys', error) : error
    })
    const content = parseJson(response.body)
    const { keys: rows = counts && [], count } = isObject(content) ? content : {}
    if (!isObject(content) || !Array.isArray(rows) || (counts && !Number.isSafeInteger(count))) {
      throw new SunwiseError('INTERNAL', 'The server returned an unreadable list', { outcome: 'none' })
    }
    const keys = rows.map((row: unknown) => {
      const key = bytesIn(isObject(row) ? row : { key: row }, 'key')
      if (key === undefined) throw new SunwiseError('INTERNAL', 'The server listed an unreadable key')
      return { key, response: values && isObject(row) ? entryIn(row) : undefined }
    })
    const receipt = { degraded: content['degraded'] === true }
    return { keys, count: count as number | undefined, cursor: stringIn(content, 'cursor'), receipt }
  }

  watch(request: WatchRequest): AsyncIterable<StreamEvent> {
    this.#sender.checkOpen()
    return this.#events(request)
  }

  async *#events(request: WatchRequest): AsyncGenerator<StreamEvent> {
    const { prefix, signal } = request
    const query = queryOf('watch', { ...request, prefix: prefix?.length ? prefix : undefined })
    const { stream } = await this.#call({
      method: 'GET',
      path: `/v1/watch/${bucketSegment(this.#name)}?${query}`,
      headers: { accept: 'text/event-stream' },
      isRead: true,
      isStream: true,
      accepted: accepted.json,
      options: { signal },
    }).catch((error: SunwiseError) => {
      throw error?.code === 'BAD_REQUEST' && unknownBound.test(error.message)
        ? tooOldTo('watch within bounds', error)
        : error
    })
    yield* eventsIn(stream!, request)
  }

  #call(call: HttpCall): Promise<HttpResponse> {
    return this.#sender.call(call, this.#trace)
  }

  #groupOf(level: GetOptions['r']): string {
    return level === undefined ? this.#name : `${this.#name} ${level}`
  }

  #pathOf(key: Key, query: string): string {
    this.#keysPath ??= `/v1/kv/${bucketSegment(this.#name)}/`
    return `${this.#keysPath}${keyTarget(key, query)}`
  }

  /** Tells the sender the epoch of a response, if the sender routes by a ring. */
  #withEpochRecorded(response: HttpResponse): HttpResponse {
    if (this.#sender.balancer.ringEpoch !== undefined) this.#sender.balancer.recordEpoch(epochOf(response))
    return response
  }
}

/** How a server refuses a bound of a watch if it has no such parameter. */
const unknownBound = /^The query parameter '[gl]te?64' is not supported/

function tooOldTo(action: string, { code }: SunwiseError): SunwiseError {
  const advice = 'update all nodes, and run "sunwise cluster upgrade"'
  return new SunwiseError(code, `The server is too old to ${action}; ${advice}`)
}

function bodyHeadersOf(op: WriteKind, { contentType }: WriteRequest): CallHeaders {
  if (op === 'edit') return jsonHeaders
  return contentType === undefined ? bytesHeaders : { 'content-type': contentType }
}

function queryOfIncrement(operand: Uint8Array): string {
  const { by, min, max } = decodeIncrement(operand)
  return `&increment=${by}${min === undefined ? '' : `&min=${min}`}${max === undefined ? '' : `&max=${max}`}`
}

/** Returns `others` with the headers for the preconditions of a request. */
function headersOf(request: WriteRequest, others: CallHeaders): CallHeaders {
  const { context, ifMatch, ifNoneMatch, idempotencyKey } = request
  if ((context ?? ifMatch ?? ifNoneMatch ?? idempotencyKey) === undefined) return others
  const headers = { ...others }
  if (context !== undefined) headers['sunwise-context'] = context
  if (idempotencyKey !== undefined) headers['idempotency-key'] = idempotencyKey
  if (ifNoneMatch !== undefined) headers['if-none-match'] = '*'
  if (ifMatch !== undefined) {
    headers['if-match'] = ifMatch === '*' ? '*' : ifMatch.map((etag) => `"${plainETag(String(etag))}"`).join(', ')
  }
  return headers
}

/** Sends the requests of a bucket to the HTTP API, each as one call of the sender. */
import type { Key } from '../api/store.ts'
import {
  type BatchRequest,
  noOptions,
  type Operation,
  type OperationResult,
  type Page,
  type PageRequest,
  type ReadRequest,
  type Transport,
  type WriteRequest,
} from '../api/transport.ts'
import { SunwiseError } from '../base/errors.ts'
import { plainETag } from '../base/etag.ts'
import { roundMs } from '../base/round-ms.ts'
import { bytesOfKey as bytesOfAnyKey } from '../base/to-bytes.ts'
import type { CallHeaders } from './call.ts'
import { bytesIn, entryIn, errorOfProblem, errorOfStatus, isObject, parseJson, stringIn } from './http-response.ts'
import type { HttpSender } from './http-sender.ts'
import { bucketSegment, bytesOfKey, keyMember, keyTarget, valueMember } from './key-bytes.ts'
import { epochOf, foundIn, KeyResponse } from './key-response.ts'
import type { HttpResponse } from './response-parser.ts'

const accepted = { get: [200, 300, 404], put: [200, 201, 204], delete: [200, 204], json: [200] } as const
const noHeaders: CallHeaders = Object.freeze({})
const bytesHeaders: CallHeaders = Object.freeze({ 'content-type': 'application/octet-stream' })
const jsonHeaders: CallHeaders = Object.freeze({
  'content-type': 'application/json',
  accept: 'application/json',
})

export class HttpTransport implements Transport {
  readonly #sender: HttpSender
  readonly #name: string
  /** The path of all keys. Undefined until the name of the bucket has been checked. */
  #keysPath: string | undefined

  constructor(sender: HttpSender, name: string) {
    this.#sender = sender
    this.#name = name
  }

  /** With `siblings: 'winner'`, fetches only the winner, which is the same on every replica. */
  get<Result>(
    key: Key,
    request: ReadRequest & { readonly siblings?: 'winner' | undefined },
    resultOf: (found: KeyResponse, key: Key) => Result,
  ): Promise<Result> {
    const query = `${queryOf(request)}${parameter('siblings', request.siblings)}`
    const response = this.#sender.call({
      method: 'GET',
      path: this.#pathOf(key, query),
      headers: headersOf(request, noHeaders),
      isRead: true,
      isPipelined: true,
      // The bytes are only needed to find the key in a ring.
      key: this.#sender.ringEpoch === undefined ? undefined : bytesOfKey(key),
      latencyClass: 'get',
      accepted: accepted.get,
      sendsTimeout: true,
      options: request,
    })
    return response.then((response) => resultOf(foundIn(this.#noted(response)), key))
  }

  put<Result>(
    key: Key,
    value: Uint8Array,
    request: WriteRequest,
    resultOf: (response: KeyResponse) => Result,
  ): Promise<Result> {
    const bytes = bytesOfKey(key)
    const { contentType } = request
    const response = this.#sender.call({
      method: 'PUT',
      path: this.#pathOf(key, queryOf(request)),
      headers: headersOf(request, contentType === undefined ? bytesHeaders : { 'content-type': contentType }),
      body: value,
      isRead: false,
      isRepeatable: request.isRepeatable,
      isPipelined: true,
      key: bytes,
      accepted: accepted.put,
      sendsTimeout: true,
      options: request,
    })
    return response.then((response) => resultOf(new KeyResponse(this.#noted(response), 1)))
  }

  delete<Result>(key: Key, request: WriteRequest, resultOf: (response: KeyResponse) => Result): Promise<Result> {
    const bytes = bytesOfKey(key)
    const response = this.#sender.call({
      method: 'DELETE',
      path: this.#pathOf(key, queryOf(request)),
      headers: headersOf(request, noHeaders),
      isRead: false,
      isRepeatable: request.isRepeatable,
      isPipelined: true,
      key: bytes,
      accepted: accepted.delete,
      sendsTimeout: true,
      options: request,
    })
    return response.then((response) => resultOf(new KeyResponse(this.#noted(response), 0)))
  }

  /** A batch of reads is retried like a read. It goes to a server that holds the first key. */
  async batch(operations: readonly Operation[], request: BatchRequest): Promise<readonly OperationResult[]> {
    const isRead = operations.every(({ op }) => op === 'get')
    const rows = operations.map(({ op, key, value, write }) => ({
      op,
      ...keyMember(typeof key === 'string' && key.isWellFormed() ? key : bytesOfAnyKey(key)),
      ...(value === undefined ? {} : valueMember(value)),
      ttl: ttlOf(write.ttlMs),
      expiresAtMs: write.expiresAtMs,
      contentType: write.contentType,
      context: write.context,
      ifMatch: write.ifMatch,
      ifNoneMatch: write.ifNoneMatch,
    }))
    const [first] = operations
    const response = await this.#sender.call({
      method: 'POST',
      path: `/v1/batch/${bucketSegment(this.#name)}?${queryOf(request)}`,
      headers: headersOf(request, jsonHeaders),
      body: Buffer.from(JSON.stringify(rows)),
      isRead,
      ...(first === undefined ? {} : { key: bytesOfAnyKey(first.key) }),
      latencyClass: 'batch',
      accepted: accepted.json,
      sendsTimeout: true,
      options: request,
    })
    const content = parseJson(response.body)
    const results = isObject(content) ? content['results'] : content
    if (!Array.isArray(results) || results.length !== operations.length) {
      throw new SunwiseError('INTERNAL', 'The server returned an unreadable batch', {
        outcome: isRead ? 'none' : 'unknown',
      })
    }
    const session = response.header('sunwise-session')
    return results.map((row: unknown, index): OperationResult => {
      const { op } = operations[index]!
      const result = isObject(row) ? row : {}
      const status = typeof result['status'] === 'number' ? result['status'] : 500
      const problem = result['problem']
      if (isObject(problem) && problem['code'] !== 'NOT_FOUND') {
        return { error: errorOfProblem(problem, status, op === 'get') }
      }
      if (status >= 400 && status !== 404)
        return { error: errorOfStatus(status, `HTTP status ${status}`, op === 'get') }
      const entry = entryIn(result, op === 'put' ? 1 : undefined, session)
      this.#noteEpoch(entry.receipt.epoch)
      return { op, response: entry }
    })
  }

  async list(request: PageRequest): Promise<Page> {
    const { prefix, limit, values, cursor } = request
    const query = [
      queryOf(request, ''),
      // With percent-encoding, the longest prefix and its cursor would exceed a proxy's 8 KiB.
      parameter('prefix64', (prefix && Buffer.from(prefix).toString('base64url')) || undefined),
      parameter('limit', limit),
      parameter('values', values ? 1 : undefined),
      parameter('cursor', cursor as string | undefined),
    ]
    const response = await this.#sender.call({
      method: 'GET',
      path: `/v1/kv/${bucketSegment(this.#name)}?${query.join('').slice(1)}`,
      headers: { accept: 'application/json' },
      isRead: true,
      accepted: accepted.json,
      sendsTimeout: true,
      options: request,
    })
    const content = parseJson(response.body)
    const rows = isObject(content) ? content['keys'] : undefined
    if (!isObject(content) || !Array.isArray(rows)) {
      throw new SunwiseError('INTERNAL', 'The server returned an unreadable list', { outcome: 'none' })
    }
    const keys = rows.map((row: unknown) => {
      const key = bytesIn(isObject(row) ? row : { key: row }, 'key')
      if (key === undefined) throw new SunwiseError('INTERNAL', 'The server listed an unreadable key')
      return { key, response: values && isObject(row) ? entryIn(row) : undefined }
    })
    return { keys, cursor: stringIn(content, 'cursor') }
  }

  #pathOf(key: Key, query: string): string {
    this.#keysPath ??= `/v1/kv/${bucketSegment(this.#name)}/`
    return `${this.#keysPath}${keyTarget(key, query)}`
  }

  /** Tells the sender the epoch of a response, if the sender routes by a ring. */
  #noted(response: HttpResponse): HttpResponse {
    if (this.#sender.ringEpoch !== undefined) this.#noteEpoch(epochOf(response))
    return response
  }

  /** A response without a receipt has epoch 0. */
  #noteEpoch(epoch: number): void {
    if (epoch > 0) this.#sender.noteEpoch(epoch)
  }
}

/** Appends the options of a request to `start`. The sender adds the timeout. */
function queryOf(request: WriteRequest, start = 'receipt=1'): string {
  if (request === noOptions) return start
  const { sloppy } = request
  return (
    start +
    parameter('r', request.r) +
    parameter('w', request.w) +
    parameter('durability', request.durability) +
    parameter('sloppy', sloppy === undefined ? undefined : sloppy ? 1 : 0) +
    parameter('ttl', ttlOf(request.ttlMs)) +
    parameter('expiresAtMs', request.expiresAtMs)
  )
}

function parameter(name: string, value: string | number | undefined): string {
  return value === undefined ? '' : `&${name}=${encodeURIComponent(value)}`
}

/** Formats a duration. Passes on anything that is not a number, for the server to refuse. */
const durationOf = (durationMs: number): string =>
  typeof durationMs === 'number' ? `${roundMs(durationMs)}ms` : durationMs

/** Formats a time to live. Infinity is `none`. */
function ttlOf(ttlMs: number | undefined): string | undefined {
  if (ttlMs === undefined) return undefined
  return ttlMs === Number.POSITIVE_INFINITY ? 'none' : durationOf(ttlMs)
}

/** Returns `others` with the headers for the session and the preconditions of a request. */
function headersOf(request: WriteRequest, others: CallHeaders): CallHeaders {
  const { session, context, ifMatch, ifNoneMatch } = request
  if (session === undefined && context === undefined && ifMatch === undefined && ifNoneMatch === undefined)
    return others
  const headers = { ...others }
  if (session !== undefined) headers['sunwise-session'] = session
  if (context !== undefined) headers['sunwise-context'] = context
  if (ifNoneMatch !== undefined) headers['if-none-match'] = '*'
  if (ifMatch !== undefined) {
    headers['if-match'] = ifMatch === '*' ? '*' : ifMatch.map((etag) => `"${plainETag(String(etag))}"`).join(', ')
  }
  return headers
}

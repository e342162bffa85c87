/**
 * The base class for one request and its response, on the fast path (fast-request.ts) or on
 * fastify's path (node-request.ts). All responses to requests pass through this class. It ensures
 * that each has a request id and is counted once, and that nothing is written to a closed
 * connection.
 */

import type { Writable } from 'node:stream'
import { assert } from '../../../base/assert.ts'
import { waitMsOf } from '../../../base/collections/wait-queue.ts'
import { parseTimeoutMs } from '../../../base/duration.ts'
import { type ErrorCode, ErrorTable, type Outcome, type SunwiseError } from '../../../base/errors.ts'
import { stackOf } from '../../../base/events.ts'
import { anonymous } from '../../../cluster/topology/requester.ts'
import { Limits } from '../../../config.ts'
import type { Requester } from '../../../model/requests.ts'
import { trackBuffer } from '../../../os/response-buffers.ts'
import { smallBufferBytes } from '../../admission.ts'
import { smallRequestBytesMax } from '../../body-memory.ts'
import { Counter, Operation } from '../../client-counters.ts'
import type { Connection } from '../../connection.ts'
import type { RecordedRequest } from '../../load/load-format.ts'
import { clientAddressOf } from '../../load/load-recorder.ts'
import type { Output } from '../../output.ts'
import type { PipelinedRequest } from '../../pipelined-request.ts'
import { missingQuorum } from '../../services.ts'
import type { HttpContext } from '../http-context.ts'
import type { RequestFields } from '../parsing/request-fields.ts'
import { noFields } from '../parsing/request-parser.ts'
import { countError, countRefusal } from '../refusals.ts'
import { errorOf, type ProblemFields, problemOf, problemType, retryAfterSeconds } from '../responses/problem.ts'
import type { ResponseSource, StreamConnection } from '../responses/stream-connection.ts'

/** Responses up to this size need no reservation of memory. */
export const smallResponseBytesMax = smallBufferBytes

/**
 * A shorter wait in the input is not deducted from a request's timeout. Nearly every request waits
 * a little before it is parsed. Without this threshold, each write would pay for the checks of a
 * late one, and a timeout of a few ms could pass even on an idle connection.
 */
export const waitMsMin = 20

/** The error message of a read that is refused for lack of memory for its response. */
export const slowClientsDetail = 'Too many responses are waiting for slow clients; try again'

/**
 * Header fields of every response. Without `no-cache`, a proxy or a browser may cache a 200, 300 or
 * 404 for a time of its own choice, and serve a stale value.
 */
export const writeFields = ['Cache-Control', 'no-cache']
/**
 * Header fields of every response to a read. They stop a page of another origin from embedding a
 * value. `checkRequest` cannot always refuse such a request, because browsers send no
 * Sec-Fetch-Site over plain HTTP to other machines. Errors have these fields too, or the page could
 * tell an error from a value and so learn whether a key exists.
 */
export const readFields = [...writeFields, 'Cross-Origin-Resource-Policy', 'same-origin', 'X-Frame-Options', 'DENY']

/** What a request needs from its connection. See connection.ts. */
export type RequestConnection = Connection<PipelinedRequest> & {
  readonly keepAliveEnd: Buffer
  readonly remoteAddress: string | undefined
  refusedToken: { readonly authorization: string; readonly error: SunwiseError } | undefined
  /** Whether the connection has counted as the refusal `dropped`. */
  hasDroppedWrite: boolean
  isClosing(): boolean
  refuse(code: ErrorCode, detail: string, requestId?: string): void
  /** Sends the output, which ends with the head of a chunked response, and returns the stream for its body. */
  beginChunks(): Writable
  /** Sends the head of an endless response, and transfers the socket to a `StreamConnection`. */
  beginStream(head: string, source: ResponseSource): StreamConnection
}

/** The keys of a request, for the counters of the load. */
export type RequestKeys = Pick<RecordedRequest, 'keyCount' | 'keyAt' | 'readsAt'>

/** The keys of a batch or a transaction. The list may still grow. */
export class OperationKeys implements RequestKeys {
  readonly #operations: readonly { readonly op: string; readonly key: Uint8Array }[]

  constructor(operations: readonly { readonly op: string; readonly key: Uint8Array }[]) {
    this.#operations = operations
  }

  get keyCount(): number {
    return this.#operations.length
  }

  keyAt(index: number): Uint8Array {
    return this.#operations[index]!.key
  }

  readsAt(index: number): boolean {
    const op = this.#operations[index]?.op
    return op === 'get' || op === 'check' || op === undefined
  }
}

export abstract class HttpRequest implements RecordedRequest {
  readonly httpContext: HttpContext
  method = ''
  /** The raw request target: path and query, percent-encoded. */
  target = ''
  fields = noFields
  /** The number in `requestId`. */
  number = 0
  /** Whether the method changes nothing: GET or HEAD. */
  safe = false
  startedAtMs = 0
  /** How long the request waited in the input, behind earlier ones, before it was parsed. */
  queuedMs = 0
  /** How long it then waited for earlier requests of its connection, or for capacity. */
  waitedMs = 0
  /**
   * Time that does not make the request slow: the check of its password, loading fastify, or the
   * pace at which its client reads a stream.
   */
  excusedMs = 0
  /** The bucket for which the request is counted, and its keys. */
  bucket: RecordedRequest['bucket'] = undefined
  keys: RequestKeys | undefined = undefined
  list: RecordedRequest['list'] = undefined
  /** The user that passed the latest check of access. */
  requester: Requester = anonymous
  /** Bytes of the body received so far. */
  bytesIn = 0
  /** The `Operation` as which the request is counted. */
  operation: number = Operation.other
  readonly connection: RequestConnection
  #user: string | undefined
  #bodyBytes = 0
  #responseBytes = 0
  /** `timeoutMs`, or 0 until it is needed. */
  #timeoutMs = 0
  #onDisconnect: (() => void) | undefined
  /** Whether a response was started. */
  begun = false
  /** Whether the request was completed or abandoned. Nothing more may be done for it. */
  over = false

  constructor(httpContext: HttpContext, connection: RequestConnection) {
    this.httpContext = httpContext
    this.connection = connection
  }

  /** Reuses this object for a new request. Its previous request must be over. */
  reset(method: string, target: string, fields: RequestFields, nowMs: number): void {
    this.method = method
    this.target = target
    this.fields = fields
    this.safe = method === 'GET' || method === 'HEAD'
    this.number = ++this.httpContext.requests
    this.startedAtMs = nowMs
    this.operation = Operation.other
    this.#user = this.bucket = this.keys = this.list = undefined
    this.waitedMs = this.#timeoutMs = 0
    this.begun = this.over = false
  }

  get keyCount(): number {
    return this.keys === undefined ? 0 : this.keys.keyCount
  }

  keyAt(index: number): Uint8Array {
    return this.keys!.keyAt(index)
  }

  readsAt(index: number): boolean {
    return this.keys?.readsAt(index) ?? this.safe
  }

  get onlyReads(): boolean {
    for (let index = 0; index < this.keyCount; index++) if (!this.readsAt(index)) return false
    return true
  }

  get extraMs(): number {
    return this.queuedMs - this.excusedMs
  }

  details(): ReturnType<RecordedRequest['details']> {
    return { queueMs: this.queuedMs + this.waitedMs, client: clientAddressOf(this.connection.socket) }
  }

  get requestId(): string {
    return `${this.httpContext.requestIdPrefix}${this.number}`
  }

  /** Whether the request must have a Host field. HTTP/1.0 does not require it. */
  abstract readonly needsHost: boolean

  /**
   * Sends the response. `headers` is a flat list of names and values. This method may append to it,
   * and takes ownership of `body`. It adds the length and the request id. For a HEAD request it
   * sends only the headers.
   */
  abstract respond(status: number, headers: string[], body: Uint8Array | undefined): void

  /** Like `respond`, but takes the encoded header lines out of `lines`. */
  abstract respondWithLines(status: number, lines: Output, body: Uint8Array | undefined): void

  /**
   * Sends the head of a response of unknown length, and returns the stream for its body. Returns
   * undefined if the client has gone. The caller must `settle` the request when it ends the stream.
   */
  abstract respondInParts(status: number, headers: string[]): Writable | undefined

  /** Calls `act` if the connection closes before a response in parts has ended, or at once if it has closed. */
  onDisconnect(act: () => void): void {
    if (this.gone) act()
    else this.#onDisconnect = act
  }

  /** Called when the connection has closed. */
  disconnected(): void {
    this.releaseResponse()
    this.#onDisconnect?.()
  }

  /** Whether the client has disconnected. */
  get gone(): boolean {
    return this.connection.socket.destroyed
  }

  /**
   * The user whose share of the budgets the request uses. Unlike `requester`, it is set only once,
   * so that memory is released for the same user that reserved it.
   */
  get user(): string {
    return this.#user ?? anonymous.name
  }

  /** Logs the connection in as the request's user. Returns false if that user has too many connections. */
  logIn(requester: Requester): boolean {
    this.requester = requester
    this.#user ??= requester.name
    return this.connection.permit.logIn(requester.name)
  }

  get remoteAddress(): string | undefined {
    return this.connection.remoteAddress
  }

  /** The time limit that the client has set, or the default. */
  get timeoutMs(): number {
    // On fastify's path the query may not be parsed yet. An invalid timeout, including 0, gets the
    // default here, so that it is later refused as invalid and not now as passed.
    this.#timeoutMs ||= parseTimeoutMs(/[?&]timeout=([^&]*)/.exec(this.target)?.[1] ?? '') || Limits.timeoutMsDefault
    return this.#timeoutMs
  }

  /** What the request's waits have left of its time limit. */
  get leftMs(): number {
    const waitedMs = Math.floor(this.queuedMs + this.waitedMs)
    return this.timeoutMs - (waitedMs < waitMsMin ? 0 : waitedMs)
  }

  /** Reserves memory for a complete body until the request ends. Returns false if it has to wait. */
  reserveBody(bytes: number): boolean {
    if (bytes <= smallRequestBytesMax) return true
    const { bodies } = this.httpContext.admission
    if (!bodies.fits(this.user, bytes)) return false
    bodies.reserve(this.user, bytes)
    this.#bodyBytes = bytes
    return true
  }

  /** Whether an earlier request of the connection has no response yet. */
  get isEarly(): boolean {
    return false
  }

  /**
   * Reserves memory for a response until the client has received it or `releaseResponse` is called.
   * It replaces an earlier reservation. Returns false if too many responses wait for their clients.
   */
  reserveResponse(bytes: number): boolean {
    const isCovered = bytes <= this.#responseBytes
    this.releaseResponse()
    // No body is sent for a HEAD, to a client that has gone, or after the request has ended.
    if (bytes <= smallResponseBytesMax || this.method === 'HEAD' || this.gone || this.over) return true
    const { admission } = this.httpContext
    if (!isCovered && !admission.admitsResponse(this.user, bytes, this.isEarly)) return false
    admission.responses.reserve(this.user, bytes)
    this.#responseBytes = bytes
    return true
  }

  /** Resolves once `reserveResponse` has succeeded. Rejects with OVERLOADED before `leftMs` have passed. */
  awaitResponseMemory(bytes: number, leftMs: number): Promise<void> {
    const { responseQueue } = this.httpContext.admission
    return responseQueue.reserve(this.user, () => this.reserveResponse(bytes), waitMsOf(leftMs), this.connection.closed)
  }

  /** Releases what `reserveResponse` reserved. */
  releaseResponse(): void {
    if (this.#responseBytes === 0) return
    this.httpContext.admission.responses.release(this.user, this.#responseBytes)
    this.#responseBytes = 0
  }

  /**
   * Refuses the request if it has `Sunwise-Quorum` and this node lacks a quorum. Returns whether it
   * did. Call this after the body has arrived, because a proxy that is still sending the body may
   * miss the response.
   */
  failWithoutQuorum(): boolean {
    const error = this.fields.quorum === undefined ? undefined : missingQuorum(this.httpContext.health)
    if (error === undefined) return false
    // The client will retry, usually on another node. So the status and the alerts must not count
    // this refusal as a failed read or write.
    this.operation = Operation.other
    this.bucket = undefined
    this.fail(error)
    return true
  }

  /** Refuses a request whose timeout passed while it waited for earlier ones. */
  failLate(): void {
    this.failWith('TIMEOUT', 'Earlier requests took until the deadline; send it again', 'none')
  }

  /** Responds with JSON. */
  respondJson(status: number, headers: string[], text: string): void {
    headers.push('Content-Type', 'application/json')
    this.respond(status, headers, trackBuffer(Buffer.from(text)))
  }

  /** Responds with the problem document of an error. */
  fail(error: SunwiseError): void {
    this.failWith(error.code, error.message, error.outcome, error.extra)
  }

  /** Responds with a problem document. */
  failWith(code: ErrorCode, detail: string, outcome = ErrorTable[code].outcome, extra?: ProblemFields['extra']): void {
    this.#respondWithProblem(code, detail, outcome, extra, [])
  }

  /** Like `failWith`, but with the usual outcome of `code`, and with header fields such as a context. */
  failWithHeaders(code: ErrorCode, detail: string, headers: string[], extra?: ProblemFields['extra']): void {
    this.#respondWithProblem(code, detail, ErrorTable[code].outcome, extra, headers)
  }

  #respondWithProblem(
    code: ErrorCode,
    detail: string,
    outcome: Outcome,
    extra: ProblemFields['extra'],
    headers: string[],
  ): void {
    const problem = problemOf({ code, detail, outcome, requestId: this.requestId, target: this.target, extra })
    const status = ErrorTable[code].status
    const retryAfter = retryAfterSeconds(status, extra)
    headers.push('Content-Type', problemType)
    if (retryAfter > 0) headers.push('Retry-After', String(retryAfter))
    this.httpContext.counters.error(code)
    countError(this, { code, outcome, extra }, this.#hasPendingWrite)
    this.respond(status, headers, Buffer.from(JSON.stringify(problem)))
  }

  /** Responds after an exception. Coded errors are sent unchanged. All others are logged and sent as INTERNAL. */
  crash(thrown: unknown): void {
    const error = errorOf(thrown)
    if (error.code === 'INTERNAL') {
      this.httpContext.services.logger?.emit('request.failed', {
        requestId: this.requestId,
        method: this.method,
        error: stackOf(error.cause ?? error),
      })
    }
    if (!this.begun) this.fail(error)
    else if (!this.over) {
      // The response has begun, so only a closed connection can show the client that it failed.
      this.connection.socket.destroy()
      this.settle(500, 0)
    }
  }

  /** Ends the request without a response, because the client has disconnected. */
  abandon(): void {
    if (this.over) return
    this.httpContext.counters.add(Counter.abandoned)
    this.begun = true
    this.#end()
  }

  /** Like `abandon`, for a request that has not run. */
  drop(): void {
    if (this.#hasPendingWrite) countRefusal(this, 'dropped')
    this.abandon()
  }

  /** A batch whose operations are not known yet may write. */
  get #hasPendingWrite(): boolean {
    return !this.over && !this.safe && (this.keyCount === 0 || !this.onlyReads)
  }

  /**
   * Starts a write, unless its client may have abandoned it. Such a client may have written the key
   * through another node, and this old write could replace the newer one. So the write is dropped
   * if the client has disconnected. It gets TIMEOUT if its timeout passed behind earlier requests,
   * or during a pause of this thread (pause-detector.ts). Such a pause also drops the connection's
   * later requests, which may be just as old.
   */
  unlessAbandoned(proceed: () => void): void {
    const { connection } = this
    const decide = (pausedMs: number): void => {
      if (this.over) return
      // A client that has closed only its own side counts as gone too, because the server cannot
      // tell that from a client that has timed out and closed its socket.
      if (this.gone || connection.hasEnded) {
        connection.socket.destroy()
        return this.drop()
      }
      if (pausedMs < this.timeoutMs) return this.leftMs > 0 ? proceed() : this.failLate()
      connection.dismiss()
      const detail = 'The node was paused past the deadline and did not start the request; send it again'
      this.failWith('TIMEOUT', detail, 'none')
    }
    connection.whenCaughtUp(decide)
  }

  /** Starts the response. Returns false if the client has disconnected, and then the request has ended. */
  protected mayRespond(): boolean {
    if (this.gone) {
      this.abandon()
      return false
    }
    assert(!this.begun || this.over, 'A request must get one response')
    if (this.over) return false
    this.begun = true
    return true
  }

  /** Counts the response and releases the memory of the request's body. */
  settle(status: number, bytesOut: number, nowMs: number = this.httpContext.clock.monotonicMs()): void {
    if (this.over) return
    const durationMs = nowMs - this.startedAtMs
    const { counters } = this.httpContext
    counters.add(Counter.requestBytes, this.bytesIn)
    counters.add(Counter.responseBytes, bytesOut)
    counters.request(this.operation, status, durationMs, this.bytesIn + bytesOut, this)
    this.#end()
  }

  #end(): void {
    this.over = true
    this.#onDisconnect = undefined
    this.connection.bodyMemory.endArrival()
    if (this.#bodyBytes > 0) this.httpContext.admission.bodies.release(this.user, this.#bodyBytes)
    this.#bodyBytes = 0
  }
}

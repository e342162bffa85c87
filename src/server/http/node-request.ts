/**
 * One request and its response. All responses of the server pass through this class. It ensures
 * that each has a request id and a length and is counted once. While the server drains it closes
 * the connection after the response, and it never writes to a closed connection.
 *
 * If the server closed a connection while a request's body is still arriving, the kernel would
 * reset the connection and the client would lose the response. Such a response is therefore sent
 * completely. The server then discards further input for a short time (`Limits.lingerMs`,
 * `Limits.lingerBytesMax`) before it closes the connection.
 *
 * Streamed responses are in response-stream.ts and share `begin` and `settle`.
 */

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { assert } from '../../base/assert.ts'
import type { ByteBudget } from '../../base/byte-budget.ts'
import { parseTimeoutMs } from '../../base/duration.ts'
import { type ErrorCode, ErrorTable, type Outcome, type SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { bufferOf } from './base64.ts'
import { methodNumberOf } from './counters.ts'
import type { Front } from './front.ts'
import { errorOf, type ProblemFields, problemOf, problemType, retryAfterSeconds } from './problem.ts'
import { RequestFields } from './request-fields.ts'

/**
 * If at most this much of a refused body is missing, the server reads the rest and keeps the
 * connection open.
 */
const dumpBytesMax = 64 * 1024

/**
 * Bodies up to this size are sent as latin1 text. Node joins a text with the headers into one plain
 * write instead of a gathered one. That saves 1.3 us of 18 us for a request of 100 bytes.
 */
const joinedBytesMax = 4096

/** The error message of a read that is refused for lack of memory for its response. */
export const slowClientsDetail = 'Too many responses are waiting for slow clients; try again'

/** What a request needs from its connection. */
export type RequestConnection = {
  readonly socket: Socket
  /** Number of pending requests. */
  readonly pendingCount: number
  /** Whether the last response was sent. Further input is discarded until the connection closes. */
  lingering: boolean
  /** Whether later requests are ignored. */
  isDismissed: boolean
  /**
   * Reserves bytes for a response until they are released or the connection closes. Returns false
   * if too many are reserved.
   */
  reserveResponse(budget: ByteBudget, bytes: number): boolean
  releaseResponse(bytes: number): void
  onDisconnect(request: NodeRequest, act: () => void): void
  /** Called once when the request has ended, with the size of the response's body. */
  settled(request: NodeRequest, bytesOut: number): void
}

/** One request, its header fields and the methods to respond to it. */
export class NodeRequest {
  readonly front: Front
  readonly incoming: IncomingMessage
  readonly response: ServerResponse
  readonly fields: RequestFields
  readonly method: string
  /** The raw request target: path and query, percent-encoded. */
  readonly target: string
  readonly requestId: string
  /** Whether the request has a body, which may not have arrived yet. */
  readonly hasBody: boolean
  /** Bytes of the body received so far. */
  bytesIn = 0
  /** Whether the whole body was passed on. The request may be applied from then on. */
  bodyTaken = false
  /** Whether the method changes nothing: GET or HEAD. */
  readonly safe: boolean
  /** Whether the request was started, after those before it on the connection. */
  started = false
  readonly #startedAtMs: number
  readonly #connection: RequestConnection
  #reservedBytes = 0
  /** Bytes reserved for the response. -1 if none ever were. */
  #reservedResponseBytes = -1
  #begun = false
  #settled = false
  #continueSent = false

  constructor(front: Front, connection: RequestConnection, incoming: IncomingMessage, response: ServerResponse) {
    this.front = front
    this.incoming = incoming
    this.response = response
    this.fields = new RequestFields(incoming.rawHeaders)
    this.method = incoming.method ?? ''
    this.safe = this.method === 'GET' || this.method === 'HEAD'
    this.target = incoming.url ?? ''
    this.requestId = front.nextRequestId()
    const length = this.fields.contentLength
    this.hasBody = (length !== undefined && length !== '0') || this.fields.transferEncoding !== undefined
    this.#startedAtMs = front.clock.monotonicMs()
    front.pauses.poll()
    this.#connection = connection
  }

  get remoteAddress(): string | undefined {
    return this.#connection.socket.remoteAddress
  }

  /** Whether a response was started. */
  get begun(): boolean {
    return this.#begun
  }

  /** Whether the client has disconnected. */
  get gone(): boolean {
    // Node does not destroy a response that is queued behind others, so check the socket too.
    return this.response.destroyed || this.#connection.socket.destroyed
  }

  /** Whether the request was completed or abandoned. Nothing more may be done for it. */
  get over(): boolean {
    return this.#settled
  }

  /** Whether the client waits for `100 Continue` before it sends the body. */
  get expectsContinue(): boolean {
    return (
      !this.#continueSent && this.fields.expect !== undefined && this.fields.expect.toLowerCase() === '100-continue'
    )
  }

  /** Sends `100 Continue` to a client that waits for it. */
  allowBody(): void {
    if (!this.expectsContinue || this.gone) return
    this.response.writeContinue()
    this.#continueSent = true
  }

  /**
   * Reserves memory for the first `bytes` of the body until the request ends. Returns false if the
   * server holds too many bodies.
   */
  reserveBody(bytes: number): boolean {
    const more = bytes - this.#reservedBytes
    if (more <= 0) return true
    // `hasBodyCapacity` may refuse this very body for arriving too slowly.
    if (!this.front.hasBodyCapacity(more) || this.#settled) return false
    this.front.bodyBudget.reserve(more)
    this.#reservedBytes = bytes
    return true
  }

  /**
   * Reserves memory for a response until the client has received it or `releaseResponse` is called.
   * Returns false if too many responses wait for slow clients. The caller then has to respond with
   * OVERLOADED. Small responses need no reservation.
   */
  reserveResponse(bytes: number): boolean {
    if (bytes <= joinedBytesMax || this.method === 'HEAD') return true
    if (!this.#connection.reserveResponse(this.front.responseBudget, bytes)) return false
    if (this.#reservedResponseBytes === -1) {
      this.#reservedResponseBytes = 0
      this.response.once('finish', () => this.releaseResponse())
    }
    this.#reservedResponseBytes += bytes
    return true
  }

  /**
   * Calls `act` when `bytes` of memory are free for the data it reads. `act` must call `ended` to
   * release the memory. Responds with an error if `act` throws, or if no memory becomes free within
   * half of the request's timeout.
   */
  whenMemoryIsFree(bytes: number, timeoutMs: number | undefined, act: (ended: () => void) => void): void {
    const { budgetQueue } = this.front
    let isReserved = true
    // Runs twice if `act` throws after it has ended.
    const ended = (): void => {
      if (!isReserved) return
      isReserved = false
      budgetQueue.end(bytes)
    }
    const begin = (): void => {
      if (this.gone) {
        this.abandon()
        return ended()
      }
      try {
        act(ended)
      } catch (thrown) {
        ended()
        this.crash(thrown)
      }
    }
    const waitMs = (timeoutMs ?? Limits.timeoutMsDefault) / 2
    budgetQueue.take(bytes, waitMs, begin, (error) => this.crash(error))
  }

  /** Releases what `reserveResponse` reserved. */
  releaseResponse(): void {
    if (this.#reservedResponseBytes <= 0) return
    this.#connection.releaseResponse(this.#reservedResponseBytes)
    this.#reservedResponseBytes = 0
  }

  /** Refuses a read because there is no capacity for its response. */
  failOverloaded(): void {
    this.failWith('OVERLOADED', slowClientsDetail, 'none')
  }

  /**
   * Sends the response. `headers` is a flat list of names and values. This method may append to it,
   * and takes ownership of `body`. It adds the length and the request id. For a HEAD request it
   * sends only the headers.
   */
  respond(status: number, headers: string[], body: Uint8Array | undefined): void {
    const bytes = body === undefined ? 0 : body.length
    if (!this.begin(headers)) return
    if (status !== 204 && status !== 304) headers.push('Content-Length', String(bytes))
    const unread = this.hasBody && !this.incoming.complete
    const lingers = unread && this.#mustLinger()
    if (lingers) headers.push('Connection', 'close')
    const response = this.response
    response.writeHead(status, headers)
    if (lingers) {
      if (body !== undefined && this.method !== 'HEAD') response.write(body)
      else response.flushHeaders()
      this.#linger()
    } else if (body === undefined || this.method === 'HEAD') response.end()
    else if (bytes <= joinedBytesMax) response.end(bufferOf(body).toString('latin1'), 'latin1')
    else response.end(body)
    this.settle(status, this.method === 'HEAD' ? 0 : bytes)
  }

  /** Responds with JSON. */
  respondJson(status: number, headers: string[], text: string): void {
    headers.push('Content-Type', 'application/json')
    this.respond(status, headers, Buffer.from(text))
  }

  /** Responds with the problem document of an error. */
  fail(error: SunwiseError): void {
    this.failWith(error.code, error.message, error.outcome, error.extra)
  }

  /**
   * Responds with a problem document. `headers` can add fields such as a context or an Allow list.
   */
  failWith(
    code: ErrorCode,
    detail: string,
    outcome: Outcome = ErrorTable[code].outcome,
    extra?: ProblemFields['extra'],
    headers: string[] = [],
  ): void {
    const problem = problemOf({ code, detail, outcome, requestId: this.requestId, target: this.target, extra })
    const status = ErrorTable[code].status
    const retryAfter = retryAfterSeconds(status, extra)
    headers.push('Content-Type', problemType)
    if (retryAfter > 0) headers.push('Retry-After', String(retryAfter))
    this.front.counters.problem(code)
    this.respond(status, headers, Buffer.from(JSON.stringify(problem)))
  }

  /**
   * Responds after an exception. Coded errors are sent unchanged. All others are logged and sent as
   * INTERNAL.
   */
  crash(thrown: unknown): void {
    const error = errorOf(thrown)
    if (error.code === 'INTERNAL') {
      this.front.logger?.error('A request failed unexpectedly', {
        requestId: this.requestId,
        method: this.method,
        error: error.cause ?? error,
      })
    }
    if (!this.#begun) this.fail(error)
    else if (!this.#settled) {
      this.response.destroy()
      this.settle(500, 0)
    }
  }

  /** Ends the request without a response, because the client has disconnected. */
  abandon(): void {
    if (this.#settled) return
    this.front.counters.requestAbandoned()
    this.#begun = true
    this.#release(0)
  }

  /**
   * Continues a write after a stall of the thread (pause-detector.ts). Drops the write if the client
   * has disconnected or the request has timed out. A timeout also drops all later requests of the
   * connection.
   */
  unlessAbandoned(proceed: () => void): void {
    this.front.pauses.whenCaughtUp((waitedMs) => {
      if (this.#settled) return
      if (this.gone || this.#connection.socket.readableEnded) return this.abandon()
      const timeoutMs = parseTimeoutMs(/[?&]timeout=([^&]*)/.exec(this.target)?.[1] ?? '')
      if (waitedMs < (timeoutMs ?? Limits.timeoutMsDefault)) return proceed()
      this.#connection.isDismissed = true
      const detail = 'The node was paused past the deadline and did not start the request; send it again'
      this.failWith('TIMEOUT', detail, 'none', undefined, ['Connection', 'close'])
    })
  }

  /**
   * Calls `act` if the connection closes before the request has ended. Node emits no event for a
   * response that is queued behind others.
   */
  onDisconnect(act: () => void): void {
    this.#connection.onDisconnect(this, act)
  }

  /**
   * Starts the response and adds the headers that all responses have. Returns false if the client
   * has disconnected, and then the request has ended.
   */
  begin(headers: string[]): boolean {
    if (this.gone) {
      this.abandon()
      return false
    }
    assert(!this.#begun || this.#settled, 'A request must get one response')
    if (this.#settled) return false
    this.#begun = true
    // Without Cache-Control, a cache may keep a 200, 300 or 404 for a time of its own choice.
    headers.push('Sunwise-Request-Id', this.requestId, 'Cache-Control', 'no-cache')
    // If other pipelined requests are pending, the last of them closes the connection. Otherwise
    // their responses would be lost.
    if (this.front.draining && this.#connection.pendingCount === 1) headers.push('Connection', 'close')
    return true
  }

  /** Counts the response and releases what the request reserved. */
  settle(status: number, bytesOut: number): void {
    if (this.#settled) return
    const durationMs = this.front.clock.monotonicMs() - this.#startedAtMs
    this.front.counters.request(methodNumberOf(this.method), status, durationMs, this.bytesIn, bytesOut)
    this.#release(bytesOut)
  }

  #release(bytesOut: number): void {
    this.#settled = true
    if (this.#reservedBytes > 0) {
      this.front.bodyBudget.release(this.#reservedBytes)
      this.#reservedBytes = 0
    }
    this.#connection.settled(this, bytesOut)
  }

  /**
   * Returns whether the rest of the body is too long to read. A client that still waits for 100 has
   * sent nothing.
   */
  #mustLinger(): boolean {
    if (this.expectsContinue) return false
    const length = this.fields.contentLength
    return length === undefined || Number(length) - this.bytesIn > dumpBytesMax
  }

  #linger(): void {
    const { incoming, response } = this
    this.#connection.lingering = true
    let discarded = 0
    let over = false
    const finish = (): void => {
      if (over) return
      over = true
      clearTimeout(timer)
      incoming.removeListener('data', discard)
      if (!response.destroyed) response.end()
    }
    const discard = (chunk: Buffer): void => {
      discarded += chunk.length
      if (discarded > Limits.lingerBytesMax) finish()
    }
    const timer = setTimeout(finish, Limits.lingerMs)
    timer.unref()
    incoming.on('data', discard)
    incoming.on('end', finish)
    incoming.on('error', finish)
    incoming.on('close', finish)
  }
}

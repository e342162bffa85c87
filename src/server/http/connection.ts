/**
 * One client connection. It reads the socket and chooses the path of each request:
 *
 *     plain, valid and permitted request for a key   -> request-parser.ts -> pipeline.ts
 *     any other request, and any other bytes         -> handover.ts -> Node's parser -> app.ts
 *
 * A request is handed over when all earlier responses were sent, and nothing after it starts before
 * its response. So it is ordered with the requests for all keys. Then the connection returns to the
 * fast path. The fast path refuses nothing itself, so that each refusal is implemented in only one
 * place.
 *
 * The scheduler decides when input is parsed (scheduler.ts). The permit limits a connection without
 * a login, and the memory of any connection (admission.ts).
 *
 * The timeouts of both paths are enforced here, because Node's defaults are unsafe on an open
 * network.
 */
import type { Server } from 'node:http'
import type { Socket } from 'node:net'
import { type ErrorCode, ErrorTable } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { freeBuffer, freeUnread } from '../../os/free-memory.ts'
import type { Permit } from '../admission.ts'
import { pauseMsMin } from '../pause-detector.ts'
import type { ProtocolConnection } from '../protocol.ts'
import { Schedule } from '../scheduler.ts'
import { Handover, type HandoverConnection } from './handover.ts'
import type { HttpContext } from './http-context.ts'
import { InputQueue } from './input-queue.ts'
import { type KeyOperation, parseKeyOperation } from './key-routes.ts'
import { FastRequest, HttpPipeline } from './pipeline.ts'
import { problemOf, problemType } from './problem.ts'
import { checkRequest } from './request-checks.ts'
import { canBeginRequest, type RequestHead, RequestParser } from './request-parser.ts'

// An import of node:http would also load Node's `fetch`.
const { STATUS_CODES } = process.getBuiltinModule('node:http')

/** Timeouts in milliseconds. */
export type HttpTimeouts = {
  /** Time for the headers to arrive. */
  readonly headersMs: number
  /** Time for the whole request to arrive. */
  readonly requestMs: number
  /** Time until the next request on an open connection. */
  readonly keepAliveMs: number
  /** Time without data in either direction. Does not apply while the client waits for this node. */
  readonly idleMs: number
  /** Interval between checks of the other timeouts. */
  readonly checkMs: number
}

export const HttpTimeoutDefaults = {
  headersMs: 10_000,
  requestMs: 120_000,
  keepAliveMs: 65_000,
  idleMs: 30_000,
  checkMs: 2_000,
} as const satisfies HttpTimeouts

/** The connection stops reading while this much input waits behind the current chunk. */
const backlogBytesMax = 64 * 1024
/**
 * The limit on waiting input after a pause of the process. It is higher, because a reset may wait
 * behind all that a client has pipelined.
 */
const catchUpBytesMax = 512 * 1024
/**
 * A request that arrives in more pieces than this goes to Node's parser. The fast parser starts
 * over with each piece, and Node's does not.
 */
const piecesMax = 8

type Handle = { readonly writeQueueSize?: number; readonly _parent?: Handle }

/** Bytes that the operating system has not taken yet. Shrinks while a large write proceeds. */
function queuedBytesOf(socket: Socket): number {
  const handle = (socket as Socket & { _handle?: Handle })._handle
  // The queue of a TLS handle does not shrink until its parent, the TCP handle, has written all.
  return (handle?._parent ?? handle)?.writeQueueSize ?? 0
}

/** Returns and counts a response that belongs to no request, and is the last of its connection. */
export function refusalOf(
  httpContext: HttpContext,
  code: ErrorCode,
  detail: string,
  requestId = httpContext.nextRequestId(),
): string {
  const { status } = ErrorTable[code]
  httpContext.counters.error(code)
  const body = JSON.stringify(problemOf({ code, detail, requestId }))
  const head = [
    `HTTP/1.1 ${status} ${STATUS_CODES[status]}`,
    `Content-Type: ${problemType}`,
    `Content-Length: ${Buffer.byteLength(body)}`,
    `Sunwise-Request-Id: ${requestId}`,
    'Cache-Control: no-cache',
    'Connection: close',
  ]
  return `${head.join('\r\n')}\r\n\r\n${body}`
}

export class HttpServerConnection implements ProtocolConnection, HandoverConnection {
  readonly socket: Socket
  readonly permit: Permit
  readonly schedule = new Schedule()
  readonly keepAliveEnd: string
  readonly remoteAddress: string | undefined
  readonly signal = { aborted: false }
  hasEnded = false
  isAdvancing = false
  pausedMs = 0
  refusedToken: HandoverConnection['refusedToken']
  readonly #httpContext: HttpContext
  readonly #timeouts: HttpTimeouts
  readonly #nodeServer: Server
  readonly #input = new InputQueue()
  readonly #parser = new RequestParser()
  readonly #pipeline: HttpPipeline
  #handover: Handover | undefined
  /** Number of pieces of the next request so far. */
  #pieces = 0
  /** When this node began to wait for the rest of the next request. */
  #awaitedSinceMs: number | undefined
  /** Only one empty line per request is skipped, so that such lines cannot keep a connection open. */
  #maySkipLine = false
  /** Whether the fast path waits for the rest of a request. */
  #needsInput = false
  /**
   * Set if the client closed its side while its requests waited for their turn. From this time on,
   * they count as abandoned.
   */
  #endsAtMs: number | undefined
  #isCatchingUp = false
  #isDismissed = false
  /**
   * Whether the connection may be closed to send its client to another node. False if the client
   * connected while the node was already shedding clients, because it may have no other node.
   */
  #mayBeShed = false
  /**
   * Bytes of input that were discarded after the final response. -1 until the connection closes.
   */
  #lingerBytes = -1
  /** Traffic at the latest tick, and when it last changed. */
  #traffic = 0
  #trafficAtMs: number

  constructor(httpContext: HttpContext, timeouts: HttpTimeouts, nodeServer: Server, socket: Socket, permit: Permit) {
    this.socket = socket
    this.permit = permit
    this.remoteAddress = socket.remoteAddress
    this.keepAliveEnd = `Keep-Alive: timeout=${Math.floor(timeouts.keepAliveMs / 1000)}\r\n\r\n`
    this.#httpContext = httpContext
    this.#timeouts = timeouts
    this.#nodeServer = nodeServer
    this.#pipeline = new HttpPipeline(httpContext, this)
    this.#trafficAtMs = httpContext.clock.monotonicMs()
    const anonymous = httpContext.credentials.known(undefined, undefined)
    if (anonymous !== undefined) permit.logIn(anonymous.name)
    socket.on('data', (chunk: Buffer) => this.#receive(chunk))
    socket.on('end', () => this.#onEnd())
    // A reset is reported as an error one iteration before the socket closes.
    socket.on('error', () => {
      this.signal.aborted = true
    })
    socket.on('close', () => {
      this.signal.aborted = true
      this.dismiss()
      this.#pipeline.close()
      this.#handover?.destroy()
      this.#input.clear()
      freeUnread(socket)
    })
  }

  get user(): string | undefined {
    return this.permit.user
  }

  #receive(chunk: Buffer): void {
    if (this.socket.destroyed) return
    if (this.#lingerBytes >= 0) return this.#discard(chunk)
    const { listener } = this.#httpContext
    listener.arrivals++
    this.#needsInput = false
    this.#input.push(chunk, this.#httpContext.clock.monotonicMs())
    listener.pauses.poll()
    // The end of the connection may be waiting behind this input, and is read in a later iteration.
    if (listener.pauses.isCatchingUp && !this.#isCatchingUp) {
      this.#isCatchingUp = true
      listener.pauses.whenCaughtUp((pausedMs) => {
        this.#isCatchingUp = false
        this.pausedMs = pausedMs
        this.#httpContext.scheduler.advance(this)
      })
    }
    if (this.#handover?.isActive === true) this.#httpContext.scheduler.advance(this)
    else this.#httpContext.scheduler.serve(this)
    if (this.#hasBacklog) this.socket.pause()
    this.#countBuffers()
  }

  #discard(chunk: Buffer): void {
    this.#lingerBytes += chunk.length
    freeBuffer(chunk)
    if (this.#lingerBytes > Limits.lingerBytesMax && this.socket.writableFinished) this.socket.destroy()
    else if (!this.#httpContext.scheduler.mayWork(this)) this.socket.pause()
  }

  /** Whether so much input waits that the connection should stop reading. */
  get #hasBacklog(): boolean {
    if (this.#input.isEmpty) return false
    const wantedBytes = this.#isCatchingUp ? catchUpBytesMax : backlogBytesMax
    const bytesMax = this.permit.bufferBytesMax(wantedBytes)
    if (bytesMax === wantedBytes || this.#needsInput) return this.#input.backlogBytes > bytesMax
    return this.#input.bytes > bytesMax
  }

  #countBuffers(): void {
    const bytes = this.#input.bytes + (this.#handover?.headBytes ?? 0) + this.#pipeline.smallResponseBytes
    this.permit.setBuffered(bytes, this.socket.isPaused())
  }

  /** The client has gone, or has only closed its side and still waits for the responses. */
  #onEnd(): void {
    // A client may close its side right after its requests, while they still wait for their turn.
    // No client times out that soon, so they do not count as abandoned yet.
    if (this.schedule.isQueued && !this.#isCatchingUp) this.#endsAtMs = this.#input.arrivedAtMs + pauseMsMin
    else this.#end()
    this.#httpContext.scheduler.advance(this)
  }

  #end(): void {
    this.#endsAtMs = undefined
    this.hasEnded = true
    this.signal.aborted = true
    const { socket } = this
    if (!socket.writable) return
    setTimeout(() => socket.writableLength === 0 && socket.destroy(), Limits.lingerMs).unref()
  }

  /** A login must not wait: the connections that arrive meanwhile would displace it (admission.ts). */
  get #awaitsCatchUp(): boolean {
    return this.#isCatchingUp && this.user !== undefined
  }

  get #canAdvance(): boolean {
    return !this.isAdvancing && !this.#awaitsCatchUp && !this.socket.destroyed && this.#lingerBytes < 0
  }

  startRequests(): void {
    if (!this.#canAdvance) return
    this.isAdvancing = true
    while (this.#parseNext());
    if (this.#pipeline.hasLargeResponses) this.#pipeline.flush()
    this.isAdvancing = false
  }

  /** Does all that can be done now: starts requests, sends responses, or closes the connection. */
  advance(): void {
    if (this.#lingerBytes >= 0) this.socket.resume()
    if (!this.#canAdvance) return
    this.isAdvancing = true
    while (this.#parseNext());
    if (this.#endsAtMs !== undefined && (this.#input.isEmpty || this.#httpContext.scheduler.mayWork(this))) {
      this.#end()
      while (this.#parseNext());
    }
    this.#pipeline.flush()
    this.isAdvancing = false
    const isQuiet = this.#pipeline.isEmpty && this.#handover?.isActive !== true
    if (this.#input.isEmpty && this.#handover?.isActive !== true) this.pausedMs = 0
    if (isQuiet && (this.#isDismissed || (this.hasEnded && this.#input.isEmpty))) this.#close()
    else if (this.socket.isPaused() && this.#input.backlogBytes === 0 && !this.#hasBacklog) this.socket.resume()
    this.#countBuffers()
  }

  /** Proceeds with the next request. Returns false if the connection has to wait. */
  #parseNext(): boolean {
    const input = this.#input
    const pipeline = this.#pipeline
    if (this.#endsAtMs !== undefined && this.#httpContext.clock.monotonicMs() >= this.#endsAtMs) this.#end()
    if (this.#awaitsCatchUp) return false
    if (this.#handover?.isActive === true) return this.#feed(this.#handover)
    if (input.isEmpty || this.#isDismissed || this.socket.destroyed) return false
    if (!pipeline.hasCapacity) pipeline.flush()
    if (!pipeline.hasCapacity || !this.#httpContext.scheduler.mayWork(this)) return false
    // Some clients end a body with an empty line (RFC 9112 section 2.2). It begins no request.
    if (this.#maySkipLine && input.chunk[input.start] === 0x0d && input.chunk[input.start + 1] === 0x0a) {
      this.#maySkipLine = false
      input.skip(2)
      return true
    }
    const head = this.#parser.parse(input.chunk, input.start)
    if (head === 'other') return this.#handOver()
    if (head !== 'incomplete' && input.start + head.headBytes + head.bodyBytes <= input.chunk.length)
      return this.#startFast(head) || this.#handOver()
    // Before a login, hand the request over: only fastify's path can check a password before the
    // body has arrived.
    if (this.#pieces >= piecesMax || (head !== 'incomplete' && !this.#logsIn(head))) return this.#handOver()
    if (input.join()) {
      this.#pieces++
      return true
    }
    this.#awaitedSinceMs ??= this.#httpContext.clock.monotonicMs()
    this.#needsInput = true
    return this.hasEnded && this.#handOver()
  }

  /** Logs the connection in, if the credentials of a request need no slow check. */
  #logsIn({ fields }: RequestHead): boolean {
    const caller = this.#httpContext.credentials.known(fields.authorization, this.remoteAddress)
    return caller !== undefined && this.permit.logIn(caller.name)
  }

  /** Starts a request on the fast path. Returns false, and changes nothing, if it would be refused. */
  #startFast(head: RequestHead): boolean {
    const input = this.#input
    const end = input.start + head.headBytes + head.bodyBytes
    if (head.bodyBytes > 0 && end < input.chunk.length && !canBeginRequest(input.chunk[end])) return false
    const request = new FastRequest(this.#httpContext, this, this.#pipeline, head)
    const operation = fastOperationOf(request)
    if (operation === undefined || head.bodyBytes > operation.valueBytesMax) return false
    if (!request.reserveBody(head.bodyBytes)) return false
    const value = head.method === 'PUT' ? input.chunk.subarray(end - head.bodyBytes, end) : undefined
    request.queuedMs = request.startedAtMs - input.arrivedAtMs
    input.skip(request.bytes)
    this.#maySkipLine = true
    this.#pieces = 0
    this.#awaitedSinceMs = undefined
    this.#httpContext.hasServedKeys = true
    this.#pipeline.add(request, operation, value)
    return true
  }

  /** Hands the next request over, if all earlier responses were sent. */
  #handOver(): boolean {
    this.#pipeline.flush()
    if (!this.#pipeline.isEmpty || this.#isDismissed) return false
    this.permit.countRequest()
    if (!this.permit.hasRequestsLeft) this.dismiss()
    this.#needsInput = false
    this.#handover ??= new Handover(this.#httpContext, this, this.#nodeServer)
    // A request in many pieces waited for its client, not for earlier requests.
    this.#handover.begin(this.#pieces < piecesMax ? this.#httpContext.clock.monotonicMs() - this.#input.arrivedAtMs : 0)
    this.#maySkipLine = true
    this.#pieces = 0
    this.#awaitedSinceMs ??= this.#httpContext.clock.monotonicMs()
    return true
  }

  #feed(handover: Handover): boolean {
    const isOver = handover.feed(this.#input)
    if (!handover.needsInput) this.#awaitedSinceMs = undefined
    else if (this.hasEnded && this.#input.isEmpty) handover.fail('BAD_REQUEST', 'The request is not complete')
    return isOver
  }

  dismiss(): void {
    this.#isDismissed = true
  }

  isClosing(): boolean {
    // Requests that have arrived are still served. The last response tells the client to go.
    const { listener, health } = this.#httpContext
    const isShedding = health.shedsClients?.() === true
    this.#mayBeShed ||= !isShedding
    if ((listener.isDraining || (isShedding && this.#mayBeShed)) && this.#input.isEmpty) this.dismiss()
    return this.#isDismissed
  }

  /**
   * Closes an idle connection with an unsolicited 503. A client that is sending a request at this
   * moment reads it as the response and knows that the request was not processed. After a silent
   * close, the outcome of a write would be unknown.
   */
  closeIfIdle(): void {
    const isBusy = !this.#pipeline.isEmpty || this.#handover?.request !== undefined || this.#isCatchingUp
    if (!isBusy && this.socket.writableLength === 0) this.refuse('NOT_READY', 'The node is stopping')
  }

  refuse(code: ErrorCode, detail: string, requestId?: string): void {
    if (!this.socket.writable) return
    this.socket.write(refusalOf(this.#httpContext, code, detail, requestId))
    this.#close()
  }

  /**
   * Closes the connection after the responses that were written. If the socket closed while the
   * client still sends, the kernel would reset the connection and the client would lose them. So
   * further input is discarded for a short time first.
   */
  #close(): void {
    const { socket } = this
    this.dismiss()
    this.#lingerBytes = 0
    this.#input.clear()
    socket.resume()
    socket.end(() => {
      const timer = setTimeout(() => socket.destroy(), Limits.lingerMs).unref()
      socket.once('close', () => clearTimeout(timer))
    })
  }

  tick(nowMs: number): void {
    const { socket } = this
    const { headersMs, requestMs, keepAliveMs, idleMs } = this.#timeouts
    const sent = socket.bytesWritten - socket.writableLength - queuedBytesOf(socket)
    // A client that does not read must not keep its responses in memory by sending single bytes.
    const traffic = socket.writableLength > 0 ? sent : sent + socket.bytesRead
    if (traffic !== this.#traffic) this.#trafficAtMs = nowMs
    this.#traffic = traffic
    const silentMs = nowMs - this.#trafficAtMs
    const handover = this.#handover
    if (socket.writableLength > 0) {
      if (silentMs >= idleMs) socket.destroy()
    } else if (this.#awaitedSinceMs === undefined) {
      // The coordinator has its own timeout, at most `Limits.timeoutMsMax`.
      if (!this.#pipeline.isEmpty || handover?.isActive === true) this.#trafficAtMs = nowMs
      // Browsers and pools open connections in advance. They would mistake a response sent now for
      // the response to their first request.
      else if (silentMs >= (socket.bytesRead === 0 ? headersMs : keepAliveMs)) socket.destroy()
    } else if (handover?.isActive === true) {
      const limitMs = handover.request === undefined ? headersMs : requestMs
      if (nowMs - this.#awaitedSinceMs >= limitMs || silentMs >= idleMs)
        handover.fail('REQUEST_TIMEOUT', 'The request did not arrive in time')
    } else if (nowMs - this.#awaitedSinceMs >= this.#timeouts.checkMs) {
      // Hand a slow request over to fastify's path, which accounts for its memory.
      this.#pieces = piecesMax
      this.#httpContext.scheduler.advance(this)
    }
  }
}

/** Returns what a request asks for, or undefined if it may have to be refused. */
function fastOperationOf(request: FastRequest): KeyOperation | undefined {
  const caller = request.httpContext.credentials.known(request.fields.authorization, request.remoteAddress)
  if (caller === undefined || !request.logIn(caller.requester)) return undefined
  try {
    checkRequest(request)
    const operation = parseKeyOperation(request)
    return caller.may(request.safe ? 'read' : 'write', operation.bucket.name) ? operation : undefined
  } catch {
    return undefined
  }
}

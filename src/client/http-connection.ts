/**
 * One connection to a server. It writes requests without waiting for responses, and matches the
 * responses to them by their order.
 *
 * A request that was sent cannot be taken back. If its caller gives up, its response is skipped.
 * After an abandoned write the connection takes no new requests. It is reset as soon as no caller
 * waits on it, or earlier by its endpoint. The reset discards unsent bytes, and a server that was
 * paused drops the write.
 *
 * The socket does not keep the process alive. The sender's timer does, while calls are pending.
 */
import { connect, isIP, Socket } from 'node:net'
import { Readable } from 'node:stream'
import type { SecureContext, TLSSocket } from 'node:tls'
import { LinkedList } from '../base/collections/linked-list.ts'
import { type ErrorCode, type Outcome, SunwiseError } from '../base/errors.ts'
import { keyJsonBytesMax } from '../config.ts'
import { performance } from '../os/real-time.ts'
import { type HttpCall, serverTimeoutMs } from './call.ts'
import { type HttpResponse, type ParseFailure, ResponseParser } from './response-parser.ts'

/** Largest response that is read into memory. A larger one fails with RESPONSE_LIMIT. */
const responseBytesMax = keyJsonBytesMax
/** Largest body that shares a connection with other requests. It is copied; larger ones are not. */
export const pipelinedBodyBytesMax = 64 * 1024

/** All connections without TLS read into this buffer. The parser copies what it keeps. */
let readBuffer: Buffer | undefined

/** Connects to a server that has no network address. A tunnel does not use TLS. */
export type Tunnel = {
  /** Names the server in errors. */
  readonly name: string
  /** Connects the socket. Rejects with the error for the requests that wait. */
  readonly connect: (socket: Socket) => Promise<void>
}

/** Where a connection leads, and what all requests on it have in common. */
export type Target = {
  /** Names the server in errors. */
  readonly origin: string
  readonly host: string
  readonly port: number
  /** Replaces `host` and `port`. */
  readonly tunnel?: Tunnel | undefined
  /** Undefined without TLS. */
  secureContext: SecureContext | undefined
  /** Path prefix if a proxy serves the API below a path. Without a trailing slash. */
  readonly pathPrefix: string
  /** The end of the request line, and the headers of every request. */
  commonLines: string
}

/**
 * One transmission of a call. The first three methods each end the attempt. No method is called
 * after the attempt has ended or was cancelled.
 */
export abstract class Attempt {
  previous: Attempt | undefined = undefined
  next: Attempt | undefined = undefined
  /** The queue in which the attempt waits for a connection. */
  queue: LinkedList<Attempt> | undefined = undefined
  connection: HttpConnection | undefined = undefined
  isSent = false
  sentAtMs = 0
  isCancelled = false
  readonly call: HttpCall
  readonly headerLines: string
  /** When the client stops waiting for the response. */
  abstract readonly endsAtMs: number
  /** Whether an earlier attempt may have been applied. */
  readonly isRepeat: boolean

  constructor(call: HttpCall, headerLines: string, isRepeat: boolean) {
    this.isRepeat = isRepeat
    this.call = call
    this.headerLines = headerLines
  }

  /** The query parameters with the number of a write, or nothing. */
  get numberParameters(): string {
    return ''
  }

  abstract responded(response: HttpResponse, nowMs: number): void
  abstract failed(error: SunwiseError): void
  /**
   * The connection has closed through no fault of this request, which may be sent again at once.
   * `outcome` says whether the server may have processed it.
   */
  abstract displaced(outcome: Outcome): void
  /** Called when this read waits behind a late request while another connection is free. */
  abstract blocked(nowMs: number): void
  /**
   * Returns whether the attempt may use `connection`, or another one if that is undefined. If not,
   * the attempt has cancelled itself.
   */
  abstract mayUse(connection: HttpConnection | undefined): boolean

  /** The outcome to report if the attempt fails without a response. */
  get outcome(): Outcome {
    return this.call.isRead || !this.isSent ? 'none' : 'unknown'
  }

  /** Gives up the attempt. It is not sent, or its response is skipped. */
  cancel(): void {
    this.isCancelled = true
    this.queue?.remove(this)
    this.queue = undefined
    this.connection?.cancel(this)
  }
}

/** The pool whose requests a connection carries at the moment, with their usual duration. */
export type Pool = { usualMs: number }

export class HttpConnection {
  readonly openedAtMs: number
  isConnecting = true
  isClosed = false
  pool: Pool | undefined = undefined
  /** The group of the request that found the connection idle (call.ts). */
  group: string | undefined = undefined
  /** When the last response arrived. */
  usedAtMs: number
  /** Size of the bodies of all requests without a response. */
  bodyBytes = 0
  readonly #target: Target
  readonly #onChange: () => void
  readonly #tcp: Socket
  readonly #socket: Socket
  readonly #parser: ResponseParser
  readonly #unsent = new LinkedList<Attempt>()
  readonly #sent = new LinkedList<Attempt>()
  /** Cancelled attempts in `#sent`, and the writes among them. */
  #abandoned = 0
  #abandonedWrites = 0
  /** The latest deadline of the abandoned writes. */
  #abandonedUntilMs = 0
  /** Repeats that a caller waits for. */
  #repeats = 0
  /** The body that has taken the connection over. */
  #stream: Readable | undefined = undefined

  /** Calls `onChange` when the connection can take more requests than before, or has closed. */
  constructor(target: Target, nowMs: number, onChange: () => void) {
    this.#target = target
    this.#onChange = onChange
    this.openedAtMs = nowMs
    this.usedAtMs = nowMs
    this.#parser = new ResponseParser(
      responseBytesMax,
      (response) => this.#onResponse(response),
      (failure) => this.#onUnreadable(failure),
      (response) => this.#onHead(response),
    )
    const { host, port, tunnel, secureContext } = target
    const address = { host, port, noDelay: true, keepAlive: true, keepAliveInitialDelay: 1000 }
    if (secureContext === undefined) {
      readBuffer ??= Buffer.allocUnsafeSlow(128 * 1024)
      const onread = { buffer: readBuffer, callback: (length: number) => this.#onBytes(readBuffer!, length) }
      this.#tcp = tunnel === undefined ? connect({ ...address, onread }) : new Socket({ onread })
      tunnel?.connect(this.#tcp).catch((error: Error) => this.#tcp.destroy(error))
      this.#socket = this.#tcp
    } else {
      // Only the TCP socket below TLS can be reset.
      this.#tcp = connect(address).on('error', (error) => this.#onError(error))
      const options = { socket: this.#tcp, host, secureContext, ...(isIP(host) ? {} : { servername: host }) }
      // An import of `node:tls` would load it for clients without TLS too.
      this.#socket = process.getBuiltinModule('node:tls').connect(options)
      this.#socket.on('data', (bytes: Buffer) => this.#onBytes(bytes, bytes.length))
    }
    this.#socket
      .once(secureContext === undefined ? 'connect' : 'secureConnect', () => {
        this.isConnecting = false
        this.#socket.unref()
        this.flush(performance.now())
      })
      .on('error', (error) => this.#onError(error))
      .on('end', () => {
        this.#parser.end()
        this.#onLost('closed by the server')
      })
      .on('close', () => this.#onLost('closed'))
  }

  /** Number of requests without a response. */
  get size(): number {
    return this.#sent.size + this.#unsent.size
  }

  /** The oldest request that was sent and has no response. */
  get oldest(): Attempt | undefined {
    return this.#sent.first
  }

  get hasAbandonedWrite(): boolean {
    return this.#abandonedWrites > 0
  }

  /** Whether a caller waits for a write of which an earlier attempt may have been applied. */
  get hasRepeats(): boolean {
    return this.#repeats > 0
  }

  /**
   * Returns whether to reset the connection so that the server drops an abandoned write. A reset
   * makes the client resend all other requests. So there is no reset if the write has timed out and
   * some of those are retries already: each timeout would send them to an overloaded server again.
   */
  needsReset(nowMs: number): boolean {
    return this.hasAbandonedWrite && (nowMs < this.#abandonedUntilMs || !this.hasRepeats)
  }

  /** Whether any caller waits for a response on this connection. */
  get isAwaited(): boolean {
    return this.size > this.#abandoned
  }

  /** Adds a request, which the next `flush` sends. */
  add(attempt: Attempt): void {
    if (this.size === 0) this.group = attempt.call.group
    attempt.connection = this
    if (attempt.isRepeat) this.#repeats++
    this.bodyBytes += attempt.call.body?.length ?? 0
    this.#unsent.push(attempt)
  }

  /** Sends all added requests in one write, unless the connection is still being opened. */
  flush(nowMs: number): void {
    if (this.isConnecting || this.#unsent.size === 0) return
    const { pathPrefix, commonLines } = this.#target
    let text = ''
    for (let attempt = this.#unsent.shift(); attempt !== undefined; attempt = this.#unsent.shift()) {
      attempt.isSent = true
      attempt.sentAtMs = nowMs
      this.#sent.push(attempt)
      const { method, path, body, sendsTimeout } = attempt.call
      text += `${method} ${pathPrefix}${path}${attempt.numberParameters}${sendsTimeout ? parametersOf(attempt, nowMs) : ''}${commonLines}${attempt.headerLines}\r\n`
      if (body === undefined || body.length === 0) continue
      if (body.length <= pipelinedBodyBytesMax) {
        text += Buffer.from(body.buffer, body.byteOffset, body.length).toString('latin1')
        continue
      }
      this.#socket.write(text, 'latin1')
      this.#socket.write(body)
      text = ''
    }
    if (text !== '') this.#socket.write(text, 'latin1')
  }

  /** @internal Use `Attempt.cancel` instead. */
  cancel(attempt: Attempt): void {
    attempt.connection = undefined
    if (attempt.isRepeat) this.#repeats--
    if (attempt.isSent) {
      this.#abandoned++
      if (!attempt.call.isRead) {
        this.#abandonedWrites++
        this.#abandonedUntilMs = Math.max(this.#abandonedUntilMs, attempt.endsAtMs)
      }
    } else {
      this.#unsent.remove(attempt)
      this.bodyBytes -= attempt.call.body?.length ?? 0
    }
    if (!this.isAwaited && (this.hasAbandonedWrite || this.isConnecting || !attempt.call.isPipelined)) this.close()
  }

  /** Resets the connection, so that the server drops its requests. */
  reset(): void {
    for (const attempt of this.close()) if (!attempt.isCancelled) attempt.displaced(attempt.outcome)
  }

  /** Closes the connection. Returns the attempts that callers still wait for, oldest first. */
  close(): Attempt[] {
    this.#stream?.destroy(new SunwiseError('NOT_READY', `The connection to ${this.#target.origin} has ended`))
    if (this.isClosed) return []
    this.isClosed = true
    this.#parser.stop()
    // A write must not reach the server later, for example when a broken network link recovers.
    const canReset = this.#target.tunnel === undefined && !this.#tcp.destroyed && !this.#socket.writableEnded
    if (this.#sent.size > 0 && canReset) this.#tcp.resetAndDestroy()
    this.#socket.destroy()
    const awaited: Attempt[] = []
    for (const list of [this.#sent, this.#unsent]) {
      for (let attempt = list.shift(); attempt !== undefined; attempt = list.shift()) {
        attempt.connection = undefined
        if (!attempt.isCancelled) awaited.push(attempt)
      }
    }
    this.#onChange()
    return awaited
  }

  #onBytes(bytes: Buffer, length: number): boolean {
    this.usedAtMs = performance.now()
    this.#parser.push(bytes, length)
    if (this.#stream !== undefined && this.#stream.readableLength > this.#stream.readableHighWaterMark)
      this.#socket.pause()
    if (this.isClosed) return true
    // A server sends a response without a request only before it closes the connection. One that
    // responds before it has read a body may never read the rest.
    const isSpoiled =
      this.#sent.size === 0 && (this.#parser.isInResponse || this.#socket.writableLength > pipelinedBodyBytesMax)
    if (isSpoiled || (this.hasAbandonedWrite && !this.isAwaited)) this.#closeUnprocessed()
    else this.#onChange()
    return true
  }

  /** Gives the connection to a response without an end. For its endpoint it is then closed. */
  #onHead(response: HttpResponse): void {
    const attempt = this.#sent.first
    if (attempt?.call.isStream !== true || attempt.isCancelled || response.status !== 200) return
    const socket = this.#socket.ref()
    this.#stream = response.stream = new Readable({
      read: () => void socket.resume(),
      destroy: (error, done) => {
        this.#parser.stop()
        socket.destroy()
        done(error)
      },
      // The stream may fail before its reader has started.
    }).on('error', () => {})
    this.isClosed = true
    this.#sent.remove(attempt)
    attempt.connection = undefined
    attempt.responded(response, this.usedAtMs)
    this.#onChange()
  }

  #onResponse(response: HttpResponse): void {
    if (response.stream !== undefined) {
      // Its reader must still get the last event.
      this.#stream = undefined
      return void response.stream.push(null)
    }
    const attempt = this.#sent.shift()
    if (attempt === undefined) return this.#closeUnprocessed()
    const nowMs = this.usedAtMs
    this.bodyBytes -= attempt.call.body?.length ?? 0
    attempt.connection = undefined
    if (attempt.isCancelled) {
      this.#abandoned--
      if (!attempt.call.isRead) this.#abandonedWrites--
    } else {
      if (attempt.isRepeat) this.#repeats--
      const pool = this.pool!
      // Follows the median in small steps, so that a few late requests do not change it.
      pool.usualMs = nowMs - attempt.sentAtMs > pool.usualMs ? pool.usualMs * 1.02 + 0.05 : pool.usualMs * 0.98
      attempt.responded(response, nowMs)
    }
    if (response.isLast) this.#closeUnprocessed()
  }

  #closeUnprocessed(): void {
    for (const attempt of this.close()) if (!attempt.isCancelled) attempt.displaced('none')
  }

  #onUnreadable(failure: ParseFailure): void {
    const { origin } = this.#target
    const { oldest } = this
    const cut = `The connection to ${origin} was closed after an unreadable response to another request`
    const [code, message]: [ErrorCode, string] =
      failure === 'malformed'
        ? ['INTERNAL', `The server at ${origin} does not speak HTTP`]
        : ['RESPONSE_LIMIT', `The response is larger than ${responseBytesMax} bytes`]
    for (const attempt of this.close()) {
      if (attempt === oldest) fail(attempt, code, message)
      else fail(attempt, 'NOT_READY', cut)
    }
  }

  #onError(error: NodeJS.ErrnoException): void {
    if (error instanceof SunwiseError) {
      for (const attempt of this.close()) fail(attempt, error.code, error.message)
      return
    }
    const { origin, secureContext } = this.#target
    const reason = error.code ?? error.message
    let message: string | undefined
    if (this.isConnecting && secureContext !== undefined) {
      if ((this.#socket as TLSSocket).authorizationError) {
        const advice = 'Give its authority as ca (--ca), and use a host name that the certificate lists'
        message = `The certificate of ${origin} was refused: ${error.message.split(';')[0]} (${reason}). ${advice}`
      } else if (reason.startsWith('ERR_SSL_') || reason === 'EPROTO') {
        message = `No TLS connection to ${origin}: ${reason}. If the server does not use TLS, write http://`
      }
    }
    if (message === undefined) return this.#onLost(reason, error)
    for (const attempt of this.close()) fail(attempt, 'BAD_CONFIG', message, error)
  }

  #onLost(reason: string, cause?: Error): void {
    const { origin, secureContext, tunnel } = this.#target
    const isUnused = (secureContext ?? tunnel) === undefined && this.usedAtMs === this.openedAtMs
    const message = this.isConnecting
      ? `No connection to ${origin}: ${reason}. Is the server running?`
      : `The connection to ${origin} ended before the response: ${reason}` +
        (isUnused ? '. If the server uses TLS, write https://' : '')
    for (const attempt of this.close()) fail(attempt, 'NOT_READY', message, cause)
  }
}

function fail(attempt: Attempt, code: ErrorCode, message: string, cause?: Error): void {
  if (!attempt.isCancelled) attempt.failed(new SunwiseError(code, message, { outcome: attempt.outcome, cause }))
}

function parametersOf({ call, endsAtMs, isRepeat }: Attempt, nowMs: number): string {
  const timeout = `${call.path.includes('?') ? '&' : '?'}timeout=${serverTimeoutMs(endsAtMs - nowMs)}ms`
  return isRepeat && call.isRepeatable === true && !call.isRead ? `${timeout}&repeat=1` : timeout
}

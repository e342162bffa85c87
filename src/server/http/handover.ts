/**
 * Hands single requests of a connection to Node's parser, and so to fastify. Node's HTTP server
 * uses a `Handover` as its socket. It gets the bytes of one request and no more, so that the
 * connection can return to the fast path afterwards.
 *
 * Only Node's parser decides where that request ends, because two parsers that disagree would allow
 * request smuggling. A request can end only after an empty line, or after Content-Length bytes. So
 * the input is split at each such place, and `incoming.complete` is checked after each piece.
 */
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import { Duplex } from 'node:stream'
import type { ErrorCode } from '../../base/errors.ts'
import { ConnectionLimits } from '../../config.ts'
import { freeBuffer } from '../../os/free-memory.ts'
import { Counter } from '../client-counters.ts'
import type { InputQueue } from '../input-queue.ts'
import type { HttpContext } from './http-context.ts'
import { canBeginRequest } from './parsing/request-parser.ts'
import type { RequestConnection } from './requests/http-request.ts'
import { NodeHttpRequest } from './requests/node-request.ts'

// An import of node:http would also load Node's `fetch`.
const { createServer, METHODS } = process.getBuiltinModule('node:http')

const emptyLine = Buffer.from('\r\n\r\n')
const lineFeed = 0x0a
const carriageReturn = 0x0d

type WriteDone = (error?: Error | null) => void

/** Creates Node's HTTP server. It never listens: its connections are `Handover`s. */
export function createNodeServer(keepAliveMs: number, serve: (request: NodeHttpRequest) => void): Server {
  const server = createServer({
    // connection.ts enforces the timeouts of both paths. This one is only announced to clients.
    keepAliveTimeout: keepAliveMs,
    maxHeaderSize: ConnectionLimits.headerBytesMax,
    insecureHTTPParser: false,
    // `checkRequest` refuses a missing Host with a problem document. Node would send a bare 400.
    requireHostHeader: false,
    optimizeEmptyRequests: true,
  })
  // No limit. By default, Node hides the fields beyond the first thousand from the server's checks,
  // although its parser still obeys a Content-Length among them.
  server.maxHeadersCount = 0
  const onRequest = (incoming: IncomingMessage, response: ServerResponse): void => {
    const request = (incoming.socket as Duplex as Handover).accept(incoming, response)
    if (request?.safe === true) serve(request)
    // The client of a delayed write may have timed out and written the key through another node.
    // The old write must not replace that one. A late read does no harm.
    else request?.unlessAbandoned(() => serve(request))
  }
  server.on('request', onRequest)
  // The handler sends `100 Continue` when it reads the body. So a client whose headers are refused
  // never sends the body.
  server.on('checkContinue', onRequest)
  server.on('checkExpectation', onRequest)
  server.on('clientError', (error, socket) => {
    const handover = socket as Handover
    if (!handover.destroyed) handover.fail(...faultOf(error, handover.firstLineBytes))
  })
  server.on('connect', (_request, socket) => {
    socket.on('error', () => {})
    ;(socket as Handover).fail('METHOD_NOT_ALLOWED', 'This server is not a proxy')
  })
  return server
}

/** Returns the code and detail for an error of Node's parser. */
function faultOf({ code }: NodeJS.ErrnoException, firstLineBytes: number): [ErrorCode, string] {
  switch (code) {
    case 'HPE_HEADER_OVERFLOW':
      // The limit applies to the target and the headers together.
      return firstLineBytes > ConnectionLimits.targetCharactersMax
        ? ['URI_TOO_LONG', `The request target is longer than ${ConnectionLimits.targetCharactersMax} characters`]
        : ['HEADERS_TOO_LARGE', `The request headers are larger than ${ConnectionLimits.headerBytesMax} bytes`]
    case 'HPE_CHUNK_EXTENSIONS_OVERFLOW':
      return ['REQUEST_TOO_LARGE', 'The chunk extensions are larger than 16384 bytes']
    default:
      return ['BAD_REQUEST', 'The message is not well-formed HTTP/1.1']
  }
}

export class Handover extends Duplex {
  readonly #httpContext: HttpContext
  readonly #connection: RequestConnection
  /** Whether the next input belongs to Node's parser, or a response to its request is pending. */
  isActive = false
  /** The request that was handed over, once its headers are complete. */
  request: NodeHttpRequest | undefined
  /** Bytes of the request before its first line break. */
  firstLineBytes = 0
  /** Bytes of the request's head that Node has received. */
  headBytes = 0
  #isInFirstLine = true
  /** Bytes of the empty lines before the request, or -1 once the request line has begun. */
  #emptyLineBytes = 0
  /** How long the request waited in the input. That counts against the timeout of a write. */
  #queuedMs = 0
  /** Bytes of the announced body that Node has not received. */
  bodyBytesLeft = 0
  #hasResponded = false
  #isDetached = false

  constructor(httpContext: HttpContext, connection: RequestConnection, server: Server) {
    super({ decodeStrings: false })
    this.#httpContext = httpContext
    this.#connection = connection
    server.emit('connection', this)
    this.on('resume', () => connection.advance())
  }

  /** Whether Node waits for more bytes of the request. */
  get needsInput(): boolean {
    return this.isActive && this.request?.incoming.complete !== true
  }

  /** Gives the next request of the input to Node. It has waited there for `queuedMs`. */
  begin(queuedMs: number): void {
    this.#queuedMs = queuedMs
    this.isActive = true
    this.firstLineBytes = 0
    this.#isInFirstLine = true
    this.#emptyLineBytes = 0
    this.bodyBytesLeft = 0
    this.#hasResponded = false
  }

  /** Passes input on, as far as it belongs to the request. Returns true when the request is over. */
  feed(input: InputQueue): boolean {
    while (!input.isEmpty && this.#takesInput && this.#httpContext.scheduler.mayWork(this.#connection)) {
      const piece = input.chunk.subarray(input.start, this.#endOfPiece(input))
      if (this.#hasTooManyEmptyLines(piece)) {
        this.fail('BAD_REQUEST', 'The request begins with too many empty lines')
        return false
      }
      if (this.request?.admitsBody?.(piece.length) === false) return false
      input.skip(piece.length)
      if (this.request === undefined) this.headBytes += piece.length
      if (this.bodyBytesLeft > 0) this.bodyBytesLeft -= piece.length
      if (this.#isInFirstLine) {
        const lineEnd = piece.indexOf(lineFeed)
        this.#isInFirstLine = lineEnd === -1
        this.firstLineBytes += lineEnd === -1 ? piece.length : lineEnd
      }
      this.emit('data', piece)
      // Node has copied the body.
      freeBuffer(piece)
    }
    // A refused request may have its response before its body has arrived. Node must still get that
    // body, or the fast path would parse it as the next request.
    if (this.needsInput || !this.#hasResponded) return false
    // After a request for an upgrade, Node may end the request before its announced body, or ignore
    // garbage after the body. The start of the next request is then unknown, and bytes of the body
    // could be run as a request. So close the connection.
    if (this.bodyBytesLeft !== 0) this.#connection.dismiss()
    this.isActive = false
    this.request = undefined
    this.headBytes = 0
    return true
  }

  /**
   * Whether Node's parser may get more input now. The body stays in the socket until the client has
   * logged in or was refused, so that an unauthenticated client cannot make the server buffer it.
   */
  get #takesInput(): boolean {
    const awaitsLogin = this.#connection.user === undefined && this.request?.begun === false
    return this.needsInput && !awaitsLogin && !this.#connection.awaitsMemory && !this.isPaused() && this.writable
  }

  /** Limits the empty lines before a request. Node's parser would skip any number of them. */
  #hasTooManyEmptyLines(piece: Buffer): boolean {
    for (let at = 0; at < piece.length && this.#emptyLineBytes >= 0; at++) {
      if (piece[at] !== lineFeed && piece[at] !== carriageReturn) this.#emptyLineBytes = -1
      // An empty line has two bytes, CR and LF.
      else if (++this.#emptyLineBytes > 2 * ConnectionLimits.emptyLinesMax) return true
    }
    return false
  }

  #endOfPiece({ chunk, start }: InputQueue): number {
    if (this.bodyBytesLeft > 0) {
      const end = Math.min(chunk.length, start + this.bodyBytesLeft)
      // Garbage after the body means that Content-Length was too short. Pass on one byte of it, so
      // that Node reports the error before the truncated value is stored.
      return end < chunk.length && !canBeginRequest(chunk[end]) ? end + 1 : end
    }
    // An empty line may have begun in the previous piece.
    for (let at = start; at < start + emptyLine.length - 1; at++) if (chunk[at] === lineFeed) return at + 1
    const found = chunk.indexOf(emptyLine, start)
    return found === -1 ? chunk.length : found + emptyLine.length
  }

  /** Called when Node has parsed the headers. Returns undefined if the request must not be served. */
  accept(incoming: IncomingMessage, response: ServerResponse): NodeHttpRequest | undefined {
    // Each piece should hold at most one request. If Node finds a second, it would run before the
    // first has finished, so close the connection.
    if (this.request !== undefined) return void this.destroy()
    const request = new NodeHttpRequest(this.#httpContext, this.#connection, incoming, response)
    request.queuedMs = this.#queuedMs
    this.request = request
    this.#httpContext.counters.add(Counter.handedOver)
    // The request may wait before its access is checked, for example while fastify loads. Log in
    // now if possible, or the limits for unauthenticated connections could close this one
    // meanwhile.
    const caller = this.#httpContext.credentials.known(request.fields.authorization, request.remoteAddress)
    if (caller !== undefined) this.#connection.permit.logIn(caller.name)
    const { contentLength = '0', transferEncoding } = request.fields
    this.bodyBytesLeft = transferEncoding === undefined ? Number(contentLength) : 0
    response.once('finish', () => {
      request.releaseResponse()
      // The client's next request may arrive before the connection advances.
      if (!this.needsInput) this.#connection.forgetPause()
      // Node must finish this response before it gets the next request. The delay also allows only
      // one such request per iteration, or a pipeline of them would keep other connections waiting.
      setImmediate(() => {
        this.#hasResponded = true
        if (!this.writableEnded) this.#connection.advance()
      })
    })
    // Node's parser also accepts the methods of RTSP and HTTP/2, at which fastify would throw.
    if (METHODS.includes(request.method)) return request
    this.fail('BAD_REQUEST', 'The message is not well-formed HTTP/1.1')
    return undefined
  }

  /** Refuses input that is malformed or late, and closes the connection: the start of the next message is unknown. */
  fail(code: ErrorCode, detail: string): void {
    if (!this.writable) return
    this.#httpContext.counters.add(Counter.malformed)
    const { request } = this
    // Send no error if the request already has a response, or may have been applied. The error
    // would tell the client that nothing has changed.
    if (request?.begun === true || request?.bodyTaken === true) return void this.end()
    request?.abandon()
    this.#connection.refuse(code, detail, request?.requestId)
    this.end()
  }

  /** Frees Node's parser and the request, and leaves the connection open. */
  detach(): void {
    this.#isDetached = true
    this.destroy()
  }

  override _read(): void {}

  override _writev(chunks: { chunk: Buffer | string; encoding: BufferEncoding }[], done: WriteDone): void {
    const { socket } = this.#connection
    if (!socket.writable) return done()
    socket.cork()
    chunks.forEach(({ chunk, encoding }, at) => {
      socket.write(chunk, encoding, at === chunks.length - 1 ? () => done() : undefined)
    })
    socket.uncork()
  }

  override _final(done: WriteDone): void {
    this.isActive = false
    this.#connection.dismiss()
    this.#connection.advance()
    done()
  }

  override _destroy(_error: Error | null, done: WriteDone): void {
    if (!this.#isDetached) this.#connection.socket.destroy()
    this.request?.disconnected()
    done()
  }
}

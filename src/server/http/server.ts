/**
 * The HTTP server of one thread. Requests for single keys go directly to their handler, all others
 * through a router. All handlers share the code that parses requests and sends responses, so that
 * errors have the same form everywhere.
 *
 *     health check, metrics                      -> responded for any Host
 *     request -> admit: checks target, Host, Origin and unknown headers
 *                  |-- /v1/kv/{bucket}/{key...}  -> KeyRoutes
 *                  `-- router                    -> batch, list, buckets, cluster, node, 404, 405
 *     not HTTP, too slow, too large              -> clientError -> problem, connection closed
 *
 * All timeouts and limits are set here, because Node's defaults are unsafe on an open network.
 * There is no authentication and no TLS, so by default only loopback addresses are bound.
 */
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import { Server as NetServer, type Socket } from 'node:net'
import { assert } from '../../base/assert.ts'
import { type ErrorCode, ErrorTable } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { bindErrorOf, checkBindAddress } from './address.ts'
import type { App } from './app.ts'
import { attachConnection, Connection, connectionOf } from './connection.ts'
import { Front, type FrontOptions } from './front.ts'
import { keyPathStart } from './key-routes.ts'
import { NodeRequest } from './node-request.ts'
import { problemOf, problemType } from './problem.ts'

// An import of node:http would also load Node's `fetch`.
const { createServer, STATUS_CODES } = process.getBuiltinModule('node:http')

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
  /** Interval between checks of `headersMs` and `requestMs`. */
  readonly checkMs: number
}

/** Delay after the start before the router is loaded. By then the node is less busy. */
const routerLoadMs = 3000
/** When the server stops, it waits at most this long for clients to close their connections. */
const leaveMs = 500
const leaveCheckMs = 10
/** Minimum time between two log lines about refused connections. */
const refusalLogIntervalMs = 60_000

export const HttpTimeoutDefaults = {
  headersMs: 10_000,
  requestMs: 120_000,
  keepAliveMs: 65_000,
  idleMs: 30_000,
  checkMs: 2_000,
} as const satisfies HttpTimeouts

export type HttpServerOptions = FrontOptions & {
  readonly timeouts?: Partial<HttpTimeouts> | undefined
  /** Returns whether a new connection would use a file descriptor that the store needs. */
  readonly descriptors: { isTooMany(socket: Socket): boolean }
  /** Allows `listen` to bind addresses that other machines can reach. */
  readonly insecure?: boolean | undefined
}

export type ListenOptions = {
  readonly host: string
  /** 0 lets the system choose. */
  readonly port: number
  /** Shares the port with other listeners that do the same (SO_REUSEPORT). */
  readonly reusePort?: boolean | undefined
  /** Does not share the handle with other workers of node:cluster. */
  readonly exclusive?: boolean | undefined
}

export type ListenAddress = {
  readonly host: string
  readonly port: number
  /**
   * Whether the port is shared. False if the system does not support that. Then only one worker
   * should listen.
   */
  readonly reusePort: boolean
}

/** Returns the code and detail for an error of Node's parser. */
function clientFaultOf(error: NodeJS.ErrnoException & { rawPacket?: Buffer }): { code: ErrorCode; detail: string } {
  switch (error.code) {
    case 'HPE_HEADER_OVERFLOW': {
      // The limit applies to the target and the headers together. The target is too long if the
      // first line alone exceeds its limit.
      const packet = error.rawPacket
      const lineEnd = packet === undefined ? 0 : packet.indexOf(0x0a)
      const startsRequest = packet !== undefined && /^[A-Z]+ \S/.test(packet.subarray(0, 32).toString('latin1'))
      if (startsRequest && (lineEnd === -1 || lineEnd > Limits.targetCharactersMax)) {
        return {
          code: 'URI_TOO_LONG',
          detail: `The request target is longer than ${Limits.targetCharactersMax} characters`,
        }
      }
      return { code: 'HEADERS_TOO_LARGE', detail: `The request headers are larger than ${Limits.headerBytesMax} bytes` }
    }
    case 'HPE_CHUNK_EXTENSIONS_OVERFLOW':
      return { code: 'REQUEST_TOO_LARGE', detail: 'The chunk extensions are larger than 16384 bytes' }
    case 'ERR_HTTP_REQUEST_TIMEOUT':
      return { code: 'REQUEST_TIMEOUT', detail: 'The request did not arrive in time' }
    default:
      return { code: 'BAD_REQUEST', detail: 'The message is not well-formed HTTP/1.1' }
  }
}

/** One HTTP server. Create it with `createHttpServer`. */
export class HttpServer {
  readonly #front: Front
  readonly #options: HttpServerOptions
  readonly #timeouts: HttpTimeouts
  readonly #server: Server
  #app: App | undefined
  #loading: Promise<App> | undefined
  /** Earliest time of the next log line about refused connections. */
  #nextRefusalLogMs = 0
  /** Number of connections and requests so far. */
  #arrivals = 0
  #hasServedKeys = false
  readonly #connections = new Set<Connection>()

  constructor(options: HttpServerOptions) {
    this.#options = options
    this.#front = new Front(options)
    this.#timeouts = { ...HttpTimeoutDefaults, ...options.timeouts }
    this.#server = this.#createNodeServer()
  }

  /** Number of open connections. */
  get connections(): Promise<number> {
    return new Promise((resolve, reject) => {
      this.#server.getConnections((error, count) => (error === null ? resolve(count) : reject(error)))
    })
  }

  /** Whether no client has requested a key yet, and the server is not stopping. */
  get awaitsFirstClient(): boolean {
    return !this.#hasServedKeys && !this.#front.draining
  }

  /** Starts to listen. Rejects with `ADDRESS_REFUSED` or an error of `bindErrorOf`. */
  async listen(options: ListenOptions): Promise<ListenAddress> {
    checkBindAddress(options.host, this.#options.insecure === true)
    try {
      return await this.#bind(options, options.reusePort === true)
    } catch (error) {
      const code = (error as NodeJS.ErrnoException).code
      const cannotShare = code === 'ENOTSUP' || code === 'ENOSYS' || code === 'EOPNOTSUPP' || code === 'ENOPROTOOPT'
      if (options.reusePort === true && cannotShare) return await this.listen({ ...options, reusePort: false })
      throw bindErrorOf(options.host, options.port, error as NodeJS.ErrnoException)
    }
  }

  /**
   * Stops the server without interrupting requests in progress:
   * 1. `/readyz` returns 503 and every response closes its connection, so that clients go to another
   *    node. For a moment new requests are still served.
   * 2. New connections are refused, and idle ones are closed.
   * 3. After `graceMs` the remaining connections are cut.
   */
  async drain(graceMs: number): Promise<void> {
    this.#front.draining = true
    const server = this.#server
    if (server.listening) {
      const startedMs = performance.now()
      await this.#letLeave(Math.min(graceMs, leaveMs))
      await new Promise<void>((resolve) => {
        const leftMs = Math.max(0, graceMs - (performance.now() - startedMs))
        const timer = setTimeout(() => server.closeAllConnections(), leftMs)
        // `close` of an HTTP server would cut idle connections without a response.
        NetServer.prototype.close.call(server, () => {
          clearTimeout(timer)
          resolve()
        })
        this.#dismissIdle()
      })
      // Stops the timers of the HTTP server.
      server.close()
    }
    this.#front.pauses.stop()
  }

  /**
   * Closes idle connections with an unsolicited 503. A client that is sending a request at this
   * moment reads it as the response and knows that the request was not processed. After a silent
   * close, the outcome of a write would be unknown.
   */
  #dismissIdle(): void {
    for (const connection of this.#connections) {
      if (connection.pendingCount > 0 || connection.lingering) continue
      connection.isDismissed = true
      this.#refuseRaw(connection.socket, 'NOT_READY', 'The node is stopping')
    }
  }

  /** Waits up to about `limitMs` for all connections to close. */
  async #letLeave(limitMs: number): Promise<void> {
    const byMs = performance.now() + limitMs
    while (performance.now() < byMs && (await this.connections) > 0)
      await new Promise((resolve) => setTimeout(resolve, leaveCheckMs))
    // Then accept the connections and requests that have already arrived. Each iteration accepts
    // one connection.
    for (let arrivals = -1; arrivals !== this.#arrivals && performance.now() < byMs + limitMs; ) {
      arrivals = this.#arrivals
      await new Promise((resolve) => setImmediate(resolve))
    }
  }

  #bind(options: ListenOptions, reusePort: boolean): Promise<ListenAddress> {
    const server = this.#server
    return new Promise((resolve, reject) => {
      const onError = (error: Error): void => reject(error)
      server.once('error', onError)
      const { host, port, exclusive = false } = options
      server.listen({ host, port, exclusive, reusePort }, () => {
        server.removeListener('error', onError)
        // Errors of a listening server, such as a lack of descriptors, affect only single
        // connections.
        server.on('error', (error) => this.#front.logger?.error('The HTTP listener reported an error', { error }))
        const address = server.address()
        const bound = typeof address === 'object' && address !== null ? address : { address: host, port }
        this.#front.hosts.add(host)
        this.#front.pauses.start()
        // Load the router soon, because an upgrade may replace the files of a running node.
        setTimeout(() => {
          if (!server.listening) return
          this.#loadRouter().catch((error) =>
            this.#front.logger?.error('The HTTP router could not be loaded', { error }),
          )
        }, routerLoadMs).unref()
        resolve({ host: bound.address, port: bound.port, reusePort })
      })
    })
  }

  #createNodeServer(): Server {
    const { headersMs, requestMs, keepAliveMs, idleMs, checkMs } = this.#timeouts
    const server = createServer({
      headersTimeout: headersMs,
      requestTimeout: requestMs,
      keepAliveTimeout: keepAliveMs,
      connectionsCheckingInterval: checkMs,
      maxHeaderSize: Limits.headerBytesMax,
      insecureHTTPParser: false,
      // `#admit` checks the field and responds with a problem.
      requireHostHeader: false,
      optimizeEmptyRequests: true,
    })
    server.maxConnections = this.#front.limits.connectionsMax
    server.maxRequestsPerSocket = 0
    server.setTimeout(idleMs, (socket) => this.#onIdle(socket))
    const onRequest = (incoming: IncomingMessage, response: ServerResponse): void => this.#onRequest(incoming, response)
    server.on('request', onRequest)
    // The handler sends `100 Continue` when it reads the body. So a client whose headers are
    // refused never sends the body.
    server.on('checkContinue', onRequest)
    server.on('checkExpectation', onRequest)
    server.on('clientError', (error, socket) => this.#onClientError(error, socket as Socket))
    server.on('connection', (socket: Socket) => this.#onConnection(socket))
    server.on('drop', () => this.#front.counters.connectionDropped())
    server.on('connect', (_request, socket) => {
      socket.on('error', () => {})
      this.#refuseRaw(socket as Socket, 'METHOD_NOT_ALLOWED', 'This server is not a proxy')
    })
    return server
  }

  #onConnection(socket: Socket): void {
    if (this.#options.descriptors.isTooMany(socket)) {
      socket.destroy()
      this.#onTooMany()
      return
    }
    this.#arrivals++
    this.#front.pauses.accepted()
    this.#front.counters.connectionOpened()
    const connection = new Connection(socket, (request) => this.#start(request))
    attachConnection(connection)
    this.#connections.add(connection)
    socket.on('error', () => {})
    socket.on('close', () => {
      this.#connections.delete(connection)
      this.#front.counters.connectionClosed()
      connection.close()
    })
  }

  #onTooMany(): void {
    const { counters, clock, logger } = this.#front
    counters.connectionDropped()
    const nowMs = clock.monotonicMs()
    if (nowMs < this.#nextRefusalLogMs) return
    this.#nextRefusalLogMs = nowMs + refusalLogIntervalMs
    const advice = 'close connections that are not in use, or raise the limit (ulimit -n)'
    logger?.error(`New connections are refused, to keep file descriptors for the store; ${advice}`, {})
  }

  /** Closes a connection without traffic, unless the client waits for this node. */
  #onIdle(socket: Socket): void {
    const { pendingCount = 0, latest } = connectionOf(socket) ?? {}
    const bodyAwaited = latest?.hasBody === true && !latest.incoming.complete
    // The coordinator has its own timeout, at most `Limits.timeoutMsMax`.
    if (pendingCount > 0 && !bodyAwaited && socket.writableLength === 0) socket.setTimeout(this.#timeouts.idleMs)
    else socket.destroy()
  }

  #onRequest(incoming: IncomingMessage, response: ServerResponse): void {
    this.#arrivals++
    const connection = connectionOf(incoming.socket)
    assert(connection !== undefined, 'The connection of a request must be attached')
    // The connection has sent its last response, which the client reads as the response to this
    // request.
    if (connection.isDismissed) return
    const request = new NodeRequest(this.#front, connection, incoming, response)
    if (!connection.arrive(request)) {
      request.failWith('OVERLOADED', 'Too many pipelined requests are waiting; try again', 'none')
    }
  }

  #start(request: NodeRequest): void {
    if (connectionOf(request.incoming.socket)?.isDismissed === true) request.abandon()
    else if (request.safe || !this.#front.pauses.isCatchingUp) this.#begin(request)
    else request.unlessAbandoned(() => this.#begin(request))
  }

  #begin(request: NodeRequest): void {
    if (request.target.startsWith(keyPathStart)) this.#hasServedKeys = true
    if (this.#app !== undefined) return this.#app(request)
    this.#loadRouter().then(
      (app) => app(request),
      (thrown) => request.crash(thrown),
    )
  }

  async #loadRouter(): Promise<App> {
    this.#loading ??= import('./app.ts').then(({ createApp }) => createApp())
    this.#app = await this.#loading
    return this.#app
  }

  /**
   * Handles input that Node's parser refused, and closes the connection. After an error the start
   * of the next message is unknown.
   */
  #onClientError(error: NodeJS.ErrnoException & { rawPacket?: Buffer }, socket: Socket): void {
    const connection = connectionOf(socket)
    if (connection?.lingering === true && error.code !== 'ECONNRESET') return
    // Browsers and connection pools open connections in advance. They would mistake a response sent
    // now for the response to their first request.
    const isUnused = error.code === 'ERR_HTTP_REQUEST_TIMEOUT' && socket.bytesRead === 0
    if (isUnused || error.code === 'ECONNRESET' || error.code === 'EPIPE' || !socket.writable) {
      socket.destroy()
      return
    }
    this.#front.counters.clientError()
    const { code, detail } = clientFaultOf(error)
    const { pendingCount = 0, latest } = connection ?? {}
    if (pendingCount === 0) {
      this.#refuseRaw(socket, code, detail)
      return
    }
    // The error is in the body of the latest request, so this is the response to that request. If
    // earlier requests are pending, the client would match it to one of them. In that case,
    // close without a response.
    const arriving = latest?.hasBody === true && !latest.begun && !latest.bodyTaken
    if (pendingCount === 1 && arriving) {
      latest.abandon()
      this.#refuseRaw(socket, code, detail, latest.requestId)
    } else socket.destroy()
  }

  /**
   * Sends a last response that belongs to no request, and closes the connection. Earlier responses
   * are sent first, because the client matches responses to requests by their order.
   */
  #refuseRaw(socket: Socket, code: ErrorCode, detail: string, requestId = this.#front.nextRequestId()): void {
    const { status } = ErrorTable[code]
    this.#front.counters.problem(code)
    const body = JSON.stringify(problemOf({ code, detail, requestId }))
    const head = [
      `HTTP/1.1 ${status} ${STATUS_CODES[status]}`,
      `Content-Type: ${problemType}`,
      `Content-Length: ${Buffer.byteLength(body)}`,
      `Sunwise-Request-Id: ${requestId}`,
      'Cache-Control: no-cache',
      'Connection: close',
    ]
    const send = (): void => {
      // An earlier response may have closed the connection.
      if (!socket.writable) return
      socket.end(`${head.join('\r\n')}\r\n\r\n${body}`)
      // As with a refused body: if the server closed while the client still sends, the kernel would
      // discard this response.
      socket.on('end', () => socket.destroy())
      setTimeout(() => socket.destroy(), Limits.lingerMs).unref()
    }
    const connection = connectionOf(socket)
    if (connection === undefined) return send()
    connection.lingering = true
    connection.afterResponses(send)
  }
}

/** Creates a server. Call `listen` to start it. */
export function createHttpServer(options: HttpServerOptions): HttpServer {
  return new HttpServer(options)
}

/**
 * A server with its keep-alive connections. Sends each request once, and tracks the health of the
 * server. A request settles at its time limit, when its signal aborts, when it is cancelled or when
 * the endpoint is closed.
 */
import type { Agent, ClientRequest, IncomingMessage, OutgoingHttpHeaders, request } from 'node:http'
import { type ErrorCode, type Outcome, SunwiseError } from '../base/errors.ts'
import { IntMap } from '../base/int-map.ts'
import { keyJsonBytesMax } from '../config.ts'
import { LatencyEstimate } from '../replication/coordinator/latency-estimate.ts'
import { Circuit } from './circuit.ts'
import { authorityOf, authorizationOf, type Credentials, type Environment, withoutSecrets } from './credentials.ts'
import type { HttpResponse } from './http-response.ts'

/** Largest response that is read into memory. A larger one fails with RESPONSE_LIMIT. */
const RESPONSE_BYTES_MAX = keyJsonBytesMax

/** The limits of a request. */
export type CallOptions = {
  /** Time limit for all attempts together, in milliseconds. */
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
}

/** A request. */
export type Call = {
  readonly method: 'GET' | 'PUT' | 'DELETE' | 'POST'
  readonly path: string
  readonly headers?: OutgoingHttpHeaders
  readonly body?: Uint8Array
  /** Reads can always be retried. */
  readonly isRead: boolean
  /**
   * Whether a write can be retried, because its precondition makes a second application fail. That
   * failure then has an unknown outcome.
   */
  readonly isRepeatable?: boolean | undefined
  /** Marks a get, put or delete of one key. Only these may share a connection with others. */
  readonly isPipelined?: boolean
  /** The key of the request, used to find a server that holds it. */
  readonly key?: Uint8Array
  /**
   * Requests of one class take similar times. A read is hedged if it takes longer than most of its
   * class.
   */
  readonly latencyClass?: LatencyClass
  /** Statuses that count as success. */
  readonly accepted: readonly number[]
  readonly options: CallOptions
}

export type LatencyClass = 'get' | 'batch'

/**
 * Time limits of one attempt, in milliseconds: for the response, and for the connection if another
 * server can be tried instead.
 */
export type AttemptLimits = { readonly responseTimeoutMs: number; readonly connectMs: number | undefined }

/** A request in progress. */
export type Attempt = {
  /** @throws SunwiseError */
  readonly response: Promise<HttpResponse>
  /** Cancels the attempt. Its response is no longer needed. */
  cancel(): void
}

function ignore(): void {}

export class Endpoint {
  /** Scheme, host, port and the path prefix of a proxy. */
  readonly origin: string
  readonly circuit = new Circuit(Math.random)
  readonly latency: Readonly<Record<LatencyClass, LatencyEstimate>> = {
    get: new LatencyEstimate(),
    batch: new LatencyEstimate(),
  }
  /** Id of the node at this endpoint, once it is known. */
  nodeId: string | undefined = undefined
  /**
   * Whether the server keeps connections open. If so, a response that closes one means that the
   * server is stopping.
   */
  keepsConnections = false
  readonly #url: URL
  readonly #headers: OutgoingHttpHeaders
  /** Path prefix if a proxy serves the API below a path. Without a trailing slash. */
  readonly #pathPrefix: string
  readonly #agent: Agent
  readonly #send: typeof request
  /** Functions that fail the requests in progress. */
  readonly #underWay = new IntMap<(code: ErrorCode, message: string) => void>()
  #attempts = 0
  #isClosed = false

  /**
   * @throws SunwiseError `BAD_CONFIG` if `address` is not an http or https URL, or has a query or a
   *   fragment
   */
  constructor(address: string | URL, connectionsMax: number, credentials: Credentials, environment: Environment) {
    const url = URL.parse(String(address))
    if (url === null || !/^https?:$/.test(url.protocol)) {
      throw new SunwiseError(
        'BAD_CONFIG',
        `The endpoint ${withoutSecrets(String(address))} is not an http or https URL`,
      )
    }
    if (url.search !== '' || url.hash !== '') {
      throw new SunwiseError(
        'BAD_CONFIG',
        `The endpoint ${withoutSecrets(String(address))} has a query or a fragment; leave it out`,
      )
    }
    const authorization = authorizationOf(url, credentials, environment)
    this.#headers = authorization === undefined ? {} : { authorization }
    const ca = authorityOf(url, credentials, environment)
    this.#url = new URL(url.origin)
    this.#pathPrefix = url.pathname.replace(/\/+$/, '')
    this.origin = url.origin + this.#pathPrefix
    const isSecure = url.protocol === 'https:'
    const agentOptions = { keepAlive: true, maxSockets: connectionsMax, maxFreeSockets: connectionsMax, ca }
    // An import of `node:http` would also load `fetch`, and one of `node:https` would load TLS.
    const http = isSecure ? process.getBuiltinModule('node:https') : process.getBuiltinModule('node:http')
    this.#agent = new http.Agent(agentOptions)
    this.#send = http.request
  }

  /** Sends `call` once. */
  attempt(call: Call, { responseTimeoutMs, connectMs }: AttemptLimits): Attempt {
    const { signal } = call.options
    const { promise, resolve, reject } = Promise.withResolvers<HttpResponse>()
    const where = this.origin
    const isSecure = this.#url.protocol === 'https:'
    this.#attempts = (this.#attempts + 1) | 0
    const number = this.#attempts
    let isConnected = false
    let isSettled = false
    let request: ClientRequest | undefined
    let connectTimer: NodeJS.Timeout | undefined
    const settle = (error: SunwiseError | undefined, response?: HttpResponse): void => {
      if (isSettled) return
      isSettled = true
      clearTimeout(timer)
      clearTimeout(connectTimer)
      signal?.removeEventListener('abort', abort)
      this.#underWay.delete(number)
      if (error === undefined) resolve(response!)
      else {
        reject(error)
        // An abandoned write must not reach the server later, for example when a broken network
        // link recovers.
        if (!call.isRead && isConnected && !isSecure) request?.socket?.resetAndDestroy()
        request?.destroy()
      }
    }
    /** Without a connection, nothing can have reached the server. */
    const outcome = (): Outcome => (call.isRead || !isConnected ? 'none' : 'unknown')
    const fail = (code: ErrorCode, message: string, cause?: unknown): void =>
      settle(new SunwiseError(code, message, { outcome: outcome(), cause }))
    const abort = (): void => fail('ABORTED', 'The caller aborted the request', signal?.reason)
    const onError = (error: NodeJS.ErrnoException): void => {
      const reason = error.code ?? error.message
      if (!isConnected) fail('NOT_READY', `No connection to ${where}: ${reason}. Is the server running?`, error)
      else if (reason.startsWith('HPE_')) fail('INTERNAL', `The server at ${where} does not speak HTTP`, error)
      else fail('NOT_READY', `The connection to ${where} ended before the response: ${reason}`, error)
    }
    const timer = setTimeout(
      () => fail('TIMEOUT', `No response from ${where} within ${Math.round(responseTimeoutMs)} ms`),
      Math.max(0, responseTimeoutMs),
    )
    // The attempt may fail before the caller awaits the response. An unhandled rejection would end
    // the process.
    promise.catch(ignore)
    const attempt: Attempt = { response: promise, cancel: () => fail('ABORTED', 'Another server responded first') }
    if (signal?.aborted) abort()
    else if (this.#isClosed) fail('CLOSED', 'The client is closed')
    if (isSettled) return attempt
    this.#underWay.set(number, fail)
    signal?.addEventListener('abort', abort)
    let sent: ClientRequest
    try {
      sent = this.#send(this.#url, {
        method: call.method,
        path: this.#pathPrefix + call.path,
        agent: this.#agent,
        headers: { ...this.#headers, ...call.headers, 'content-length': call.body?.length ?? 0 },
      })
      request = sent
      sent.on('error', onError)
      sent.end(call.body)
    } catch (cause) {
      // Node refuses some characters in headers, such as line breaks.
      fail('BAD_REQUEST', `The request cannot be sent: ${cause instanceof Error ? cause.message : cause}`, cause)
      return attempt
    }
    sent.on('socket', (socket) => {
      if (!socket.connecting) isConnected = true
      else {
        // Start the time limit here. Until now, the request was only waiting for a free socket.
        if (connectMs !== undefined) {
          connectTimer = setTimeout(
            () => fail('NOT_READY', `No connection to ${where} within ${Math.round(connectMs)} ms`),
            connectMs,
          )
        }
        socket.once('connect', () => {
          isConnected = true
          clearTimeout(connectTimer)
        })
      }
    })
    sent.on('response', (incoming: IncomingMessage) => {
      const chunks: Buffer[] = []
      let bytes = 0
      incoming.on('data', (chunk: Buffer) => {
        bytes += chunk.length
        if (bytes > RESPONSE_BYTES_MAX)
          fail('RESPONSE_LIMIT', `The response is larger than ${RESPONSE_BYTES_MAX} bytes`)
        else chunks.push(chunk)
      })
      incoming.on('error', onError)
      incoming.on('end', () => {
        const body = chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks)
        settle(undefined, { status: incoming.statusCode ?? 0, headers: incoming.headers, body })
      })
    })
    return attempt
  }

  /** Closes all connections. Requests in progress fail with `CLOSED`. */
  close(): void {
    this.#isClosed = true
    for (const [, fail] of this.#underWay) fail('CLOSED', 'The client is closed')
    this.#agent.destroy()
  }
}

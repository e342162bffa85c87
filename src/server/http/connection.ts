/**
 * One client connection and the order of its pipelined requests. RFC 9112 section 9.3.2 allows a
 * server to process several at once only if all are safe, because a read sent after a write must
 * see the write. A GET or HEAD therefore starts at once if only reads are running. Any other
 * request waits until all before it get responses, and blocks all after it. Node sends the
 * responses in order.
 *
 * The number of waiting requests is limited over all connections. The server refuses further ones.
 *
 * If a client does not read its responses, its next requests are not started: 64 KiB of pipelined
 * requests can request megabytes.
 */

import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { ByteBudget } from '../../base/byte-budget.ts'
import type { NodeRequest, RequestConnection } from './node-request.ts'

/**
 * If more response bytes than this may be unsent, no further request of the connection is started.
 */
const untakenBytesMax = 16 * 1024

/** Approximate size of a response without its body. */
const responseHeadBytes = 512

/**
 * Maximum number of reads of one connection that run at once. The size of their responses is still
 * unknown.
 */
const readsTogetherMax = 32

/** The server's state of one connection. */
export class Connection implements RequestConnection {
  readonly #start: (request: NodeRequest) => void
  readonly socket: Socket
  pendingCount = 0
  /** The latest request, until it gets a response. */
  latest: NodeRequest | undefined = undefined
  lingering = false
  /** The client was told that the connection closes. Later requests are not started. */
  isDismissed = false
  #waiting: NodeRequest[] = []
  #running = 0
  #runningUnsafe = 0
  /** Bytes reserved for unsent responses. All are released when the connection closes. */
  #responseBytes = 0
  #responseBudget: ByteBudget | undefined
  #isClosed = false
  #advancing = false
  /**
   * The responses to the request that arrived last and to the one started last. Responses are sent
   * in order, so when one was sent, all before it were too.
   */
  #lastResponse: ServerResponse | undefined
  #lastBegun: ServerResponse | undefined
  /** Bytes of responses produced since the connection was last known to be drained. */
  #untakenBytes = 0
  #awaitsTaking = false
  /** Callbacks that notify streamed responses when the connection closes. */
  readonly #streams = new Map<NodeRequest, () => void>()

  /** `start` is called for each request when it is next in order. */
  constructor(socket: Socket, start: (request: NodeRequest) => void) {
    this.socket = socket
    this.#start = start
  }

  /** Returns whether a request can start now. */
  #mayStart(request: NodeRequest): boolean {
    if (this.#untakenBytes > untakenBytesMax && !this.#isTaken()) return false
    return request.safe ? this.#runningUnsafe === 0 && this.#running < readsTogetherMax : this.#running === 0
  }

  /** Returns whether all responses were sent. If not, waiting requests start once they are sent. */
  #isTaken(): boolean {
    const last = this.#lastBegun!
    if (last.writableFinished) {
      this.#untakenBytes = 0
      return true
    }
    if (!this.#awaitsTaking) {
      this.#awaitsTaking = true
      last.once('finish', () => {
        this.#awaitsTaking = false
        this.#untakenBytes = 0
        // If that response closed the connection, no further response can be sent, so start
        // nothing.
        if (this.socket.writable) this.#advance()
      })
    }
    return false
  }

  /**
   * Accepts a new request and starts it now or when it is next in order. Returns false if it would
   * have to wait and too many requests wait already.
   */
  arrive(request: NodeRequest): boolean {
    this.pendingCount++
    this.latest = request
    this.#lastResponse = request.response
    if (this.#waiting.length === 0 && this.#mayStart(request)) {
      this.#run(request)
      return true
    }
    if (!request.front.reserveWaiting()) return false
    this.#waiting.push(request)
    return true
  }

  #run(request: NodeRequest): void {
    this.#running++
    if (!request.safe) this.#runningUnsafe++
    request.started = true
    this.#lastBegun = request.response
    this.#start(request)
  }

  /** Called when a request has ended. Starts the requests that waited for it. */
  settled(request: NodeRequest, bytesOut: number): void {
    this.pendingCount--
    this.#untakenBytes += responseHeadBytes + bytesOut
    if (this.#streams.size > 0) this.#streams.delete(request)
    if (this.latest === request) this.latest = undefined
    if (!request.started) return
    this.#running--
    if (!request.safe) this.#runningUnsafe--
    if (this.#waiting.length > 0) this.#advance()
  }

  #advance(): void {
    // A request that gets a response at once calls this function again. Looping here avoids a
    // recursion as deep as the pipeline.
    if (this.#advancing) return
    this.#advancing = true
    let next = 0
    while (next < this.#waiting.length && this.#mayStart(this.#waiting[next]!)) {
      const request = this.#waiting[next++]!
      request.front.releaseWaiting()
      this.#run(request)
    }
    this.#waiting.splice(0, next)
    this.#advancing = false
  }

  reserveResponse(budget: ByteBudget, bytes: number): boolean {
    // The connection is closed, so the response is dropped at once.
    if (this.#isClosed) return true
    if (!budget.admits(bytes)) return false
    budget.reserve(bytes)
    this.#responseBudget = budget
    this.#responseBytes += bytes
    return true
  }

  releaseResponse(bytes: number): void {
    if (this.#isClosed) return
    this.#responseBytes -= bytes
    this.#responseBudget?.release(bytes)
  }

  /**
   * Calls `act` when an unsolicited response can be sent: all finished responses were sent, and
   * at most the latest request is still pending. Never calls it if the connection closes first.
   */
  afterResponses(act: () => void): void {
    const last = this.#lastResponse
    if (last === undefined || last.writableFinished) act()
    else if (last.writableEnded) last.once('finish', act)
    else if (last.socket !== null) act()
    else last.once('socket', act)
  }

  /**
   * Calls `act` if the connection closes before the request has ended, or at once if it is closed
   * already.
   */
  onDisconnect(request: NodeRequest, act: () => void): void {
    if (this.#isClosed) act()
    else this.#streams.set(request, act)
  }

  /** Called when the connection has closed. Waiting requests are dropped. */
  close(): void {
    this.#isClosed = true
    for (const act of [...this.#streams.values()]) act()
    this.#responseBudget?.release(this.#responseBytes)
    const waiting = this.#waiting
    this.#waiting = []
    for (const request of waiting) {
      request.front.releaseWaiting()
      request.abandon()
    }
  }
}

const connectionKey: unique symbol = Symbol('connection')

type KnownSocket = Socket & { [connectionKey]?: Connection }

/** Stores a connection on its socket. It is a property, because every request looks it up. */
export function attachConnection(connection: Connection): void {
  const known: KnownSocket = connection.socket
  known[connectionKey] = connection
}

/** Returns the connection of a socket, or undefined if none is attached. */
export function connectionOf(socket: Socket): Connection | undefined {
  const known: KnownSocket = socket
  return known[connectionKey]
}

/**
 * The load generator for servers. It writes prepared requests to sockets and only counts the
 * responses, because it shares the cores with the servers that it measures.
 *
 * In a closed loop, each response triggers the next request. That finds the peak throughput. In an
 * open loop, requests are due at a fixed rate, and latency counts from the due time. Otherwise a
 * stall would hide the requests that it delays (coordinated omission).
 */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { createHistogram, type RecordableHistogram } from 'node:perf_hooks'
import { connect as connectTls } from 'node:tls'
import { GrpcConnection, type MethodOf } from './grpc-connection.ts'
import { recordMs } from './latency.ts'
import { ResponseCounter } from './response-counter.ts'

/** Builds the next request. */
export type RequestSource = () => Uint8Array

/** Counts the responses of one connection. */
export type Counter = Pick<ResponseCounter, 'push' | 'failures'>

export type LoadOptions = {
  /** Ports on 127.0.0.1. The requests are spread evenly over them. */
  readonly ports: readonly number[]
  /** Requests in flight. */
  readonly inFlight: number
  /** HTTP connections that pipeline these requests. By default, each has its own connection. */
  readonly connections?: number | undefined
  /** With this certificate of an authority, the connections use TLS. */
  readonly ca?: string | undefined
  /** Complete requests, which the generator cycles through, or their source. */
  readonly requests: readonly Uint8Array[] | RequestSource
  /** For requests in another protocol than HTTP/1.1. */
  readonly createCounter?: (() => Counter) | undefined
  /** Sends the requests as gRPC messages to their methods, over one connection per port. */
  readonly grpcMethodOf?: MethodOf | undefined
}

export type LoadResult = {
  readonly responses: number
  /** Responses with a status other than 2xx, or failed gRPC calls. */
  readonly failures: number
  readonly perSecond: number
  /** In nanoseconds. */
  readonly latency: RecordableHistogram
}

type Connection = {
  readonly socket: Socket
  readonly counter: { readonly failures: number }
  /** A slot is one of the `inFlight` positions, and has one request at a time. */
  send(slot: number, request: Uint8Array): void
}

/**
 * The open loop sleeps this long between requests, instead of spinning on a core that the server
 * needs. Latencies may therefore read up to 0.1 ms too high.
 */
const sleepMs = 0.05
const sleeper = new Int32Array(new SharedArrayBuffer(4))
/** A run fails if a response is still missing this long after the run's end. */
const responseTimeoutMs = 60_000

/** Connects, sends load for `durationMs`, and disconnects. Without a rate, the loop is closed. */
export async function sendLoad(options: LoadOptions, durationMs: number, perSecond?: number): Promise<LoadResult> {
  const run = new LoadRun(options, durationMs, perSecond)
  const timer = setTimeout(() => run.fail(new Error('The server stopped responding')), durationMs + responseTimeoutMs)
  try {
    return await run.start()
  } finally {
    clearTimeout(timer)
    run.close()
  }
}

class LoadRun {
  readonly #source: RequestSource
  readonly #ca: string | undefined
  readonly #durationMs: number
  /** Time between two due requests. 0 in a closed loop. */
  readonly #intervalMs: number
  readonly #connections: readonly Connection[]
  readonly #freeSlots: number[]
  /** When the request of each slot was sent (closed loop) or due (open loop). */
  readonly #sinceMs: Float64Array
  readonly #latency = createHistogram()
  readonly #result = Promise.withResolvers<LoadResult>()
  #startMs = 0
  #sent = 0
  #responses = 0
  #isClosed = false

  constructor(options: LoadOptions, durationMs: number, perSecond?: number) {
    const { ports, inFlight, connections = inFlight, requests, grpcMethodOf } = options
    const { createCounter = () => new ResponseCounter() } = options
    this.#ca = options.ca
    this.#source = typeof requests === 'function' ? requests : () => requests[this.#sent % requests.length]!
    this.#durationMs = durationMs
    this.#intervalMs = perSecond === undefined ? 0 : 1000 / perSecond
    this.#freeSlots = Array.from({ length: inFlight }, (_, slot) => slot)
    this.#sinceMs = new Float64Array(inFlight)
    this.#connections =
      grpcMethodOf === undefined
        ? Array.from({ length: connections }, (_, index) =>
            this.#connectInOrder(ports[index % ports.length]!, createCounter()),
          )
        : ports.map((port) => this.#connectGrpc(port, grpcMethodOf))
  }

  start(): Promise<LoadResult> {
    const event = this.#ca === undefined ? 'connect' : 'secureConnect'
    Promise.all(this.#connections.map(({ socket }) => once(socket, event))).then(() => {
      this.#startMs = performance.now()
      if (this.#intervalMs === 0) this.#sendDue(this.#startMs)
      else this.#poll()
    }, this.fail)
    return this.#result.promise
  }

  readonly fail = (error: unknown): void => this.#result.reject(error)

  close(): void {
    this.#isClosed = true
    for (const { socket } of this.#connections) socket.destroy()
  }

  /** Connects for a protocol whose responses have the order of the requests. */
  #connectInOrder(port: number, counter: Counter): Connection {
    /** The slots that wait for a response, oldest first. */
    const waiting: number[] = []
    const socket = this.#connect(port, (chunk) => {
      const responses = counter.push(chunk)
      if (responses > waiting.length) throw new Error('The server sent more responses than requests')
      // The requests that follow one read leave in one write.
      if (responses > 1) socket.cork()
      for (let left = responses; left > 0; left--) this.#onResponse(waiting.shift()!)
      if (responses > 1) socket.uncork()
    })
    const send = (slot: number, request: Uint8Array): void => {
      waiting.push(slot)
      socket.write(request)
    }
    return { socket, counter, send }
  }

  #connectGrpc(port: number, methodOf: MethodOf): Connection {
    const socket = this.#connect(port, (chunk) => {
      // The calls that follow one read leave in one write, as they do in etcd's own client.
      socket.cork()
      grpc.receive(chunk)
      socket.uncork()
    })
    const grpc = new GrpcConnection(
      methodOf,
      (bytes) => socket.write(bytes),
      (slot) => this.#onResponse(slot),
    )
    return { socket, counter: grpc, send: (slot, request) => grpc.call(slot, request) }
  }

  #connect(port: number, onData: (chunk: Buffer) => void): Socket {
    const address = { host: '127.0.0.1', port }
    const socket: Socket = this.#ca === undefined ? connect(address) : connectTls({ ...address, ca: this.#ca })
    return socket
      .setNoDelay()
      .on('error', this.fail)
      .on('close', () => this.fail(new Error('The server closed a connection of the load generator')))
      .on('data', (chunk: Buffer) => {
        try {
          onData(chunk)
        } catch (error) {
          this.fail(error)
        }
      })
  }

  /** Returns when the next request is due. */
  #dueMs(nowMs: number): number {
    return this.#intervalMs === 0 ? nowMs : this.#startMs + this.#sent * this.#intervalMs
  }

  #hasSentAll(nowMs: number): boolean {
    return this.#dueMs(nowMs) >= this.#startMs + this.#durationMs
  }

  #sendDue(nowMs: number): void {
    while (this.#freeSlots.length > 0 && !this.#hasSentAll(nowMs) && this.#dueMs(nowMs) <= nowMs) {
      // Each connection gets one of the first requests, because a server soon closes one that has sent nothing.
      const slot = (this.#sent < this.#connections.length ? this.#freeSlots.shift() : this.#freeSlots.pop())!
      this.#sinceMs[slot] = this.#dueMs(nowMs)
      const request = this.#source()
      this.#sent++
      this.#connections[slot % this.#connections.length]!.send(slot, request)
    }
  }

  /** Drives the open loop. Node's timers are too coarse for it. */
  #poll(): void {
    const nowMs = performance.now()
    if (this.#isClosed || this.#hasSentAll(nowMs)) return
    this.#sendDue(nowMs)
    if (this.#dueMs(nowMs) - nowMs > sleepMs) Atomics.wait(sleeper, 0, 0, sleepMs)
    setImmediate(() => this.#poll())
  }

  #onResponse(slot: number): void {
    const nowMs = performance.now()
    recordMs(this.#latency, nowMs - this.#sinceMs[slot]!)
    this.#responses++
    this.#freeSlots.push(slot)
    this.#sendDue(nowMs)
    if (this.#responses < this.#sent || !this.#hasSentAll(nowMs)) return
    this.#result.resolve({
      responses: this.#responses,
      failures: this.#connections.reduce((sum, { counter }) => sum + counter.failures, 0),
      perSecond: (this.#responses * 1000) / (nowMs - this.#startMs),
      latency: this.#latency,
    })
  }
}

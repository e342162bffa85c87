/**
 * One thread of the load generator: some lanes, one request in flight on each. See load-generator.ts for what is
 * measured; here stands only how. Nothing is allocated per request but what the socket itself allocates.
 */
import { connect, type Socket } from 'node:net'
import { parentPort, workerData } from 'node:worker_threads'
import { GrpcConnection } from './grpc-connection.ts'
import { Histogram, histogramWords } from './load/histogram.ts'
import type { LoadRun, LoadThreadData, LoadThreadMessage } from './load-generator.ts'
import { ReplyCounter } from './reply-counter.ts'

const pauseMs = 0.05
/** Connections that rested for longer are opened anew: servers close idle ones, Sunwise after 65 s, and contenders run by turns. */
const idleMsMax = 20_000

/** A socket, and the protocol on it. A lane has one request in flight. */
type Connection = {
  readonly socket: Socket
  readonly counter: { failures: number }
  send(lane: number, request: Buffer): void
}

class LoadThread {
  readonly #data: LoadThreadData
  readonly #requests: readonly Buffer[]
  #connections: readonly Connection[] = []
  readonly #next: Uint32Array
  /** When the request under way on a connection was sent (closed loop) or due (open loop); ms. */
  readonly #since: Float64Array
  /** Connections without a request under way, in open loop. */
  readonly #free: number[] = []
  readonly #words = new Uint32Array(histogramWords)
  readonly #histogram = new Histogram(this.#words)
  readonly #sleeper = new Int32Array(new SharedArrayBuffer(4))
  #isRunning = false
  #restedSinceMs = 0
  #underWay = 0
  #replies = 0
  #startMs = 0
  #endMs = 0
  /** Milliseconds between two due requests; 0: closed loop. */
  #intervalMs = 0
  #sent = 0
  #due = 0

  constructor(data: LoadThreadData) {
    this.#data = data
    const bytes = Buffer.from(data.bytes.buffer, data.bytes.byteOffset, data.bytes.byteLength)
    const count = data.offsets.length - 1
    this.#requests = Array.from({ length: count }, (_, index) =>
      bytes.subarray(data.offsets[index], data.offsets[index + 1]),
    )
    this.#since = new Float64Array(data.connections)
    this.#next = new Uint32Array(data.connections)
    for (let index = 0; index < data.connections; index++) {
      this.#next[index] = (data.firstRequest + Math.floor((index * count) / data.connections)) % count
    }
  }

  /** Resolves when every connection stands, and will until a run begins. */
  async connect(): Promise<void> {
    const isWhole = this.#connections.length > 0 && this.#connections.every(({ socket }) => !socket.destroyed)
    if (isWhole && performance.now() - this.#restedSinceMs < idleMsMax) return
    for (const { socket } of this.#connections) socket.destroy()
    const { grpcMethod, ports, connections } = this.#data
    this.#connections =
      grpcMethod === undefined
        ? Array.from({ length: connections }, (_, index) => this.#openHttp(index))
        : ports.map((_, index) => this.#openGrpc(index, grpcMethod))
    await Promise.all(this.#connections.map(({ socket }) => new Promise((resolve) => socket.once('connect', resolve))))
    this.#restedSinceMs = performance.now()
  }

  start({ durationMs, ratePerSecond }: LoadRun): void {
    this.#isRunning = true
    this.#histogram.reset()
    for (const { counter } of this.#connections) counter.failures = 0
    this.#replies = 0
    this.#sent = 0
    this.#intervalMs = ratePerSecond === undefined ? 0 : 1000 / ratePerSecond
    this.#due = ratePerSecond === undefined ? 0 : Math.max(1, Math.floor((durationMs * ratePerSecond) / 1000))
    this.#startMs = performance.now()
    this.#endMs = this.#startMs + durationMs
    if (this.#intervalMs === 0) {
      for (let index = 0; index < this.#data.connections; index++) this.#send(index, performance.now())
      return
    }
    this.#free.length = 0
    for (let index = 0; index < this.#data.connections; index++) this.#free.push(index)
    this.#tick()
  }

  #openHttp(index: number): Connection {
    const socket = this.#open(index)
    const counter = new ReplyCounter(this.#data.fixedReplies)
    socket.on('data', (chunk: Buffer) => {
      const replies = counter.push(chunk)
      if (replies === 1) this.#answered(index)
      else if (replies > 1) throw new Error('More replies than requests on one connection')
    })
    return { socket, counter, send: (_lane, request) => socket.write(request) }
  }

  #openGrpc(index: number, method: string): Connection {
    const socket = this.#open(index)
    const grpc = new GrpcConnection(
      method,
      (bytes) => socket.write(bytes),
      (lane) => this.#answered(lane),
    )
    socket.on('data', (chunk: Buffer) => {
      // The calls that follow one read leave in one write, as they do in etcd's own client.
      socket.cork()
      grpc.receive(chunk)
      socket.uncork()
    })
    return { socket, counter: grpc, send: (lane, request) => grpc.call(lane, request) }
  }

  #open(index: number): Socket {
    const { host, ports } = this.#data
    const socket = connect({ host, port: ports[index % ports.length]!, noDelay: true })
    // An exception ends the thread, and the generator hears of it: a load with fewer connections would be another load.
    socket.on('close', () => {
      if (this.#isRunning) throw new Error('The server closed a connection of the load generator')
    })
    return socket
  }

  #send(index: number, sinceMs: number): void {
    const request = this.#next[index]!
    this.#next[index] = request + 1 === this.#requests.length ? 0 : request + 1
    this.#since[index] = sinceMs
    this.#underWay++
    this.#connections[index % this.#connections.length]!.send(index, this.#requests[request]!)
  }

  #answered(index: number): void {
    const nowMs = performance.now()
    this.#histogram.record((nowMs - this.#since[index]!) * 1e6)
    this.#replies++
    this.#underWay--
    if (this.#intervalMs === 0) {
      if (nowMs < this.#endMs) this.#send(index, nowMs)
      else if (this.#underWay === 0) this.#finish(nowMs)
      return
    }
    this.#free.push(index)
    this.#sendDue(nowMs)
  }

  #sendDue(nowMs: number): void {
    while (this.#free.length > 0 && this.#sent < this.#due) {
      const dueMs = this.#startMs + this.#sent * this.#intervalMs
      if (dueMs > nowMs) return
      this.#sent++
      this.#send(this.#free.pop()!, dueMs)
    }
  }

  #tick(): void {
    const nowMs = performance.now()
    this.#sendDue(nowMs)
    const late = nowMs > this.#endMs + (this.#endMs - this.#startMs)
    if (this.#underWay === 0 && (this.#sent === this.#due || late)) {
      this.#finish(nowMs)
      return
    }
    if (late) this.#due = this.#sent
    const idleMs = this.#startMs + this.#sent * this.#intervalMs - nowMs
    if (idleMs > pauseMs) Atomics.wait(this.#sleeper, 0, 0, pauseMs)
    setImmediate(() => this.#tick())
  }

  #finish(nowMs: number): void {
    this.#isRunning = false
    this.#restedSinceMs = nowMs
    const dueAtFirst =
      this.#intervalMs === 0 ? 0 : Math.max(1, Math.floor((this.#endMs - this.#startMs) / this.#intervalMs))
    say({
      replies: this.#replies,
      failures: this.#connections.reduce((total, { counter }) => total + counter.failures, 0),
      unsent: Math.max(0, dueAtFirst - this.#replies),
      elapsedMs: nowMs - this.#startMs,
      histogram: this.#words,
    })
  }
}

function say(message: LoadThreadMessage): void {
  parentPort?.postMessage(message)
}

const thread = new LoadThread(workerData as LoadThreadData)
await thread.connect()
parentPort?.on('message', (run: LoadRun) => void thread.connect().then(() => thread.start(run)))
say({ connected: true })

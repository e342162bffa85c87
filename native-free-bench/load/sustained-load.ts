/**
 * The load generator for long runs over HTTP. Unlike socket-load.ts, it checks every response, goes
 * on after failures, and takes new servers while it runs. It never repeats a request.
 *
 * A timer drives it, which leaves the cores to the servers. Latency counts from the time when a
 * request was due, so it includes up to a millisecond of waiting for that timer.
 */
import { connect, type Socket } from 'node:net'
import { type HttpResponse, ResponseParser } from '../../src/client/response-parser.ts'
import { Histogram } from './histogram.ts'

export type Operation = {
  /** For reports, such as `put strong`. */
  readonly name: string
  readonly request: Uint8Array
  /** The body that a successful response must have. */
  readonly expected?: Buffer
  /** Whether the status 404 is a success. */
  readonly mayBeAbsent?: boolean
}

export type Failures = {
  readonly operation: string
  /** The server's code, or WRONG_VALUE, CONNECTION_LOST, NO_RESPONSE or NOT_SENT. */
  readonly code: string
  /** The message of the first of these failures. */
  readonly message: string
  count: number
}

export type Interval = {
  readonly successes: number
  /** Of all requests, also the failed ones, in nanoseconds. */
  readonly latency: Histogram
  readonly failures: readonly Failures[]
}

type Connection = { readonly socket: Socket; operation: Operation | undefined; dueMs: number }

const connectionsPerServer = 64
const reconnectMs = 200
/** A request fails if all connections stay busy for this long after it was due. */
const sendTimeoutMs = 5000
/** Longer than the servers' own time limit, whose error says more. */
const responseTimeoutMs = 15_000
const bodyBytesMax = 2 ** 20
const readBuffer = Buffer.allocUnsafeSlow(64 * 1024)

export class SustainedLoad implements Disposable {
  readonly #next: () => Operation
  readonly #connections = new Set<Connection>()
  /** Longest idle first, so that all servers get the same share. */
  #idle: Connection[] = []
  #inFlight = 0
  #successes = 0
  #latency = new Histogram()
  readonly #failures = new Map<string, Failures>()
  #sendDue = (): void => {}
  #isClosed = false
  readonly #watchdog = setInterval(() => this.#closeOverdue(), 1000)

  constructor(ports: readonly number[], next: () => Operation) {
    this.#next = next
    this.addServers(ports)
  }

  addServers(ports: readonly number[]): void {
    for (let index = 0; index < connectionsPerServer; index++) for (const port of ports) this.#connect(port)
  }

  /** Keeps `inFlight` requests running. Resolves after the last response. */
  closedLoop(durationMs: number, inFlight: number): Promise<void> {
    const endMs = performance.now() + durationMs
    return this.#drive((nowMs) => {
      while (nowMs < endMs && this.#inFlight < inFlight && this.#idle.length > 0) this.#send(nowMs)
      return nowMs >= endMs
    })
  }

  /** Sends requests at a fixed rate, however slow the responses are. Resolves after the last one. */
  openLoop(durationMs: number, perSecond: number): Promise<void> {
    const startMs = performance.now()
    const total = Math.ceil((durationMs * perSecond) / 1000)
    let started = 0
    return this.#drive((nowMs) => {
      for (; started < total; started++) {
        const dueMs = startMs + (started * 1000) / perSecond
        if (nowMs - dueMs > sendTimeoutMs) {
          this.#latency.record((nowMs - dueMs) * 1e6)
          this.#countFailure('any', 'NOT_SENT', `No connection was free for ${sendTimeoutMs} ms`)
        } else if (dueMs <= nowMs && this.#idle.length > 0) this.#send(dueMs)
        else break
      }
      return started === total
    })
  }

  /** Returns the requests that have ended since the previous call. */
  takeInterval(): Interval {
    const interval = { successes: this.#successes, latency: this.#latency, failures: [...this.#failures.values()] }
    this.#successes = 0
    this.#latency = new Histogram()
    this.#failures.clear()
    return interval
  }

  [Symbol.dispose](): void {
    this.#isClosed = true
    clearInterval(this.#watchdog)
    for (const { socket } of this.#connections) socket.destroy()
  }

  /** Calls `send` every millisecond and after every response. It returns true when all is sent. */
  #drive(send: (nowMs: number) => boolean): Promise<void> {
    return new Promise((resolve) => {
      this.#sendDue = () => {
        const isOver = this.#isClosed || (send(performance.now()) && this.#inFlight === 0)
        if (!isOver) return
        clearInterval(timer)
        resolve()
      }
      const timer = setInterval(this.#sendDue, 1)
    })
  }

  #connect(port: number): void {
    if (this.#isClosed) return
    let reason = 'The server closed the connection'
    const parser = new ResponseParser(
      bodyBytesMax,
      (response) => this.#onResponse(connection, response),
      (failure) => socket.destroy(new Error(`The response is ${failure}`)),
    )
    const callback = (length: number): boolean => {
      parser.push(readBuffer, length)
      return true
    }
    const socket = connect({ host: '127.0.0.1', port, noDelay: true, onread: { buffer: readBuffer, callback } })
    const connection: Connection = { socket, operation: undefined, dueMs: 0 }
    this.#connections.add(connection)
    socket.on('connect', () => this.#idle.push(connection))
    socket.on('error', (error) => {
      reason = error.message
    })
    socket.on('close', () => {
      this.#connections.delete(connection)
      this.#idle = this.#idle.filter((other) => other !== connection)
      this.#finish(connection, 'CONNECTION_LOST', reason)
      setTimeout(() => this.#connect(port), reconnectMs).unref()
    })
  }

  #send(dueMs: number): void {
    const connection = this.#idle.shift()!
    connection.operation = this.#next()
    connection.dueMs = dueMs
    this.#inFlight++
    connection.socket.write(connection.operation.request)
  }

  #onResponse(connection: Connection, { status, body, isLast }: HttpResponse): void {
    const { operation } = connection
    if (status >= 300 && !(status === 404 && operation?.mayBeAbsent)) {
      const text = body.toString()
      this.#finish(connection, /"code":"(\w+)"/.exec(text)?.[1] ?? `HTTP_${status}`, text.slice(0, 500))
    } else if (status === 200 && operation?.expected?.equals(body) === false) {
      this.#finish(connection, 'WRONG_VALUE', `The ${body.length} bytes differ from those that were written`)
    } else this.#finish(connection)
    if (isLast || operation === undefined) connection.socket.destroy()
    else this.#idle.push(connection)
    this.#sendDue()
  }

  #closeOverdue(): void {
    for (const connection of this.#connections) {
      if (connection.operation === undefined || performance.now() - connection.dueMs < responseTimeoutMs) continue
      this.#finish(connection, 'NO_RESPONSE', `No response arrived within ${responseTimeoutMs} ms`)
      connection.socket.destroy()
    }
  }

  /** Ends the connection's request, if it has one. With a `code`, the request has failed. */
  #finish(connection: Connection, code?: string, message = ''): void {
    if (connection.operation === undefined) return
    this.#latency.record((performance.now() - connection.dueMs) * 1e6)
    if (code === undefined) this.#successes++
    else this.#countFailure(connection.operation.name, code, message)
    connection.operation = undefined
    this.#inFlight--
  }

  #countFailure(operation: string, code: string, message: string): void {
    const key = `${operation} ${code}`
    const failures = this.#failures.get(key) ?? { operation, code, message, count: 0 }
    failures.count++
    this.#failures.set(key, failures)
  }
}

export function failureCount(failures: readonly Failures[]): number {
  return failures.reduce((sum, { count }) => sum + count, 0)
}

/** Shared by the HTTP tests: a server over a controlled router, a keep-alive client, and raw sockets. */

import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { type IncomingHttpHeaders, request } from 'node:http'
import { request as requestTls } from 'node:https'
import { connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { EpochMs, MonotonicMs } from '../../../src/base/ids.ts'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import { Admission } from '../../../src/server/admission.ts'
import {
  ClientCounters,
  ClientTotals,
  Counter,
  createCounterMemory,
  operationNames,
} from '../../../src/server/client-counters.ts'
import { HttpServer, type HttpServerOptions } from '../../../src/server/http/server.ts'
import { type CountedResult, results } from '../../../src/server/load/bucket-counters.ts'
import { Scheduler } from '../../../src/server/scheduler.ts'
import { queuedList, type ServerLimits, serverLimitsOf } from '../../../src/server/services.ts'
import { plainLogger } from '../../support/event-log.ts'
import { appendToNodeLog } from '../../support/node-log.ts'
import { within } from '../../support/wait.ts'
import { authenticatorOf, FakeUsers } from '../auth/fake-users.ts'
import { ControlledRouter } from './controlled-router.ts'
import { FakeBuckets } from './fake-buckets.ts'

export type Response = {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
}

export type CallOptions = {
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Uint8Array | string
}

/** The path that gets, puts and deletes must take. */
export type RequestPath = {
  readonly through: 'fast path' | 'fastify'
  readonly tls?: { readonly cert: string; readonly key: string; readonly ca: string }
}

/** A field without an effect, except that the fast path hands its request over. */
export const handOverField = 'Connection: TE'

/** Limits of a node with 1 GiB of memory and one shard. */
export function limitsFor(valueBytesMax: number): ServerLimits {
  return serverLimitsOf({ memoryBytes: 2 ** 30, shards: 1, valueBytesMax })
}

const emptyStatus = {
  node: 'n1',
  epoch: 0,
  clusterVersion: 1,
  replicationFactor: 3,
  partitionsLackingCopy: 0,
  health: 'ok',
  impacts: [],
  buckets: [],
  problems: [],
  notes: [],
  sites: [],
  tasks: [],
  nodes: [],
} as const

export class Harness {
  readonly router: ControlledRouter
  readonly buckets = new FakeBuckets()
  readonly users = new FakeUsers()
  readonly counterMemory = createCounterMemory(['http'], 1)
  readonly logged: string[] = []
  readonly live: string[] = []
  readonly ready: string[] = []
  readonly bucketSizes = new Map<string, { keys: number; bytes: number }>()
  readonly warnings: string[] = []
  readonly options: HttpServerOptions
  readonly server: HttpServer
  port = 0
  #path: RequestPath | undefined
  #callsStarted = 0
  #callsEnded = 0

  constructor(options: Partial<HttpServerOptions> = {}) {
    const realClock = { monotonicMs: () => performance.now() as MonotonicMs, epochMs: () => Date.now() as EpochMs }
    const { clock = realClock, limits = limitsFor(1024 * 1024) } = options
    this.router = new ControlledRouter(limits.valueBytesMax)
    this.options = {
      admission: new Admission({ clock, limits, descriptorsMax: Number.POSITIVE_INFINITY }),
      list: queuedList(options.router ?? this.router, 1),
      scan: (_bucket, { cursor }, done) =>
        done(undefined, { rows: new Uint8Array(), next: { ...cursor, partitions: [] }, listed: 0, isDegraded: false }),
      watchers: {
        watch: (_bucket, _selection, consumer) => {
          setImmediate(() => consumer.fail(new SunwiseError('CLOSED', 'This server has no watchers')))
          return { resume: () => {}, close: () => {} }
        },
      },
      scheduler: new Scheduler(clock),
      pauses: new PauseMonitor(clock),
      descriptors: { isTooMany: () => false },
      authenticator: authenticatorOf(this.users),
      users: this.users,
      router: this.router,
      buckets: this.buckets,
      clock,
      limits,
      counters: new ClientCounters(this.counterMemory, 'http'),
      logger: plainLogger((message) => {
        appendToNodeLog('http', message)
        this.logged.push(message)
      }),
      requestIdPrefix: 'test-',
      health: { liveProblems: () => this.live, readyProblems: () => this.ready, readyWarnings: () => this.warnings },
      clusterVersion: () => 1,
      upgrade: (_, done) => done(undefined, { previous: 1, clusterVersion: 1 }),
      compaction: (_call, _requester, done) => done(new SunwiseError('NOT_FOUND', 'No compaction'), undefined),
      status: (sinceMs, { name }, done) => done(undefined, { ...emptyStatus, atMs: sinceMs ?? 0, summary: name }),
      bucketSizes: () => this.bucketSizes,
      metrics: async () => 'metric 1\n',
      load: {
        gather: ({ name }, done) =>
          done(undefined, {
            atMs: 0,
            node: 'n1',
            summary: name,
            nodes: [],
            buckets: [],
            users: [],
            keys: [],
            slowRequests: [],
            refusals: [],
            tags: [],
            causes: [],
          }),
        slowLog: (_, done) => done(undefined, []),
        resetSlowLog: (done) => done(undefined, undefined),
      },
      version: '1.2.3',
      nodeId: 'n1',
      storeId: () => 's1',
      allowedHosts: ['kv.example'],
      ...options,
    }
    this.server = new HttpServer(this.options)
  }

  static async start(options: Partial<HttpServerOptions> = {}, path?: RequestPath): Promise<Harness> {
    const harness = new Harness(options)
    harness.#path = path
    const certificate = path?.tls && { ...path.tls, hostNames: [] }
    const address = await harness.server.listen({
      certificate,
      host: '127.0.0.1',
      port: 0,
      reusePort: false,
      exclusive: true,
    })
    harness.port = address.port
    return harness
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.server.drain(0)
    if (this.#path?.through !== 'fastify') return
    assert.ok(this.requests() <= this.handedOver, 'A request took the fast path')
  }

  /** Creates the bucket `strong`. Conditions, increments and transactions need such a bucket. */
  addStrongBucket(): void {
    this.buckets.put('strong', { consistency: 'strong' }, undefined, assert.ifError)
  }

  get totals(): ClientTotals {
    return new ClientTotals(this.counterMemory, 'http')
  }

  count(name: keyof typeof Counter): number {
    return this.totals.of(Counter[name])
  }

  /** Returns the number of completed requests with one of these results. */
  requests(wanted: readonly CountedResult[] = results): number {
    const { totals } = this
    const counts = operationNames.flatMap((operation) => wanted.map((result) => totals.requests(operation, result)))
    return counts.reduce((sum, count) => sum + count)
  }

  /** Number of requests that did not take the fast path. */
  get handedOver(): number {
    return this.count('handedOver')
  }

  connect(): Socket {
    const ca = this.#path?.tls?.ca
    return ca === undefined ? connect(this.port, '127.0.0.1') : connectTls(this.port, '127.0.0.1', { ca })
  }

  /** Like `connect`, but also returns the TCP socket below TLS, which alone can send a reset. */
  connectWithTcp(): { readonly socket: Socket; readonly tcp: Socket } {
    const ca = this.#path?.tls?.ca
    const tcp = connect(this.port, '127.0.0.1')
    return { socket: ca === undefined ? tcp : connectTls({ socket: tcp, host: '127.0.0.1', ca }), tcp }
  }

  /** Returns the server's socket of the next connection. */
  nextSocket(): Promise<Socket> {
    const { promise, resolve } = Promise.withResolvers<Socket>()
    const onSocket = (message: unknown): void => {
      const { socket } = message as { socket: Socket }
      if (socket.localPort === this.port) resolve(socket)
    }
    subscribe('net.server.socket', onSocket)
    return within('a connection', promise).finally(() => unsubscribe('net.server.socket', onSocket))
  }

  /** Returns raw requests in the form that takes the path of this harness. */
  onPath(requests: string): string {
    if (this.#path?.through !== 'fastify') return requests
    return requests.replaceAll(' HTTP/1.1\r\n', `$&${handOverField}\r\n`)
  }

  async call(method: string, path: string, options: CallOptions = {}): Promise<Response> {
    if (this.#path === undefined) return this.#call(method, path, options)
    if (this.#path.through === 'fastify')
      return this.#call(method, path, { ...options, headers: { Connection: 'TE', ...options.headers } })
    const [before, ended] = [this.handedOver, this.#callsEnded]
    this.#callsStarted++
    const response = await this.#call(method, path, options).finally(() => this.#callsEnded++)
    const wasAlone = this.#callsStarted === ended + 1
    const isForKey = /^((GET|PUT|DELETE) \/v1\/kv\/[^/?]+\/|POST \/v1\/(batch|transaction)\/)/.test(`${method} ${path}`)
    const isPlain = (options.body?.length ?? 0) <= 8192 && options.headers?.['Transfer-Encoding'] === undefined
    const hasRun = response.status < 400 || /"code":"(NOT_FOUND|PRECONDITION_FAILED)"/.test(String(response.body))
    if (wasAlone && isForKey && isPlain && hasRun)
      assert.equal(this.handedOver, before, `${method} ${path} did not take the fast path`)
    return response
  }

  #call(method: string, path: string, options: CallOptions): Promise<Response> {
    const response = new Promise<Response>((resolve, reject) => {
      const ca = this.#path?.tls?.ca
      const outgoing = (ca === undefined ? request : requestTls)({
        ca,
        host: '127.0.0.1',
        port: this.port,
        method,
        path,
        headers: { ...options.headers },
      })
      outgoing.on('error', reject)
      outgoing.on('response', (incoming) => {
        const chunks: Buffer[] = []
        incoming.on('data', (chunk: Buffer) => chunks.push(chunk))
        incoming.on('error', reject)
        incoming.on('end', () => {
          resolve({ status: incoming.statusCode ?? 0, headers: incoming.headers, body: Buffer.concat(chunks) })
        })
      })
      outgoing.end(options.body)
    })
    return within(`${method} ${path} gets a response`, response)
  }

  async json(method: string, path: string, options: CallOptions = {}): Promise<Record<string, unknown>> {
    const response = await this.call(method, path, options)
    return { ...JSON.parse(response.body.toString()), httpStatus: response.status }
  }

  /**
   * Sends pieces over one connection. Returns the text received until the server closes the
   * connection or `enough` returns true. With `end`, half-closes the connection after the last
   * piece.
   */
  raw(
    pieces: readonly (string | Buffer)[],
    options: { end?: boolean; enough?: (text: string) => boolean } = {},
  ): Promise<string> {
    return new Promise((resolve, reject) => {
      const socket = this.connect()
      let text = ''
      const timer = setTimeout(() => {
        socket.destroy()
        reject(new Error(`The server left the connection open after ${JSON.stringify(text.slice(0, 500))}`))
      }, 10_000)
      socket.on('error', () => {})
      socket.on('close', () => {
        clearTimeout(timer)
        resolve(text)
      })
      socket.on('data', (chunk) => {
        text += chunk.toString('latin1')
        if (options.enough?.(text) === true) socket.destroy()
      })
      for (const piece of pieces) socket.write(typeof piece === 'string' ? this.onPath(piece) : piece)
      if (options.end === true) socket.end()
    })
  }
}

/** The status codes of the responses in a raw response text. */
export function statusesOf(text: string): number[] {
  return [...text.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map((match) => Number(match[1]))
}

/** The code of the first problem document in a raw response text. */
export function problemCodeOf(text: string): string | undefined {
  return /"code":"([A-Z_]+)"/.exec(text)?.[1]
}

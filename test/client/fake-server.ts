/**
 * A minimal HTTP server for client tests, which can misbehave on request. It keeps all data in a
 * map and is independent of the real server.
 */

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type ErrorCode, ErrorTable, ErrorTitles } from '../../src/base/errors.ts'
import { listen } from '../support/listen.ts'
import { isOtherSegment, respondToScan, respondWithRows } from './fake-scan.ts'

/** A stored value; several under one key are siblings. */
export type FakeValue = { value: Buffer; contentType: string; expiresAtMs?: number | undefined; etag: string }

/** A request as received. */
export type FakeRequest = {
  method: string
  path: string
  query: URLSearchParams
  headers: IncomingMessage['headers']
  body: Buffer
}

/** May respond to a request itself. Returns true if it did, or if the request shall get no response. */
export type Interceptor = (request: FakeRequest, response: ServerResponse) => boolean | Promise<boolean>

const receipt = { acks: 1, replicas: 1, degraded: false, durable: true, epoch: 1 }

type Row = Readonly<Record<string, unknown>>

/** Percent-decodes to bytes, one character of the result per byte. */
function binaryOf(encoded: string): string {
  return encoded.replace(/%([0-9a-fA-F]{2})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
}

function textOrBase64(name: string, bytes: Buffer, encoding: 'base64' | 'base64url'): Row {
  const text = bytes.toString('utf8')
  return Buffer.from(text).equals(bytes) ? { [name]: text } : { [`${name}64`]: bytes.toString(encoding) }
}

/** Keys are stored as latin1 text, one character per byte. */
export class FakeServer {
  readonly buckets = new Map<string, Map<string, FakeValue[]>>([['default', new Map()]])
  readonly requests: FakeRequest[] = []
  /** Replaces the response of `/v1/cluster`. */
  clusterDocument: object | undefined
  intercept: Interceptor | undefined
  /** What the server reports about its cluster: its own id, the epoch and the replicas. */
  cluster: { nodeId: string; epoch: number; partitions: readonly (readonly string[])[] } | undefined
  /** Paths of requests about the server and its cluster. These requests are not in `requests`. */
  readonly asides: string[] = []
  isReady = true
  /** Whether reads look like those of a strong bucket. */
  isStrong = false
  /** The id that scans report for any bucket. */
  bucketId = 1
  /** Whether the server says that it runs pipelined requests concurrently. */
  pipelines = false
  /** Highest number of concurrent requests. */
  concurrencyMax = 0
  #concurrency = 0
  /** Number of the last etag. Servers with shared values share this counter. */
  versions = { last: 0 }
  readonly #server: Server = createServer((request, response) => this.#receive(request, response))

  /** Starts a server on a free loopback port. */
  static async start(): Promise<FakeServer> {
    const fake = new FakeServer()
    await listen(fake.#server)
    return fake
  }

  get origin(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  get values(): Map<string, FakeValue[]> {
    return this.buckets.get('default')!
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }

  /** Responds with a problem document. */
  static problem(
    response: ServerResponse,
    code: ErrorCode,
    extra: Row = {},
    headers: Record<string, string> = {},
  ): ServerResponse {
    const { status } = ErrorTable[code]
    response.writeHead(status, { 'content-type': 'application/problem+json', ...headers })
    return response.end(JSON.stringify(FakeServer.problemOf(code, extra)))
  }

  static problemOf(code: ErrorCode, extra: Row = {}): Row {
    const { status, outcome, retryable } = ErrorTable[code]
    const title = ErrorTitles[code]
    return { type: 'about:blank', title, status, code, detail: `fake ${code}`, outcome, retryable, ...extra }
  }

  #receive(request: IncomingMessage, response: ServerResponse): void {
    this.concurrencyMax = Math.max(this.concurrencyMax, ++this.#concurrency)
    response.on('close', () => this.#concurrency--)
    const chunks: Buffer[] = []
    request.on('error', () => {})
    request.on('data', (chunk: Buffer) => chunks.push(chunk))
    request.on('end', async () => {
      const target = request.url ?? '/'
      const questionMark = target.indexOf('?')
      const received: FakeRequest = {
        method: request.method ?? '',
        path: questionMark === -1 ? target : target.slice(0, questionMark),
        query: new URLSearchParams(questionMark === -1 ? '' : target.slice(questionMark + 1)),
        headers: request.headers,
        body: Buffer.concat(chunks),
      }
      if (/^\/(readyz|v1\/cluster|v1\/ring)$/.test(received.path)) {
        this.#handleAside(received.path, response)
        return
      }
      if (received.method === 'GET' && received.path.startsWith('/v1/rows/')) {
        response.setHeader('sunwise-bucket', `${this.isStrong ? 'strong' : 'available'} siblings ${this.bucketId}`)
        if (isOtherSegment(received.query)) return void respondWithRows(response, new Uint8Array())
      }
      this.requests.push(received)
      if (this.intercept !== undefined && (await this.intercept(received, response))) return
      this.#respond(received, response)
    })
  }

  #respond(request: FakeRequest, response: ServerResponse): ServerResponse {
    const [, version, route, bucketName, ...rest] = request.path.split('/')
    if (request.path === '/version') return this.#json(response, 200, { version: 'fake' })
    if (version !== 'v1') return FakeServer.problem(response, 'ROUTE_NOT_FOUND')
    if (route === 'buckets') return this.#handleBuckets(request, response, bucketName)
    const bucket = this.buckets.get(decodeURIComponent(bucketName ?? ''))
    if (bucket === undefined) return FakeServer.problem(response, 'BUCKET_NOT_FOUND')
    if (route === 'batch' || route === 'transaction') return this.#handleBatch(request, response, bucket)
    if (route === 'rows' && request.method === 'GET') return respondToScan(request.query, response, bucket)
    if (route === 'kv' && rest.length === 0) return this.#handleList(request, response, bucket)
    const segment = rest.join('/')
    const key = request.query.has('key64') ? Buffer.from(segment, 'base64url').toString('latin1') : binaryOf(segment)
    if (route === 'kv') return this.#handleKey(request, response, bucket, key)
    return FakeServer.problem(response, 'ROUTE_NOT_FOUND')
  }

  #handleAside(path: string, response: ServerResponse): ServerResponse {
    this.asides.push(path)
    if (this.pipelines) response.setHeader('keep-alive', 'pipeline=256')
    if (path === '/readyz') return this.#json(response, this.isReady ? 200 : 503, { ok: this.isReady })
    if (path === '/v1/cluster' && this.clusterDocument) return this.#json(response, 200, this.clusterDocument)
    if (this.cluster === undefined) return FakeServer.problem(response, 'CONFLICT')
    const { nodeId, epoch } = this.cluster
    if (path === '/v1/cluster') return this.#json(response, 200, { nodeId, epoch })
    const partitions = this.cluster.partitions.map((replicas, partition) => ({ partition, replicas }))
    return this.#json(response, 200, { epoch, partitions })
  }

  #json(response: ServerResponse, status: number, content: unknown): ServerResponse {
    response.writeHead(status, { 'content-type': 'application/json' })
    return response.end(JSON.stringify(content))
  }

  #handleKey(
    request: FakeRequest,
    response: ServerResponse,
    bucket: Map<string, FakeValue[]>,
    key: string,
  ): ServerResponse {
    const present = bucket.get(key) ?? []
    const etag = present[0]?.etag
    if (request.method === 'GET') {
      const kind = this.isStrong
        ? { 'sunwise-receipt': JSON.stringify({ ...receipt, linearizable: request.query.get('r') !== 'one' }) }
        : { 'sunwise-receipt': JSON.stringify(receipt), 'sunwise-context': etag === undefined ? 'gone' : `ctx-${etag}` }
      if (present.length === 0) return FakeServer.problem(response, 'NOT_FOUND', {}, kind)
      const headers: Record<string, string> = {
        ...kind,
        etag: `"${etag}"`,
        'sunwise-siblings': String(present.length),
      }
      if (present.length > 1 && request.query.get('siblings') !== 'winner') {
        response.writeHead(300, { ...headers, 'content-type': 'application/json' })
        const list = present.map(({ value, contentType, expiresAtMs }) => {
          return { value64: value.toString('base64'), contentType, expiresAtMs }
        })
        return response.end(JSON.stringify(list))
      }
      const { value, contentType, expiresAtMs } = present[0]!
      if (expiresAtMs !== undefined) headers['sunwise-expires'] = String(expiresAtMs)
      response.writeHead(200, { ...headers, 'content-type': contentType })
      return response.end(value)
    }
    const ifMatch = request.headers['if-match']
    if ((ifMatch !== undefined && ifMatch !== `"${etag}"`) || (request.headers['if-none-match'] === '*' && etag)) {
      return FakeServer.problem(response, 'PRECONDITION_FAILED', { etag })
    }
    const headers: Record<string, string> = {
      'sunwise-receipt': JSON.stringify(receipt),
      'sunwise-siblings': '1',
    }
    if (request.method === 'DELETE') bucket.delete(key)
    else {
      const ttl = request.query.get('ttl')
      this.#store(bucket, key, request.body, request.headers['content-type'], ttl ?? undefined)
      headers['etag'] = `"${this.versions.last}"`
    }
    response.writeHead(204, headers)
    return response.end()
  }

  #store(bucket: Map<string, FakeValue[]>, key: string, value: Buffer, contentType?: string, ttl?: string): void {
    const expiresAtMs = ttl === undefined || ttl === 'none' ? undefined : Date.now() + Number.parseFloat(ttl)
    const etag = String(++this.versions.last)
    bucket.set(key, [{ value, contentType: contentType ?? 'application/octet-stream', expiresAtMs, etag }])
  }

  #handleBatch(request: FakeRequest, response: ServerResponse, bucket: Map<string, FakeValue[]>): ServerResponse {
    const operations = JSON.parse(request.body.toString()) as Row[]
    // Of all conditions, only those of the first operation of a transaction are checked.
    const {
      key: firstKey,
      ifMatch,
      ifNoneMatch,
    } = request.path.startsWith('/v1/transaction/') ? operations[0]! : ({} as Row)
    const etag = bucket.get(String(firstKey))?.[0]?.etag
    if ((ifMatch !== undefined && String(ifMatch) !== etag) || (ifNoneMatch === '*' && etag !== undefined)) {
      return FakeServer.problem(response, 'PRECONDITION_FAILED', { etag })
    }
    const reported = { receipt: this.isStrong ? { ...receipt, linearizable: true } : receipt }
    const results = operations.map((row): Row => {
      const key =
        row['key64'] === undefined ? Buffer.from(String(row['key'])) : Buffer.from(String(row['key64']), 'base64url')
      const name = key.toString('latin1')
      if (row['op'] === 'get') {
        const present = bucket.get(name)?.[0]
        if (present === undefined) return { status: 404, ...reported, problem: FakeServer.problemOf('NOT_FOUND') }
        return { status: 200, ...reported, etag: present.etag, ...textOrBase64('value', present.value, 'base64') }
      }
      if (row['op'] === 'delete') {
        bucket.delete(name)
        return { status: 204, ...reported }
      }
      const value =
        row['value64'] === undefined ? Buffer.from(String(row['value'])) : Buffer.from(String(row['value64']), 'base64')
      this.#store(bucket, name, value, row['contentType'] as string | undefined, row['ttl'] as string | undefined)
      return { status: 204, ...reported, etag: String(this.versions.last) }
    })
    return this.#json(response, 200, results)
  }

  #handleList(request: FakeRequest, response: ServerResponse, bucket: Map<string, FakeValue[]>): ServerResponse {
    const { query } = request
    const prefix64 = query.get('prefix64')
    const prefix = Buffer.from(
      prefix64 ?? query.get('prefix') ?? '',
      prefix64 === null ? 'utf8' : 'base64url',
    ).toString('latin1')
    const limit = Number(query.get('limit') ?? 1000)
    const after = query.get('cursor') ?? ''
    const all = [...bucket.keys()].filter((key) => key.startsWith(prefix)).sort()
    const rest = all.filter((key) => Buffer.from(key, 'latin1').toString('base64url') > after || after === '')
    const sorted = rest.sort((a, b) =>
      Buffer.from(a, 'latin1').toString('base64url') < Buffer.from(b, 'latin1').toString('base64url') ? -1 : 1,
    )
    const page = sorted.slice(0, limit)
    const keys = page.map((key) => {
      const row = textOrBase64('key', Buffer.from(key, 'latin1'), 'base64url')
      if (query.get('values') !== '1') return row
      const values = bucket.get(key)!
      const shown = values.map(({ value, contentType, expiresAtMs }) => ({
        ...textOrBase64('value', value, 'base64'),
        contentType,
        expiresAtMs,
      }))
      return values.length === 1 ? { ...row, etag: values[0]!.etag, ...shown[0] } : { ...row, values: shown }
    })
    const isComplete = page.length === sorted.length
    const cursor = isComplete ? undefined : Buffer.from(page.at(-1)!, 'latin1').toString('base64url')
    return this.#json(response, 200, { keys, cursor, complete: isComplete })
  }

  #handleBuckets(request: FakeRequest, response: ServerResponse, name: string | undefined): ServerResponse {
    if (name === undefined)
      return this.#json(response, 200, { buckets: [...this.buckets.keys()].map((each) => ({ name: each, ttl: null })) })
    const isKnown = this.buckets.has(name)
    if (request.method === 'PUT') {
      if (!isKnown) this.buckets.set(name, new Map())
      return this.#json(response, isKnown ? 200 : 201, { name })
    }
    if (!isKnown) return FakeServer.problem(response, 'BUCKET_NOT_FOUND')
    if (request.method === 'DELETE') this.buckets.delete(name)
    if (request.method === 'GET') return this.#json(response, 200, { name })
    response.writeHead(204)
    return response.end()
  }
}

/** The load generators count every response and failure, and hide no stall. */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { createServer as createHttp2Server } from 'node:http2'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { openLoop } from '../../native-free-bench/load/calls.ts'
import { compareAndSwap } from '../../native-free-bench/load/compare-and-swap.ts'
import { Dataset } from '../../native-free-bench/load/dataset.ts'
import { grpcMessage } from '../../native-free-bench/load/grpc-connection.ts'
import { Histogram } from '../../native-free-bench/load/histogram.ts'
import { httpRequest, httpSwap } from '../../native-free-bench/load/http-requests.ts'
import { BulkCounter, LineCounter } from '../../native-free-bench/load/redis-pipelines.ts'
import { ResponseCounter } from '../../native-free-bench/load/response-counter.ts'
import { sendLoad } from '../../native-free-bench/load/socket-load.ts'
import { etcdSwap } from '../../native-free-bench/systems/etcd.ts'
import { listen } from '../support/listen.ts'
import { fc } from '../support/property.ts'

test('LineCounter counts whole pipelines, however the bytes are split, and throws at an error', () => {
  const pipeline = '+OK\r\n+OK\r\n*2\r\n:1\r\n:-1\r\n'
  const bytes = Buffer.from(pipeline.repeat(3).slice(0, -1))
  for (let at = 0; at <= bytes.length; at++) {
    const counter = new LineCounter(5)
    assert.equal(counter.push(bytes.subarray(0, at)) + counter.push(bytes.subarray(at)), 2)
    assert.equal(counter.push(Buffer.from('\n')), 1)
    assert.throws(() => counter.push(Buffer.from('+OK\r\n-TRYAGAIN later\r\n')), /replied -TRYAGAIN later$/)
  }
})

test('BulkCounter counts whole pipelines, however the bytes are split, and throws at a miss or an error', () => {
  const bytes = Buffer.from('$4\r\n-\r\n$\r\n'.repeat(6).slice(0, -1))
  for (let at = 0; at <= bytes.length; at++) {
    for (const reply of ['$-1', '$40', '-TRYAGAIN later']) {
      const counter = new BulkCounter(2, 4)
      assert.equal(counter.push(bytes.subarray(0, at)) + counter.push(bytes.subarray(at)), 2)
      assert.equal(counter.push(Buffer.from('\n')), 1)
      assert.throws(() => counter.push(Buffer.from(`${reply}\r\n`)), { message: `The server replied ${reply}` })
    }
  }
})

test('ResponseCounter counts every response and failure, however the bytes are split', () => {
  const anyResponse = fc.record({ status: fc.constantFrom(200, 204, 404), length: fc.nat(50) })
  fc.assert(
    fc.property(fc.array(anyResponse, { minLength: 1 }), fc.integer({ min: 1, max: 200 }), (responses, chunkBytes) => {
      const texts = responses.map(({ status, length }) =>
        status === 204
          ? 'HTTP/1.1 204 No Content\r\n\r\n'
          : `HTTP/1.1 ${status} Text\r\nContent-Length: ${length}\r\n\r\n${'H'.repeat(length)}`,
      )
      const bytes = Buffer.from(texts.join(''))
      const counter = new ResponseCounter()
      let counted = 0
      for (let start = 0; start < bytes.length; start += chunkBytes) {
        counted += counter.push(bytes.subarray(start, start + chunkBytes))
      }
      assert.equal(counted, responses.length)
      assert.equal(counter.failures, responses.filter(({ status }) => status === 404).length)
    }),
  )
})

test('sendLoad() counts all HTTP responses, and open-loop latency starts when a request is due', async () => {
  let requests = 0
  let stallMs = 0
  await using server = createServer((_request, response) => {
    setTimeout(() => response.end('value'), requests++ === 0 ? stallMs : 0)
  })
  const options = { ports: [await listen(server)], inFlight: 1, requests: [httpRequest('GET', '/')] }
  const closed = await sendLoad({ ...options, inFlight: 3 }, 20)
  assert.deepEqual([closed.responses, closed.latency.count(), closed.failures], [requests, requests, 0])

  requests = 0
  let connections = 0
  server.on('connection', () => connections++)
  const pipelined = await sendLoad({ ...options, inFlight: 16, connections: 2 }, 20)
  assert.deepEqual([pipelined.responses, connections], [requests, 2])

  requests = 0
  stallMs = 200
  const open = await sendLoad(options, 100, 200)
  assert.deepEqual([open.responses, requests], [20, 20])
  assert.ok(open.latency.percentile(0) > 90e6, 'the stall of the first request delays all the others')
})

test("compareAndSwap() sends each key's last version, and fails if a write does not apply", async () => {
  const etags = new Map<string, string>()
  let writes = 0
  await using server = createServer(({ url, headers }, response) => {
    const applies = etags.has(url!) ? headers['if-match'] === etags.get(url!) : headers['if-none-match'] === '*'
    etags.set(url!, `"${++writes}"`)
    response.writeHead(applies ? 204 : 412, { ETag: etags.get(url!), 'Content-Length': 0 }).end()
  })
  const options = { ports: [await listen(server)], inFlight: 2, requests: compareAndSwap(new Dataset(5), 2, httpSwap) }
  while (writes < 20 || etags.size < 4) assert.equal((await sendLoad(options, 5)).failures, 0)
  assert.equal(etags.size, 4)
  for (const url of etags.keys()) etags.set(url, '"other"')
  await assert.rejects(sendLoad(options, 5), /A compare-and-swap of record \d failed: HTTP\/1.1 412/)

  const headerOfRevision300 = [0x0a, 5, 0x08, 1, 0x18, 0xac, 0x02]
  const versionOf = (...bytes: number[]) => etcdSwap.versionOf(Buffer.from(grpcMessage(Uint8Array.from(bytes))))
  assert.deepEqual([versionOf(...headerOfRevision300, 0x10, 1), versionOf(...headerOfRevision300)], [300, undefined])
})

test('openLoop() counts the latency of a call from the time when it was due', async () => {
  const latency = new Histogram()
  await openLoop({ durationMs: 100, perSecond: 200 }, 1, latency, (index) => index === 0 && delay(200))
  assert.equal(latency.count(), 20)
  assert.ok(latency.percentile(0) > 90e6, 'the stall of the first call delays all the others')
})

test('sendLoad() multiplexes gRPC calls on one connection, and counts errors', async () => {
  // A few hundred of these exceed the flow control windows of both sides.
  const [good, bad] = [grpcMessage(Buffer.alloc(12_000)), grpcMessage(Buffer.from('bad'))]
  const seen = { connections: 0, calls: 0, errors: 0 }
  const headersSeen = new Set<string>()
  await using server = createHttp2Server().on('session', () => seen.connections++)
  server.on('request', async (request, response) => {
    const message = await buffer(request)
    const { method, url, headers } = request
    headersSeen.add([method, url, headers['content-type'], headers.te].join(' '))
    seen.calls++
    if (message.equals(good)) {
      response.addTrailers({ 'grpc-status': '0' })
      response.end(message)
    } else {
      seen.errors++
      response.stream.respond({ ':status': 200, 'grpc-status': '3' }, { endStream: true })
    }
  })
  const options = { inFlight: 16, requests: [good, good, good, bad], grpcMethod: '/test.Service/Call' }
  const { responses, failures } = await sendLoad({ ...options, ports: [await listen(server)] }, 75, 8000)
  assert.deepEqual(seen, { connections: 1, calls: 600, errors: 150 })
  assert.deepEqual([responses, failures], [600, 150])
  assert.deepEqual([...headersSeen], ['POST /test.Service/Call application/grpc trailers'])
})

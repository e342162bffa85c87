/** The load generators count every response and failure, and hide no stall. */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { createServer as createHttp2Server } from 'node:http2'
import { createHistogram } from 'node:perf_hooks'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { openLoop } from '../../native-free-bench/load/calls.ts'
import { grpcMessage } from '../../native-free-bench/load/grpc-connection.ts'
import { httpRequest } from '../../native-free-bench/load/http-requests.ts'
import { percentBelowMs, recordMs } from '../../native-free-bench/load/latency.ts'
import { offerLoad } from '../../native-free-bench/load/offered-load.ts'
import { LineCounter } from '../../native-free-bench/load/redis-requests.ts'
import { ResponseCounter } from '../../native-free-bench/load/response-counter.ts'
import { sendLoad } from '../../native-free-bench/load/socket-load.ts'
import { listen } from '../support/listen.ts'
import { fc } from '../support/property.ts'

test('LineCounter counts whole responses, however the bytes are split, and throws at an error', () => {
  const bytes = Buffer.from('+OK\r\n'.repeat(3).slice(0, -1))
  for (let at = 0; at <= bytes.length; at++) {
    const counter = new LineCounter()
    assert.equal(counter.push(bytes.subarray(0, at)) + counter.push(bytes.subarray(at)), 2)
    assert.equal(counter.push(Buffer.from('\n')), 1)
    assert.throws(() => counter.push(Buffer.from('+OK\r\n-TRYAGAIN later\r\n')), /replied -TRYAGAIN later$/)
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

test('sendLoad() counts all HTTP responses, and open-loop latency starts when a request is due (slow)', async () => {
  let requests = 0
  let stallMs = 0
  await using server = createServer((_request, response) => {
    setTimeout(() => response.end('value'), requests++ === 0 ? stallMs : 0)
  })
  const options = { ports: [await listen(server)], inFlight: 1, requests: [httpRequest('GET', '/')] }
  const closed = await sendLoad({ ...options, inFlight: 3 }, 20)
  assert.deepEqual([closed.responses, closed.latency.count, closed.failures], [requests, requests, 0])

  requests = 0
  let connections = 0
  server.on('connection', () => connections++)
  const pipelined = await sendLoad({ ...options, inFlight: 16, connections: 2 }, 20)
  assert.deepEqual([pipelined.responses, connections], [requests, 2])

  requests = 0
  stallMs = 200
  const open = await sendLoad(options, 100, 200)
  assert.deepEqual([open.responses, requests], [20, 20])
  assert.ok(open.latency.min > 90e6, 'the stall of the first request delays all the others')
})

test('percentBelowMs() counts all latencies, including those of calls that started early', () => {
  const latency = createHistogram()
  for (let call = 0; call < 1000; call++) recordMs(latency, call - 0.5)
  assert.deepEqual(
    [0, 249, 2000].map((ms) => percentBelowMs(latency, ms)),
    [0, 25, 100],
  )
})

test('openLoop() counts the latency of a call from the time when it was due', async () => {
  const latency = createHistogram()
  await openLoop({ durationMs: 100, perSecond: 200 }, 1, latency, (index) => index === 0 && delay(200))
  assert.equal(latency.count, 20)
  assert.ok(latency.min > 90e6, 'the stall of the first call delays all the others')
})

test('sendLoad() multiplexes gRPC calls on one connection, and counts errors (slow)', async () => {
  // A few hundred of these exceed the flow control windows of both sides.
  const [good, bad] = [grpcMessage(Buffer.alloc(12_000)), grpcMessage(Buffer.from('bad'))]
  const seen = { connections: 0, calls: 0, errors: 0 }
  const headersSeen = new Set<string>()
  await using server = createHttp2Server().on('session', () => seen.connections++)
  server.on('request', async (request, response) => {
    const message = await buffer(request)
    const { method, url, headers } = request
    headersSeen.add([method, url, headers['content-type'], headers.te, message.length].join(' '))
    seen.calls++
    if (message.equals(good)) {
      response.addTrailers({ 'grpc-status': '0' })
      response.end(message)
    } else {
      seen.errors++
      response.stream.respond({ ':status': 200, 'grpc-status': '3' }, { endStream: true })
    }
  })
  const grpcMethodOf = (message: Uint8Array): string => `/test.Service/${message === good ? 'Good' : 'Bad'}`
  const options = { inFlight: 16, requests: [good, good, good, bad], grpcMethodOf }
  const { responses, failures } = await sendLoad({ ...options, ports: [await listen(server)] }, 75, 8000)
  assert.deepEqual(seen, { connections: 1, calls: 600, errors: 150 })
  assert.deepEqual([responses, failures], [600, 150])
  assert.deepEqual([...headersSeen].sort(), [
    'POST /test.Service/Bad application/grpc trailers 8',
    'POST /test.Service/Good application/grpc trailers 12005',
  ])
})

test('offerLoad() waits for no call, and counts only the outcomes of the measured time', async (t) => {
  let nowMs = 0
  t.mock.method(performance, 'now', () => (nowMs += 10))
  const lastCall = Promise.withResolvers<void>()
  // Each tick starts 10 calls. Those of the first tick end too early to count, and those of the last too late.
  const rates = await offerLoad({ perSecond: 1000, settleMs: 20, measureMs: 20 }, async (call) => {
    if (call === 39) lastCall.resolve()
    if (call === 0) await lastCall.promise
    const outcome = ['none', 'none', 'none', 'unknown', 'partial', 'none'][call - 20]
    if (outcome !== undefined) throw Object.assign(new Error('It failed'), { outcome })
  })
  assert.deepEqual(rates, { offered: 1000, successes: 700, none: 200, unknown: 100 })
})

test('offerLoad() reports the lower rate of a process that falls behind, and fails at a bug', async (t) => {
  let nowMs = 0
  t.mock.method(performance, 'now', () => (nowMs += 200))
  const offer = { perSecond: 100, settleMs: 0, measureMs: 400 }
  assert.equal((await offerLoad(offer, async () => {})).offered, 50)
  await assert.rejects(
    offerLoad(offer, () => Promise.reject(new TypeError('A bug'))),
    /A bug/,
  )
})

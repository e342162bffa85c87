/** Pipelined requests: their order, their responses, and the memory of a client that reads none. */
import assert from 'node:assert/strict'
import { connect, Socket } from 'node:net'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { WriteOperation } from '../../../src/model/requests.ts'
import { Handover } from '../../../src/server/http/handover.ts'
import { Scheduler } from '../../../src/server/scheduler.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { until, untilSteady } from '../../support/wait.ts'
import { scale, seed } from '../../tier.ts'
import type { ControlledRouter } from './controlled-router.ts'
import { chunked, randomPieces } from './fuzzed-requests.ts'
import { Harness, statusesOf } from './http-harness.ts'
import { responsesIn } from './raw-responses.ts'

const head = (line: string, ...fields: string[]): string =>
  [`${line} HTTP/1.1`, 'Host: localhost', ...fields, '\r\n'].join('\r\n')
const withBody = (line: string, body: string, ...fields: string[]): string =>
  head(line, `Content-Length: ${body.length}`, ...fields) + body
const transaction = (body: string): string =>
  withBody('POST /v1/transaction/strong', body, 'Content-Type: application/json')

/** Makes the router apply the operations in progress later, and in random order. */
function shuffleOperations(router: ControlledRouter, random: SeededRandom): { inFlightMax: number } {
  const waiting: (() => void)[] = []
  const seen = { inFlightMax: 0 }
  const applyOne = (): void => {
    if (random.chance(1, 2)) setImmediate(applyOne)
    else waiting.splice(random.below(waiting.length), 1)[0]!()
  }
  for (const name of ['get', 'mutate', 'batch', 'transact', 'list'] as const) {
    const apply = router[name].bind(router) as (...parameters: unknown[]) => void
    router[name] = (...parameters: unknown[]) => {
      // The caller may reuse its buffers once the call returns.
      const copy = (each: unknown) => (each instanceof Uint8Array ? Uint8Array.from(each) : each)
      const copies = parameters.map(copy)
      const write = parameters[1] as WriteOperation
      if (name === 'mutate') copies[1] = { ...write, key: copy(write.key), value: copy(write.value) }
      seen.inFlightMax = Math.max(
        seen.inFlightMax,
        waiting.push(() => apply(...copies)),
      )
      setImmediate(applyOne)
    }
  }
  return seen
}

/** Returns one of the many targets that name `key`. */
function spellingOf(key: string, random: SeededRandom): string {
  const bucket = random.pick(['strong', 'strong', 'strong', 'str%6fng'])
  if (random.chance(1, 4)) return `/v1/kv/${bucket}/${Buffer.from(key).toString('base64url')}?key64=1`
  const escaped = (character: string): string => `%${character.charCodeAt(0).toString(16)}`
  const spell = (each: string): string => random.pick([each, each, escaped(each), escaped(each).toUpperCase()])
  return `/v1/kv/${bucket}/${[...key].map(spell).join('')}${random.pick(['', '', '?timeout=1m'])}`
}

/** A request, and the status and the body that it gets if all requests run one after another. */
type Step = { readonly request: string; readonly status: number; readonly body?: string | undefined }

function stepOf(model: Map<string, string>, value: string, random: SeededRandom): Step {
  const key = random.pick(['k', 'k/1', 'z+'])
  const target = spellingOf(key, random)
  const fields = random.chance(1, 12) ? ['Connection: keep-alive, TE'] : []
  const before = model.get(key)
  const choice = random.below(24)
  if (choice < 4) {
    const check = JSON.stringify([{ op: 'check', key, [before ? 'ifMatch' : 'ifNoneMatch']: '*' }])
    return { request: transaction(check), status: 200 }
  }
  if (choice < 10) return { request: head(`GET ${target}`, ...fields), status: before ? 200 : 404, body: before }
  if (choice < 12) {
    model.delete(key)
    return { request: head(`DELETE ${target}`, ...fields), status: 204 }
  }
  if (choice < 14) {
    if (before === undefined) model.set(key, value)
    return { request: withBody(`PUT ${target}`, value, 'If-None-Match: *', ...fields), status: before ? 412 : 204 }
  }
  model.set(key, value)
  if (choice < 22) return { request: withBody(`PUT ${target}`, value, ...fields), status: 204 }
  if (choice < 23) return { request: head(`PUT ${target}`, 'Transfer-Encoding: chunked') + chunked(value), status: 204 }
  const batch = JSON.stringify([{ op: 'put', key, value }])
  return { request: withBody('POST /v1/batch/strong', batch, 'Content-Type: application/json'), status: 200 }
}

test('Pipelined requests of one key keep their order, in every spelling and across both paths (slow)', async (t) => {
  await using harness = await Harness.start()
  harness.addStrongBucket()
  const random = new SeededRandom(seed)
  const seen = shuffleOperations(harness.router, random.fork('router'))
  const model = new Map<string, string>()
  let requests = 0
  for (let round = 0; round < 10 * scale; round++) {
    const steps = Array.from({ length: 60 }, () => stepOf(model, `value ${requests++}`, random))
    const pieces = randomPieces(steps.map(({ request }) => request).join(''), random)
    const text = await harness.raw(pieces, { enough: (text) => responsesIn(text).responses.length === steps.length })
    const { responses } = responsesIn(text)
    for (const [index, { request, status, body }] of steps.entries()) {
      const what = `Seed ${seed}, round ${round}, request ${index}: ${request}`
      assert.equal(responses[index]?.status, status, what)
      if (body !== undefined) assert.equal(responses[index]!.body, body, what)
    }
  }
  const { handedOver } = harness
  const counts = { inFlightMax: seen.inFlightMax, handedOver, fastPath: requests - handedOver }
  expectCoverage(t, counts, { inFlightMax: 3, handedOver: requests / 10, fastPath: requests / 2 })
})

/** Pipelines all requests, and checks that exactly those of each group run together. */
async function assertRunInGroups({ router, port }: Harness, groups: readonly string[][]): Promise<void> {
  router.holding = true
  await using socket = connect(port, '127.0.0.1').on('error', () => {})
  socket.write(groups.flat().join(''))
  for (const { length } of groups) {
    await until('the next requests run', () => router.held.length >= length)
    // On a busy machine the connection's turn may have ended, before it has read the request that must wait.
    for (let turns = groups.flat().length; turns > 0; turns--) await new Promise(setImmediate)
    assert.equal(router.held.length, length)
    for (const finish of router.held.splice(0)) finish()
  }
}

test('Transactions that only read run together with other reads, but not with writes', async () => {
  await using harness = await Harness.start()
  harness.addStrongBucket()
  const snapshot = transaction('[{"op":"get","key":"{t}a"},{"op":"check","key":"{t}b","ifNoneMatch":"*"}]')
  const put = (key: string): string => withBody(`PUT /v1/kv/strong/${key}`, '1')
  const groups = [
    [snapshot, head('GET /v1/kv/strong/k'), snapshot],
    [put('a')],
    [put('b'), put('c')],
    [snapshot],
    [snapshot, snapshot],
    [transaction('[{"op":"get","key":"{t}a"},{"op":"delete","key":"{t}b"}]')],
    [snapshot, snapshot],
  ]
  await assertRunInGroups(harness, groups)
})

test('Large responses to pipelined transactions arrive whole and in order, whichever is ready first', async () => {
  await using harness = await Harness.start()
  harness.addStrongBucket()
  const values = ['a', 'b', 'c', 'd'].map((letter) => letter.repeat(100_000))
  const bodies = values.map((value, key) => JSON.stringify([{ op: 'put', key: `k${key}`, value }]))
  const exchange = async (requests: readonly string[]): Promise<string[]> => {
    const enough = (text: string): boolean => responsesIn(text).responses.length === requests.length
    return responsesIn(await harness.raw([requests.join('')], { enough })).responses.map(({ body }) => body)
  }
  await exchange(bodies.map(transaction))
  const seen = shuffleOperations(harness.router, new SeededRandom(seed))
  const keys = Array.from({ length: 12 }, (_, index) => index % values.length)
  const responses = await exchange(keys.map((key) => transaction(`[{"op":"get","key":"k${key}"}]`)))
  for (const [index, key] of keys.entries()) assert.ok(responses[index]!.includes(`"${values[key]}"`), `${index}`)
  assert.ok(seen.inFlightMax > 1)
})

test('Increments of one key run together, but not with its other requests or with a condition or an opposite bound', async () => {
  await using harness = await Harness.start()
  harness.addStrongBucket()
  const path = '/v1/kv/strong/k'
  const increment = head(`POST ${path}?increment=1`)
  const groups = [
    [increment, increment, increment],
    [withBody(`PUT ${path}`, '1')],
    [increment, increment],
    [head(`POST ${path}?increment=1`, 'If-None-Match: *')],
    [increment],
    [head(`POST ${path}?increment=-1&min=0`), head(`POST ${path}?increment=-2&min=0`)],
    [head(`POST ${path}?increment=1&max=9`), head(`POST ${path}?increment=2&min=0`)],
    [increment],
    [head(`GET ${path}`)],
  ]
  await assertRunInGroups(harness, groups)
})

test('Writes and edits of one key start together if the router keeps their order', async () => {
  await using harness = await Harness.start()
  harness.addStrongBucket()
  const { router } = harness
  const path = '/v1/kv/strong/k'
  const writes = [withBody(`PUT ${path}`, '1'), withBody(`PATCH ${path}`, '{}'), head(`DELETE ${path}`)]
  router.holding = router.keepsWriteOrder = true
  await using socket = connect(harness.port, '127.0.0.1').on('error', () => {})
  socket.write(writes.join('') + head(`GET ${path}`))
  await until('the writes run', () => router.held.length >= writes.length)
  assert.deepEqual([router.held.length, harness.handedOver], [writes.length, 0])
  router.holding = false
  for (const respond of router.held.splice(0)) respond()
})

test('The responses of one loop iteration leave in one write', async (context) => {
  // On a slow machine, a turn would end before all requests have started.
  await using harness = await Harness.start({ scheduler: new Scheduler({ monotonicMs: () => 0 }) })
  const { router } = harness
  const spies = [
    context.mock.method(Socket.prototype, '_write'),
    context.mock.method(Socket.prototype as Required<Socket>, '_writev'),
  ]
  const writes = (): number =>
    spies
      .flatMap(({ mock }) => mock.calls as { this: unknown }[])
      .filter((call) => (call.this as Socket).localPort === harness.port).length
  const keys = Array.from({ length: 16 }, (_, key) => `/v1/kv/default/${key}`)
  const socket = connect(harness.port, '127.0.0.1')
  let text = ''
  socket.on('data', (chunk) => {
    text += chunk.toString('latin1')
  })

  // Each write completes in a callback of its own, as after a sync of the log.
  router.holding = true
  socket.write(keys.map((key) => withBody(`PUT ${key}`, 'v')).join(''))
  await until('all writes are in progress at once', () => router.held.length === keys.length)
  for (const finish of router.held.splice(0)) finish()
  await until('the writes have responses', () => statusesOf(text).length === keys.length)
  assert.equal(writes(), 1)

  router.holding = false
  socket.write(keys.map((key) => head(`GET ${key}`)).join(''))
  await until('the reads have responses', () => statusesOf(text).length === 2 * keys.length)
  assert.equal(writes(), 2)
  socket.destroy()
})

for (const [what, request] of [
  ['small reads', head('GET /v1/kv/default/small')],
  ['large reads', head('GET /v1/kv/default/large')],
  ['reads through fastify', head('GET /v1/kv/default/small', 'Connection: keep-alive, TE')],
  ['writes that do not complete', withBody('PUT /v1/kv/default/small', 'x'.repeat(1000))],
] as const) {
  test(`A client that pipelines and never reads holds bounded memory: ${what} (slow)`, async (context) => {
    await using harness = await Harness.start()
    await harness.call('PUT', '/v1/kv/default/small', { body: 'x'.repeat(3000) })
    await harness.call('PUT', '/v1/kv/default/large', { body: 'x'.repeat(500_000) })
    harness.router.holding = request.startsWith('PUT')
    const gets = context.mock.method(harness.router, 'get')
    const accepted = harness.nextSocket()
    const socket = connect(harness.port, '127.0.0.1').pause()
    const own = await accepted
    // Far more than the socket buffers hold, in both directions.
    socket.write(request.repeat(Math.ceil((32 * 2 ** 20) / request.length)))
    await until('the server reads', () => own.bytesRead > 0)
    await untilSteady('the server stops reading', () => own.bytesRead + gets.mock.callCount())
    assert.ok(own.bytesRead < 4 * 2 ** 20, `The server read ${own.bytesRead} bytes`)
    assert.ok(own.writableLength < 4 * 2 ** 20, `${own.writableLength} bytes wait in the socket`)
    const valueBytes = gets.mock.callCount() * (what === 'large reads' ? 500_000 : 3000)
    assert.ok(valueBytes - own.bytesWritten < 4 * 2 ** 20, `${valueBytes} bytes were read, ${own.bytesWritten} sent`)
    assert.ok(!own.destroyed)
    socket.destroy()
  })
}

test('A short list among pipelined requests sees the writes before it and none after it, without fastify', async (t) => {
  await using harness = await Harness.start()
  shuffleOperations(harness.router, new SeededRandom(`lists ${seed}`))
  const handedOver = t.mock.method(Handover.prototype, 'begin')
  const requests = [...'abcdef'].flatMap((name) => [
    withBody(`PUT /v1/kv/default/%7Bt%7D${name}`, name),
    head('GET /v1/kv/default?prefix=%7Bt%7D&reverse=1&limit=2&values=1'),
  ])
  const text = await harness.raw([requests.join('')], {
    enough: (sofar) => sofar.match(/"complete":\w+}/g)?.length === 6,
  })
  const pages = text.match(/{"keys":.*?"complete":\w+}/g)!.map((page) => JSON.parse(page).keys as { value: string }[])
  assert.deepEqual(
    pages.map((keys) => keys.map(({ value }) => value).join('')),
    ['a', 'ba', 'cb', 'dc', 'ed', 'fe'],
  )
  assert.equal(handedOver.mock.callCount(), 0)
})

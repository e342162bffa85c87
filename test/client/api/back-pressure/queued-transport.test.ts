/** Tests back-pressure through the calls of a bucket, above a transport that responds when the test says so. */
import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { type TestContext, test } from 'node:test'
import { setTimeout as delay, setImmediate as nextIteration } from 'node:timers/promises'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { bucketOf } from '../../../../src/client/adapters/key-space.ts'
import { unstorageDriver } from '../../../../src/client/adapters/unstorage.ts'
import { initialSize as firstWindow } from '../../../../src/client/api/back-pressure/congestion-window.ts'
import { StoreQueues } from '../../../../src/client/api/back-pressure/store-queues.ts'
import { awakeClock, type RequestLimits } from '../../../../src/client/api/back-pressure/time-limit.ts'
import { KeyOrder } from '../../../../src/client/api/back-pressure/waiting-call.ts'
import { StoreBucket } from '../../../../src/client/api/bucket.ts'
import { Updates } from '../../../../src/client/api/read-modify-write/updates.ts'
import type { BucketOptions, CallOptions, Key, Store } from '../../../../src/client/api/store.ts'
import type { Transport } from '../../../../src/client/api/transport.ts'
import { Limits } from '../../../../src/config.ts'
import { performance } from '../../../../src/os/real-time.ts'
import { rejectsWith } from '../../../support/errors.ts'
import { until } from '../../../support/wait.ts'
import { seed } from '../../../tier.ts'

const response = { values: [], context: 'context', receipt: {} } as never
const timedOut = new SunwiseError('TIMEOUT', 'The store hangs', { outcome: 'unknown' })
const textOf = (bytes: Key | undefined): string => Buffer.from((bytes ?? '') as Uint8Array).toString()

class HeldStore {
  readonly queues = new StoreQueues()
  /** All requests so far, and the time limit of each. */
  readonly sent: string[] = []
  readonly limits: (number | undefined)[] = []
  readonly #updates = new Updates()
  readonly #held: (PromiseWithResolvers<void> & { readonly text: string })[] = []
  #nowMs = 0
  #blockedMs = 0

  /** With `t`, the time passes only in `respond`. */
  constructor(t?: TestContext) {
    if (t === undefined) return
    const { now } = performance
    performance.now = () => this.#nowMs
    t.after(() => Object.assign(performance, { now }))
    t.mock.method(awakeClock, 'at', (nowMs: number) => nowMs - this.#blockedMs)
  }

  bucket(name = 'default', options?: BucketOptions): StoreBucket {
    const transport: Partial<Transport> = {
      get: (key, request, resultOf) => this.#hold(`get ${textOf(key)}`, request).then(() => resultOf(response, key)),
      write: (op, key, value, request, resultOf) =>
        this.#hold(`${op} ${textOf(key)} ${textOf(value)}`.trim(), request).then(() => resultOf(response)),
      has: (key, request) => this.#hold(`has ${textOf(key)}`, request).then(() => response),
      transaction: (operations, request) =>
        this.#hold('transaction', request).then(() => operations.map(({ op }) => ({ op, response }))),
      // Each list has two pages of one key.
      list: (request) =>
        this.#hold('list', request).then(
          () => ({ keys: [{ key: Buffer.from('k') }], cursor: request.cursor ? undefined : 'next' }) as never,
        ),
      batch: ([first], request) =>
        this.#hold(`batch ${textOf(first!.key)} ${textOf(first!.value)}`, request).then(() => [
          { op: 'put', response },
        ]),
    }
    const state = { timeoutMs: undefined, updates: this.#updates, queues: this.queues }
    return new StoreBucket({ ...state, transportOf: () => transport as Transport }, name, options)
  }

  /** Ends the oldest `count` requests after `afterMs`. */
  async respond(afterMs: number, count = this.#held.length, error?: SunwiseError): Promise<void> {
    this.#nowMs += afterMs
    for (const { resolve, reject } of this.#held.splice(0, count)) error ? reject(error) : resolve()
    await nextIteration()
    await nextIteration()
  }

  /** Ends the requests that `matches` selects, and leaves the others in flight. */
  async respondTo(matches: (text: string) => boolean, afterMs = 1, error?: SunwiseError): Promise<void> {
    const { true: ending = [], false: others = [] } = Object.groupBy(this.#held, ({ text }) => `${matches(text)}`)
    this.#held.splice(0, this.#held.length, ...ending, ...others)
    await this.respond(afterMs, ending.length, error)
  }

  /** Lets time pass in which the application blocks its thread. */
  block(durationMs: number): void {
    this.#nowMs += durationMs
    this.#blockedMs += durationMs
  }

  async respondToAll(eachAfterMs = 1, count?: number): Promise<void> {
    while (this.#held.length > 0) await this.respond(eachAfterMs, count)
  }

  #hold(text: string, { timeoutMs, defaultMs }: RequestLimits): Promise<void> {
    this.sent.push(text)
    this.limits.push(timeoutMs ?? defaultMs)
    this.#held.push({ ...Promise.withResolvers(), text })
    return this.#held.at(-1)!.promise
  }
}

/** Starts all calls at once, and counts how they end. */
async function burst(count: number, call: (key: string) => Promise<unknown>): Promise<Record<string, number>> {
  const ends: Record<string, number> = {}
  for (const result of await Promise.allSettled(Array.from({ length: count }, (_, index) => call(`k${index}`)))) {
    const end = result.status === 'fulfilled' ? 'ok' : `${result.reason.code} ${result.reason.outcome}`
    ends[end] = (ends[end] ?? 0) + 1
  }
  return ends
}

const puts = (bucket: Pick<Store, 'put'>, count: number, options?: CallOptions) =>
  burst(count, (key) => bucket.put(key, 'v', options))

test('Writes of all kinds wait in order, with copies of their buffers', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const [key, value] = [Buffer.from('a'), Buffer.from('1')]
  const calls = [
    puts(bucket, firstWindow),
    bucket.put(key, value),
    store.bucket().delete(key),
    bucket.batch([{ op: 'put', key, value }]),
    bucket.resolve(key, () => '2'),
  ]
  for (const buffer of [key, value]) buffer.fill('x')
  assert.equal(store.sent.length, firstWindow)
  await store.respondToAll()
  await Promise.all(calls)
  assert.deepEqual(store.sent.slice(firstWindow), ['put a 1', 'delete a', 'batch a 1', 'get a', 'put a 2'])
})

test('By default a call waits up to two minutes in a queue that advances, and then has its usual limit', async (t) => {
  const store = new HeldStore(t)
  const ends = puts(store.bucket(), 2000)
  for (let waitedMs = 0; waitedMs < Limits.callWaitMsMax; waitedMs += 4000) await store.respond(4000)
  const sent = store.sent.length
  assert.deepEqual(new Set(store.limits.slice(firstWindow)), new Set([Limits.timeoutMsDefault]))
  await store.respond(4000)
  assert.ok(sent > firstWindow + 30 * 8 && sent < 2000, `${sent} were sent`)
  assert.deepEqual(await ends, { ok: sent, 'TIMEOUT none': 2000 - sent })
})

test('A call gets its whole default limit, however long its queue has stood still before its turn', async (t) => {
  const store = new HeldStore(t)
  const ends = puts(store.bucket(), 2 * firstWindow)
  // These failures make space in the window, but the queue has not advanced.
  await store.respond(4000, firstWindow, timedOut)
  assert.deepEqual(new Set(store.limits.slice(firstWindow)), new Set([Limits.timeoutMsDefault]))
  await store.respondToAll()
  assert.deepEqual(await ends, { 'TIMEOUT unknown': firstWindow, ok: firstWindow })
})

test('A store that hangs fails all waiting calls with the first ones, and gets none of them', async (t) => {
  const store = new HeldStore(t)
  const ends = puts(store.bucket(), 1000)
  const last = rejectsWith(store.bucket().delete('k'), 'TIMEOUT', 'none', /not sent.*The store hangs/)
  await store.respond(4750, firstWindow, timedOut)
  assert.deepEqual(await ends, { 'TIMEOUT unknown': firstWindow, 'TIMEOUT none': 1000 - firstWindow })
  await last
  assert.equal(store.sent.length, firstWindow)
})

test('An explicit time limit counts from the call, and no call is sent that could not finish', async (t) => {
  const store = new HeldStore(t)
  const ends = puts(store.bucket(), 2000, { timeoutMs: 1000 })
  await store.respondToAll(180)
  assert.deepEqual([...new Set(store.limits)], [1000, 820, 640, 460])
  assert.deepEqual(await ends, { ok: store.sent.length, 'TIMEOUT none': 2000 - store.sent.length })
})

test('One slow round does not end a burst, but a call with little time yields to later ones', async (t) => {
  const store = new HeldStore(t)
  const limits = { timeoutMs: 2000 }
  const alone = puts(store.bucket(), 1000, limits)
  await store.respond(50)
  await store.respond(900)
  await store.respondToAll(50)
  assert.deepEqual(await alone, { ok: 1000 })

  const early = puts(store.bucket('other'), 1000, limits)
  await store.respond(600, 0)
  const later = puts(store.bucket('other'), 100, limits)
  await store.respondToAll()
  assert.deepEqual([await early, await later], [{ ok: firstWindow, 'TIMEOUT none': 1000 - firstWindow }, { ok: 100 }])
})

test('A waiting call ends at its own limit or signal, and calls share one listener of a signal', async () => {
  const store = new HeldStore()
  const controller = new AbortController()
  const earlier = puts(store.bucket(), 300)
  const aborted = puts(store.bucket(), 100, { signal: controller.signal })
  assert.deepEqual(await puts(store.bucket(), 100, { timeoutMs: 5 }), { 'TIMEOUT none': 100 })
  assert.equal(getEventListeners(controller.signal, 'abort').length, 1)
  controller.abort()
  assert.deepEqual(await aborted, { 'ABORTED none': 100 })
  assert.equal(getEventListeners(controller.signal, 'abort').length, 0)
  await store.respondToAll()
  assert.deepEqual([await earlier, store.sent.length], [{ ok: 300 }, 300])
})

test('A burst of writes delays no read, no other bucket and no urgent adapter', async (t) => {
  const store = new HeldStore(t)
  const urgent = bucketOf(store as Pick<Store, never> as Store, 'default', 'locks')
  const calls = [puts(store.bucket(), 500), store.bucket().get('a'), store.bucket('b').delete('b'), urgent.delete('c')]
  assert.deepEqual(store.sent.slice(firstWindow), ['get a', 'delete b', 'delete c'])
  const own = puts(urgent, 500)
  await store.respondToAll(2000)
  assert.deepEqual((await Promise.all(calls))[0], { ok: 500 })
  assert.ok((await own)['TIMEOUT none']! > 0, 'the limit of an urgent call counts from the call')
})

test('Large values, and a burst over many buckets, have fewer requests in flight', async (t) => {
  const store = new HeldStore(t)
  const large = burst(10, (key) => store.bucket().put(key, new Uint8Array(2 ** 18)))
  assert.equal(store.sent.splice(0).length, 4)
  const spread = burst(1000, (key) => store.bucket(`b${key.at(-1)}`).put(key, 'v'))
  // Each bucket may send four requests, however small its share is.
  assert.ok(store.sent.length <= firstWindow + 10 * 4, `${store.sent.length} in flight`)
  await store.respondToAll()
  assert.deepEqual([await large, await spread], [{ ok: 10 }, { ok: 1000 }])
})

test('Merges wait for their key while it advances, and their functions may wait for other writes', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const ofOneKey = burst(20, () => bucket.resolve('hot', () => 'v'))
  await store.respondToAll(1000)
  const nested = burst(300, (key) => bucket.resolve(key, () => bucket.put('log', key).then(() => 'v')))
  await store.respondToAll()
  assert.deepEqual([await ofOneKey, await nested], [{ ok: 20 }, { ok: 300 }])
})

test('The waiting calls of a store have one bound in bytes, whose error names batch', async (t) => {
  const store = new HeldStore(t)
  store.queues.reserve(Limits.waitingCallsBytesMax - 100_000)
  for (let round = 0; round < 2; round++) {
    const bucket = store.bucket(`b${round}`)
    const accepted = [puts(bucket, firstWindow), bucket.put('a', new Uint8Array(60_000))]
    await rejectsWith(bucket.put('b', new Uint8Array(60_000)), 'OVERLOADED', 'none', /\bbatch\b/)
    await store.respondToAll()
    await Promise.all(accepted)
  }
})

test('A page of a list waits only once, so a burst of them returns full pages', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const ends = burst(200, async () => assert.equal((await bucket.listPage({ values: false })).entries.length, 2))
  await store.respondToAll(1000)
  assert.deepEqual(await ends, { ok: 200 })
})

test('Merges whose functions throw advance their queue', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const soldOut = { code: 'SOLD_OUT', outcome: 'none' }
  const ends = burst(600, (key) => bucket.resolve(key, () => Promise.reject(soldOut)))
  await store.respondToAll(3000)
  assert.deepEqual(await ends, { 'SOLD_OUT none': 600 })
})

test('Merges whose functions return together wait for the window, and keep their time limits', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const value = Promise.withResolvers<Uint8Array>()
  const ends = burst(100, (key) => bucket.resolve(key, () => value.promise))
  const hasty = burst(1, () => bucket.resolve('hasty', () => value.promise, { timeoutMs: 1000 }))
  await store.respondToAll()
  const reads = store.sent.length
  value.resolve(new Uint8Array(64 * 1024))
  await store.respond(0)
  assert.ok(store.sent.length - reads < 40, `${store.sent.length - reads} writes are in flight`)
  await store.respondToAll(2000)
  assert.deepEqual([await ends, await hasty], [{ ok: 100 }, { 'TIMEOUT none': 1 }])
})

test('The watch of unstorage does not wait behind a burst of reads', async (t) => {
  const store = new HeldStore(t)
  const driver = unstorageDriver(store as unknown as Store)
  const calls = [burst(100, driver.getItem), driver.watch(() => {})]
  const last = store.sent.at(-1)
  driver.dispose()
  await store.respondToAll()
  await Promise.all(calls)
  assert.equal(last, 'has unstorage:watch')
})

const noQuorum = new SunwiseError('QUORUM_NOT_MET', 'Two replicas are down', { outcome: 'none' })

test('Calls at a level that is not served hold up no call at another level', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const job = [
    burst(1000, (key) => bucket.get(key, { r: 'all' })),
    burst(1000, (key) => bucket.put(key, 'v', { w: 'all' })),
  ]
  const calls = [bucket.get('user'), bucket.put('user', 'v')]
  await store.respondTo((text) => text.includes('user'))
  await store.respondTo((text) => text.includes('user'))
  await Promise.all(calls)
  await store.respondToAll()
  assert.deepEqual(await Promise.all(job), [{ ok: 1000 }, { ok: 1000 }])
})

test('A write passes no earlier write of its key, whatever their levels', async (t) => {
  const random = new SeededRandom(seed)
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const controller = new AbortController()
  const calls = Array.from({ length: 1500 }, (_, index) => {
    const [key, value] = [`k${random.u32() % 40}`, `${index}`]
    const options = { w: ([undefined, 'all', 1] as const)[random.u32() % 3], signal: undefined as never }
    if (index % 10 === 9) return bucket.put(key, value, { ...options, signal: controller.signal }).catch(() => {})
    if (index % 10 === 8) return bucket.batch([{ op: 'put', key: Buffer.from(key), value }], options)
    return bucket.put(key, value, options)
  })
  await store.respond(1, 100)
  controller.abort()
  for (let round = 0; round < 50; round++) await store.respondTo(() => random.chance(1, 2), 40)
  for (let round = 0; round < 1500; round++) await store.respond(1)
  await Promise.all(calls)
  const writes = store.sent.map((text) => text.split(' '))
  for (const [key, own] of Map.groupBy(writes, ([, key]) => key)) {
    const values = own.map(([, , value]) => Number(value))
    assert.deepEqual(
      values,
      values.toSorted((a, b) => a - b),
      `${key} with seed ${seed}`,
    )
  }
})

test('Requests that others overtake leave the window, and their partition gets one further call at a time', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const isLost = (text: string): boolean => text.includes('{lost}')
  const [lost, others] = [[], []] as [Promise<unknown>[], Promise<unknown>[]]
  for (let index = 0; index < 2000; index++) {
    lost.push(bucket.get(`{lost}${index}`).catch(({ code, outcome }) => `${code} ${outcome}`))
    others.push(bucket.get(`{other}${index}`))
  }
  for (let round = 0; round < 60; round++) await store.respondTo((text) => !isLost(text), round === 3 ? 90 : 20)
  await Promise.all(others)
  const sent = store.sent.filter(isLost).length
  assert.ok(sent < 500, `${sent} calls were sent to the lost partition`)
  await store.respondTo(isLost, 1000, noQuorum)
  assert.equal(store.sent.filter(isLost).length, sent + 1)
  await store.respondToAll()
  assert.equal((await Promise.all(lost)).filter((end) => end === 'QUORUM_NOT_MET none').length, sent)
  assert.equal(store.sent.filter(isLost).length, 2000, 'the others follow once one is served')
})

test('A failure in a blocked partition starts its next call, and does not visit all the others', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const patient = { timeoutMs: 600_000 }
  const controller = new AbortController()
  const put = (key: string, options?: CallOptions) => bucket.put(`{lost}${key}`, 'v', { ...patient, ...options })
  const calls = [burst(firstWindow - 1, put)]
  await store.respond(200, 0)
  calls.push(
    puts(bucket, 1),
    burst(1, (key) => put(key, { signal: controller.signal })),
  )
  calls.push(
    burst(1, (key) => put(key, { timeoutMs: 1000 })),
    burst(500, put),
  )
  await store.respondTo((text) => !text.includes('{lost}'))
  controller.abort()
  const visits = t.mock.method(KeyOrder.prototype, 'index')
  // The first call now has too little time, so the one after it must start.
  await store.respond(900, undefined, noQuorum)
  for (let round = 0; round < 500; round++) await store.respond(1, undefined, noQuorum)
  assert.deepEqual((await Promise.all(calls)).slice(2), [
    { 'ABORTED none': 1 },
    { 'TIMEOUT none': 1 },
    { 'QUORUM_NOT_MET none': 500 },
  ])
  assert.ok(visits.mock.callCount() < 1000, `${visits.mock.callCount()} calls were held back again`)
})

test('If the window has only late requests, a call for another partition passes those that wait', async () => {
  const store = new HeldStore()
  const bucket = store.bucket()
  const controller = new AbortController()
  const job = (): Promise<unknown> =>
    burst(300, (key) => bucket.put(`{lost}${key}`, 'v', { signal: controller.signal }))
  const calls = [
    job(),
    bucket.put('user', 'v'),
    bucket.put('{lost}k299', 'later', { signal: controller.signal }).catch(() => {}),
    job(),
  ]
  await until('the probe is sent', () => store.sent.includes('put user v'))
  assert.equal(store.sent.length, firstWindow + 1)
  controller.abort()
  await store.respondToAll()
  await Promise.all(calls)
})

test('Time in which the application blocks its thread counts only against an explicit limit', async (t) => {
  const store = new HeldStore(t)
  const urgent = bucketOf(store as Pick<Store, never> as Store, 'default', 'locks')
  const ends = [
    puts(store.bucket(), 1000),
    puts(urgent, 1000),
    burst(300, (key) => store.bucket('merges').resolve(key, () => 'v')),
    puts(store.bucket('explicit'), 300, { timeoutMs: 10_000 }),
  ]
  const sent = store.limits.filter((limitMs) => limitMs === 10_000).length
  store.block(Limits.callWaitMsMax + 60_000)
  await store.respondToAll()
  assert.deepEqual(await Promise.all(ends), [
    { ok: 1000 },
    { ok: 1000 },
    { ok: 300 },
    { ok: sent, 'TIMEOUT none': 300 - sent },
  ])
})

test('A short blockage in a long queue indexes only the writes that it holds back', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const indexed = t.mock.method(KeyOrder.prototype, 'index')
  const putOther = (key: string) => bucket.put(`{other}${key}`, 'v')
  const calls: Promise<unknown>[] = [bucket.put('{late}', 'first')]
  await store.respond(200, 0)
  calls.push(burst(firstWindow, putOther), bucket.put('{late}', 'second'), burst(600, putOther))
  await store.respondTo((text) => text.includes('{other}'))
  // The queue's check, which may send a probe, runs on a real timer.
  await delay(120)
  calls.push(burst(100, putOther))
  await store.respondToAll()
  await Promise.all(calls)
  assert.equal(indexed.mock.callCount(), 1)
})

test('Each request of a transaction or a merge has the whole default limit', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const transfer = () =>
    bucket.transaction(async (tx) => {
      for (const key of ['{a}from', '{a}to']) tx.put(key, String(await tx.get(key)))
    })
  const ends = [burst(1, transfer), burst(1, (key) => bucket.resolve(key, () => 'v'))]
  await store.respond(0, 0)
  await store.respondToAll(3000)
  assert.deepEqual(await Promise.all(ends), [{ ok: 1 }, { ok: 1 }])
  assert.deepEqual(store.limits, Array(5).fill(Limits.timeoutMsDefault))
})

test('Back-pressure: under a lasting overload, calls that would miss their turn are not queued (slow)', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const queued = t.mock.method(store.queues, 'reserve')
  const calls: Promise<string>[] = []
  const put = (timeoutMs: number): Promise<string> =>
    bucket.put(`k${calls.length}`, 'v', { timeoutMs }).then(
      () => 'ok',
      ({ code, outcome }: SunwiseError) => `${code} ${outcome}`,
    )
  /** The store serves a third of the calls. Returns how many were queued and sent. */
  const offer = async (steps: number): Promise<[queued: number, sent: number]> => {
    const [queuedBefore, sentBefore] = [queued.mock.callCount(), store.sent.length]
    for (let step = 0; step < steps; step++) {
      for (let left = 30; left > 0; left--) calls.push(put(1000))
      await store.respond(20, 10)
    }
    return [queued.mock.callCount() - queuedBefore, store.sent.length - sentBefore]
  }
  await offer(150)
  const [waited, sent] = await offer(100)
  assert.ok(waited < 1500 && sent > 900, `Of 3000 calls, ${waited} have waited, and ${sent} were sent`)
  const patient = put(60_000)
  await store.respondToAll(20, 10)
  assert.equal(await patient, 'ok')
  assert.deepEqual(new Set(await Promise.all(calls)), new Set(['ok', 'TIMEOUT none']))
})

test('close() waits for writes while the store serves some, and for one time limit after that', async (t) => {
  const store = new HeldStore(t)
  const bucket = store.bucket()
  const puts = Promise.allSettled(Array.from({ length: 3 }, (_, index) => bucket.put(`k${index}`, 'v')))
  let isClosed = false
  const closed = store.queues.close(() => {
    isClosed = true
  })
  for (const served of [1, 1, 0]) {
    await store.respond(Limits.timeoutMsDefault - 1, served)
    await delay(20)
    assert.equal(isClosed, false)
  }
  await store.respond(1, 0)
  await closed
  await store.respond(0)
  await puts
})

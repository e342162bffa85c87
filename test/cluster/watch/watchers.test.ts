import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyText } from '../../../src/base/bytes.ts'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { EpochMs, MonotonicMs } from '../../../src/base/ids.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { checkInternalKey } from '../../../src/buckets/router.ts'
import { WatchedKeys } from '../../../src/client/api/watched-keys.ts'
import { bucketInForce, newBucketProperties } from '../../../src/cluster/topology/buckets.ts'
import { Watchers } from '../../../src/cluster/watch/watchers.ts'
import { ThreadLimits } from '../../../src/config.ts'
import { TopicTable } from '../../../src/engine/notifications/topic-table.ts'
import type { BoundOptions, Callback, ReadResponse } from '../../../src/model/requests.ts'
import { EventQueue } from '../../sim/cluster/event-queue.ts'
import { toBytes } from '../../support/bytes.ts'
import { scale } from '../../tier.ts'

const bucket = bucketInForce({ ...newBucketProperties, id: 1, name: 'default' }, 1024, 3)

/** Watchers of a map. A request sees the map at some moment between its start and its end. */
class Fixture {
  readonly events = new EventQueue()
  readonly table = new TopicTable()
  readonly stored = new Map<string, { version: number; expiresAtMs: number | undefined }>()
  readonly counts = { reads: 0, lists: 0 }
  readonly watchers: Watchers
  delayMs = (): number => 1
  /** Whether a listed value makes a read of its key unnecessary. */
  isVerified = (_key: string): boolean => true
  isDegraded = false
  isDeleted = false
  /** Returns the error for a key, or for a list. */
  failureOf = (_key: string | undefined): SunwiseError | undefined => undefined
  refusal: SunwiseError | undefined = undefined
  #version = 0

  constructor(bytesMax: number = ThreadLimits.watchBytesMax) {
    const { events } = this
    this.watchers = new Watchers({
      checkInternalKey,
      clock: { monotonicMs: () => events.nowMs as MonotonicMs, epochMs: () => events.nowMs as EpochMs },
      later: (run) => events.after(0, run),
      notifications: this.table,
      current: () => (this.isDeleted ? undefined : bucket),
      bytesMax,
      router: () => ({
        get: (_bucket, bytes, _options, done) => {
          const key = keyText(bytes)
          this.counts.reads++
          this.#respond(key, done, () => this.#read(key))
        },
        list: (_bucket, { prefix, gte, cursor, limit }, done) => {
          this.counts.lists++
          this.#respond(undefined, done, () => {
            const isNext = (key: string): boolean =>
              key.startsWith(keyText(prefix!)) && (!gte || key >= keyText(gte)) && (!cursor || key > keyText(cursor))
            const all = this.liveKeys().filter(isNext).slice(0, limit)
            const { listed = [], others = [] } = Object.groupBy(all, (key) =>
              this.isVerified(key) ? 'listed' : 'others',
            )
            const keys = listed.map((key) => ({ key: toBytes(key), response: this.#read(key) }))
            const next = all.length === limit ? toBytes(all.at(-1)!) : undefined
            return { keys, unverified: others.map(toBytes), cursor: next, receipt: this.#receipt }
          })
        },
      }),
    })
  }

  get #receipt() {
    return { acks: 1, replicas: 3, degraded: this.isDegraded, durable: true, epoch: 1 }
  }

  #respond<Response>(key: string | undefined, done: Callback<Response>, responseOf: () => Response): void {
    this.events.after(this.delayMs(), () => {
      const [error, response] = [this.failureOf(key), responseOf()]
      this.events.after(this.delayMs(), () => done(error, error === undefined ? response : undefined))
    })
  }

  #isLive(key: string): boolean {
    return this.stored.has(key) && (this.stored.get(key)!.expiresAtMs ?? Infinity) > this.events.nowMs
  }

  liveKeys(): string[] {
    return [...this.stored.keys()].filter((key) => this.#isLive(key)).sort()
  }

  #read(key: string): ReadResponse {
    const { version, expiresAtMs } = this.stored.get(key) ?? {}
    const values = this.#isLive(key) ? [{ value: toBytes(key), contentType: 'text/plain', expiresAtMs }] : []
    return { values, etag: version?.toString(), context: undefined, receipt: this.#receipt }
  }

  /** Without `isNoticed`, the change is like one that a transfer brings. */
  write(key: string, { ttlMs = Infinity, isNoticed = true } = {}): void {
    const expiresAtMs = ttlMs === Infinity ? undefined : this.events.nowMs + ttlMs
    this.stored.set(key, { version: ++this.#version, expiresAtMs })
    if (isNoticed) this.table.changed(1, toBytes(key), 0, key.length)
  }

  pass(durationMs: number): void {
    for (const endMs = this.events.nowMs + durationMs; this.events.nowMs < endMs; ) {
      const tickMs = Math.min(endMs, this.events.nowMs + 100)
      while (this.events.step(tickMs));
      this.events.nowMs = tickMs
      this.watchers.tick()
    }
  }

  /** `lines` has the events of the server, and `shown` the versions that an application knows. */
  watch(key: string, isPrefix = true, bounds: BoundOptions = {}) {
    const keys = new WatchedKeys(undefined)
    const client = { key, lines: [] as string[], shown: new Map<string, number>(), takesMore: (): boolean => true }
    const watch = this.watchers.watch(
      bucket,
      { [isPrefix ? 'prefix' : 'key']: toBytes(key), ...bounds },
      {
        refusalOf: () => this.refusal,
        take: (event) => {
          const {
            etag,
            values = [],
            receipt,
          } = event.type === 'change' ? event.response : ({} as Partial<ReadResponse>)
          const isDegraded = event.type === 'ready' ? event.isDegraded : receipt?.degraded === true
          const name = event.type === 'change' ? `${values.length > 0 ? 'put' : 'delete'} ${event.key}` : event.type
          client.lines.push(isDegraded ? `${name}?` : name)
          const change = { etag, siblings: values.length, isDegraded, found: undefined }
          for (const each of keys.take(
            event.type === 'change' ? { ...change, ...event, key: toBytes(event.key) } : event,
          )) {
            const [text, version] = [keyText(each.key), Number(each.etag)]
            assert.ok(!(version < client.shown.get(text)!), `${text} goes back`)
            if (each.siblings === 0) client.shown.delete(text)
            else client.shown.set(text, version)
          }
          return client.takesMore()
        },
        fail: ({ code }) => client.lines.push(code),
      },
    )
    return Object.assign(client, { resume: () => watch.resume(), close: () => watch.close() })
  }
}

test('Watchers converge, and never go back, through slow reads, pauses, failures, expiry and resets (slow)', () => {
  for (let seed = 0; seed < 50 * scale; seed++) {
    const random = new SeededRandom(`watchers ${seed}`)
    const fixture = new Fixture(random.pick([ThreadLimits.watchBytesMax, 16_000]))
    fixture.isVerified = () => !random.chance(1, 4)
    fixture.delayMs = () => random.pick([0, 1, 1, 20, 400])
    fixture.failureOf = () => (random.chance(1, 30) ? new SunwiseError('OVERLOADED', 'Busy') : undefined)
    const clients = ['', 'a', 'a'].map((prefix) => fixture.watch(prefix))
    for (const client of clients) client.takesMore = () => !random.chance(1, 10)
    for (let step = 0; step < 80; step++) {
      const isNoticed = !random.chance(1, 15)
      const key = random.pick(['a', 'b']) + random.below(random.pick([2, 40]))
      fixture.write(key, { ttlMs: random.pick([0, 500, 9000, Infinity, Infinity]), isNoticed })
      if (!isNoticed) fixture.table.reset()
      random.pick(clients).resume()
      fixture.pass(random.pick([0, 1, 10, 300]))
    }
    fixture.delayMs = () => 1
    for (const client of clients) Object.assign(client, { takesMore: () => true }).resume()
    fixture.pass(90_000)
    for (const { key: prefix, shown } of clients) {
      const keys = fixture.liveKeys().filter((key) => key.startsWith(prefix))
      assert.deepEqual(shown, new Map(keys.map((key) => [key, fixture.stored.get(key)!.version])), `seed ${seed}`)
    }
  }
})

test('Watchers: a read from before a reset does not bring back a key that is gone', () => {
  const fixture = new Fixture()
  const client = fixture.watch('')
  fixture.pass(3000)
  const delays = [1, 500]
  fixture.delayMs = () => delays.shift() ?? 1
  fixture.write('a')
  fixture.pass(10)
  fixture.write('a', { ttlMs: 0, isNoticed: false })
  fixture.table.reset()
  fixture.pass(3000)
  assert.deepEqual(client.lines, ['reset', 'ready', 'put a', 'reset', 'ready'])
})

test('Watchers: a list reads only the keys that it cannot verify', () => {
  const fixture = new Fixture()
  for (let index = 0; index < 600; index++) fixture.write(`k${index}`)
  fixture.isVerified = (key) => key !== 'k7'
  const client = fixture.watch('')
  // The consumer pauses after each event, but its values wait for it.
  client.takesMore = () => false
  for (let step = 0; step < 700; step++) {
    fixture.pass(10)
    client.resume()
  }
  assert.equal(client.shown.size, 600)
  assert.deepEqual(fixture.counts, { lists: 3, reads: 1 })
})

test('Watchers: a listed value does not follow the newer one of a read', () => {
  for (const others of [0, 1100]) {
    const fixture = new Fixture()
    fixture.write('a')
    const delays = [1, 2000]
    fixture.delayMs = () => delays.shift() ?? 1
    const client = fixture.watch('')
    fixture.pass(10)
    for (let index = 0; index < others; index++) fixture.write(`k${index}`, { ttlMs: 0 })
    fixture.write('a')
    fixture.pass(3000)
    assert.equal(client.lines.at(-1), 'ready')
    assert.deepEqual([...client.shown], [['a', 2 + others]])
  }
})

test('Watchers: a page is held once for all, and returns its memory if they stall or leave', () => {
  // Two pages do not fit.
  const fixture = new Fixture(100_000)
  for (const prefix of 'ab') for (let index = 0; index < 30; index++) fixture.write(`${prefix}${index}`)
  const readsOfList = (): number => {
    const before = fixture.counts.reads
    const client = fixture.watch('b')
    fixture.pass(100)
    client.close()
    assert.equal(client.shown.size, 30)
    return fixture.counts.reads - before
  }
  const stall = () => {
    const clients = [0, 1].map(() => fixture.watch('a'))
    for (const client of clients) client.takesMore = () => client.lines.length < 5
    fixture.pass(100)
    return clients
  }
  const leaving = stall()
  assert.equal(fixture.counts.reads, 0)
  assert.equal(readsOfList(), 30)
  for (const client of leaving) client.close()
  assert.equal(readsOfList(), 0)
  const stalled = stall()
  fixture.pass(6000)
  assert.equal(readsOfList(), 0)
  for (const client of stalled) Object.assign(client, { takesMore: () => true }).resume()
  fixture.pass(100)
  for (const { shown, lines } of stalled) assert.deepEqual([shown.size, lines.at(-1)], [30, 'ready'])
})

test('Watchers with bounds neither list nor read the keys outside them', () => {
  const fixture = new Fixture()
  for (let index = 1000; index < 2000; index++) fixture.write(`{t}${index}`)
  const clients = ['{t}1980', '{t}1990'].map((gte) => fixture.watch('{t}', true, { gte: toBytes(gte) }))
  fixture.pass(100)
  fixture.write('{t}1979')
  fixture.write('{t}2000')
  fixture.pass(100)
  assert.deepEqual(fixture.counts, { lists: 2, reads: 1 })
  assert.deepEqual(
    clients.map(({ shown }) => shown.size),
    [21, 11],
  )
})

test('Watchers of one key share a read, and the notifications of three replicas give one event', () => {
  const fixture = new Fixture()
  const clients = Array.from({ length: 100 }, () => fixture.watch('a'))
  fixture.pass(100)
  fixture.write('a')
  for (let replica = 1; replica < 3; replica++) {
    fixture.pass(10)
    fixture.table.changed(1, toBytes('a'), 0, 1)
  }
  fixture.pass(100)
  assert.deepEqual(fixture.counts, { lists: 1, reads: 3 })
  for (const { lines } of clients) assert.deepEqual(lines, ['reset', 'ready', 'put a'])
})

test('Watchers: a paused consumer causes no reads, and gets a reset beyond the limit of keys (slow)', () => {
  for (const [count, resets] of [
    [ThreadLimits.watchChangedKeysMax, 1],
    [ThreadLimits.watchChangedKeysMax + 1, 2],
  ] as const) {
    const fixture = new Fixture()
    const client = fixture.watch('')
    fixture.pass(100)
    client.takesMore = () => false
    fixture.write('first')
    fixture.pass(100)
    for (let index = 0; index < count; index++) fixture.write(`k${index}`, { ttlMs: index < 300 ? Infinity : 0 })
    fixture.pass(3000)
    assert.equal(fixture.counts.reads, 1)
    Object.assign(client, { takesMore: () => true }).resume()
    fixture.pass(3000)
    assert.equal(client.lines.filter((line) => line === 'reset').length, resets)
    assert.equal(client.shown.size, 301)
  }
})

test('Watchers: a degraded list reports no deletes, and a reset follows when the quorum returns', () => {
  const fixture = new Fixture()
  fixture.write('a')
  const client = fixture.watch('')
  fixture.pass(3000)
  fixture.isDegraded = true
  fixture.write('a', { ttlMs: 0, isNoticed: false })
  fixture.write('b')
  fixture.table.reset()
  fixture.pass(20_000)
  assert.deepEqual(client.lines.splice(0), ['reset', 'put a', 'ready', 'put b?', 'reset', 'put b?', 'ready?'])
  assert.deepEqual([...client.shown.keys()], ['a', 'b'])
  fixture.isDegraded = false
  fixture.pass(20_000)
  assert.deepEqual(client.lines, ['reset', 'put b', 'ready'])
  assert.deepEqual([...client.shown.keys()], ['b'])
})

test('Watchers: a key that cannot be read ends the watcher, even while others can', () => {
  const fixture = new Fixture()
  const client = fixture.watch('')
  fixture.failureOf = (key) => (key === 'a' ? new SunwiseError('QUORUM_NOT_MET', 'Too few') : undefined)
  fixture.pass(100)
  fixture.write('a')
  for (let step = 0; step < 60; step++) {
    fixture.write('b')
    fixture.pass(100)
  }
  assert.ok(client.lines.includes('put b'))
  assert.equal(client.lines.at(-1), 'QUORUM_NOT_MET')
  assert.ok(fixture.table.isEmpty)
})

test('Watchers: a degraded watcher whose reads then fail ends', () => {
  const fixture = new Fixture()
  fixture.isDegraded = true
  const client = fixture.watch('')
  fixture.pass(3000)
  fixture.failureOf = () => new SunwiseError('QUORUM_NOT_MET', 'Too few')
  fixture.pass(10_000)
  assert.deepEqual(client.lines, ['reset', 'ready?', 'reset', 'QUORUM_NOT_MET'])
})

test('Watchers: an event that finds no memory is read again, but not for ever', () => {
  const fixture = new Fixture()
  const client = fixture.watch('')
  for (const [key, refusedMs] of [
    ['a', 1000],
    ['b', 6000],
  ] as const) {
    fixture.pass(100)
    fixture.refusal = new SunwiseError('OVERLOADED', 'Full')
    fixture.write(key)
    fixture.pass(refusedMs)
    assert.ok(!client.shown.has(key))
    fixture.refusal = undefined
    fixture.pass(300)
  }
  assert.deepEqual(client.lines, ['reset', 'ready', 'put a', 'OVERLOADED'])
})

test('Watchers: a key that a degraded list lacks is reported only if it has expired', () => {
  const keys = new WatchedKeys(undefined)
  const put = { type: 'change', etag: '1', siblings: 1, isDegraded: false, found: undefined } as const
  for (const [key, expiresAtMs] of [['past', 5], ['future', 50], ['lasting']] as const)
    keys.take({ ...put, key: toBytes(key), expiresAtMs })
  const goneAfterList = (isDegraded: boolean): string[] => {
    keys.take({ type: 'reset' })
    return keys.take({ type: 'ready', isDegraded }, 10).map((each) => keyText(each.key) + (each.isDegraded ? '?' : ''))
  }
  assert.deepEqual(goneAfterList(true), ['past?'])
  assert.deepEqual(goneAfterList(true), [])
  assert.deepEqual(goneAfterList(false), ['past', 'future', 'lasting'])
})

test('Watchers end with their bucket, and are refused beyond their memory', () => {
  const fixture = new Fixture(16_000)
  const clients = ['a', 'b', 'c'].map((key) => fixture.watch(key, false))
  assert.throws(() => fixture.watch('d'), { code: 'OVERLOADED' })
  clients.pop()!.close()
  assert.throws(() => fixture.watch('', false), { code: 'BAD_KEY' })
  clients.push(fixture.watch('d'))
  fixture.pass(100)
  fixture.isDeleted = true
  fixture.pass(100)
  for (const { lines } of clients) assert.deepEqual(lines, ['reset', 'ready', 'BUCKET_NOT_FOUND'])
  assert.equal(fixture.watchers.count, 0)
  assert.ok(fixture.table.isEmpty)
})

/** How a shard applies commands: grouping, order, visibility, preconditions, limits and responses. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { BucketLimits, Limits, versionSetBytesMax } from '../../../src/config.ts'
import { MemoryBudget } from '../../../src/engine/storage/space/memory-budget.ts'
import type { ReadResponse, WriteRequestOptions, WriteResponse } from '../../../src/model/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import {
  bucketOf,
  type Result,
  ShardFixture,
  type ShardFixtureOptions,
  send,
  strongBucket,
} from '../../support/engine/shard-fixture.ts'

const bucket = bucketOf()
const key = toBytes('key')

function openFixture(options: Partial<ShardFixtureOptions> = {}): {
  fixture: ShardFixture
  disk: SimDisk
  clock: SimClock
} {
  const disk = options.disk ?? new SimDisk()
  const clock = options.clock ?? new SimClock()
  const fixture = new ShardFixture({ ...options, disk, clock }).open(() => disk.drain(new SeededRandom(1)))
  disk.drain(new SeededRandom(1))
  return { fixture, disk, clock }
}

const sendPut = (
  fixture: ShardFixture,
  text: string,
  options: WriteRequestOptions = {},
  of = key,
): Result<WriteResponse> =>
  send((done) => fixture.router.mutate(bucket, { op: 'put', key: of, value: toBytes(text), options }, done))
const sendDelete = (fixture: ShardFixture, options: WriteRequestOptions = {}): Result<WriteResponse> =>
  send((done) => fixture.router.mutate(bucket, { op: 'delete', key, options }, done))
const textsOf = ({ values }: ReadResponse): string[] => values.map(({ value }) => textOf(value)).sort()
/** Reads without running an iteration. */
const readNow = (fixture: ShardFixture): ReadResponse =>
  send<ReadResponse>((done) => fixture.router.get(bucket, key, {}, done)).response!
const codeOf = ({ error }: Result<unknown>): string | undefined =>
  error === undefined ? undefined : `${error.code} ${error.outcome}`

test('Shard: commands of one iteration share one write and one sync, and get responses afterwards', () => {
  const { fixture, disk } = openFixture()
  fixture.put(key, toBytes('before'))
  const { write, sync } = disk.calls
  const results = Array.from({ length: 50 }, (_, index) =>
    sendPut(fixture, `value ${index}`, {}, toBytes(`key ${index}`)),
  )
  assert.ok(results.every(({ calls }) => calls === 0))
  fixture.iterate()
  assert.ok(results.every(({ calls, error }) => calls === 1 && error === undefined))
  // Fifty records of some 40 bytes fit into one segment.
  assert.deepEqual([disk.calls.write - write, disk.calls.sync - sync], [1, 1])
})

test('Shard: readers see a synced write only after its sync, and responses keep command order', () => {
  const { fixture, disk } = openFixture({
    disk: new SimDisk({ completions: 'queued' }),
    segmentBytes: 1 << 20,
    segments: 12,
  })
  const random = new SeededRandom(2)
  const results = [
    sendPut(fixture, 'first'),
    sendDelete(fixture),
    sendPut(fixture, 'second'),
    sendPut(fixture, 'other', {}, toBytes('o')),
  ]
  fixture.iterate()
  assert.ok(disk.pendingOperations > 0, 'A sync is under way')
  assert.deepEqual(
    results.map(({ calls }) => calls),
    [0, 0, 0, 0],
  )
  assert.deepEqual(textsOf(readNow(fixture)), [])
  // Writes that arrive during a sync wait for the next one.
  const late = sendPut(fixture, 'late')
  fixture.iterate()
  assert.equal(late.calls, 0)
  assert.equal(fixture.store.nextOrdinal, 5, 'The write was staged')
  while (results[0]!.calls === 0) {
    assert.ok(disk.step(random))
    fixture.deliverResponses()
  }
  assert.ok(results.every(({ calls, response }) => calls === 1 && response!.receipt.durable))
  assert.deepEqual(textsOf(readNow(fixture)), ['second'])
  assert.equal(late.calls, 0)
  disk.drain(random)
  fixture.deliverResponses()
  assert.equal(late.response?.receipt.durable, true)
  assert.deepEqual(textsOf(readNow(fixture)), ['late'])
})

test('Shard: writes below sync are synced until the catalog has noted that such writes exist', () => {
  for (const unsyncedRecorded of [false, true]) {
    const { fixture, disk } = openFixture({ unsyncedRecorded })
    const { sync } = disk.calls
    const first = sendPut(fixture, 'first', { durability: 'os' })
    fixture.iterate()
    assert.equal(first.response?.receipt.durable, !unsyncedRecorded)
    assert.equal(disk.calls.sync - sync, unsyncedRecorded ? 0 : 1)
    assert.equal(fixture.shards[0]!.unsyncedRecorded, true, 'The shard asked to record that it has unsynced writes')
    assert.equal(fixture.put(key, toBytes('second'), { durability: 'os' }).response?.receipt.durable, false)
    assert.equal(fixture.put(key, toBytes('third'), { durability: 'sync' }).response?.receipt.durable, true)
  }
})

test('Shard: writes below sync are synced after the interval', () => {
  const { fixture, disk, clock } = openFixture({ unsyncedRecorded: true })
  fixture.put(key, toBytes('value'), { durability: 'interval' })
  const { sync } = disk.calls
  clock.advance(100)
  fixture.tick()
  assert.equal(disk.calls.sync - sync, 1)
  disk.crash(new SeededRandom(3))
  assert.deepEqual(textsOf(openFixture({ disk, clock, actor: { low: 9, high: 9 } }).fixture.get(key)), ['value'])
})

test('Shard: preconditions see earlier commands of the same iteration', () => {
  const { fixture } = openFixture()
  const write = (text: string | undefined, options: WriteRequestOptions): Result<WriteResponse> => {
    const operation = text === undefined ? ({ op: 'delete' } as const) : ({ op: 'put', value: toBytes(text) } as const)
    return send((done) => fixture.router.mutate(strongBucket, { ...operation, key, options }, done))
  }
  const results = [
    write('one', { ifNoneMatch: '*' }),
    write('two', { ifNoneMatch: '*' }),
    write(undefined, { ifMatch: '*' }),
    write(undefined, { ifMatch: '*' }),
    write('three', { ifMatch: '*' }),
    write('four', { ifNoneMatch: '*' }),
  ]
  fixture.settle()
  const failed = 'PRECONDITION_FAILED none'
  assert.deepEqual(results.map(codeOf), [undefined, failed, undefined, failed, failed, undefined])
  assert.deepEqual(textsOf(fixture.get(key, strongBucket)), ['four'])
})

test('Shard: If-Match accepts only the current etag of a value that exists', () => {
  const { fixture, clock } = openFixture()
  const put = (text: string, options: WriteRequestOptions = {}) =>
    fixture.put(key, toBytes(text), options, strongBucket)
  const first = put('one').response!.etag!
  const second = put('two', { ifMatch: ['ffffffffffffffff', first] }).response!.etag!
  assert.notEqual(first, second)
  assert.equal(fixture.get(key, strongBucket).etag, second)
  const failed = put('three', { ifMatch: [first] })
  assert.equal(codeOf(failed), 'PRECONDITION_FAILED none')
  assert.equal(failed.error!.extra?.['etag'], second, 'The error names the current ETag')
  assert.equal(codeOf(put('three', { ifMatch: [] })), 'PRECONDITION_FAILED none')
  assert.equal(codeOf(put('three', { ifMatch: ['nonsense'] })), 'PRECONDITION_FAILED none')
  const gone = fixture.delete(key, { ifMatch: [second] }, strongBucket).response!.etag!
  assert.equal(codeOf(put('three', { ifMatch: [gone] })), 'PRECONDITION_FAILED none')
  // An expired value does not match, either.
  const expiring = put('brief', { ttlMs: 100 }).response!.etag!
  clock.advance(100)
  assert.equal(codeOf(put('three', { ifMatch: [expiring] })), 'PRECONDITION_FAILED none')
  assert.equal(codeOf(put('three', { ifNoneMatch: '*' })), undefined)
})

test('Shard: a write with a context replaces the versions it covers and keeps the others', () => {
  const { fixture } = openFixture()
  const context = fixture.put(key, toBytes('base')).response!.context!
  assert.equal(fixture.put(key, toBytes('a'), { context }).response!.siblings, 1)
  assert.equal(fixture.put(key, toBytes('b'), { context }).response!.siblings, 2)
  const both = fixture.get(key)
  assert.deepEqual(textsOf(both), ['a', 'b'])
  assert.equal(fixture.delete(key, { context }).response!.siblings, 2, 'A delete that saw neither')
  assert.deepEqual(textsOf(fixture.get(key)), ['a', 'b'])
  assert.equal(fixture.put(key, toBytes('merged'), { context: both.context }).response!.siblings, 1)
  assert.deepEqual(textsOf(fixture.get(key)), ['merged'])
  // A write without a context replaces all versions.
  fixture.put(key, toBytes('c'), { context })
  assert.equal(fixture.put(key, toBytes('blind')).response!.siblings, 1)
  assert.deepEqual(textsOf(fixture.get(key)), ['blind'])
})

test('Shard: a context with an unknown actor is accepted and survives a restart', () => {
  const { fixture: other } = openFixture({ actor: { low: 77, high: 78 } })
  const context = other.put(key, toBytes('elsewhere')).response!.context!
  const { fixture, disk, clock } = openFixture()
  const written = fixture.put(key, toBytes('here'), { context }).response!
  assert.equal(written.siblings, 1)
  const { context: seen } = fixture.get(key)
  assert.deepEqual(seen, written.context)
  fixture.close()
  assert.deepEqual(openFixture({ disk, clock }).fixture.get(key).context, seen)
})

test('Shard: a context with unknown writes of its own actor is refused, and requests a new actor', () => {
  const { fixture: ahead } = openFixture()
  for (let write = 0; write < 5; write++) ahead.put(key, toBytes('lost'))
  const context = ahead.get(key).context!
  const { fixture } = openFixture()
  assert.equal(codeOf(fixture.put(key, toBytes('value'), { context })), 'NOT_READY none')
  assert.equal(fixture.actorIsStale, 1)
  assert.equal(codeOf(fixture.delete(key, { context })), 'NOT_READY none', 'A delete of a missing key is refused, too')
  assert.equal(fixture.actorIsStale, 2)
  assert.deepEqual(textsOf(fixture.get(key)), [])
  assert.equal(fixture.put(key, toBytes('value')).error, undefined, 'Writes without a context still succeed')
})

test('Shard: deleting an absent key writes nothing', () => {
  const { fixture, disk } = openFixture()
  const { write } = disk.calls
  const absent = fixture.delete(key).response!
  assert.deepEqual([absent.etag, absent.context, absent.siblings], [undefined, undefined, 0])
  assert.equal(disk.calls.write, write)
  fixture.put(key, toBytes('value'))
  const gone = fixture.delete(key).response!
  assert.ok(gone.etag !== undefined && gone.context !== undefined)
  const again = fixture.delete(key).response!
  assert.equal(again.etag, gone.etag)
  assert.equal(disk.calls.write, write + 2)
})

test('Shard: at the cap of siblings, a write that adds one is refused, a merging write succeeds', () => {
  const { fixture } = openFixture({ segmentBytes: 65536 })
  const context = fixture.put(key, toBytes('base')).response!.context!
  for (let sibling = 0; sibling < BucketLimits.siblingsMax; sibling++) {
    assert.equal(fixture.put(key, toBytes(`${sibling}`), { context }).error, undefined)
  }
  assert.equal(fixture.get(key).values.length, BucketLimits.siblingsMax)
  assert.equal(codeOf(fixture.put(key, toBytes('one more'), { context })), 'TOO_MANY_SIBLINGS none')
  assert.equal(fixture.get(key).values.length, BucketLimits.siblingsMax)
  const { context: all } = fixture.get(key)
  assert.equal(fixture.put(key, toBytes('merged'), { context: all }).response!.siblings, 1)
})

test('Shard: a write is refused when the siblings together would be too large (slow)', () => {
  const valueBytesMax = Limits.valueBytesDefault
  const { fixture } = openFixture({ segmentBytes: 16 * 1024 * 1024, segments: 12 })
  const value = new Uint8Array(valueBytesMax - 100)
  const context = fixture.put(key, toBytes('base')).response!.context!
  let taken = 0
  for (;;) {
    const result = fixture.put(key, value, { context })
    if (result.error !== undefined) {
      assert.equal(codeOf(result), 'VERSION_SET_TOO_LARGE none')
      break
    }
    taken++
  }
  assert.equal(taken, Math.floor(versionSetBytesMax(valueBytesMax) / value.length))
  assert.equal(fixture.get(key).values.length, taken)
})

test('Shard: a value expires on time for readers, and becomes a tombstone after the grace period', () => {
  const { fixture, clock } = openFixture()
  const expiresAtMs = clock.epochMs() + 1000
  assert.equal(fixture.put(key, toBytes('value'), { ttlMs: 1000 }).response!.expiresAtMs, expiresAtMs)
  assert.equal(fixture.get(key).values[0]!.expiresAtMs, expiresAtMs)
  clock.advance(999)
  assert.deepEqual(textsOf(fixture.get(key)), ['value'])
  clock.advance(1)
  const expired = fixture.get(key)
  assert.deepEqual(expired.values, [])
  const { store } = fixture
  clock.advance(Limits.expiryGraceMs - 20)
  for (let tick = 0; tick < 200; tick++) fixture.tick()
  assert.equal(store.purger.expired, 0)
  // The next lap of the purger begins after a pause.
  clock.advance(2000)
  for (let tick = 0; tick < 200; tick++) fixture.tick()
  assert.equal(store.purger.expired, 1)
  // The value stays gone when the clock is set back, and its dot is unchanged.
  clock.jumpEpoch(-Limits.expiryGraceMs - 2500)
  assert.deepEqual(fixture.get(key).values, [])
  assert.deepEqual(fixture.get(key).context, expired.context)
})

test('Shard: keys of a deleted bucket are removed from memory and stay away after a restart', () => {
  const retiredBuckets = new Set<number>()
  const { fixture, disk, clock } = openFixture({ retiredBuckets })
  const other = bucketOf({ id: 2 as never })
  for (let index = 0; index < 40; index++) {
    fixture.put(toBytes(`key${index}`), toBytes('value'), {}, index % 2 === 0 ? bucket : other)
  }
  const { store } = fixture
  assert.equal(store.index.entries, 40)
  retiredBuckets.add(2)
  store.reclaimRetired()
  for (let tick = 0; tick < 200; tick++) fixture.tick()
  assert.equal(store.index.entries, 20)
  for (let index = 0; index < 40; index += 2) assert.deepEqual(textsOf(fixture.get(toBytes(`key${index}`))), ['value'])
  fixture.close()
  const next = openFixture({ disk, clock, retiredBuckets }).fixture
  assert.equal(next.store.index.entries, 20)
})

test('Shard: after a log failure writes fail with its code, reads succeed, and it is reported once', () => {
  const { fixture, disk } = openFixture()
  fixture.put(key, toBytes('kept'))
  disk.fail({ kind: 'sync', error: 'EIO' })
  const uncertain = [
    sendPut(fixture, 'doubtful'),
    sendDelete(fixture),
    sendPut(fixture, 'another', {}, toBytes('other')),
  ]
  fixture.settle()
  assert.deepEqual(uncertain.map(codeOf), new Array(3).fill('DISK_FAILED unknown'))
  for (let attempt = 0; attempt < 3; attempt++) {
    assert.equal(codeOf(fixture.put(key, toBytes('later'))), 'DISK_FAILED none')
    assert.equal(codeOf(fixture.delete(toBytes('absent'))), 'DISK_FAILED none')
    fixture.tick()
  }
  assert.equal(fixture.failures.length, 1)
  assert.equal(fixture.failures[0]!.code, 'DISK_FAILED')
  assert.deepEqual(textsOf(fixture.get(key)), ['kept'])
})

test('Shard: a write whose response is lost times out with outcome unknown, but is applied', () => {
  const { fixture } = openFixture()
  const lost = sendPut(fixture, 'value', { timeoutMs: 1000 })
  fixture.iterateShards()
  fixture.deliverResponses(true)
  assert.equal(lost.calls, 0)
  fixture.options.clock.advance(1000)
  fixture.tick()
  assert.equal(codeOf(lost), 'TIMEOUT unknown')
  assert.deepEqual(textsOf(fixture.get(key)), ['value'], 'The write was applied')
})

test('Shard: a response with STORE_FULL advises a memory size, whatever the expiry of the key', (t) => {
  const { fixture } = openFixture()
  t.mock.getter(MemoryBudget.prototype, 'memoryMiBWanted', () => 70_000)
  t.mock.method(fixture.store, 'allocate', () => 0)
  fixture.store.refusal = new SunwiseError('STORE_FULL', 'No memory')
  const [lasting, expiring] = [{}, { ttlMs: 60_000 }].map((options) => fixture.put(key, toBytes('v'), options).error!)
  assert.match(lasting!.message, /start with --memory 70000mb$/)
  assert.equal(expiring!.message, lasting!.message)
})

/**
 * How a shard applies commands: grouping, order, visibility, preconditions, limits and responses.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { errorNumberOf } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { Limits, versionSetBytesMax } from '../../src/config.ts'
import type { ReadResponse, WriteOptions, WriteResponse } from '../../src/replication/requests.ts'
import { ShardResponses } from '../../src/shard/shard-responses.ts'
import { MemoryBudget } from '../../src/storage/space/memory-budget.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { bytesOf, textOf } from '../support/bytes.ts'
import { bucketOf, type Result, ShardRig, type ShardRigOptions, send } from './shard-rig.ts'

const bucket = bucketOf()
const key = bytesOf('key')

function openRig(options: Partial<ShardRigOptions> = {}): { rig: ShardRig; disk: SimDisk; clock: SimClock } {
  const disk = options.disk ?? new SimDisk()
  const clock = options.clock ?? new SimClock()
  const rig = new ShardRig({ ...options, disk, clock }).open(() => disk.drain(new SeededRandom(1)))
  disk.drain(new SeededRandom(1))
  return { rig, disk, clock }
}

const sendPut = (rig: ShardRig, text: string, options: WriteOptions = {}, of = key): Result<WriteResponse> =>
  send((done) => rig.coordinator.put(bucket, of, bytesOf(text), options, done))
const sendDelete = (rig: ShardRig, options: WriteOptions = {}): Result<WriteResponse> =>
  send((done) => rig.coordinator.delete(bucket, key, options, done))
const textsOf = ({ values }: ReadResponse): string[] => values.map(({ value }) => textOf(value)).sort()
/** Reads without running an iteration. */
const readNow = (rig: ShardRig): ReadResponse =>
  send<ReadResponse>((done) => rig.coordinator.get(bucket, key, {}, done)).response!
const codeOf = ({ error }: Result<unknown>): string | undefined =>
  error === undefined ? undefined : `${error.code} ${error.outcome}`

test('Shard: commands of one iteration share one write and one sync, and get responses afterwards', () => {
  const { rig, disk } = openRig()
  rig.put(key, bytesOf('before'))
  const { write, sync } = disk.calls
  const results = Array.from({ length: 50 }, (_, index) => sendPut(rig, `value ${index}`, {}, bytesOf(`key ${index}`)))
  assert.ok(results.every(({ calls }) => calls === 0))
  rig.iterate()
  assert.ok(results.every(({ calls, error }) => calls === 1 && error === undefined))
  // Fifty records of some 40 bytes fit into one segment.
  assert.deepEqual([disk.calls.write - write, disk.calls.sync - sync], [1, 1])
})

test('Shard: readers see a synced write only after its sync, and responses keep command order', () => {
  const { rig, disk } = openRig({ disk: new SimDisk({ completions: 'queued' }), segmentBytes: 1 << 20, segments: 12 })
  const random = new SeededRandom(2)
  const results = [
    sendPut(rig, 'first'),
    sendDelete(rig),
    sendPut(rig, 'second'),
    sendPut(rig, 'other', {}, bytesOf('o')),
  ]
  rig.iterate()
  assert.ok(disk.pendingOperations > 0, 'A sync is under way')
  assert.deepEqual(
    results.map(({ calls }) => calls),
    [0, 0, 0, 0],
  )
  assert.deepEqual(textsOf(readNow(rig)), [])
  // Writes that arrive during a sync wait for the next one.
  const late = sendPut(rig, 'late')
  rig.iterate()
  assert.equal(late.calls, 0)
  assert.equal(rig.store.nextOrdinal, 5, 'The write was staged')
  while (results[0]!.calls === 0) {
    assert.ok(disk.step(random))
    rig.deliverResponses()
  }
  assert.ok(results.every(({ calls, response }) => calls === 1 && response!.receipt.durable))
  assert.deepEqual(textsOf(readNow(rig)), ['second'])
  assert.equal(late.calls, 0)
  disk.drain(random)
  rig.deliverResponses()
  assert.equal(late.response?.receipt.durable, true)
  assert.deepEqual(textsOf(readNow(rig)), ['late'])
})

test('Shard: writes below sync are synced until the catalog has noted that such writes exist', () => {
  for (const unsyncedNoted of [false, true]) {
    const { rig, disk } = openRig({ unsyncedNoted })
    const { sync } = disk.calls
    const first = sendPut(rig, 'first', { durability: 'os' })
    rig.iterate()
    assert.equal(first.response?.receipt.durable, !unsyncedNoted)
    assert.equal(disk.calls.sync - sync, unsyncedNoted ? 0 : 1)
    assert.equal(rig.shards[0]!.unsyncedNoted, true, 'The shard asked to record that it has unsynced writes')
    assert.equal(rig.put(key, bytesOf('second'), { durability: 'os' }).response?.receipt.durable, false)
    assert.equal(rig.put(key, bytesOf('third'), { durability: 'sync' }).response?.receipt.durable, true)
  }
})

test('Shard: writes below sync are synced after the interval', () => {
  const { rig, disk, clock } = openRig({ unsyncedNoted: true })
  rig.put(key, bytesOf('value'), { durability: 'interval' })
  const { sync } = disk.calls
  clock.advance(100)
  rig.tick()
  assert.equal(disk.calls.sync - sync, 1)
  disk.crash(new SeededRandom(3))
  assert.deepEqual(textsOf(openRig({ disk, clock, actor: { low: 9, high: 9 } }).rig.get(key)), ['value'])
})

test('Shard: preconditions see earlier commands of the same iteration', () => {
  const { rig } = openRig()
  const results = [
    sendPut(rig, 'one', { ifNoneMatch: '*' }),
    sendPut(rig, 'two', { ifNoneMatch: '*' }),
    sendDelete(rig, { ifMatch: '*' }),
    sendDelete(rig, { ifMatch: '*' }),
    sendPut(rig, 'three', { ifMatch: '*' }),
    sendPut(rig, 'four', { ifNoneMatch: '*' }),
  ]
  rig.settle()
  const failed = 'PRECONDITION_FAILED none'
  assert.deepEqual(results.map(codeOf), [undefined, failed, undefined, failed, failed, undefined])
  assert.deepEqual(textsOf(rig.get(key)), ['four'])
})

test('Shard: If-Match accepts only the current etag of a value that exists', () => {
  const { rig, clock } = openRig()
  const first = rig.put(key, bytesOf('one')).response!.etag!
  const second = rig.put(key, bytesOf('two'), { ifMatch: ['ffffffffffffffff', first] }).response!.etag!
  assert.notEqual(first, second)
  assert.equal(rig.get(key).etag, second)
  const failed = rig.put(key, bytesOf('three'), { ifMatch: [first] })
  assert.equal(codeOf(failed), 'PRECONDITION_FAILED none')
  assert.equal(failed.error!.extra?.['etag'], second, 'The error names the current ETag')
  assert.equal(codeOf(rig.put(key, bytesOf('three'), { ifMatch: [] })), 'PRECONDITION_FAILED none')
  assert.equal(codeOf(rig.put(key, bytesOf('three'), { ifMatch: ['nonsense'] })), 'PRECONDITION_FAILED none')
  const gone = rig.delete(key, { ifMatch: [second] }).response!.etag!
  assert.equal(codeOf(rig.put(key, bytesOf('three'), { ifMatch: [gone] })), 'PRECONDITION_FAILED none')
  // An expired value does not match, either.
  const expiring = rig.put(key, bytesOf('brief'), { ttlMs: 100 }).response!.etag!
  clock.advance(100)
  assert.equal(codeOf(rig.put(key, bytesOf('three'), { ifMatch: [expiring] })), 'PRECONDITION_FAILED none')
  assert.equal(codeOf(rig.put(key, bytesOf('three'), { ifNoneMatch: '*' })), undefined)
})

test('Shard: a write with a context replaces the versions it covers and keeps the others', () => {
  const { rig } = openRig()
  const context = rig.put(key, bytesOf('base')).response!.context!
  assert.equal(rig.put(key, bytesOf('a'), { context }).response!.siblings, 1)
  assert.equal(rig.put(key, bytesOf('b'), { context }).response!.siblings, 2)
  const both = rig.get(key)
  assert.deepEqual(textsOf(both), ['a', 'b'])
  assert.equal(rig.delete(key, { context }).response!.siblings, 2, 'A delete that saw neither')
  assert.deepEqual(textsOf(rig.get(key)), ['a', 'b'])
  assert.equal(rig.put(key, bytesOf('merged'), { context: both.context }).response!.siblings, 1)
  assert.deepEqual(textsOf(rig.get(key)), ['merged'])
  // A write without a context replaces all versions.
  rig.put(key, bytesOf('c'), { context })
  assert.equal(rig.put(key, bytesOf('blind')).response!.siblings, 1)
  assert.deepEqual(textsOf(rig.get(key)), ['blind'])
})

test('Shard: a context with an unknown actor is accepted and survives a restart', () => {
  const { rig: other } = openRig({ actor: { low: 77, high: 78 } })
  const context = other.put(key, bytesOf('elsewhere')).response!.context!
  const { rig, disk, clock } = openRig()
  const written = rig.put(key, bytesOf('here'), { context }).response!
  assert.equal(written.siblings, 1)
  const { context: seen } = rig.get(key)
  assert.deepEqual(seen, written.context)
  rig.close()
  assert.deepEqual(openRig({ disk, clock }).rig.get(key).context, seen)
})

test('Shard: a context with unknown writes of its own actor is refused, and requests a new actor', () => {
  const { rig: ahead } = openRig()
  for (let write = 0; write < 5; write++) ahead.put(key, bytesOf('lost'))
  const context = ahead.get(key).context!
  const { rig } = openRig()
  assert.equal(codeOf(rig.put(key, bytesOf('value'), { context })), 'NOT_READY none')
  assert.equal(rig.actorIsStale, 1)
  assert.equal(codeOf(rig.delete(key, { context })), 'NOT_READY none', 'A delete of a missing key is refused, too')
  assert.equal(rig.actorIsStale, 2)
  assert.deepEqual(textsOf(rig.get(key)), [])
  assert.equal(rig.put(key, bytesOf('value')).error, undefined, 'Writes without a context still succeed')
})

test('Shard: deleting an absent key writes nothing', () => {
  const { rig, disk } = openRig()
  const { write } = disk.calls
  const absent = rig.delete(key).response!
  assert.deepEqual([absent.etag, absent.context, absent.siblings], [undefined, undefined, 0])
  assert.equal(disk.calls.write, write)
  rig.put(key, bytesOf('value'))
  const gone = rig.delete(key).response!
  assert.ok(gone.etag !== undefined && gone.context !== undefined)
  const again = rig.delete(key).response!
  assert.equal(again.etag, gone.etag)
  assert.equal(disk.calls.write, write + 2)
})

test('Shard: at the cap of siblings, a write that adds one is refused, a merging write succeeds', () => {
  const { rig } = openRig({ segmentBytes: 65536 })
  const context = rig.put(key, bytesOf('base')).response!.context!
  for (let sibling = 0; sibling < Limits.siblingsMax; sibling++) {
    assert.equal(rig.put(key, bytesOf(`${sibling}`), { context }).error, undefined)
  }
  assert.equal(rig.get(key).values.length, Limits.siblingsMax)
  assert.equal(codeOf(rig.put(key, bytesOf('one more'), { context })), 'TOO_MANY_SIBLINGS none')
  assert.equal(rig.get(key).values.length, Limits.siblingsMax)
  const { context: all } = rig.get(key)
  assert.equal(rig.put(key, bytesOf('merged'), { context: all }).response!.siblings, 1)
})

test('Shard: a write is refused when the siblings together would be too large', () => {
  const valueBytesMax = Limits.valueBytesDefault
  const { rig } = openRig({ segmentBytes: 16 * 1024 * 1024, segments: 12 })
  const value = new Uint8Array(valueBytesMax - 100)
  const context = rig.put(key, bytesOf('base')).response!.context!
  let taken = 0
  for (;;) {
    const result = rig.put(key, value, { context })
    if (result.error !== undefined) {
      assert.equal(codeOf(result), 'VERSION_SET_TOO_LARGE none')
      break
    }
    taken++
  }
  assert.equal(taken, Math.floor(versionSetBytesMax(valueBytesMax) / value.length))
  assert.equal(rig.get(key).values.length, taken)
})

test('Shard: a value expires on time for readers, and becomes a tombstone after the grace period', () => {
  const { rig, clock } = openRig()
  const expiresAtMs = clock.epochMs() + 1000
  assert.equal(rig.put(key, bytesOf('value'), { ttlMs: 1000 }).response!.expiresAtMs, expiresAtMs)
  assert.equal(rig.get(key).values[0]!.expiresAtMs, expiresAtMs)
  clock.advance(999)
  assert.deepEqual(textsOf(rig.get(key)), ['value'])
  clock.advance(1)
  const expired = rig.get(key)
  assert.deepEqual(expired.values, [])
  const { store } = rig
  clock.advance(Limits.expiryGraceMs - 20)
  for (let tick = 0; tick < 200; tick++) rig.tick()
  assert.equal(store.sweep.expired, 0)
  clock.advance(20)
  for (let tick = 0; tick < 200; tick++) rig.tick()
  assert.equal(store.sweep.expired, 1)
  // The value stays gone when the clock is set back, and its dot is unchanged.
  clock.jumpEpoch(-Limits.expiryGraceMs - 500)
  assert.deepEqual(rig.get(key).values, [])
  assert.deepEqual(rig.get(key).context, expired.context)
})

test('Shard: keys of a deleted bucket are removed from memory and stay away after a restart', () => {
  const retiredBuckets = new Set<number>()
  const { rig, disk, clock } = openRig({ retiredBuckets })
  const other = bucketOf({ id: 2 as never })
  for (let index = 0; index < 40; index++) {
    rig.put(bytesOf(`key${index}`), bytesOf('value'), {}, index % 2 === 0 ? bucket : other)
  }
  const { store } = rig
  assert.equal(store.index.entries, 40)
  retiredBuckets.add(2)
  store.reclaimRetired()
  for (let tick = 0; tick < 200; tick++) rig.tick()
  assert.equal(store.index.entries, 20)
  for (let index = 0; index < 40; index += 2) assert.deepEqual(textsOf(rig.get(bytesOf(`key${index}`))), ['value'])
  rig.close()
  const next = openRig({ disk, clock, retiredBuckets }).rig
  assert.equal(next.store.index.entries, 20)
})

test('Shard: after a log failure writes fail with its code, reads succeed, and it is reported once', () => {
  const { rig, disk } = openRig()
  rig.put(key, bytesOf('kept'))
  disk.fail({ kind: 'sync', error: 'EIO' })
  const uncertain = [sendPut(rig, 'doubtful'), sendDelete(rig), sendPut(rig, 'another', {}, bytesOf('other'))]
  rig.settle()
  assert.deepEqual(uncertain.map(codeOf), new Array(3).fill('DISK_FAILED unknown'))
  for (let attempt = 0; attempt < 3; attempt++) {
    assert.equal(codeOf(rig.put(key, bytesOf('later'))), 'DISK_FAILED none')
    assert.equal(codeOf(rig.delete(bytesOf('absent'))), 'DISK_FAILED none')
    rig.tick()
  }
  assert.equal(rig.failures.length, 1)
  assert.equal(rig.failures[0]!.code, 'DISK_FAILED')
  assert.deepEqual(textsOf(rig.get(key)), ['kept'])
})

test('Shard: a write whose response is lost times out with outcome unknown, but is applied', () => {
  const { rig } = openRig()
  const lost = sendPut(rig, 'value', { timeoutMs: 1000 })
  rig.iterateShards()
  rig.deliverResponses(true)
  assert.equal(lost.calls, 0)
  rig.options.clock.advance(1000)
  rig.tick()
  assert.equal(codeOf(lost), 'TIMEOUT unknown')
  assert.deepEqual(textsOf(rig.get(key)), ['value'], 'The write was applied')
})

test('Shard: a response with STORE_FULL advises a memory size, whatever the expiry of the key', (t) => {
  const { rig } = openRig()
  t.mock.getter(MemoryBudget.prototype, 'memoryMiBWanted', () => 70_000)
  const { toWrite } = ShardResponses.prototype
  t.mock.method(
    ShardResponses.prototype,
    'toWrite',
    function (this: ShardResponses, ...args: Parameters<typeof toWrite>) {
      args[2] = errorNumberOf.get('STORE_FULL')!
      toWrite.apply(this, args)
    },
  )
  const [lasting, expiring] = [{}, { ttlMs: 60_000 }].map((options) => rig.put(key, bytesOf('v'), options).error!)
  assert.match(lasting!.message, /start with --memory 70000mb$/)
  assert.equal(expiring!.message, lasting!.message)
})

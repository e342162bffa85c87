/**
 * Buckets with `conflict: 'lww'`: the last write wins, whatever its actor, its context and the
 * clock.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KeyHash } from '../../src/base/key-hash.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { partitionOfSlot, slotOfKey } from '../../src/cluster/slots.ts'
import { Limits } from '../../src/config.ts'
import { slabWordMask, wordsPerSlabBits } from '../../src/storage/memory/arena.ts'
import { decodeRecord } from '../../src/storage/record.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { bytesOf, textOf } from '../support/bytes.ts'
import { fc } from '../support/property.ts'
import { bucketOf, ShardFixture } from '../support/shard-fixture.ts'

const bucket = bucketOf({ conflict: 'lww' })
const key = bytesOf('key')
const shown = (fixture: ShardFixture): string | undefined => {
  const { values } = fixture.get(key, bucket)
  assert.ok(values.length <= 1)
  return values[0] === undefined ? undefined : textOf(values[0].value)
}

test('Shard: with lww, a write with an old context wins over higher counters of earlier actors', () => {
  const disk = new SimDisk()
  const clock = new SimClock()
  const first = new ShardFixture({ disk, clock, actor: { low: 1, high: 1 } }).open()
  const old = first.put(key, bytesOf('first'), {}, bucket).response!.context
  for (let write = 0; write < 5; write++) first.put(key, bytesOf(`later ${write}`), {}, bucket)
  disk.kill(new SeededRandom(1))
  const second = new ShardFixture({ disk, clock, actor: { low: 2, high: 2 } }).open()
  second.put(key, bytesOf('last'), { context: old }, bucket)
  assert.equal(shown(second), 'last')
  second.delete(key, { context: old }, bucket)
  assert.equal(shown(second), undefined)
  second.put(key, bytesOf('again'), { context: old }, bucket)
  second.close()
  assert.equal(shown(new ShardFixture({ disk, clock, actor: { low: 3, high: 3 } }).open()), 'again')
})

test('Shard: with lww, a read returns the latest write despite clock changes and restarts', () => {
  const step = fc.record({
    kind: fc.constantFrom('put', 'put', 'put', 'delete', 'restart'),
    /** Index of an earlier context, counted from the latest. There may be no such context. */
    context: fc.nat(6),
    skewMs: fc.constantFrom(0, 0, 1, 50, -1, -5_000, 5_000),
    expires: fc.boolean(),
  })
  fc.assert(
    fc.property(fc.array(step, { maxLength: 25 }), (steps) => {
      const disk = new SimDisk()
      const clock = new SimClock()
      let actors = 1
      let fixture = new ShardFixture({ disk, clock, actor: { low: actors, high: 1 } }).open()
      const contexts: (Uint8Array | undefined)[] = []
      let expected: string | undefined
      for (const [index, { kind, context, skewMs, expires }] of steps.entries()) {
        clock.jumpEpoch(skewMs)
        const options = { context: contexts.at(-1 - context), ttlMs: expires ? 86_400_000 : undefined }
        if (kind === 'restart') {
          fixture.close()
          disk.kill(new SeededRandom(index))
          fixture = new ShardFixture({ disk, clock, actor: { low: ++actors, high: 1 } }).open()
        } else if (kind === 'put') {
          expected = `value ${index}`
          contexts.push(fixture.put(key, bytesOf(expected), options, bucket).response!.context)
        } else {
          expected = undefined
          contexts.push(fixture.delete(key, { context: options.context }, bucket).response!.context)
        }
        assert.equal(shown(fixture), expected)
      }
    }),
  )
})

const hour = 3_600_000
/** Returns the timestamp of a key's version, as stored in the log and on other replicas. */
function timeOf(fixture: ShardFixture, name: string): number {
  const { store } = fixture
  const bytes = bytesOf(name)
  const slot = slotOfKey(bytes, 0, bytes.length)
  const hash = new KeyHash({ low: 5, high: 6 })
  hash.update(bucket.id, bytes, 0, bytes.length)
  const address = store.find(partitionOfSlot(slot), hash.low, bucket.id, bytes, 0, bytes.length)
  assert.notEqual(address, 0)
  const { arena } = store
  const slab = address >>> wordsPerSlabBits
  const { versions } = decodeRecord(arena.u8[slab]!, arena.i32[slab]!, (address & slabWordMask) << 2)
  return versions[0]!.timestamp
}

test('Shard: with lww, timestamps keep increasing after a power cut with the clock set back', () => {
  for (const durability of ['sync', 'interval', 'os'] as const) {
    const disk = new SimDisk({ random: new SeededRandom(durability) })
    const clock = new SimClock()
    let fixture = new ShardFixture({ disk, clock, durability, unsyncedNoted: true }).open()
    let highest = 0
    for (let run = 4; run < 8; run++) {
      for (let write = 0; write < 300; write++) {
        // Long enough for several reservations of timestamps, which are copied from segment to
        // segment.
        if (write % 10 === 0) clock.advance(7 * run)
        fixture.put(bytesOf(`key ${write % 4}`), bytesOf('x'.repeat(200)), {}, bucket)
        const time = timeOf(fixture, `key ${write % 4}`)
        assert.ok(time >= highest)
        highest = time
        if (write === 40) fixture.tick()
      }
      clock.jumpEpoch(-hour)
      disk.crash(new SeededRandom(run))
      fixture = new ShardFixture({ disk, clock, durability, unsyncedNoted: true, actor: { low: run, high: 1 } }).open()
      fixture.put(bytesOf(`fresh ${run}`), bytesOf('later'), {}, bucket)
      const time = timeOf(fixture, `fresh ${run}`)
      assert.ok(time > highest, `${durability}: ${time} after ${highest}`)
      assert.ok(time <= highest + 2 * Limits.clockOffsetMsMax)
      highest = time
      clock.jumpEpoch(hour)
    }
  }
})

test('Shard: with lww, reserving timestamps costs two or three syncs per second', () => {
  const disk = new SimDisk()
  const clock = new SimClock()
  const fixture = new ShardFixture({ disk, clock, durability: 'os', unsyncedNoted: true }).open()
  const before = fixture.store.log.syncs
  for (let write = 0; write < 1000; write++) {
    clock.advance(1)
    fixture.put(bytesOf(`key ${write % 10}`), bytesOf('value'), {}, bucket)
  }
  const syncs = fixture.store.log.syncs - before
  assert.ok(syncs >= 2 && syncs <= 3, `${syncs} syncs in a second`)
})

/** Buckets with `conflict: 'lww'`: the last write wins, whatever its actor, its context and the clock. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture } from '../../support/engine/shard-fixture.ts'
import { fc } from '../../support/property.ts'

const bucket = bucketOf({ conflict: 'lww' })
const key = toBytes('key')
const shown = (fixture: ShardFixture): string | undefined => {
  const { values } = fixture.get(key, bucket)
  assert.ok(values.length <= 1)
  return values[0] === undefined ? undefined : textOf(values[0].value)
}

test('Shard: with lww, a write with an old context wins over higher counters of earlier actors', () => {
  const disk = new SimDisk()
  const clock = new SimClock()
  const first = new ShardFixture({ disk, clock, actor: { low: 1, high: 1 } }).open()
  const old = first.put(key, toBytes('first'), {}, bucket).response!.context
  for (let write = 0; write < 5; write++) first.put(key, toBytes(`later ${write}`), {}, bucket)
  disk.kill(new SeededRandom(1))
  const second = new ShardFixture({ disk, clock, actor: { low: 2, high: 2 } }).open()
  second.put(key, toBytes('last'), { context: old }, bucket)
  assert.equal(shown(second), 'last')
  second.delete(key, { context: old }, bucket)
  assert.equal(shown(second), undefined)
  second.put(key, toBytes('again'), { context: old }, bucket)
  second.close()
  assert.equal(shown(new ShardFixture({ disk, clock, actor: { low: 3, high: 3 } }).open()), 'again')
})

test('Shard: with lww, a read returns the latest write despite clock changes and restarts (slow)', () => {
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
          contexts.push(fixture.put(key, toBytes(expected), options, bucket).response!.context)
        } else {
          expected = undefined
          contexts.push(fixture.delete(key, { context: options.context }, bucket).response!.context)
        }
        assert.equal(shown(fixture), expected)
      }
    }),
  )
})

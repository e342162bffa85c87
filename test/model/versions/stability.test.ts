import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits, Limits } from '../../../src/config.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import {
  type Attested,
  decodeAttested,
  decodeStable,
  encodeAttested,
  encodeStable,
  joinStable,
  nothingStable,
  type Stable,
  stableOf,
} from '../../../src/model/versions/stability.ts'
import { descends, type Vector } from '../../../src/model/versions/version-set.ts'
import { fc } from '../../support/property.ts'

const stepMs = 60_000

function vectorOf(bases: readonly (readonly [actor: number, counter: number])[]): Vector {
  return bases.map(([actor, counter]) => ({ actor, counter }))
}

const arbitraryStable = fc
  .record({
    counters: fc.array(fc.integer({ min: 0, max: 5 }), { minLength: 3, maxLength: 3 }),
    horizonMs: fc.constantFrom(0, 60_000, 120_000),
  })
  .map(({ counters, horizonMs }): Stable => {
    const vector = counters.flatMap((counter, actor) => (counter === 0 ? [] : [{ actor, counter }]))
    return { vector, horizonMs }
  })

test('stableOf() returns the lowest base per actor and omits actors unknown to a replica', () => {
  const nowMs = 1_000_000
  const first = { vector: vectorOf([[0, 5], [1, 3], [2, 9]]), nowMs } // biome-ignore format: one line
  const second = { vector: vectorOf([[0, 7], [1, 2]]), nowMs: nowMs - 200_000 } // biome-ignore format: one line
  assert.deepEqual(stableOf([first, second], stepMs).stable.vector, [
    { actor: 0, counter: 5 },
    { actor: 1, counter: 2 },
  ])
  assert.deepEqual(stableOf([], stepMs).stable, nothingStable)
})

/** Returns replicas that have the dots of actor 0 up to `counters`. */
function replicasAt(nowMs: number, ...counters: number[]): Attested[] {
  return counters.map((counter) => ({ vector: vectorOf(counter === 0 ? [] : [[0, counter]]), nowMs, hasGap: false }))
}

test('stableOf() takes the horizon from the slowest clock, minus the grace period', () => {
  const { stable, pending } = stableOf([...replicasAt(1_000_000, 5), ...replicasAt(800_000, 5)], stepMs)
  assert.deepEqual([stable.horizonMs, pending], [720_000, undefined])
  assert.ok(
    Limits.expiryGraceMs >= BucketLimits.stampAgeMsMax,
    'The horizon must not pass a stamp that is still accepted',
  )
})

test('stableOf() holds a time back until the dots of that time are stable', () => {
  const first = stableOf(replicasAt(660_000, 9, 5), stepMs)
  assert.equal(first.stable.horizonMs, 0)
  assert.deepEqual(first.pending, { vector: [{ actor: 0, counter: 9 }], horizonMs: 0, nextMs: 600_000 })
  const second = stableOf(replicasAt(1_260_000, 20, 8), stepMs, first.pending)
  assert.deepEqual([second.stable.horizonMs, second.pending], [0, first.pending])
  // The replicas still differ, as they always do under load.
  const third = stableOf(replicasAt(1_860_000, 30, 9), stepMs, second.pending)
  assert.equal(third.stable.horizonMs, 0, 'The writes that were concurrent with them must be stable, too')
  assert.deepEqual(third.pending, { vector: [{ actor: 0, counter: 30 }], horizonMs: 600_000, nextMs: 1_800_000 })
  const fourth = stableOf(replicasAt(1_920_000, 31, 30), stepMs, third.pending)
  assert.equal(fourth.stable.horizonMs, 600_000)
  const idle = stableOf(replicasAt(2_460_000, 31, 31), stepMs, fourth.pending)
  assert.deepEqual([idle.stable.horizonMs, idle.pending], [2_400_000, undefined])
})

test('stableOf() does not wait for a dot that was lost with a disk', () => {
  const { pending } = stableOf(replicasAt(660_000, 9, 5), stepMs)
  const later = replicasAt(1_260_000, 5, 5)
  later[0] = { ...later[0]!, vector: [...later[0]!.vector, { actor: 1, counter: 1 }] }
  assert.equal(stableOf(later, stepMs, { ...pending!, horizonMs: 600_000 }).stable.horizonMs, 600_000)
})

test('joinStable() is commutative and idempotent, and never goes back', () => {
  fc.assert(
    fc.property(arbitraryStable, arbitraryStable, (a, b) => {
      const joined = joinStable(a, b)
      for (const each of [a, b]) {
        assert.ok(descends(joined.vector, each.vector))
        assert.ok(joined.horizonMs >= each.horizonMs)
      }
      assert.deepEqual(joinStable(b, a), joined)
      assert.equal(joinStable(joined, a), joined, 'the same object is returned if nothing changes')
    }),
  )
})

test('decodeStable() and decodeAttested() restore encoded values and never throw on bad bytes', () => {
  const actors = new ActorRegistry()
  const ids = [0, 1, 2].map((low) => actors.indexOf(low + 1, 7))
  const stable = { vector: ids.map((actor) => ({ actor, counter: 3 + actor })), horizonMs: 1_700_000_040_000 }
  const bytes = encodeStable(stable, actors)
  assert.deepEqual(decodeStable(bytes, actors.indexOf), stable)
  for (let end = 0; end < bytes.length; end++) {
    // The message gives the length, so a cut between two actors leaves a shorter vector.
    const expected = end % 16 === 8 ? { ...stable, vector: stable.vector.slice(0, end >> 4) } : 'length'
    assert.deepEqual(decodeStable(bytes.slice(0, end), actors.indexOf), expected)
  }
  const attested = { vector: stable.vector, nowMs: 5, hasGap: true }
  assert.equal(decodeAttested(Uint8Array.of(2, ...bytes), actors.indexOf), 'form')
  assert.deepEqual(decodeAttested(encodeAttested(attested, actors), actors.indexOf), attested)
  fc.assert(fc.property(fc.uint8Array({ maxLength: 60 }), (noise) => void decodeAttested(noise, actors.indexOf)))
})

test('encodeStable() and encodeAttested() travel between nodes: their bytes never change', () => {
  const table = { lowOf: () => 0x0102_0304, highOf: () => 5 }
  const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')
  const stable = encodeStable({ vector: [{ actor: 0, counter: 6 }], horizonMs: 7 }, table)
  assert.equal(hexOf(stable), '0700000000000000 04030201 05000000 0600000000000000'.replaceAll(' ', ''))
  const attested = { vector: [{ actor: 0, counter: 6 }], nowMs: 7, hasGap: true }
  assert.equal(hexOf(encodeAttested(attested, table)), `01${hexOf(stable)}`)
})

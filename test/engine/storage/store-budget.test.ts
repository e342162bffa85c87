/** The memory budget: the store stays within it, and overwrites and deletes never use it up. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ErrorCode } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { Durability } from '../../../src/config.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { ShardFixture } from '../../support/engine/shard-fixture.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'

const segmentBytes = 8192
/** Allows ten segments. */
const budgetBytes = 16 * segmentBytes
const options = { segmentBytes, segments: 24, budgetBytes, unsyncedRecorded: true }

function openFixture(
  durability: Durability = 'os',
  disk = new SimDisk(),
  actor = 1,
): { readonly fixture: ShardFixture; readonly disk: SimDisk } {
  const fixture = new ShardFixture({
    ...options,
    disk,
    clock: new SimClock(),
    durability,
    actor: { low: actor, high: 1 },
  })
  return { fixture: fixture.open(), disk }
}

/** Advances the clock, so that the recycler works. */
function tick(fixture: ShardFixture, ticks = 1): void {
  for (let left = ticks; left > 0; left--) {
    fixture.options.clock.advance(20)
    fixture.tick()
  }
}

const textAt = (fixture: ShardFixture, key: string): string | undefined => {
  const [first] = fixture.get(toBytes(key)).values
  return first === undefined ? undefined : textOf(first.value)
}

type Refusal = { readonly code: ErrorCode; readonly outcome: string } | undefined

/** Puts a value, and retries while the store is overloaded. Returns a final refusal. */
function put(fixture: ShardFixture, key: string, text: string): Refusal {
  for (let attempt = 0; ; attempt++) {
    const { error } = fixture.put(toBytes(key), toBytes(text))
    if (error === undefined) return undefined
    assert.equal(error.outcome, 'none', error.message)
    if (error.code !== 'OVERLOADED') return { code: error.code, outcome: error.outcome }
    assert.ok(attempt < 200, 'An overloaded store recovers')
    tick(fixture)
  }
}

/** Writes new keys until memory has been flushed twice. Returns them. */
function fill(fixture: ShardFixture, bytes: number): Map<string, string> {
  const held = new Map<string, string>()
  const { store } = fixture
  const flushes = store.tables.flushes + 2
  for (let index = 0; store.tables.flushes < flushes; index++) {
    assert.ok(index < 10_000, 'Memory is flushed when it runs short')
    const key = `{one}${index}`
    const text = `${index} ${'v'.repeat(bytes)}`
    assert.equal(put(fixture, key, text), undefined)
    assert.ok(store.budget.bytesUsed <= budgetBytes, `${store.budget.bytesUsed} bytes are used of ${budgetBytes}`)
    held.set(key, text)
    if (index % 8 === 0) tick(fixture)
  }
  return held
}

function assertHolds(
  fixture: ShardFixture,
  held: ReadonlyMap<string, string>,
  keys: Iterable<string> = held.keys(),
): void {
  for (const key of keys) assert.equal(textAt(fixture, key), held.get(key), key)
}

test('Store: at its memory budget it flushes, serves reads and stays within the budget (slow)', () => {
  for (const bytes of [0, 60, 700, 3500]) {
    const { fixture } = openFixture()
    const held = fill(fixture, bytes)
    assertHolds(fixture, held)
    fixture.close()
  }
})

test('Store: at its memory budget it accepts writes that do not grow (slow)', () => {
  const { fixture } = openFixture()
  const held = fill(fixture, 200)
  let iteration = 0
  for (let round = 0; round < 20; round++) {
    for (const [key, text] of held) {
      const next = `${++iteration}`.padEnd(text.length, 'w').slice(0, text.length)
      assert.equal(put(fixture, key, next), undefined, `Overwriting ${key} in round ${round}`)
      held.set(key, next)
    }
    tick(fixture)
  }
  assertHolds(fixture, held)
})

test('Store: at its memory budget every key can be deleted, and the space is usable again (slow)', () => {
  for (const durability of ['os', 'sync'] as const) {
    const { fixture, disk } = openFixture(durability)
    for (let round = 0; round < 3; round++) {
      const held = fill(fixture, [40, 300, 2000][round]!)
      assert.ok(held.size > 10)
      for (const key of held.keys()) {
        const { error } = fixture.delete(toBytes(key))
        assert.equal(error, undefined, `Deleting ${key} in round ${round}: ${error?.message}`)
        assert.equal(textAt(fixture, key), undefined)
      }
      tick(fixture, 50)
      for (const key of held.keys()) assert.equal(textAt(fixture, key), undefined)
      const again = fill(fixture, [40, 300, 2000][round]!)
      assertHolds(fixture, again)
      for (const key of again.keys()) assert.equal(fixture.delete(toBytes(key)).error, undefined)
      tick(fixture, 50)
    }
    fixture.close()
    const next = openFixture(durability, disk, 2).fixture
    for (let index = 0; index < 100; index++) assert.equal(textAt(next, `{one}${index}`), undefined)
  }
})

test('Store: memory and file count stay bounded while a few keys are overwritten (slow)', () => {
  for (const durability of ['os', 'sync'] as const) {
    const { fixture, disk } = openFixture(durability)
    const random = new SeededRandom(durability)
    const held = new Map<string, string>()
    const writes = (durability === 'os' ? 6000 : 2500) * scale
    for (let write = 0; write < writes; write++) {
      const key = `{one}${random.below(20)}`
      const text = `${write} ${'v'.repeat(random.below(400))}`
      assert.equal(put(fixture, key, text), undefined)
      held.set(key, text)
      if (write % 4 === 0) tick(fixture)
    }
    const { store } = fixture
    assert.ok(store.recycler.segments > writes / 100, `${store.recycler.segments} segments were recycled`)
    assert.ok(store.budget.bytesUsed <= budgetBytes)
    assert.ok(disk.paths().length <= budgetBytes / segmentBytes, `${disk.paths().length} files`)
    assertHolds(fixture, held)
    fixture.close()
    assertHolds(openFixture(durability, disk, 2).fixture, held)
  }
})

test('Store: putting and deleting new keys never fills it, because tombstones are dropped (slow)', () => {
  const { fixture, disk } = openFixture()
  const writes = 4000 * scale
  for (let write = 0; write < writes; write++) {
    assert.equal(put(fixture, `{one}${write}`, 'v'.repeat(write % 200)), undefined)
    if (write >= 5) assert.equal(fixture.delete(toBytes(`{one}${write - 5}`)).error, undefined)
    if (write % 4 === 0) tick(fixture)
  }
  assert.ok(fixture.store.index.entries < 500, 'Tombstones go')
  fixture.close()
  const next = openFixture('os', disk, 2).fixture
  for (let write = 0; write < writes; write++) {
    assert.equal(textAt(next, `{one}${write}`), write < writes - 5 ? undefined : 'v'.repeat(write % 200))
  }
})

test('Store: random writes near the memory budget never block the store or lose data (nightly)', () => {
  fc.assert(
    fc.property(fc.integer(), fc.integer({ min: 1, max: 4000 }), (seed, sizeMax) => {
      const { fixture, disk } = openFixture()
      const random = new SeededRandom(seed)
      const held = new Map<string, string>()
      for (let write = 0; write < 400; write++) {
        const key = `{one}${random.below(120)}`
        if (random.chance(1, 6)) {
          const { error } = fixture.delete(toBytes(key))
          assert.equal(error, undefined, `A delete is always admitted: ${error?.message}`)
          held.delete(key)
        } else {
          const text = `${write} ${'v'.repeat(random.below(sizeMax))}`
          assert.equal(put(fixture, key, text), undefined)
          held.set(key, text)
        }
        if (random.chance(1, 3)) tick(fixture)
      }
      const keys = Array.from({ length: 120 }, (_, index) => `{one}${index}`)
      assertHolds(fixture, held, keys)
      if (random.chance(1, 2)) fixture.close()
      else disk.kill(random)
      const next = openFixture('os', disk, 2).fixture
      assertHolds(next, held, keys)
      // After a restart, too, all keys can be deleted and a new one written.
      for (const key of held.keys()) assert.equal(next.delete(toBytes(key)).error, undefined)
      tick(next, 30)
      assert.equal(put(next, '{one}last', 'value'), undefined)
    }),
    { numRuns: 40 * scale, examples: [[2122798583, 3989]] },
  )
})

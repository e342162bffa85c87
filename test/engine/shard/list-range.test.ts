/** Lists with bounds and in reverse, from memory, key orders and tables. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { toBytes } from '../../support/bytes.ts'
import { scale } from '../../tier.ts'
import { ListFixture, type ListRange } from './list-fixture.ts'

const nameOf = (index: number): string => `{one}${String(index).padStart(6, '0')}`
const namesOf = (count: number): string[] => Array.from({ length: count }, (_, index) => nameOf(index))

/** Compares lists of random ranges with `present`, whose keys are ASCII. */
function checkRanges(fixture: ListFixture, present: ReadonlySet<string>, keys: number, lists: number): void {
  const { random } = fixture
  const sorted = [...present].sort()
  for (let left = lists; left > 0; left--) {
    const low = random.below(keys)
    const span = random.pick([0, 1, 20, 3000])
    const [lower, upper] = [nameOf(low), nameOf(low + span)]
    const [lowerName, upperName] = [random.pick(['gt', 'gte'] as const), random.pick(['lt', 'lte'] as const)]
    const reverse = random.chance(2, 3)
    const range: ListRange = { [lowerName]: toBytes(lower), [upperName]: toBytes(upper), reverse }
    const prefix = random.pick(['{one}', '{one}', lower.slice(0, -2)])
    const wanted = sorted.filter(
      (name) =>
        name.startsWith(prefix) &&
        (lowerName === 'gt' ? name > lower : name >= lower) &&
        (upperName === 'lt' ? name < upper : name <= upper),
    )
    const limit = span > 20 ? random.pick([300, 5000]) : random.pick([1, 7])
    const where = `${prefix} ${lowerName} ${lower} ${upperName} ${upper}, reverse ${reverse}, ${limit} a page`
    assert.deepEqual(fixture.list(prefix, limit, range), reverse ? wanted.reverse() : wanted, where)
  }
  assert.deepEqual(fixture.list('{one}', 1000, { reverse: true }), sorted.reverse())
}

test('Lists of ranges merge memory and tables, in both directions and on a disk that is slow at times (slow)', () => {
  for (let seed = 1; seed <= 2 * scale; seed++) {
    const random = new SeededRandom(seed)
    const readPolicy = { mayWait: () => seed % 2 === 0 || random.chance(1, 2), begin: () => 0, end: () => false }
    const fixture = new ListFixture({ seed, segments: 12, readPolicy })
    const present = new Set<string>()
    // Neighbours in the same partition.
    fixture.put(['a{one}', '{one}', '~{one}'])
    present.add('{one}')
    for (let round = 0; round < 16; round++) {
      const names = Array.from({ length: 500 }, () => nameOf(random.below(5000)))
      if (round % 4 === 3) fixture.delete(names)
      else fixture.put(names, 200)
      for (const name of names) present[round % 4 === 3 ? 'delete' : 'add'](name)
    }
    assert.ok(fixture.store.tables.tableCount > 1 && fixture.store.index.entries > 0)
    checkRanges(fixture, present, 5000, 25)
  }
})

test('Lists of ranges use the key order of a large tag, also one that does not fit its memory (nightly)', () => {
  const names = namesOf(30_000)
  for (const isCut of [false, true]) {
    const fixture = new ListFixture({ seed: 3, segments: isCut ? 60 : 140, hasTables: false })
    fixture.put(names)
    const gap = names.slice(10_000, 14_000)
    fixture.delete(gap)
    checkRanges(fixture, new Set(names).difference(new Set(gap)), names.length, isCut ? 4 : 20)
  }
})

test('A page of a range reads a few blocks of a large tag, in both directions (slow)', () => {
  const fixture = new ListFixture({ seed: 4, segments: 12 })
  const names = namesOf(10_000)
  fixture.put(names, 200)
  const { tableCount } = fixture.store.tables
  for (const [range, wanted] of [
    [{ reverse: true, lt: toBytes(names[5000]!) }, names.slice(4990, 5000).reverse()],
    [{ gte: toBytes(names[5000]!) }, names.slice(5000, 5010)],
  ] as const) {
    const before = fixture.disk.readsNow
    assert.deepEqual(fixture.page('{one}', 10, undefined, undefined, range).keys, wanted)
    const reads = fixture.disk.readsNow - before
    assert.ok(reads > 0 && reads <= tableCount + 3, `${reads} reads of ${tableCount} tables`)
  }
})

test('The cursor of a range is refused by a list with other bounds or another direction', () => {
  const fixture = new ListFixture({ seed: 5, segments: 12, hasTables: false })
  fixture.put(namesOf(5))
  const gt = toBytes(nameOf(0))
  const { cursor } = fixture.page('{one}', 1, undefined, undefined, { gt })
  assert.deepEqual(fixture.page('{one}', 1, cursor, undefined, { gt }).keys, [nameOf(2)])
  for (const range of [{}, { gte: gt }, { gt, lt: toBytes(nameOf(4)) }, { gt, reverse: true }]) {
    assert.throws(() => fixture.page('{one}', 1, cursor, undefined, range), { code: 'BAD_CURSOR' })
  }
})

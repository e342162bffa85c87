/** Lists of large hash tags, and lists that read tables from a slow disk. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../src/base/bytes.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { StoredPage } from '../../../src/cluster/replica/local-lists.ts'
import { EntryReader } from '../../../src/engine/storage/page-entries.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf } from '../../support/engine/shard-fixture.ts'
import { scale } from '../../tier.ts'
import { ListFixture } from './list-fixture.ts'

/**
 * Maximum number of records in memory that an iteration may visit: those of a page, of the last
 * partition that it starts, and of one slice.
 */
const visitsPerIterationMax = 9000

const nameOf = (tag: string, index: number): string => `{${tag}}${String(index).padStart(7, '0')}`
const namesOf = (tag: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => nameOf(tag, index))

/** Records the maximum number of hash table entries visited in one iteration. */
class Visits {
  most = 0
  total = 0

  constructor(fixture: ListFixture) {
    const { index } = fixture.store
    let visits = 0
    const visitChunk = index.visitChunk.bind(index)
    index.visitChunk = (partition, position, visit) =>
      visitChunk(partition, position, (address, hash) => {
        visits++
        visit(address, hash)
      })
    const visitHash = index.visitHash.bind(index)
    index.visitHash = (partition, hash, visit) => {
      visits++
      visitHash(partition, hash, visit)
    }
    const step = fixture.step.bind(fixture)
    fixture.step = () => {
      visits = 0
      step()
      this.most = Math.max(this.most, visits)
      this.total += visits
    }
  }
}

test('Lists: each iteration visits a bounded number of records, even for a hash tag with many keys (slow)', () => {
  const names = namesOf('one', 40_000 * scale)
  for (const hasTables of [false, true]) {
    const fixture = new ListFixture({ seed: 1, segments: 80 * scale, hasTables })
    fixture.put(names)
    assert.ok(fixture.store.index.entries > 30_000 * scale, 'Most of it is in memory')
    const visits = new Visits(fixture)
    const first = fixture.page('{one}', 1000, undefined)
    assert.deepEqual(first.keys, names.slice(0, 1000))
    const second = fixture.page('{one}', 1000, first.cursor)
    assert.deepEqual(second.keys, names.slice(1000, 2000))
    assert.ok(second.iterations <= 2, `The next page took ${second.iterations} iterations`)
    // New keys between the listed ones appear at once.
    const fresh = names.slice(1200, 1300).map((name) => `${name}+`)
    fixture.put(fresh)
    assert.deepEqual(fixture.list('{one}00012', 7), [...names.slice(1200, 1300), ...fresh].sort())
    assert.ok(visits.most < visitsPerIterationMax, `${visits.most} of ${names.length} entries in one iteration`)
  }
})

test('Lists with a prefix that matches no key visit a bounded number of records per iteration (slow)', () => {
  const fixture = new ListFixture({ seed: 2, segments: 60 })
  // All keys are in partitions that one command may scan.
  const tags = Array.from({ length: 1000 }, (_, tag) => `{${tag}}`).filter((tag) => partitionOfKey(toBytes(tag)) < 64)
  const names = tags.slice(0, 40).flatMap((tag) => Array.from({ length: 700 }, (_, index) => `${tag}${index}`))
  fixture.put(names, 36)
  assert.ok(fixture.store.tables.flushes > 0 && fixture.store.index.entries > 1.5 * visitsPerIterationMax)
  const visits = new Visits(fixture)
  assert.deepEqual(fixture.list('none', 1000), [])
  assert.ok(visits.most > 0 && visits.most < visitsPerIterationMax, `${visits.most} entries in one iteration`)
})

test('Lists of large hash tags miss no key and invent none while keys are written and deleted (slow)', () => {
  let iterations = 0
  let flushes = 0
  for (let seed = 1; seed <= 2 * scale; seed++) {
    const random = new SeededRandom(seed)
    const fixture = new ListFixture({ seed, segments: random.pick([40, 60, 80]), mayCompact: random.chance(1, 2) })
    const present = new Set<string>()
    const change = (count: number): void => {
      const names = Array.from({ length: count }, () =>
        nameOf(random.pick(['one', 'one', 'two']), random.below(30_000)),
      )
      if (random.chance(1, 3)) {
        fixture.delete(names)
        for (const name of names) present.delete(name)
      } else {
        fixture.put(names)
        for (const name of names) present.add(name)
      }
    }
    for (let left = 30; left > 0; left--) change(2000)
    for (let lists = 0; lists < 8; lists++) {
      const prefix = random.pick(['{one}', '{two}', `{one}000${random.below(10)}`, `{one}00${random.below(3)}`, ''])
      const limit = random.pick([10_000, 3000, 700])
      const throughout = new Set([...present].filter((name) => name.startsWith(prefix)))
      const ever = new Set(throughout)
      const found: string[] = []
      let cursor: Uint8Array | undefined
      do {
        const page = fixture.page(prefix, limit, cursor, () => {
          if (!random.chance(1, 20)) return
          change(50)
          for (const name of throughout) if (!present.has(name)) throughout.delete(name)
          for (const name of present) ever.add(name)
        })
        found.push(...page.keys)
        iterations = Math.max(iterations, page.iterations)
        cursor = page.cursor
      } while (cursor !== undefined)
      const where = `Seed ${seed}, "${prefix}"`
      const names = new Set(found)
      assert.equal(names.size, found.length, `${where}: each key comes once`)
      if (prefix !== '') assert.deepEqual(found, [...found].sort(), where)
      assert.deepEqual([...throughout.difference(names)], [], `${where}: keys are missing`)
      assert.deepEqual([...names.difference(ever)], [], `${where}: keys were not there`)
      change(2000)
    }
    assert.ok(fixture.store.budget.listBytes > 0, `Seed ${seed}: a page took the order of a partition`)
    flushes += fixture.store.tables.flushes
  }
  assert.ok(iterations > 5 && flushes > 3, `${iterations} iterations for one page, ${flushes} flushes`)
})

test('Lists do not block on reads of a slow disk (slow)', () => {
  let isSlow = false
  const readPolicy = { mayWait: () => !isSlow, begin: () => 0, end: () => false }
  const fixture = new ListFixture({ seed: 4, segments: 12, readPolicy })
  const small = namesOf('one', 20_000)
  fixture.put(small)
  const large = namesOf('two', 40)
  fixture.put(large, 30_000)
  const tail = namesOf('three', 4000)
  fixture.put(tail)
  fixture.delete(small.filter((_, index) => index % 3 === 0))
  const left = small.filter((_, index) => index % 3 !== 0)
  for (let round = 0; round < 200; round++) fixture.step()
  assert.ok(fixture.store.tables.tableCount > 2)
  for (const slow of [false, true]) {
    isSlow = slow
    const readsBefore = fixture.disk.readsNow
    assert.deepEqual(fixture.list('{one}', 1000), left)
    assert.deepEqual(fixture.list('{one}', 10_000), left)
    assert.deepEqual(fixture.list('{two}', 7), large)
    assert.deepEqual(fixture.list('{one}', 1000, { reverse: true }), left.toReversed())
    assert.deepEqual(fixture.list('{two}', 7, { reverse: true }), large.toReversed())
    assert.deepEqual(fixture.list('', 10_000).sort(), [...left, ...large, ...tail].sort())
    assert.equal(fixture.disk.readsNow > readsBefore, !isSlow, `${fixture.disk.readsNow - readsBefore} reads`)
  }
})

test('Lists are complete when some disk reads are slow (slow)', () => {
  for (let seed = 1; seed <= 6 * scale; seed++) {
    const random = new SeededRandom(seed)
    const percent = random.below(101)
    const readPolicy = { mayWait: () => !random.chance(percent, 100), begin: () => 0, end: () => false }
    const fixture = new ListFixture({ seed, segments: 12, readPolicy, mayCompact: true })
    const names = new Set<string>()
    for (let round = 0; round < 20; round++) {
      const some = Array.from({ length: 500 }, () => nameOf(`${random.below(3)}`, random.below(9000)))
      fixture.put(some, random.below(300))
      for (const name of some) names.add(name)
    }
    const sorted = [...names].sort()
    for (const tag of ['0', '1', '2'])
      assert.deepEqual(
        fixture.list(`{${tag}}`, random.between(50, 3000)),
        sorted.filter((name) => name.startsWith(`{${tag}}`)),
        `Seed ${seed}, slow for ${percent} of 100 reads`,
      )
  }
})

/** Reads a partition as a transfer does. Returns its keys with the sizes of their records. */
function traverse(fixture: ListFixture, partition: number, bytesMax: number) {
  const request = { partitions: [partition], bucketId: bucketOf().id, prefix: noBytes, withValues: true, bytesMax }
  const entries: [key: string, bytes: number][] = []
  let after: Uint8Array | undefined
  do {
    const page = fixture.wait<StoredPage>((done) =>
      fixture.fixture.replica.list({ ...request, limit: 2048, after }, 600_000, done),
    )
    for (const entry = new EntryReader(page.entries); entry.next(); )
      entries.push([textOf(entry.key), entry.set.length])
    after = page.end
  } while (after !== undefined)
  return entries
}

for (const disk of ['fast', 'slow']) {
  test(`A transfer from a ${disk} disk visits each key in memory only a few times, and misses none (slow)`, () => {
    let isSlow = false
    const readPolicy = { mayWait: () => !isSlow, begin: () => 0, end: () => false }
    const fixture = new ListFixture({ seed: 1, segments: 24, mayCompact: true, readPolicy })
    const names = namesOf('one', 16_000)
    fixture.put(names, 1000)
    // These push the other keys out of memory.
    fixture.put(namesOf('filler', 200), 10_000)
    // Memory gets some keys from everywhere, and then all keys of one range.
    const isChanged = (index: number): boolean => index % 16 === 0 || (index >= 3000 && index < 3600)
    fixture.put(names.filter((_, index) => isChanged(index)))
    const partition = partitionOfKey(toBytes('{one}'))
    const resident = fixture.store.index.entriesOf(partition)
    assert.ok(resident > 1000 && resident < names.length / 2, `Memory has ${resident} keys`)
    isSlow = disk === 'slow'
    const visits = new Visits(fixture)
    const { bytesFetched } = fixture.disk
    const entries = traverse(fixture, partition, 512 * 1024)
    assert.deepEqual(
      entries.map(([key, bytes]) => [key, bytes < 1000]),
      names.map((name, index) => [name, isChanged(index)]),
    )
    assert.ok(visits.total < 10 * resident, `${visits.total} visits for ${resident} keys`)
    const share = (fixture.disk.bytesFetched - bytesFetched) / fixture.store.tables.fileBytes
    assert.ok(share < 1.5, `The transfer fetched ${share} times the tables`)
  })
}

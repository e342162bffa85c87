/** What lists fetch from a slow disk. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toBytes } from '../../support/bytes.ts'
import { ListFixture, type ListRange } from './list-fixture.ts'

const valueBytes = 1000
/** A block has four such records. */
const blockBytes = 4500

/** Returns a shard with these keys in tables, whose disk is slow from then on. */
function slowShard(keys: readonly string[]): ListFixture {
  let isSlow = false
  const readPolicy = { mayWait: () => !isSlow, begin: () => 0, end: () => false }
  const fixture = new ListFixture({ seed: 1, segments: 12, readPolicy })
  fixture.put(keys, valueBytes)
  // These push the other keys out of memory.
  fixture.put(namesOf('~{filler}', 100), 10_000)
  isSlow = true
  return fixture
}

const namesOf = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${1000 + index}`)

/** Returns the first page of a list, with the reads that it took. None of them may block. */
function firstPage({ disk }: ListFixture, list: () => ReturnType<ListFixture['page']>) {
  const { readsNow, fetches, bytesFetched } = disk
  const page = list()
  assert.equal(disk.readsNow, readsNow)
  return { ...page, fetches: disk.fetches - fetches, blocks: (disk.bytesFetched - bytesFetched) / blockBytes }
}

test('A list on a slow disk fetches only the blocks that its limit and its bounds need', () => {
  const names = namesOf('{one}', 200)
  const fixture = slowShard(names)
  const [gte, lt] = [toBytes(names[100]!), toBytes(names[110]!)]
  const cases: [number, ListRange, string[]][] = [
    [10, {}, names.slice(0, 10)],
    [10, { reverse: true }, names.slice(-10).reverse()],
    [1000, { gte, lt }, names.slice(100, 110)],
    [1000, { gte, lt, reverse: true }, names.slice(100, 110).reverse()],
  ]
  for (const [limit, range, wanted] of cases) {
    const { keys, blocks } = firstPage(fixture, () => fixture.page('{one}', limit, undefined, undefined, range))
    assert.deepEqual(keys, wanted)
    assert.ok(blocks > 2 && blocks < 12, `${blocks} blocks from ${wanted[0]} on`)
  }
})

test('A list on a slow disk fetches the matches of many partitions together (slow)', () => {
  const matches = namesOf('user:42:', 30)
  const fixture = slowShard([...matches, ...namesOf('user:43:', 500)])
  const { keys, iterations, fetches } = firstPage(fixture, () => fixture.page('user:42:', 100, undefined))
  assert.deepEqual(keys.toSorted(), matches)
  assert.ok(iterations <= 3, `${iterations} iterations`)
  assert.ok(fetches < 1.2 * matches.length, `${fetches} fetches`)
  const few = firstPage(fixture, () => fixture.page('user:43:', 5, undefined))
  assert.deepEqual([few.keys.length, few.fetches], [5, 5])
})

test('A list on a slow disk fetches no partition after the one that fills its page', () => {
  const fixture = slowShard(['{a}', '{b}', '{c}'].flatMap((tag) => namesOf(`key:${tag}`, 60)))
  const { keys, fetches } = firstPage(fixture, () => fixture.page('key:', 10, undefined))
  assert.equal(keys.length, 10)
  assert.ok(fetches <= 2, `${fetches} fetches`)
})

for (const order of ['ascending', 'scattered']) {
  test(`A list on a slow disk fetches little more than a large partition has, with keys written in ${order} order (slow)`, () => {
    // The long middle makes separators that do not fit into their entries of the index.
    const names = namesOf('{one}', 3000).map((name) => `${name.slice(0, -1)} in the middle ${name.at(-1)}`)
    let isSlow = false
    const readPolicy = { mayWait: () => !isSlow, begin: () => 0, end: () => false }
    const fixture = new ListFixture({ seed: 1, segments: 12, mayCompact: true, readPolicy })
    fixture.put(order === 'ascending' ? names : names.map((_, index) => names[(index * 7919) % 3000]!), valueBytes)
    assert.ok(fixture.store.tables.runs > 2)
    isSlow = true
    for (const reverse of [false, true]) {
      const { bytesFetched } = fixture.disk
      assert.deepEqual(fixture.list('{one}', 1000, { reverse }), reverse ? names.toReversed() : names)
      const share = (fixture.disk.bytesFetched - bytesFetched) / fixture.store.tables.fileBytes
      assert.ok(share < 1.5, `The list fetched ${share} times the tables`)
    }
  })
}

for (const [bytes, isSlowDisk] of [
  [10_000, false],
  [10_000, true],
  [60_000, false],
  [60_000, true],
] as const) {
  test(`A list of keys on a ${isSlowDisk ? 'slow' : 'fast'} disk reads at most 8 KiB of each value of ${bytes} bytes (slow)`, () => {
    let isSlow = false
    const readPolicy = { mayWait: () => !isSlow, begin: () => 0, end: () => false }
    const fixture = new ListFixture({ seed: 1, segments: 12, mayCompact: true, readPolicy })
    const names = [...namesOf('key', 50), ...namesOf('{one}', 200)]
    for (const name of names) fixture.put([name], bytes)
    isSlow = isSlowDisk
    const { disk } = fixture
    for (const [prefix, range] of [
      ['', {}],
      ['{one}', { reverse: true }],
    ] as const) {
      const before = { ...disk }
      const wanted = names.filter((name) => name.startsWith(prefix))
      assert.deepEqual(fixture.list(prefix, 100, range).sort(), wanted)
      const read = disk.bytesFetched - before.bytesFetched + disk.bytesReadNow - before.bytesReadNow
      assert.ok(read > 0 && read <= 8192 * wanted.length, `${read / wanted.length} bytes for each key`)
    }
  })
}

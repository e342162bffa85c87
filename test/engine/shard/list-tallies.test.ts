/** Counts of keys that lie in memory and in several tables. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import type { DataOperation, ListPage } from '../../../src/model/requests.ts'
import { toBytes } from '../../support/bytes.ts'
import { bucketOf } from '../../support/engine/shard-fixture.ts'
import { ListFixture, type ListRange } from './list-fixture.ts'

const hourMs = 3_600_000

const namesOf = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${100_000 + index}`)

/** Adds up the pages of a count. */
function count(
  shard: ListFixture,
  prefix: string,
  range: ListRange = {},
  limit: number = Limits.countPageKeys,
): number {
  const options = { ...range, prefix: toBytes(prefix), limit, values: false, counts: true, wholePartitions: true }
  let total = 0
  let cursor: Uint8Array | undefined
  do {
    const page = shard.wait<ListPage>((done) =>
      shard.fixture.router.list(bucketOf(), { ...options, cursor, timeoutMs: 600_000 }, done),
    )
    total += page.count!
    cursor = page.cursor
  } while (cursor !== undefined)
  return total
}

/** Puts, overwrites, deletes and expires random keys. Returns the keys that are live afterwards. */
function churn(shard: ListFixture, names: readonly string[], valueBytes: number): string[] {
  const { random } = shard
  const { clock } = shard.fixture.options
  const value = new Uint8Array(valueBytes)
  const live = new Set<string>()
  // The last rounds are small, so that they stay in memory.
  for (const share of [1, 0.5, 0.5, 0.2, 0.02]) {
    const chosen = names.filter(() => random.fraction() < share)
    shard.write(
      chosen.map((name): DataOperation => {
        const key = toBytes(name)
        const draw = random.fraction()
        if (draw < 0.4) live.delete(name)
        else live.add(name)
        if (draw < 0.2) return { op: 'delete', key }
        if (draw < 0.6) return { op: 'put', key, value, options: { ttlMs: draw < 0.4 ? hourMs : 100 * hourMs } }
        return { op: 'put', key, value }
      }),
    )
  }
  clock.advance(2 * hourMs)
  return [...live]
}

for (const [keys, valueBytes, mark] of [
  [600, 1000, ''],
  [20_000, 8, ' (slow)'],
] as const) {
  test(`A count of ${keys} changed keys in memory and tables equals their list, on a fast and a slow disk${mark}`, () => {
    let isSlow = false
    const readPolicy = { mayWait: () => !isSlow, begin: () => 0, end: () => false }
    const shard = new ListFixture({ seed: keys, segments: 12, readPolicy })
    const tagged = namesOf('{one}', keys)
    const live = churn(shard, [...tagged, ...namesOf('post:', keys / 2)], valueBytes)
    assert.ok(shard.store.tables.runs > 2)
    const [from, to] = [tagged[keys / 4]!, tagged[keys - 7]!]
    const cases: [string, ListRange, (name: string) => boolean][] = [
      ['', {}, () => true],
      ['post:', {}, (name) => name.startsWith('post:')],
      ['{one}', {}, (name) => name.startsWith('{one}')],
      ['{one}', { gt: toBytes(from), lte: toBytes(to) }, (name) => name > from && name <= to],
    ]
    const check = (): void => {
      for (const [prefix, range, matches] of cases) {
        const expected = live.filter(matches).length
        const counts = [count(shard, prefix, range), count(shard, prefix, range, keys / 8)]
        assert.deepEqual([...counts, shard.list(prefix, 1000, range).length], [expected, expected, expected], prefix)
      }
    }
    check()
    isSlow = true
    check()
    shard.restart()
    isSlow = false
    check()
  })
}

test('A count reads a long range of a table in large portions, and each block about once', () => {
  const shard = new ListFixture({ seed: 1, segments: 48 })
  shard.put(namesOf('{one}', 1000), 4000)
  const { readsNow, bytesReadNow } = shard.disk
  assert.equal(count(shard, '{one}'), 1000)
  const bytes = shard.disk.bytesReadNow - bytesReadNow
  assert.ok(bytes > 1e6 && bytes < 1.2 * shard.store.tables.fileBytes, `${bytes} bytes`)
  assert.ok(bytes / (shard.disk.readsNow - readsNow) > 32 * 1024)
})

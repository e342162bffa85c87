import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Limits } from '../../../src/config.ts'
import { PurgeList } from '../../../src/storage/partitions/purge-list.ts'
import type { Stable } from '../../../src/versions/stability.ts'
import { seed } from '../../tier.ts'

type Entry = { readonly low: number; readonly expiresAtMs: number; readonly vector: Stable['vector'] }

const stableAt = (counter: number, horizonMs = 0): Stable => ({
  vector: [{ actor: 1, counter }],
  horizonMs,
})

/** Returns the hash halves that leave, or `undefined` if the list is incomplete. */
function left(list: PurgeList, stable: Stable): number[] | undefined {
  const halves: number[] = []
  const isKnown = list.purge(stable, (leaf, low, high) => {
    assert.equal(leaf, (low >>> 0) % 4096)
    assert.equal(high, ~low)
    halves.push(low)
  })
  return isKnown ? halves : undefined
}

function add(list: PurgeList, { low, expiresAtMs, vector }: Entry): void {
  list.add((low >>> 0) % 4096, low, ~low, { expiresAtMs, vector })
}

test('PurgeList: each stable entry leaves once, and the others stay', () => {
  const list = new PurgeList()
  const big = 2 ** 47 + 5
  add(list, { low: 1, expiresAtMs: 0, vector: [{ actor: 1, counter: 5 }] })
  add(list, { low: 2, expiresAtMs: 0, vector: [{ actor: 1, counter: big }] })
  add(list, {
    low: 3,
    expiresAtMs: 0,
    vector: [
      { actor: 1, counter: 1 },
      { actor: 9, counter: 1 },
    ],
  })
  add(list, { low: 4, expiresAtMs: 2 ** 41, vector: [{ actor: 1, counter: 1 }] })
  assert.deepEqual(left(list, stableAt(4)), [])
  assert.deepEqual(left(list, stableAt(5)), [1])
  assert.deepEqual(left(list, stableAt(big - 1, 2 ** 41)), [], 'An entry expires only after its time')
  assert.deepEqual(left(list, stableAt(big, 2 ** 41 + 1)), [2, 4])
  assert.deepEqual(
    left(list, {
      vector: [
        { actor: 1, counter: big },
        { actor: 9, counter: 1 },
      ],
      horizonMs: 0,
    }),
    [3],
  )
})

test('PurgeList: memory stays bounded while records are added and removed', () => {
  const list = new PurgeList()
  const vector = [{ actor: 1, counter: 1 }]
  const entry = (low: number) => ({ leaf: 7, low, high: ~low })
  for (let round = 1; round < 20_000; round++) {
    const { leaf, low, high } = entry(round)
    list.add(leaf, low, high, { expiresAtMs: 0, vector })
    list.add(leaf, -low | 0, -high | 0, { expiresAtMs: 0, vector })
  }
  list.add(7, 5, 6, { expiresAtMs: 0, vector })
  assert.ok(list.bytes <= Limits.purgeListBytesMax)
  const sum = { low: 0, high: 0 }
  assert.ok(
    list.purge(stableAt(1), (_leaf, low, high) => {
      sum.low = (sum.low + low) | 0
      sum.high = (sum.high + high) | 0
    }),
    'Removed entries release their space',
  )
  assert.deepEqual(sum, { low: 5, high: 6 })
})

test('PurgeList: when full, it keeps the entries that leave first, up to a known time', () => {
  const random = new SeededRandom(seed)
  const list = new PurgeList()
  const entries = Array.from({ length: 5000 }, (_, index): Entry => {
    const expiresAtMs = random.chance(1, 50) ? 0 : 1_000_000 + random.below(1_000_000)
    return { low: index + 1, expiresAtMs, vector: [{ actor: 1, counter: 1 }] }
  })
  for (const entry of entries) add(list, entry)
  assert.ok(list.bytes <= Limits.purgeListBytesMax)
  let known = 0
  let beforeMs = 0
  const gone = new Set<number>()
  for (let horizonMs = 1_000_000; ; horizonMs += 1000) {
    const halves = left(list, stableAt(1, horizonMs))
    if (halves === undefined) break
    for (const low of halves) gone.add(low)
    const due = entries.filter((entry) => entry.expiresAtMs < horizonMs)
    assert.deepEqual(
      [...gone].sort((a, b) => a - b),
      due.map(({ low }) => low),
      `seed ${seed}`,
    )
    known = due.length
    beforeMs = horizonMs
  }
  assert.ok(known > 200 && beforeMs < 2_000_000, `seed ${seed}: it knew of ${known}`)
})

test('PurgeList: reports that it is incomplete after more deletes than fit', () => {
  const list = new PurgeList()
  for (let low = 1; low < 5000; low++) add(list, { low, expiresAtMs: 0, vector: [{ actor: 1, counter: low }] })
  assert.equal(left(list, stableAt(1)), undefined)
  assert.equal(list.bytes, 0)
})

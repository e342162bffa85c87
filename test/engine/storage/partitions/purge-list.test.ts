import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { PurgeList, purgeListBytesMin } from '../../../../src/engine/storage/partitions/purge-list.ts'
import { nothingStable, type Stable } from '../../../../src/model/versions/stability.ts'
import { descends } from '../../../../src/model/versions/version-set.ts'
import { seed } from '../../../tier.ts'

type Entry = { readonly low: number; readonly expiresAtMs: number; readonly vector: Stable['vector'] }

const stableAt = (counter: number, horizonMs = 0): Stable => ({ vector: [{ actor: 1, counter }], horizonMs })

/** Returns the hash halves that leave, sorted, or `undefined` if the list is incomplete. */
function left(list: PurgeList, stable: Stable): number[] | undefined {
  const halves = new Set<number>()
  const isKnown = list.purge(stable, (leaf, low, high) => {
    assert.equal(leaf, Math.abs(low) % 4096)
    assert.equal(high, Math.sign(low) * ~Math.abs(low))
    assert.ok(!halves.has(low), 'An entry leaves once')
    // An entry and its negation may also leave together.
    if (!halves.delete(-low)) halves.add(low)
  })
  return isKnown ? [...halves].sort((a, b) => a - b) : undefined
}

function add(list: PurgeList, { low, expiresAtMs, vector }: Entry, sign = 1): boolean {
  return list.add(low % 4096, sign * low, sign * ~low, { expiresAtMs, vector })
}

const isMet = ({ vector, expiresAtMs }: Entry, stable: Stable): boolean =>
  descends(stable.vector, vector) && (expiresAtMs === 0 || expiresAtMs < stable.horizonMs)

test('PurgeList: each stable entry leaves once, and the others stay', () => {
  const list = new PurgeList(nothingStable, () => 0)
  const big = 2 ** 47 + 5
  const other = { actor: 9, counter: 1 }
  add(list, { low: 1, expiresAtMs: 0, vector: [{ actor: 1, counter: 5 }] })
  add(list, { low: 2, expiresAtMs: 0, vector: [{ actor: 1, counter: big }] })
  add(list, { low: 3, expiresAtMs: 0, vector: [{ actor: 1, counter: 1 }, other] })
  add(list, { low: 4, expiresAtMs: 2 ** 41, vector: [{ actor: 1, counter: 1 }] })
  assert.deepEqual(left(list, stableAt(4)), [])
  assert.deepEqual(left(list, stableAt(5)), [1])
  assert.deepEqual(left(list, stableAt(big - 1, 2 ** 41)), [], 'An entry expires only after its time')
  assert.deepEqual(left(list, stableAt(big, 2 ** 41 + 1)), [2, 4])
  assert.deepEqual(left(list, { vector: [{ actor: 1, counter: big }, other], horizonMs: 2 ** 41 + 1 }), [3])
  assert.equal(list.bytes, 0)
})

test('PurgeList: matches a model while records are added, replaced and become stable (slow)', () => {
  const random = new SeededRandom(seed)
  const list = new PurgeList(nothingStable, () => 1 << 20)
  let stable: Stable = { vector: [0, 1, 2].map((actor) => ({ actor, counter: 0 })), horizonMs: 0 }
  let model: Entry[] = []
  for (let low = 1; low < 20_000; low++) {
    const first = random.below(3)
    const vector = stable.vector
      .filter(({ actor }) => actor === first || random.chance(1, 10))
      .map(({ actor, counter }) => ({ actor, counter: Math.max(1, counter + random.between(-50, 100)) }))
    const entry = { low, vector, expiresAtMs: random.chance(1, 3) ? 0 : stable.horizonMs + 10 * random.between(1, 50) }
    assert.equal(add(list, entry), !isMet(entry, stable))
    if (!isMet(entry, stable)) model.push(entry)
    if (model.length > 0 && random.chance(1, 3)) add(list, model.splice(random.below(model.length), 1)[0]!, -1)
    if (low % 200 !== 0) continue
    const grown = stable.vector.map(({ actor, counter }) => ({ actor, counter: counter + random.below(20) }))
    stable = { vector: grown, horizonMs: stable.horizonMs + random.below(40) }
    const due = model.filter((each) => isMet(each, stable)).map((each) => each.low)
    assert.deepEqual(left(list, stable), due, `seed ${seed}`)
    model = model.filter((each) => !isMet(each, stable))
  }
})

test('PurgeList: replaced records release their space', () => {
  const list = new PurgeList(nothingStable, () => 0)
  const entryOf = (low: number): Entry => ({ low, expiresAtMs: 0, vector: [{ actor: 1, counter: 1 }] })
  for (let low = 1; low <= 20_000; low++) {
    add(list, entryOf(low))
    if (low > 2) add(list, entryOf(low - 2), -1)
  }
  assert.deepEqual(left(list, stableAt(1)), [19_999, 20_000])
})

for (const [kind, entryAt, stableOf] of [
  ['expiring values', (due) => ({ expiresAtMs: due, vector: stableAt(1).vector }), (due) => stableAt(1, due)],
  ['tombstones', (due) => ({ expiresAtMs: 0, vector: stableAt(due).vector }), (due) => stableAt(due)],
] satisfies [string, (due: number) => Omit<Entry, 'low'>, (due: number) => Stable][]) {
  test(`PurgeList: when full, it keeps the ${kind} that leave first, up to a known point`, () => {
    const random = new SeededRandom(seed)
    const bytesMax = 2 * purgeListBytesMin
    const list = new PurgeList(stableAt(1), () => bytesMax)
    const entries = Array.from({ length: 10_000 }, (_, index) => ({
      low: index + 1,
      ...entryAt(2 + random.below(1e5)),
    }))
    for (const entry of entries) add(list, entry)
    assert.ok(list.bytes <= bytesMax)
    let gone = 0
    for (let due = 500; ; due += 500) {
      const halves = left(list, stableOf(due))
      if (halves === undefined) break
      gone += halves.length
      assert.equal(gone, entries.filter((entry) => isMet(entry, stableOf(due))).length, `seed ${seed}`)
    }
    assert.ok(gone > bytesMax / 40 && gone < entries.length, `seed ${seed}: it knew of ${gone}`)
  })
}

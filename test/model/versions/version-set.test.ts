import assert from 'node:assert/strict'
import { test } from 'node:test'
import { digest, digestText } from '../../../src/model/versions/digest.ts'
import {
  type ActorTable,
  add,
  addDedupId,
  counterMax,
  counterOf,
  covers,
  descends,
  emptyVersionSet,
  expire,
  isLive,
  join,
  joinVectors,
  joinWithDotSet,
  liveVersions,
  survivingVersions,
  type Vector,
  type Version,
  type VersionSet,
  winnerFirst,
} from '../../../src/model/versions/version-set.ts'
import { digestOfDot } from '../../support/engine/dot-digest.ts'
import { fc } from '../../support/property.ts'
import { dotsOf, setOf, update, versionOf } from './sets.ts'

/** Actors 0 to 3. The order of their ids differs from that of their indices. */
const actors: ActorTable = {
  highOf: (index) => [0x80000000, 1, 1, 0][index]!,
  lowOf: (index) => [5, 0xfffffff0, 7, 0xffffffff][index]!,
}

const vectorOf = (...entries: [number, number][]): Vector => entries.map(([actor, counter]) => ({ actor, counter }))
const at = (timeUs: number) => ({ timeUs, id: 1 })

const arbitraryVector: fc.Arbitrary<Vector> = fc
  .uniqueArray(fc.record({ actor: fc.nat(5), counter: fc.integer({ min: 1, max: 4 }) }), {
    selector: (entry) => entry.actor,
    maxLength: 5,
  })
  .map((entries) => entries.sort((a, b) => a.actor - b.actor))

test('covers() and counterOf() look an actor up in a sorted vector', () => {
  const vector = vectorOf([1, 5], [4, counterMax])
  assert.equal(counterOf(vector, 0), 0)
  assert.equal(counterOf(vector, 1), 5)
  assert.equal(counterOf(vector, 2), 0)
  assert.equal(counterOf(vector, 9), 0)
  assert.equal(covers(vector, 1, 5), true)
  assert.equal(covers(vector, 1, 6), false)
  assert.equal(covers(vector, 2, 1), false)
  assert.equal(covers(vector, 4, counterMax), true)
  assert.equal(covers([], 0, 1), false)
})

test('joinVectors() is the least vector that descends both', () => {
  fc.assert(
    fc.property(arbitraryVector, arbitraryVector, (a, b) => {
      const joined = joinVectors(a, b)
      for (let actor = 0; actor <= 5; actor++) {
        assert.equal(counterOf(joined, actor), Math.max(counterOf(a, actor), counterOf(b, actor)))
      }
      for (let index = 1; index < joined.length; index++) assert.ok(joined[index - 1]!.actor < joined[index]!.actor)
      const descendsByDefinition = b.every((entry) => covers(a, entry.actor, entry.counter))
      assert.equal(descends(a, b), descendsByDefinition)
      assert.ok(descends(joined, a) && descends(joined, b))
      if (descendsByDefinition) assert.equal(joined, a, 'nothing is copied if nothing changes')
    }),
  )
})

test('replace() removes the versions that the context covers and keeps the others as siblings', () => {
  let set = update(emptyVersionSet, undefined, versionOf(2, 1))
  set = update(set, [], versionOf(0, 1))
  set = update(set, [], versionOf(2, 2))
  assert.deepEqual(dotsOf(set), ['0.1', '2.1', '2.2'])
  const next = update(set, vectorOf([2, 1], [3, 9]), versionOf(1, 4))
  assert.deepEqual(dotsOf(next), ['0.1', '1.4', '2.2'])
  assert.deepEqual(next.vector, vectorOf([0, 1], [1, 4], [2, 2], [3, 9]))
  assert.deepEqual(dotsOf(set), ['0.1', '2.1', '2.2'], 'the argument is not changed')
})

test('replace() removes all versions if the writer has seen the whole set', () => {
  let set = update(emptyVersionSet, [], versionOf(2, 1))
  set = update(set, [], versionOf(0, 1))
  set = update(set, undefined, versionOf(0, 5, { tombstone: true }))
  assert.deepEqual(dotsOf(set), ['0.5'])
  assert.deepEqual(set.vector, vectorOf([0, 5], [2, 1]))
})

test('add() accepts the maximum counter and throws on a reused or out-of-range dot', () => {
  const set = update(emptyVersionSet, undefined, versionOf(1, 3))
  assert.deepEqual(dotsOf(update(set, undefined, versionOf(1, counterMax))), [`1.${counterMax}`])
  assert.throws(() => update(set, undefined, versionOf(1, 3)), /unseen dot/)
  assert.throws(() => update(set, vectorOf([1, 9]), versionOf(1, 9)), /unseen dot/)
  for (const counter of [0, -1, 1.5, counterMax + 1]) {
    assert.throws(() => update(set, undefined, versionOf(1, counter)), /2\^48 - 1/)
  }
})

test('join() keeps versions that both sides hold or that the other side has not seen', () => {
  const a = setOf([versionOf(0, 1), versionOf(1, 2)], vectorOf([0, 1], [1, 2]))
  const b = setOf([versionOf(0, 1), versionOf(2, 8)], vectorOf([0, 1], [1, 2], [2, 8]))
  assert.deepEqual(join(a, b), b)
  assert.deepEqual(join(b, a), b)
  const c = setOf([versionOf(3, 1)], vectorOf([3, 1]))
  assert.deepEqual(dotsOf(join(b, c)), ['0.1', '2.8', '3.1'])
})

test('join() returns its first argument, not a copy, if the second adds nothing', () => {
  const old = update(emptyVersionSet, undefined, versionOf(0, 1))
  const now = update(old, undefined, versionOf(1, 1))
  const copy = setOf([...now.versions], [...now.vector])
  assert.equal(join(now, old), now)
  assert.equal(join(now, copy), now)
  assert.equal(join(now, now), now)
  assert.equal(join(now, emptyVersionSet), now)
  assert.notEqual(join(old, now), old)
  const wider = setOf(now.versions, vectorOf([0, 1], [1, 1], [2, 1]))
  assert.deepEqual(join(now, wider).vector, wider.vector, 'a larger vector alone is a change')
})

test('join() keeps the tombstone if one side has already expired the version', () => {
  const live = update(emptyVersionSet, undefined, versionOf(0, 1, { expiresAtMs: 100 }))
  const dead = expire(live, 100, 0)
  assert.equal(join(live, dead).versions[0]!.tombstone, true)
  assert.equal(join(dead, live), dead)
})

test('join() keeps the metadata of the later blind stamp, and expire() keeps it without the value', () => {
  const [earlier, later] = [1, 2].map((actor): VersionSet => {
    const lastBlindStamp = { timeUs: actor, id: 0 }
    const version = versionOf(actor, 1, { stamp: lastBlindStamp, isBlind: true, expiresAtMs: 5 })
    return { ...setOf([version], [{ actor, counter: 1 }]), lastBlindStamp, metadata: Uint8Array.of(actor) }
  }) as [VersionSet, VersionSet]
  const expired = expire(later, 5, 0)
  assert.equal(expired.versions[0]!.tombstone, true)
  for (const set of [
    join(earlier, later),
    join(later, earlier),
    expired,
    join(later, expired),
    join(earlier, expired),
  ]) {
    assert.equal(set.metadata, later.metadata)
  }
})

test('joinWithDotSet() drops an incoming version that the dot set covers and the key no longer holds', () => {
  const dotSet = { covers: (actor: number, counter: number) => actor === 0 && counter <= 5 }
  const incoming = setOf([versionOf(0, 5), versionOf(0, 6), versionOf(1, 1)], vectorOf([0, 6], [1, 1]))
  assert.deepEqual(dotsOf(joinWithDotSet(emptyVersionSet, incoming, dotSet)), ['0.6', '1.1'])
  const holding = setOf([versionOf(0, 5)], vectorOf([0, 5]))
  assert.deepEqual(dotsOf(joinWithDotSet(holding, incoming, dotSet)), ['0.5', '0.6', '1.1'])
  const seen = setOf([versionOf(2, 1)], vectorOf([1, 1], [2, 1]))
  assert.deepEqual(dotsOf(joinWithDotSet(seen, incoming, dotSet)), ['0.6', '2.1'], 'the vector still counts')
  const deleted = setOf([versionOf(0, 4)], vectorOf([0, 4]))
  assert.deepEqual(joinWithDotSet(emptyVersionSet, deleted, dotSet).versions, [])
})

test('liveVersions() excludes tombstones and versions that expire at the given millisecond', () => {
  const set = setOf(
    [versionOf(0, 1), versionOf(1, 1, { tombstone: true }), versionOf(2, 1, { expiresAtMs: 1000 })],
    vectorOf([0, 1], [1, 1], [2, 1]),
  )
  assert.deepEqual(
    liveVersions(set, 999).map(({ actor }) => actor),
    [0, 2],
  )
  assert.deepEqual(
    liveVersions(set, 1000).map(({ actor }) => actor),
    [0],
  )
  assert.equal(isLive(set.versions[2]!, 999), true)
  assert.equal(isLive(set.versions[2]!, 1000), false)
  const simple = update(emptyVersionSet, undefined, versionOf(0, 1))
  assert.equal(liveVersions(simple, 1e15), simple.versions, 'nothing is copied if all versions are live')
})

test('expire() turns an expired version into a tombstone with the same dot after the grace period', () => {
  const set = setOf([versionOf(0, 1, { stamp: at(7), expiresAtMs: 1000 }), versionOf(1, 1)], vectorOf([0, 1], [1, 1]))
  assert.equal(expire(set, 1059, 60), set)
  const over = expire(set, 1060, 60)
  assert.deepEqual(over.versions[0], {
    actor: 0,
    counter: 1,
    tombstone: true,
    expiresAtMs: 0,
    stamp: at(7),
    isBlind: false,
    contentType: 'application/octet-stream',
    value: new Uint8Array(0),
  })
  assert.equal(over.versions[1], set.versions[1])
  assert.equal(over.vector, set.vector)
  assert.equal(expire(over, 1e15, 60), over, 'a tombstone does not change again')
})

test('winnerFirst() orders by stamp, then counter, then unsigned 64-bit actor id, all descending', () => {
  const ordered = [
    versionOf(3, 1, { stamp: at(2 ** 50) }),
    versionOf(3, 9, { stamp: at(5) }),
    versionOf(0, 8, { stamp: at(5) }),
    versionOf(1, 8, { stamp: at(5) }),
    versionOf(2, 8, { stamp: at(5) }),
    versionOf(3, 8, { stamp: at(5) }),
    versionOf(0, 99),
  ]
  fc.assert(
    fc.property(fc.shuffledSubarray(ordered, { minLength: ordered.length }), (shuffled) => {
      const copy = [...shuffled]
      assert.deepEqual(winnerFirst(shuffled, actors), ordered)
      assert.deepEqual(shuffled, copy, 'the argument is not reordered')
    }),
  )
})

test('digest() does not depend on actor indices', () => {
  const other: ActorTable = { highOf: (index) => actors.highOf(3 - index), lowOf: (index) => actors.lowOf(3 - index) }
  const here = setOf(
    [versionOf(0, 1), versionOf(1, 2 ** 40), versionOf(3, 2, { tombstone: true })],
    vectorOf([0, 1], [1, 2 ** 40], [3, 2]),
  )
  const there = setOf(
    [versionOf(0, 2, { tombstone: true }), versionOf(2, 2 ** 40), versionOf(3, 1)],
    vectorOf([0, 2], [2, 2 ** 40], [3, 1]),
  )
  assert.deepEqual(digest(here, actors), digest(there, other))
  assert.notDeepEqual(digest(here, actors), digest(there, actors))
})

test('digest() differs wherever dots or tombstone flags differ', () => {
  const seen = new Set<string>()
  let sets = 0
  const add = (versions: Version[]): void => {
    sets++
    seen.add(digestText(digest({ versions }, actors)))
  }
  add([])
  const counters = [1, 2, 3, 255, 256, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 2 ** 32 + 1, 2 ** 47, counterMax]
  const all = [0, 1, 2, 3].flatMap((actor) =>
    counters.flatMap((counter) => [versionOf(actor, counter), versionOf(actor, counter, { tombstone: true })]),
  )
  for (const [index, first] of all.entries()) {
    add([first])
    for (const second of all.slice(index + 1)) {
      if (first.actor !== second.actor || first.counter !== second.counter) add([first, second])
    }
  }
  assert.equal(seen.size, sets)
})

test('digest() of consecutive writes spreads over all 64 bits', () => {
  const ones = new Uint32Array(64)
  const samples = 20_000
  for (let counter = 1; counter <= samples; counter++) {
    const { low, high } = digestOfDot(17, 4, counter, false)
    for (let bit = 0; bit < 32; bit++) {
      ones[bit]! += (low >>> bit) & 1
      ones[32 + bit]! += (high >>> bit) & 1
    }
  }
  // The standard deviation is 71. A deviation of six times that is not random.
  for (const [bit, count] of ones.entries()) assert.ok(Math.abs(count - samples / 2) < 430, `bit ${bit}: ${count}`)
})

test('digest() is part of peer messages: its values never change', () => {
  const one = setOf([versionOf(0, 1)], vectorOf([0, 1]))
  const two = setOf([versionOf(1, 2 ** 33 + 5), versionOf(2, 9, { tombstone: true })], [])
  assert.deepEqual(digest(emptyVersionSet, actors), { low: 0, high: 0 })
  assert.equal(digestText(digest(one, actors)), 'f6397bd6d5ad4dfa')
  assert.equal(digestText(digest(two, actors)), '6e06dea6da9454dc')
})

test('digestOfDot() equals the digest of a set with only that version', () => {
  for (const tombstone of [false, true]) {
    const set = setOf([versionOf(1, 2 ** 41 + 3, { tombstone })], [])
    // Halves may come from signed views.
    assert.deepEqual(digestOfDot(0xfffffff0 | 0, 1, 2 ** 41 + 3, tombstone), digest(set, actors))
  }
})

test('digestText() has 16 digits, the high half first', () => {
  assert.equal(digestText({ low: 1, high: 0xf }), '0000000f00000001')
})

test('Two duplicates of a write stay one value, however far apart the clocks of their nodes are', () => {
  const dayUs = 86_400_000_000
  const copyAt = (actor: number, timeUs: number) =>
    addDedupId(add(emptyVersionSet, versionOf(actor, 1, { stamp: { timeUs, id: 7 } })), { timeUs, id: 7 })
  const [early, late] = [copyAt(0, dayUs), copyAt(1, 2 * dayUs)]
  // A third attempt finds the first duplicate, and keeps its id for longer.
  const confirmed = addDedupId(early, { timeUs: 3 * dayUs, id: 7 })
  assert.equal(liveVersions(join(early, late), 0).length, 1)
  assert.equal(liveVersions(join(join(late, early), confirmed), 0).length, 1)
})

test('survivingVersions() drops a version only if the other replica has seen it and lacks it', () => {
  const value = versionOf(0, 3)
  const tombstone = { ...value, tombstone: true }
  const other = versionOf(1, 1)
  const holder = setOf([value], vectorOf([0, 3]))
  for (const [name, set, dotSet, expected] of [
    ['both hold it', holder, undefined, [value]],
    ['it has expired there', setOf([tombstone], vectorOf([0, 3])), undefined, [tombstone]],
    ['it is new there', setOf([other], vectorOf([0, 2], [1, 1])), { covers: () => false }, [value, other]],
    ['it was replaced', setOf([other], vectorOf([0, 3], [1, 1])), undefined, [other]],
    ['it was purged', emptyVersionSet, { covers: () => true }, []],
  ] as const) {
    assert.deepEqual(survivingVersions(holder, set, undefined, dotSet), expected, name)
    assert.deepEqual(survivingVersions(set, holder, dotSet, undefined), expected, name)
  }
})

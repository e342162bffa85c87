/** What mutations do to version sets, and how the resulting sets merge. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { apply, hasApplied, type Mutation } from '../../../src/model/versions/mutation.ts'
import {
  addDedupId,
  agreesWith,
  emptyVersionSet,
  forgetDedupIds,
  join,
  joinWithDotSet,
  liveVersions,
  returnedToWriter,
  type Seen,
  type VersionSet,
} from '../../../src/model/versions/version-set.ts'
import { contextOf, dedupIdOf, dotsOf, mutationOf, plainActors } from './sets.ts'

const blind = (timeUs: number, id = timeUs, change: Partial<Mutation> = {}): Mutation =>
  mutationOf({ stamp: { timeUs, id }, isBlind: true, ...change })

/** Returns a write by a client that has seen `seen`. */
const after = (seen: Seen, id: number, change: Partial<Mutation> = {}): Mutation =>
  mutationOf({ stamp: { timeUs: 1, id }, context: contextOf(seen), ...change })

/** Applies a mutation with a dot such as '2.1'. */
function applied(set: VersionSet, dot: string, mutation: Mutation): VersionSet {
  const [actor, counter] = dot.split('.').map(Number) as [number, number]
  const next = apply(set, mutation, { actor, counter }, plainActors)
  assert.ok(typeof next !== 'string', String(next))
  return next
}

const first = (dot: string, mutation: Mutation): VersionSet => applied(emptyVersionSet, dot, mutation)
const create = (id: number, change: Partial<Mutation> = {}): Mutation => after(emptyVersionSet, id, change)

/** Merges in both directions, and returns the dots that remain. */
function mergedDots(a: VersionSet, b: VersionSet): string[] {
  assert.deepEqual(join(a, b), join(b, a))
  return dotsOf(join(a, b))
}

test('apply() stores the content of a put, and none for a delete', () => {
  const [put] = first('0.1', mutationOf({ expiresAtMs: 9 })).versions
  assert.deepEqual(
    [put!.tombstone, put!.value, put!.expiresAtMs, put!.contentType],
    [false, Uint8Array.of(1, 2, 3), 9, 'application/octet-stream'],
  )
  const [deleted] = first('0.1', mutationOf({ kind: 'delete', expiresAtMs: 9, contentType: 'a/b' })).versions
  assert.deepEqual(
    [deleted!.tombstone, deleted!.value.length, deleted!.expiresAtMs, deleted!.contentType],
    [true, 0, 0, 'application/octet-stream'],
  )
})

test('apply() replaces what the context covers, or everything on a sole replica', () => {
  const seen = first('0.1', create(1))
  const siblings = applied(seen, '1.1', create(2))
  assert.deepEqual(dotsOf(applied(siblings, '2.1', after(seen, 3))), ['1.1', '2.1'])
  assert.deepEqual(dotsOf(applied(siblings, '2.1', mutationOf())), ['2.1'])
})

test('apply() stores a first pass only if it is later than the last blind stamp and has no siblings', () => {
  const set = first('0.1', blind(5))
  assert.deepEqual(dotsOf(applied(set, '1.1', blind(6))), ['1.1'])
  assert.deepEqual(dotsOf(applied(set, '1.1', blind(5, 6))), ['1.1'], 'the id breaks a tie')
  assert.equal(applied(set, '1.1', blind(4)), set)
  const withContext = applied(set, '0.2', after(set, 1))
  assert.deepEqual(withContext.lastBlindStamp, { timeUs: 5, id: 5 })
  assert.equal(applied(withContext, '1.1', blind(6)), withContext)
})

test('apply() lets a second pass replace its first pass and what the replicas reported', () => {
  const [reported, unseen] = [first('1.1', create(1)), first('2.1', create(2))]
  const all = [first('0.1', blind(5, 9)), reported, unseen].reduce(join)
  const second = blind(6, 9, { context: contextOf(reported) })
  assert.equal(hasApplied(all, second), false)
  assert.deepEqual(dotsOf(applied(all, '0.2', second)), ['0.2', '2.1'])
})

test('apply() refuses a context whose actors do not fit into the actor table', () => {
  const mutation = after(first('1.1', create(1)), 2)
  const full = { ...plainActors, indexOf: () => -1 }
  assert.equal(apply(emptyVersionSet, mutation, { actor: 0, counter: 1 }, full), 'OVERLOADED')
})

test('apply() counts a write with a dedup id once, even after it was replaced', () => {
  const write = mutationOf({ stamp: { timeUs: 1, id: 7 }, needsDedupId: true })
  const replaced = applied(first('0.1', write), '0.2', mutationOf())
  assert.deepEqual(replaced.dedupIds, [dedupIdOf(write.stamp!)])
  assert.equal(applied(replaced, '0.3', { ...write, stamp: { timeUs: 9, id: 7 } }), replaced)
})

test('apply() adds only the id if a repeat finds the version of the first attempt', () => {
  const set = first('0.1', create(7))
  assert.equal(applied(set, '0.2', create(7)), set)
  const repeated = applied(set, '0.2', create(7, { needsDedupId: true }))
  assert.deepEqual(repeated, { ...set, dedupIds: [dedupIdOf(create(7).stamp!)] })
})

test('Last blind stamp: a merge drops earlier blind versions, but never one that was written with a context', () => {
  const later = first('0.1', blind(6))
  assert.deepEqual(mergedDots(later, first('1.1', blind(5))), ['0.1'])
  assert.deepEqual(mergedDots(later, first('1.1', create(1))), ['0.1', '1.1'])
  const replaced = applied(later, '0.2', after(later, 1))
  assert.deepEqual(mergedDots(replaced, first('1.1', blind(5))), ['0.2'], 'the last blind stamp outlasts its version')
})

test('Duplicates are shown once, and every node shows the same one', () => {
  const [early, late] = [create(7), create(7, { stamp: { timeUs: 2, id: 7 } })]
  const returned = (a: Mutation, b: Mutation) =>
    dotsOf({ versions: liveVersions(join(first('0.1', a), first('1.1', b)), 0) })
  assert.deepEqual(
    [returned(early, late), returned(late, early), returned(blind(5), blind(5))],
    [['0.1'], ['1.1'], ['0.1']],
  )
})

test('Duplicates are replaced together, whichever of them the client saw', () => {
  for (const write of [create(7), blind(5)]) {
    const [seen, other] = [first('0.1', write), first('1.1', write)]
    assert.deepEqual(dotsOf(applied(join(seen, other), '2.1', after(seen, 8))), ['2.1'])
    assert.deepEqual(mergedDots(applied(other, '1.2', after(seen, 8)), seen), ['1.2'])
  }
  const both = join(first('0.1', create(7)), first('1.1', create(7)))
  assert.deepEqual(dotsOf(joinWithDotSet(emptyVersionSet, both, { covers: (actor) => actor === 0 })), [])
})

test('A duplicate that arrives after its write was replaced is recognized by the last blind stamp or the dedup id', () => {
  const withLateCopy = (write: Mutation): string[] => {
    const set = first('0.1', write)
    return mergedDots(applied(set, '0.2', after(set, 8)), first('1.1', { ...write, needsDedupId: false }))
  }
  assert.deepEqual(withLateCopy(blind(5)), ['0.2'])
  assert.deepEqual(withLateCopy(create(7, { needsDedupId: true })), ['0.2'])
  assert.deepEqual(withLateCopy(create(7)), ['0.2', '1.1'])
})

test('A duplicate goes with its write, however far apart the clocks are', () => {
  const duplicate = first('1.1', mutationOf({ stamp: { timeUs: 5 * 3_600_000_000, id: 6 } }))
  const replacedWith = (needsDedupId: boolean): VersionSet[] => {
    const set = first('0.1', mutationOf({ stamp: { timeUs: 1, id: 6 }, needsDedupId }))
    return [set, applied(set, '0.2', after(set, 8))]
  }
  const [original, replaced] = replacedWith(false)
  assert.deepEqual(mergedDots(replaced!, join(original!, duplicate)), ['0.2'])
  assert.deepEqual(mergedDots(replacedWith(true)[1]!, duplicate), ['0.2'])
})

test('A blind write is not a duplicate of a write with the same id that was not blind', () => {
  const other = join(first('1.1', create(7, { stamp: { timeUs: 5, id: 7 } })), first('2.1', blind(6)))
  assert.deepEqual(mergedDots(first('0.1', blind(5, 7)), other), ['1.1', '2.1'])
})

test('Dedup ids merge to the later time, and the earliest are forgotten first', () => {
  const keeping = (...ids: [id: number, timeUs: number][]): VersionSet =>
    ids.map(([id, timeUs]) => ({ timeUs, id })).reduce(addDedupId, emptyVersionSet)
  const set = join(keeping([3, 10], [1, 30]), keeping([2, 20], [3, 40], [1, 5]))
  assert.deepEqual(
    set.dedupIds.map(({ id, expiresAtUs }) => `${id}@${expiresAtUs}`),
    ['1@30', '2@20', '3@40'],
  )
  assert.equal(join(set, keeping([1, 30], [2, 1])), set)
  assert.equal(forgetDedupIds(set, 20), set)
  assert.deepEqual(forgetDedupIds(set, 31), keeping([3, 40]))
})

test('returnedToWriter() shows the whole set if there are only duplicates of the write, and tombstones', () => {
  const set = [first('0.1', create(7)), first('1.1', create(7)), first('2.1', create(8, { kind: 'delete' }))].reduce(
    join,
  )
  assert.equal(returnedToWriter(set, set.versions[0]), set)
})

test('returnedToWriter() covers the write, but not an earlier sibling of the same actor', () => {
  const set = applied(first('0.1', create(1)), '0.2', create(2))
  const returned = returnedToWriter(set, set.versions[1])
  assert.deepEqual(dotsOf(returned), ['0.2'])
  assert.deepEqual(dotsOf(applied(set, '0.3', after(returned, 3))), ['0.1', '0.3'])
})

test('returnedToWriter() covers a blind write that lost, but not the winner', () => {
  for (const id of [0, 9]) {
    const [lost, winner] = [first('0.1', blind(5)), first('1.1', blind(6, id))]
    const next = after(returnedToWriter(join(lost, winner), undefined), 3)
    assert.deepEqual(dotsOf(applied(winner, '1.2', next)), ['1.1', '1.2'])
    const elsewhere = applied(first('2.1', blind(5)), '2.2', next)
    assert.deepEqual(mergedDots(elsewhere, winner), ['1.1', '2.2'])
  }
})

test('agreesWith() is true only if a replica holds the sent versions and knows nothing beyond them', () => {
  const old = first('0.1', blind(4))
  const sent = applied(old, '0.2', blind(5))
  const agrees = (local: VersionSet): boolean => agreesWith(join(local, sent), sent)
  assert.deepEqual([emptyVersionSet, old, sent].map(agrees), [true, true, true])
  assert.equal(agrees(first('1.1', create(1))), false, 'a sibling')
  assert.equal(agrees(first('1.1', blind(6))), false, 'a later blind write')
  assert.equal(agrees(first('1.1', blind(3))), false, 'a greater vector')
  assert.equal(agreesWith({ ...sent, lastBlindStamp: { timeUs: 6, id: 1 } }, sent), false, 'a later last blind stamp')
  const purged = joinWithDotSet(emptyVersionSet, sent, { covers: () => true })
  assert.equal(agreesWith(purged, sent), false, 'the version lost to a tombstone that was purged')
})

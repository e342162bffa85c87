import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type LateMergeInput,
  type MergeInput,
  MergingIterator,
  type RecordSource,
} from '../../../../../src/engine/storage/tables/reads/merging-iterator.ts'
import { descends, expire, type Vector, type VersionSet } from '../../../../../src/model/versions/version-set.ts'
import { toBytes } from '../../../../support/bytes.ts'
import { fc } from '../../../../support/property.ts'
import { scale } from '../../../../tier.ts'
import { compareEntries, type Entry, entryAt, recordOf, valueSet } from '../table-fixture.ts'

const nowMs = 1_800_000_000_000
const graceMs = 60_000
/** No value expires before the horizon. */
const horizonMs = nowMs - 2 * graceMs

/** A source over sorted entries. Each record overwrites the last one, as in an iterator. */
class ListSource implements RecordSource {
  u8: Uint8Array = new Uint8Array(0)
  i32: Int32Array = new Int32Array(0)
  at = 0
  partition = 0
  readonly #entries: readonly Entry[]
  #next = 0

  constructor(entries: readonly Entry[]) {
    this.#entries = entries
  }

  next(): boolean {
    this.u8.fill(0xee)
    const entry = this.#entries[this.#next++]
    if (entry === undefined) return false
    const { u8, i32 } = recordOf(entry)
    this.u8 = u8
    this.i32 = i32
    this.partition = entry.partition
    return true
  }
}

type Run = {
  readonly entries: readonly Entry[]
  readonly indices: Uint16Array | undefined
}

/** In replicated partitions, all replicas have all writes up to here. */
const stable: Vector = [
  { actor: 0, counter: 4 },
  { actor: 1, counter: 3 },
  { actor: 2, counter: 5 },
]

function mergeAll(
  runs: readonly Run[],
  dropsTombstones: boolean,
  retired: readonly number[] = [],
  replicated: readonly number[] = [],
): { entries: Entry[]; iterator: MergingIterator } {
  const open = new Set<number>()
  const inputs = runs.map(({ entries, indices }, age): MergeInput | LateMergeInput => {
    const input = { source: new ListSource(entries), actorIndices: indices }
    if (age % 2 === 0) return input
    const begin = (): MergeInput => {
      open.add(age)
      return input
    }
    return { fromPartition: entries[0]?.partition ?? 7, open: begin, close: () => assert.ok(open.delete(age)) }
  })
  const isRetiredBucket = (bucketId: number): boolean => retired.includes(bucketId)
  const iterator = new MergingIterator({
    inputs,
    nowMs,
    graceMs,
    dropsTombstones,
    isRetiredBucket,
    replicated: new Map(replicated.map((partition) => [partition, { vector: stable, horizonMs }])),
  })
  const entries: Entry[] = []
  while (iterator.next()) {
    entries.push(entryAt(iterator))
    for (const age of open) {
      const own = runs[age]!.entries
      assert.ok(own[0]!.partition <= iterator.partition, 'An input is opened only when its partition is reached')
      assert.ok(own.at(-1)!.partition >= iterator.partition, 'nor longer')
    }
  }
  assert.equal(open.size, 0, 'Every opened input is closed')
  return { entries, iterator }
}

const keyOf = (entry: Entry): string => `${entry.partition}/${entry.bucketId}/${Buffer.from(entry.key).toString('hex')}`

function sorted(entries: readonly Entry[]): Entry[] {
  return [...new Map(entries.map((entry) => [keyOf(entry), entry])).values()].sort(compareEntries)
}

function renamed(set: VersionSet, indices: Uint16Array | undefined): VersionSet {
  if (indices === undefined) return set
  const inOrder = (a: { actor: number; counter: number }, b: { actor: number; counter: number }): number =>
    a.actor - b.actor || a.counter - b.counter
  return {
    ...set,
    versions: set.versions.map((version) => ({ ...version, actor: indices[version.actor]! })).sort(inOrder),
    vector: set.vector.map((entry) => ({ ...entry, actor: indices[entry.actor]! })).sort(inOrder),
  }
}

/** Computes the expected result with maps and whole version sets. */
function model(
  runs: readonly Run[],
  dropsTombstones: boolean,
  retired: readonly number[],
  replicated: readonly number[],
): Entry[] {
  const merged = new Map<string, Entry>()
  for (const run of runs) {
    for (const entry of run.entries) {
      const set = renamed(entry.set, run.indices)
      if (!merged.has(keyOf(entry))) merged.set(keyOf(entry), { ...entry, set })
    }
  }
  return [...merged.values()]
    .map((entry) =>
      replicated.includes(entry.partition) ? entry : { ...entry, set: expire(entry.set, nowMs, graceMs) },
    )
    .map(({ set, ...entry }) => {
      const beforeUs = 1000 * (replicated.includes(entry.partition) ? horizonMs : nowMs)
      return { ...entry, set: { ...set, dedupIds: set.dedupIds.filter(({ expiresAtUs }) => expiresAtUs >= beforeUs) } }
    })
    .filter(({ bucketId }) => !retired.includes(bucketId))
    .filter(
      ({ set, partition }) =>
        !dropsTombstones ||
        set.dedupIds.length > 0 ||
        !set.versions.every((version) => version.tombstone) ||
        (replicated.includes(partition) && !descends(stable, set.vector)),
    )
    .sort(compareEntries)
}

/** Realistic version sets: dots of three actors, some of them replaced, some siblings. */
const versionSet: fc.Arbitrary<VersionSet> = fc
  .record({
    vector: fc.array(fc.nat(6), { minLength: 3, maxLength: 3 }),
    shown: fc.array(fc.nat(2), { minLength: 1, maxLength: 3 }),
    kinds: fc.array(fc.nat(5), { minLength: 3, maxLength: 3 }),
    keptUntilMs: fc.array(fc.constantFrom(horizonMs - 1, horizonMs, nowMs - 1, nowMs), { maxLength: 2 }),
  })
  .map(({ vector, shown, kinds, keptUntilMs }) => {
    const seen = vector.map((counter, actor) => ({ actor, counter })).filter(({ counter }) => counter > 0)
    if (seen.length === 0) return valueSet(toBytes('alone'))
    const actors = [...new Set(shown.map((index) => seen[index % seen.length]!.actor))].sort()
    const versions = actors.map((actor) => {
      const { counter } = seen.find((entry) => entry.actor === actor)!
      const kind = kinds[actor]!
      const tombstone = kind === 0
      return {
        actor,
        counter,
        tombstone,
        expiresAtMs: tombstone ? 0 : kind === 1 ? nowMs - graceMs - 1 : kind === 2 ? nowMs - graceMs + 1 : 0,
        stamp: undefined,
        isBlind: false,
        contentType: 'application/octet-stream',
        value: tombstone ? new Uint8Array(0) : toBytes(`${actor} ${counter}`),
      }
    })
    return {
      versions,
      vector: seen,
      lastBlindStamp: undefined,
      dedupIds: keptUntilMs.map((ms, id) => ({ expiresAtUs: 1000 * ms, id })),
    }
  })

const entry = fc.record({
  partition: fc.nat(2),
  bucketId: fc.constantFrom(1, 2, 3),
  key: fc.constantFrom('a', 'b', 'c', 'aa', 'ab').map(toBytes),
  set: versionSet,
})

const run = fc.record({
  entries: fc.array(entry, { maxLength: 20 }).map(sorted),
  indices: fc.constantFrom(undefined, Uint16Array.of(0, 1, 2), Uint16Array.of(2, 0, 1), Uint16Array.of(7, 3, 300)),
})

test('MergingIterator: gives the same result as a model with maps (slow)', () => {
  fc.assert(
    fc.property(
      fc.array(run, { minLength: 1, maxLength: 6 }),
      fc.boolean(),
      fc.constantFrom([], [2]),
      fc.subarray([0, 1, 2]),
      (runs, drops, retired, replicated) => {
        const { entries, iterator } = mergeAll(runs, drops, retired, replicated)
        assert.deepEqual(entries, model(runs, drops, retired, replicated))
        assert.equal(iterator.counts.records, entries.length)
        const taken = runs.reduce((sum, { entries: own }) => sum + own.length, 0)
        const { superseded, droppedTombstones, retired: gone } = iterator.counts
        assert.equal(entries.length + superseded + droppedTombstones + gone, taken)
      },
    ),
    { numRuns: 2000 * scale },
  )
})

test('MergingIterator: nothing in, nothing out', () => {
  assert.deepEqual(mergeAll([], true).entries, [])
  assert.deepEqual(mergeAll([{ entries: [], indices: undefined }], true).entries, [])
})

test('MergingIterator: a tombstone hides older records, and is dropped only together with them', () => {
  const key = toBytes('k')
  const gone = { partition: 1, bucketId: 1, key, set: valueSet(new Uint8Array(0), { counter: 2, tombstone: true }) }
  const old = { partition: 1, bucketId: 1, key, set: valueSet(toBytes('old')) }
  const runs = [gone, old].map((only) => ({ entries: [only], indices: undefined }))
  assert.deepEqual(mergeAll(runs, false).entries, [gone])
  assert.deepEqual(mergeAll(runs, true).entries, [])
  assert.equal(mergeAll(runs, true).iterator.counts.droppedTombstones, 1)
})

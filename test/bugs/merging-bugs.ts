/** Deliberate bugs in merging buckets: one for each rule. */
import { WriteNumbers } from '../../src/client/write-numbers.ts'
import { Edits } from '../../src/replication/coordinator/edits.ts'
import { forEachSurplus, removeField } from '../../src/versions/merging/state.ts'
import { stableOf } from '../../src/versions/stability.ts'
import type { Bug } from './bug.ts'
import { wrap, wrapFunction } from './inject.ts'

const stateTest = (name: string) => ({ file: 'test/versions/merging/state.test.ts', name: `Merging: ${name}` })
const simTest = (name: string) => ({ file: 'test/sim/cluster/merging-sim.test.ts', name: `Merging: ${name}` })
const model = stateTest('replicas show what a model says, without expiries')
const modelWithExpiries = stateTest('replicas show what a model says, with expiries')
const expiries = stateTest('the expiry of the later write applies to the whole key')
const late = stateTest('a late write replaces no value and no expiry of a later one')

const patchOf = (file: string) => (find: string, replace: string) => ({ file: `src/${file}`, find, replace })
const inState = patchOf('versions/merging/state.ts')
const inEditor = patchOf('versions/merging/editor.ts')
const inShard = patchOf('shard/merging-writes.ts')

export const bugs: readonly Bug[] = [
  // Counting once.
  { name: 'counts each duplicate of an increment', plant: () => wrapFunction(forEachSurplus, () => {}), test: model },
  {
    name: 'counts the duplicate of an increment that was removed',
    patch: inState('included.length === duplicates.length ? 1 : 0', '1'),
    test: model,
  },
  {
    name: 'keeps the duplicate of an item that was removed',
    patch: inState('if (repeated.length === 0) return', 'return'),
    test: model,
  },
  {
    name: 'applies an edit again that the key remembers',
    patch: inEditor('if (writer !== 0 && state.recentWrites', 'if (false && state.recentWrites'),
    test: model,
  },
  {
    name: 'forgets a recent write without subtracting its duplicates',
    patch: inEditor('if (isOld(write)) forEachSurplus', 'if (false) forEachSurplus'),
    test: model,
  },
  {
    name: 'prefers a removal that lacks the duplicates',
    patch: inState('a.removed.count - b.removed.count', 'b.removed.count - a.removed.count'),
    test: model,
  },
  {
    name: 'applies an edit that may have been forgotten',
    patch: inEditor('write.firstMs < this.#options.closedMs', 'false'),
    test: late,
  },
  {
    name: 'never forgets a confirmed write',
    patch: inEditor('each.sequence < openFrom', 'false'),
    test: stateTest('a hot counter does not grow without a horizon, whatever its writers do'),
  },
  {
    name: 'forgets a write with known duplicates at the limit',
    patch: inEditor('({ duplicates }) => duplicates.length === 1', '() => true'),
    test: stateTest('beyond the limit, a key forgets only writes without a known duplicate'),
  },
  {
    name: 'lets a receiver confirm a hedged write',
    plant: () => wrap(Edits, 'retire', () => {}),
    test: simTest('a hedged increment counts once, also after later ones of its writer'),
  },
  {
    name: 'lets a client confirm a repeated write',
    plant: () =>
      wrap(WriteNumbers, 'close', (original, number) => original(Object.assign(number, { mayHaveDuplicate: false }))),
    test: stateTest('a client does not confirm a write that it has repeated'),
  },

  // Removals.
  {
    name: 'removes an item that the removal has not seen',
    patch: inState(
      '...ofB.filter((part) => !hasSeen(a, part))]',
      '...ofB.filter((part) => ofA.length > 0 && !hasSeen(a, part))]',
    ),
    test: model,
  },
  {
    name: 'brings a removed item back',
    patch: inState('!hasSeen(b, part) || isInB(part)', 'true'),
    test: model,
  },
  {
    name: 'forgets a removed subtotal before the horizon',
    patch: inEditor('&& removed.atMs < horizonMs', ''),
    test: model,
  },
  {
    name: 'lets an old removal cover a new subtotal of its actor',
    patch: inEditor('upTo: counter - 1', 'upTo: 0'),
    test: model,
  },
  {
    name: 'advances the horizon before concurrent writes are stable',
    plant: () =>
      wrapFunction(stableOf, (original, replicas, stepMs, pending) =>
        original(replicas, stepMs, pending && { ...pending, horizonMs: pending.nextMs }),
      ),
    test: {
      file: 'test/versions/stability.test.ts',
      name: 'stableOf() holds a time back until the dots of that time are stable',
    },
  },
  {
    name: 'advances the horizon while a former replica is away',
    patch: patchOf('replication/repair/stability-rounds.ts')('epoch < changedAt(partition)', 'false'),
    test: {
      file: 'test/replication/repair/stability-rounds.test.ts',
      name: 'StabilityRounds: after a move, the horizon waits until every other member has handed over its data',
    },
  },
  {
    name: 'lets a late write remove later items',
    plant: () => wrapFunction(removeField, (original, state, key, _, atMs) => original(state, key, Infinity, atMs)),
    test: late,
  },
  {
    name: 'lets repeated puts remove each other',
    patch: inEditor('isRepeat && value !== undefined', 'false'),
    test: stateTest('two puts stay although each was repeated after the other'),
  },
  {
    name: 'edits a key without what its receiver has read',
    patch: inShard('dotSet === undefined ? stored', 'true ? stored'),
    test: simTest('a delete removes the increments that its replica has missed'),
  },
  {
    name: 'edits a key on a replica that has lost data',
    patch: inShard('entry.has(EntryFlag.resyncing) || store.partitions.resyncGeneration(partition) !== 0', 'false'),
    test: simTest('a replica that has lost data applies no edit'),
  },
  {
    name: 'lists a key whose siblings remove each other',
    patch: patchOf('replication/coordinator/quorum-list.ts')("(list.bucket.conflict === 'merge' ?", '(false ?'),
    test: simTest('a deleted key is purged, and a list leaves out siblings that remove each other'),
  },

  // Types and expiry.
  {
    name: 'keeps the values of a hidden type',
    patch: inEditor(
      'if (typeOfField(key) !== type) removeField(state, key, Number',
      'if (type === undefined) removeField(state, key, Number',
    ),
    test: stateTest('a hash hides a set and a set hides a string, until the next write removes them'),
  },
  {
    name: 'brings a purged value back when its key is created again',
    patch: inState('state.createdAtMs < createdAtMs && isExpired', 'false && isExpired'),
    test: modelWithExpiries,
  },
  {
    name: 'takes the expiry of a deleted sibling',
    patch: inState('withValues.length > 0 ? withValues : siblings', 'siblings'),
    test: expiries,
  },
  {
    name: 'lets a key that is created without an expiry undo a concurrent one',
    patch: inEditor('setsExpiry || atMs !== 0 ?', 'true ?'),
    test: expiries,
  },
]

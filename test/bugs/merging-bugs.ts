/** Deliberate bugs in merging buckets: one for each rule. */
import { forEachSurplus } from '../../src/versions/merging/recent-writes.ts'
import { removeField } from '../../src/versions/merging/state.ts'
import { stableOf } from '../../src/versions/stability.ts'
import type { Bug } from './bug.ts'
import { wrapFunction } from './inject.ts'

const stateTest = (name: string) => ({ file: 'test/versions/merging/state.test.ts', name: `Merging: ${name}` })
const simTest = (name: string) => ({ file: 'test/sim/cluster/merging-sim.test.ts', name: `Merging: ${name}` })
const model = stateTest('replicas show what a model says, without expiries')
const modelWithExpiries = stateTest('replicas show what a model says, with expiries')
const expiries = stateTest('the expiry of the later write applies to the whole key')
const late = stateTest('a late write replaces no value and no expiry of a later one')

const patchOf = (file: string) => (find: string, replace: string) => ({ file: `src/${file}`, find, replace })
const inJoin = patchOf('versions/merging/join.ts')
const inWrites = patchOf('versions/merging/recent-writes.ts')
const inExpiry = patchOf('versions/merging/expiry.ts')
const inEdit = patchOf('versions/merging/edit.ts')
const inEditor = patchOf('versions/merging/editor.ts')
const inUnread = patchOf('versions/merging/unread-increments.ts')
const inShard = patchOf('buckets/merging/apply.ts')

export const bugs: readonly Bug[] = [
  // Counting once.
  { name: 'counts each duplicate of an increment', plant: () => wrapFunction(forEachSurplus, () => {}), test: model },
  {
    name: 'counts the duplicate of an increment that was removed',
    patch: inWrites('counted.length === all.length ? 1 : 0', '1'),
    test: model,
  },
  {
    name: 'keeps the duplicate of an item that was removed',
    patch: inWrites('if (repeated.length === 0) return', 'return'),
    test: model,
  },
  {
    name: 'applies an edit again that the key remembers',
    patch: inEditor('if (known !== undefined) {', 'if (false) {'),
    test: model,
  },
  {
    name: 'forgets a recent write without subtracting its duplicates',
    patch: inWrites('!isOld(write) || !removeSurplus(state, write)', '!isOld(write)'),
    test: model,
  },
  {
    name: 'prefers a removal that lacks the duplicates',
    patch: inJoin('a.count - b.count', 'b.count - a.count'),
    test: stateTest('a duplicate counts once if only one of two replicas has forgotten its write'),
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
    name: 'forgets the oldest write at the limit',
    patch: inEditor("return ['TOO_MANY_WRITERS']", 'state.recentWrites = state.recentWrites.slice(1)'),
    test: model,
  },
  {
    name: 'forgets the oldest write at the limit, in a cluster',
    patch: inEditor("return ['TOO_MANY_WRITERS']", 'state.recentWrites = []'),
    test: simTest('random runs with many writers and tiny limits keep all guarantees'),
  },
  {
    name: 'hedges a batch that the key does not remember',
    patch: patchOf('buckets/merging/edits.ts')('this.assignDot(nowMs)', 'this.mayDuplicate = true; $&'),
    test: simTest('a key that remembers too many hedged batches stops growing, and refuses no plain write'),
  },
  {
    name: 'gives a removal the identity of the increments around it',
    patch: inEdit(' && !removesValues(write.edit)', ''),
    test: stateTest('the increments of a batch are one recent write, and count once'),
  },
  {
    name: 'counts the duplicate that lacks a part of its batch',
    patch: inWrites('b.edits - a.edits || ', ''),
    test: stateTest('if one replica refuses a part of a batch, the whole duplicate counts'),
  },
  {
    name: 'acknowledges a hedged batch of which a part was refused',
    patch: patchOf('buckets/merging/request.ts')('outcome.isPartial && isHedged', 'false'),
    test: simTest('a hedged batch is not acknowledged if its replica has refused a part of it'),
  },
  {
    name: 'lets a receiver confirm a hedged write',
    patch: patchOf('buckets/merging/edits.ts')('this.#number = number', ''),
    test: simTest('a hedged increment counts once, also after later ones of its writer'),
  },
  {
    name: 'lets a client confirm a repeated write',
    patch: patchOf('client/numbered-write.ts')('if (this.mayHaveDuplicate)', 'if (false)'),
    test: stateTest('a client does not confirm a write that it has repeated'),
  },

  // Removals.
  {
    name: 'removes an item that the removal has not seen',
    patch: inJoin(
      'ofB.filter((part) => !hasSeen(a, part))',
      'ofB.filter((part) => ofA.length > 0 && !hasSeen(a, part))',
    ),
    test: model,
  },
  {
    name: 'brings a removed item back',
    patch: inJoin('else if (!hasSeen(b, part))', 'else'),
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
    name: 'lets a late removal erase later increments',
    patch: inShard('read !== set &&', 'false &&'),
    test: simTest('the late copy of an acknowledged delete spares the later increments'),
  },
  {
    name: 'lets a late removal erase later increments, in random runs',
    patch: inShard('read !== set &&', 'false &&'),
    test: simTest('random runs with late removals keep all guarantees'),
  },
  {
    name: 'subtracts an increment that a late removal has undone',
    patch: inUnread('field === key', 'false'),
    test: stateTest('a late removal takes only the increments that its coordinator has read, and those of its batch'),
  },
  {
    name: 'lets a late removal count a forgotten duplicate',
    patch: inUnread('read.count < removed.count', 'false'),
    test: stateTest('a late removal is refused if the key has forgotten a duplicate since its read'),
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
    patch: inShard('frame.has(RequestFlag.resyncing) || store.partitions.resyncGeneration(partition) !== 0', 'false'),
    test: simTest('a replica that has lost data applies no edit'),
  },
  {
    name: 'lists a key whose siblings remove each other',
    patch: patchOf('buckets/merging/request.ts')('{ valuesOf: mergedVersions }', '{}'),
    test: simTest('a deleted key is purged, and a list leaves out siblings that remove each other'),
  },

  // Types and expiry.
  {
    name: 'keeps the values of a hidden type',
    patch: inEditor('if (isHidden) removeField', 'if (false) removeField'),
    test: stateTest('a hash hides a set and a set hides a string, until the next write removes them'),
  },
  {
    name: 'brings a purged value back when its key is created again',
    patch: inJoin('state.createdAtMs < createdAtMs && isExpired', 'false && isExpired'),
    test: stateTest('a value that had expired when its key was created again stays gone'),
  },
  {
    name: 'takes the expiry of a deleted sibling',
    patch: inJoin('states.filter(hasValues)', 'states'),
    test: expiries,
  },
  {
    name: 'lets a key that is created without an expiry undo a concurrent one',
    patch: inEditor('setsExpiry || atMs !== 0 ?', 'true ?'),
    test: expiries,
  },
  {
    name: 'deletes what has expired in one site, although another has kept it alive',
    patch: inEditor('if (!isReplicated) removeExpiredBefore', 'removeExpiredBefore'),
    test: modelWithExpiries,
  },
  {
    name: 'lets the expiry of a new key end the values that were revived',
    patch: inJoin('endOf(latestExpiryOf(right)) > endOf(joined.expiry)', 'false'),
    test: modelWithExpiries,
  },
  {
    name: 'revives values that no write has extended',
    patch: inExpiry('if (!hasUnseenExpiry(live, state))', 'if (false)'),
    test: stateTest('a write that leaves the expiry alone revives nothing'),
  },
  {
    name: 'loses an extension whose duplicate finds the key expired',
    patch: inExpiry('expiredAtMs <= live.createdAtMs', 'true'),
    test: stateTest('an extension holds although its duplicate finds the key expired'),
  },
  {
    name: 'revives values that have expired in both sites',
    patch: inExpiry('itemOf(live, key, item)?.expiredAtMs ? item', 'false ? item'),
    test: stateTest('two sites that revive values for each other leave expired what has expired in both'),
  },
  {
    name: 'forgets the duplicates of increments that can be revived',
    patch: inExpiry('write.timeMs < atMs && ', 'false && '),
    test: stateTest('a duplicate counts once if its key expires and is revived'),
  },
  {
    name: 'lets an increment expire with an earlier one of its batch',
    patch: inEdit('write.edit.expiresAtMs !== 0', 'false'),
    test: stateTest('an increment does not expire with one of its batch that had expired before it arrived'),
  },
]

/** Deliberate bugs in the write path: one for each of its rules. */

import { ResponseFrame } from '../../src/batch/response-frame.ts'
import { Writes } from '../../src/buckets/available/writes.ts'
import { ClusterMember } from '../../src/member.ts'
import { holdsBack } from '../../src/replication/pause-guard.ts'
import { PeerBatches } from '../../src/replication/replica/peer-batches.ts'
import { ResponseBuilder } from '../../src/replication/router/response-builder.ts'
import { isLeftOut, isPurgeable } from '../../src/storage/purgeable.ts'
import { apply, hasApplied } from '../../src/versions/mutation.ts'
import { encodeMutation } from '../../src/versions/mutation-codec.ts'
import { stableOf } from '../../src/versions/stability.ts'
import { compareStamps } from '../../src/versions/stamp.ts'
import {
  addDedupId,
  agreesWith,
  forgetDedupIds,
  isLive,
  join,
  joinWithDotSet,
  liveVersions,
  returnedToWriter,
  type VersionSet,
} from '../../src/versions/version-set.ts'
import type { Bug } from './bug.ts'
import { batchesTest, mutationTest, responses, secondPass, writesTest } from './catchers.ts'
import { during, overriding, wrap, wrapFunction } from './inject.ts'

/** Changes the sets that reads and replicas merge, except in exchanges. */
function changeMerges(change: (set: VersionSet) => VersionSet): void {
  wrapFunction(join, (original, a, b) => original(change(a), change(b)))
  wrapFunction(joinWithDotSet, (original, local, incoming, dotSet, theirs) =>
    theirs === undefined
      ? original(change(local), change(incoming), dotSet)
      : original(local, incoming, dotSet, theirs),
  )
}

const duplicates = (name: string) => ({
  file: 'test/sim/cluster/write-duplicates.test.ts',
  name: `Duplicates: ${name}`,
})
const shardWrites = (name: string) => ({ file: 'test/shard/replicated-writes.test.ts', name: `Shard: ${name}` })
const lastBlindStampTest = mutationTest(
  'Last blind stamp: a merge drops earlier blind versions, but never one that was written with a context',
)

export const bugs: readonly Bug[] = [
  // The order of blind writes.
  {
    name: 'ignores the last blind stamp in a merge',
    plant: () => changeMerges((set) => ({ ...set, lastBlindStamp: undefined })),
    test: lastBlindStampTest,
  },
  {
    name: 'lets a stamp replace a write that had a context',
    plant: () =>
      changeMerges((set) => {
        const versions = set.versions.filter(({ stamp }) => compareStamps(stamp, set.lastBlindStamp) >= 0)
        return versions.length === set.versions.length ? set : { ...set, versions }
      }),
    test: lastBlindStampTest,
  },
  {
    name: 'replaces by dots in a first pass',
    plant: () =>
      wrapFunction(apply, (original, set, mutation, ...rest) => {
        const { isBlind, context, stamp } = mutation
        const wins = isBlind && context === undefined && compareStamps(stamp, set.lastBlindStamp) > 0
        return original(wins && !hasApplied(set, mutation) ? { ...set, versions: [] } : set, mutation, ...rest)
      }),
    test: {
      file: 'test/versions/mutation.test.ts',
      name: 'apply() stores a first pass only if it is later than the last blind stamp and has no siblings',
    },
  },
  {
    name: 'ignores what acks say about a first pass',
    plant: () => wrapFunction(agreesWith, () => true),
    test: secondPass('a write replaces a put with a later stamp that its first replica missed'),
  },
  {
    name: 'accepts an ack with the new version alone, whatever else it has seen',
    plant: () =>
      wrapFunction(agreesWith, (original, merged, sent) => original({ ...merged, vector: sent.vector }, sent)),
    test: {
      file: 'test/sim/cluster/write-order.test.ts',
      name: 'Write order: a write replaces a value of which its witness has only a trace in the vector',
    },
  },
  {
    name: 'accepts an ack that shows no value',
    plant: () =>
      wrapFunction(
        agreesWith,
        (original, merged, sent) => merged.versions.every(({ tombstone }) => tombstone) || original(merged, sent),
      ),
    test: secondPass('a write replaces a delete with a later stamp that its first replica missed'),
  },
  {
    name: 'stamps a second pass above the last blind stamp of one replica only',
    patch: {
      file: 'src/replication/coordinator/replications.ts',
      find: 'laterStamp(seen.lastBlindStamp, set.lastBlindStamp)',
      replace: 'seen.lastBlindStamp ?? set.lastBlindStamp',
    },
    test: secondPass('a write replaces a put with a later stamp that its first replica missed'),
  },
  {
    name: 'replaces nothing by dots in a second pass',
    plant: () =>
      wrapFunction(encodeMutation, (original, mutation) => {
        const { isBlind, context } = mutation
        return original(isBlind && context ? { ...mutation, context: { ...context, vector: [] } } : mutation)
      }),
    test: secondPass('a write replaces a value that was written with a context'),
  },

  // Batches.
  {
    name: 'takes the first ack of a batch for all its entries',
    plant() {
      const receiving = during(ClusterMember, 'receive')
      const firsts = new WeakMap<object, ResponseFrame>()
      wrap(PeerBatches, 'receive', (original, node, result) => {
        const first = firsts.get(receiving()!) ?? new ResponseFrame().copy(result)
        firsts.set(receiving()!, first)
        first.id = result.id
        original(node, first.bodyBytes === 0 ? first : result)
      })
    },
    test: batchesTest('only the key that the first replica had missed takes a second pass'),
  },
  {
    name: 'shares a route among partitions that have different replicas',
    patch: {
      file: 'src/replication/replica/routes.ts',
      find: 'JSON.stringify(placed)',
      replace: "''",
    },
    test: batchesTest('puts on five nodes share their messages, and each reaches its own replicas'),
  },
  {
    name: 'sends each entry in a message of its own',
    patch: {
      file: 'src/replication/replica/peer-batches.ts',
      find: 'peer.hasRequests = true',
      replace: '$&; this.#send(peer)',
    },
    test: batchesTest('puts on five nodes share their messages, and each reaches its own replicas'),
  },

  // Clients that give up.
  {
    name: 'stamps a write again after its client has gone',
    plant: () =>
      wrap(Writes, 'submit', (original, entry, handler, token) => {
        const wasAborted = handler.isAborted?.(token) === true
        original(entry, overriding(handler, { isAborted: () => wasAborted }), token)
      }),
    test: writesTest('after a stall, a second pass waits until the signal of its client is current'),
  },
  {
    name: 'stamps a write again directly after a pause',
    plant: () => wrapFunction(holdsBack, () => false),
    test: {
      file: 'test/buckets/available/writes.test.ts',
      name: 'Writes: a write that waited out a pause starts only if its client is still there',
    },
  },
  {
    name: 'stamps a write again after its deadline',
    plant: () =>
      wrap(Writes, 'submit', (original, entry, handler, token) => {
        entry.deadline += 2000
        original(entry, handler, token)
      }),
    test: {
      file: 'test/sim/cluster/late-writes.test.ts',
      name: 'Abandoned writes: they lose after a cut of the receiver for 1 s',
    },
  },

  // Contexts.
  {
    name: 'returns no context for an absent key',
    plant: () =>
      wrap(ResponseBuilder, 'ofRecord', (original, ...args) => {
        const response = original(...args)
        if (response instanceof Error) return response
        const { values, etag, receipt } = response
        return etag === undefined ? { values, etag, context: undefined, receipt } : response
      }),
    test: responses('two clients that both found a key absent keep both their values'),
  },
  {
    name: 'covers the winner in the response to a write that lost',
    plant: () => wrapFunction(returnedToWriter, (original, set, written) => (written ? original(set, written) : set)),
    test: mutationTest('returnedToWriter() covers a blind write that lost, but not the winner'),
  },
  {
    name: 'covers a blind sibling by the last blind stamp in the response to a write',
    plant: () =>
      wrapFunction(returnedToWriter, (original, set, written) => ({
        ...original(set, written),
        lastBlindStamp: set.lastBlindStamp,
      })),
    test: responses('their context does not cover a sibling that was written without a context'),
  },

  // Duplicates and repeats.
  {
    name: 'waits for a silent replica to assign a dot',
    patch: {
      file: 'src/replication/coordinator/replicated-write.ts',
      find: 'if (this.mayDuplicate) super',
      replace: 'if (false) super',
    },
    test: {
      file: 'test/buckets/available/writes.test.ts',
      name: 'Writes asks the next replica after 100 ms, but waits a second for its own',
    },
  },
  {
    name: 'shows each duplicate of a write',
    plant: () => wrapFunction(liveVersions, (_, { versions }, nowMs) => versions.filter((each) => isLive(each, nowMs))),
    test: mutationTest('Duplicates are shown once, and every node shows the same one'),
  },
  {
    name: 'keeps no id of a write that two replicas may have named',
    plant: () => wrapFunction(addDedupId, (_, set) => set),
    test: duplicates('a replica assigns no dot to a hedged write that reaches it after it was replaced'),
  },
  {
    name: 'forgets the id of a write that has no version left',
    plant: () =>
      wrapFunction(forgetDedupIds, (original, set, ...rest) => {
        const dedupIds = set.dedupIds.filter(({ id }) => set.versions.some(({ stamp }) => stamp?.id === id))
        return original(dedupIds.length === set.dedupIds.length ? set : { ...set, dedupIds }, ...rest)
      }),
    test: shardWrites('a merge stores a dedup id even if all versions of the key were purged'),
  },

  // Purges.
  {
    name: 'purges a tombstone before the horizon has passed it',
    plant: () =>
      wrapFunction(
        isPurgeable,
        (original, u8, i32, at, stable) =>
          isLeftOut(u8, i32, at, stable) && original(u8, i32, at, { ...stable, horizonMs: Infinity }),
      ),
    test: shardWrites('a blind tombstone defeats late writes until the horizon has passed it, and is then purged'),
  },
  {
    name: 'assigns a dot to a write whose stamp is before the closed time',
    patch: {
      file: 'src/shard/key-writer.ts',
      find: 'closedMs(nowMs: number): number {',
      replace: '$& return 0;',
    },
    test: {
      file: 'test/shard/replicated-writes.test.ts',
      name: 'Shard: a stamp before the closed time is not applied, and the response has that time',
    },
  },
  {
    name: 'advances the horizon before the dots named until then are stable',
    plant: () =>
      wrapFunction(stableOf, (original, replicas, stepMs) => {
        const idle = replicas.map(({ nowMs }) => ({ nowMs, vector: [] }))
        const { vector } = original(replicas, stepMs).stable
        return { stable: { vector, horizonMs: original(idle, stepMs).stable.horizonMs }, pending: undefined }
      }),
    test: {
      file: 'test/versions/stability.test.ts',
      name: 'stableOf() holds a time back until the dots of that time are stable',
    },
  },
]

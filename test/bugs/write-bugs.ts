/**
 * Deliberate bugs in the write path: one for each of its rules. The random sweep of the simulator
 * must find those with a seed. The others need rare coincidences, so a directed test catches them.
 */

import { type QuorumWrite, QuorumWrites } from '../../src/replication/coordinator/quorum-write.ts'
import { WriteAcks } from '../../src/replication/coordinator/write-acks.ts'
import { hasWriters } from '../../src/replication/coordinator/write-group.ts'
import { DotAssigner } from '../../src/replication/coordinator/write-naming.ts'
import { RemoteReplica } from '../../src/replication/replica/remote-replica.ts'
import { ResponseBuilder } from '../../src/replication/router/response-builder.ts'
import { StallWatch } from '../../src/replication/stall-watch.ts'
import { isLeftOut, isPurgeable } from '../../src/storage/purgeable.ts'
import { apply, hasApplied, type Mutation } from '../../src/versions/mutation.ts'
import { decodeMutation, encodeMutation } from '../../src/versions/mutation-codec.ts'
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
import { randomSweep } from './catchers.ts'
import { wrap, wrapFunction } from './inject.ts'

/** Changes each write before its node coordinates it. */
function changeWrites(change: (write: QuorumWrite) => Partial<QuorumWrite>): void {
  wrap(QuorumWrites, 'write', (original, write, done) => original({ ...write, ...change(write) }, done))
}

/** Changes each mutation on its way to the replica that names it. */
function changeMutations(change: (mutation: Mutation) => Partial<Mutation>): void {
  wrap(DotAssigner, 'assignDot', (original, request, ...rest) => {
    const mutation = decodeMutation(request.mutation)!
    original({ ...request, mutation: encodeMutation({ ...mutation, ...change(mutation) }) }, ...rest)
  })
}

/** Changes the sets that reads and replicas merge. */
function changeMerges(change: (set: VersionSet) => VersionSet): void {
  wrapFunction(join, (original, a, b) => original(change(a), change(b)))
  wrapFunction(joinWithDotSet, (original, local, incoming, dotSet) => original(change(local), change(incoming), dotSet))
}

const duplicates = (name: string) => ({
  file: 'test/sim/cluster/write-duplicates.test.ts',
  name: `Duplicates: ${name}`,
})

const planted: readonly (Omit<Bug, 'test'> & Partial<Pick<Bug, 'test'>>)[] = [
  // The order of blind writes.
  {
    name: 'ignores the last blind stamp in a merge',
    plant: () => changeMerges((set) => ({ ...set, lastBlindStamp: undefined })),
    foundBySeed: 15,
  },
  {
    name: 'lets a stamp replace a write that had a context',
    plant: () =>
      changeMerges((set) => {
        const versions = set.versions.filter(({ stamp }) => compareStamps(stamp, set.lastBlindStamp) >= 0)
        return versions.length === set.versions.length ? set : { ...set, versions }
      }),
    foundBySeed: 1,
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
    foundBySeed: 25,
  },
  {
    name: 'accepts an ack with the new version alone, whatever else it has seen',
    plant: () =>
      wrapFunction(agreesWith, (original, merged, sent) => original({ ...merged, vector: sent.vector }, sent)),
    test: {
      file: 'test/sim/cluster/write-order.test.ts',
      name: 'Write order: a write replaces a value of which its witness has only a trace in the vector',
    },
    foundBySeed: 89,
  },
  {
    name: 'accepts an ack that shows no value',
    plant: () =>
      wrapFunction(
        agreesWith,
        (original, merged, sent) => merged.versions.every(({ tombstone }) => tombstone) || original(merged, sent),
      ),
    foundBySeed: 29,
  },
  {
    name: 'stamps a second pass above the last blind stamp of one replica only',
    plant: () =>
      wrap(WriteAcks, 'collect', (original, target, bytes, node, response, check, done) =>
        original(target, bytes, node, response, check, (error, acked) =>
          done(error, acked && { ...acked, conflicts: [] }),
        ),
      ),
    foundBySeed: 25,
  },
  {
    name: 'replaces nothing by dots in a second pass',
    plant: () =>
      changeMutations(({ isBlind, context }) => (isBlind && context ? { context: { ...context, vector: [] } } : {})),
    foundBySeed: 25,
  },

  // Groups.
  {
    name: 'takes the result of the first key of a group for all keys',
    plant: () =>
      wrap(RemoteReplica, 'mergeGroup', (original, request, call, done) =>
        original(request, call, (error, results) =>
          done(
            error,
            results?.map(() => results[0]!),
          ),
        ),
      ),
    test: {
      file: 'test/sim/cluster/write-groups.test.ts',
      name: 'Write groups: only the key that the first replica had missed takes a second pass',
    },
  },
  {
    name: 'groups writes that have different replicas',
    plant: () => wrapFunction(hasWriters, () => true),
    test: {
      file: 'test/sim/cluster/write-groups.test.ts',
      name: 'Write groups: each key reaches its own replicas in a larger cluster',
    },
  },

  // Clients that give up.
  {
    name: 'stamps a write again after its client has gone',
    plant: () => changeWrites(({ signal }) => (signal?.aborted ? {} : { signal: undefined })),
    foundBySeed: 1,
  },
  {
    name: 'stamps a write again directly after a pause',
    plant: () => wrap(StallWatch, 'isCatchingUp', () => false),
    foundBySeed: 11,
  },
  {
    name: 'stamps a write again after its deadline',
    plant: () => changeWrites(({ deadlineMs }) => ({ deadlineMs: deadlineMs + 2000 })),
    foundBySeed: 5,
  },

  // Contexts.
  {
    name: 'returns no context for an absent key',
    plant: () =>
      wrap(ResponseBuilder, 'ofFound', (original, ...args) => {
        const response = original(...args)
        return response.etag === undefined ? { ...response, context: undefined } : response
      }),
    foundBySeed: 5,
  },
  {
    name: 'covers the winner in the response to a write that lost',
    plant: () => wrapFunction(returnedToWriter, (original, set, written) => (written ? original(set, written) : set)),
    foundBySeed: 57,
  },
  {
    name: 'covers a blind sibling by the last blind stamp in the response to a write',
    plant: () =>
      wrapFunction(returnedToWriter, (original, set, written) => ({
        ...original(set, written),
        lastBlindStamp: set.lastBlindStamp,
      })),
    foundBySeed: 1,
  },

  // Duplicates and repeats.
  {
    name: 'waits for a silent replica to assign a dot',
    plant: () => wrap(DotAssigner, 'tick', () => {}),
    foundBySeed: 97,
  },
  {
    name: 'shows each duplicate of a write',
    plant: () => wrapFunction(liveVersions, (_, { versions }, nowMs) => versions.filter((each) => isLive(each, nowMs))),
    foundBySeed: 25,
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
    foundBySeed: 5,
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
    foundBySeed: 53,
  },
  {
    name: 'assigns a dot to a write whose stamp is before the closed time',
    patch: {
      file: 'src/shard/available-writes.ts',
      find: '#closedMs(nowMs: number): number {',
      replace: '$& return 0;',
    },
    test: {
      file: 'test/shard/replicated-writes.test.ts',
      name: 'Shard: a stamp before the closed time is not applied, and the response has that time',
    },
    foundBySeed: 13,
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

export const bugs: readonly Bug[] = planted.map((bug) => ({ test: randomSweep, ...bug }))

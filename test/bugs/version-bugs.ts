/** Deliberate bugs in version sets, contexts and stability. */

import { ByteReader } from '../../src/base/bytes.ts'
import { decodeContext } from '../../src/model/versions/context.ts'
import { stableOf } from '../../src/model/versions/stability.ts'
import { join, joinVectors, joinWithDotSet, replace } from '../../src/model/versions/version-set.ts'
import type { Bug } from './bug.ts'
import { mergeCommand, mutationTest } from './catchers.ts'
import { overriding, wrapFunction } from './inject.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'accepts a context without authenticating it',
    plant: () =>
      wrapFunction(decodeContext, (original, siphash, bytes, ...rest) => {
        const mac = new ByteReader(bytes, Math.max(0, bytes.length - 8))
        return original(overriding(siphash, { low: mac.u32(), high: mac.u32() }), bytes, ...rest)
      }),
    test: {
      file: 'test/model/versions/context.test.ts',
      name: 'decodeContext() refuses the token of another key, bucket, partition or cluster',
    },
  },
  {
    name: 'overwrites local versions with those of another replica',
    plant: () =>
      wrapFunction(joinWithDotSet, (original, local, incoming, ...rest) =>
        local.versions.length > 0 ? incoming : original(local, incoming, ...rest),
      ),
    test: mergeCommand('concurrent versions become siblings, whatever order they arrive in'),
  },
  {
    name: 'replaces versions that the context does not cover',
    plant: () =>
      wrapFunction(replace, (original, set, seen) =>
        original(set, { ...seen, vector: joinVectors(seen.vector, set.vector) }),
      ),
    test: mutationTest('apply() replaces what the context covers, or everything on a sole replica'),
  },
  {
    name: 'forgets the vector of the losing side of a merge',
    plant: () =>
      wrapFunction(join, (original, a, b) => {
        if (a.vector.length === 0) return b
        const merged = original(a, b)
        return {
          ...merged,
          vector: merged.versions.reduce(
            (vector, { actor, counter }) => joinVectors(vector, [{ actor, counter }]),
            a.vector,
          ),
        }
      }),
    test: {
      file: 'test/model/versions/causal-histories.test.ts',
      name: 'Causal histories: version sets show exactly the maximal writes seen, and converge',
    },
  },
  {
    name: 'forgets a delete that one replica still lacks',
    plant: () =>
      wrapFunction(stableOf, (original, replicas, ...rest) => {
        const { stable, pending } = original(replicas, ...rest)
        const vector = replicas.map((each) => each.vector).reduce(joinVectors, [])
        return { stable: { ...stable, vector }, pending }
      }),
    test: {
      file: 'test/sim/cluster/topology/churn.test.ts',
      name: 'Churn: purging waits for a replica that is up but lacks the delete',
    },
  },
  {
    name: 'forgets expired values by the fastest clock',
    plant: () =>
      wrapFunction(stableOf, (original, replicas, ...rest) => {
        const nowMs = Math.max(...replicas.map((replica) => replica.nowMs))
        return original(
          replicas.map((replica) => ({ ...replica, nowMs })),
          ...rest,
        )
      }),
    test: {
      file: 'test/model/versions/stability.test.ts',
      name: 'stableOf() takes the horizon from the slowest clock, minus the grace period',
    },
  },
]

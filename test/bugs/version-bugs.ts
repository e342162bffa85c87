/** Deliberate bugs in version sets, contexts, session tokens and timestamps. */

import { ByteReader } from '../../src/base/bytes.ts'
import { decodeContext } from '../../src/versions/context.ts'
import { afterWrite } from '../../src/versions/session-token.ts'
import { stableOf } from '../../src/versions/stability.ts'
import { TimestampClock } from '../../src/versions/timestamp-clock.ts'
import { joinVectors, sync, syncWithDotSet, syncWithDotSets, update } from '../../src/versions/version-set.ts'
import type { Bug } from './bug.ts'
import { allFaults, regression, responses, sessionsTest } from './catchers.ts'
import { overriding, wrap, wrapFunction } from './inject.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'accepts a context without authenticating it',
    plant: () =>
      wrapFunction(decodeContext, (original, siphash, bytes, start, end, ...rest) => {
        const mac = new ByteReader(bytes, Math.max(start, end - 8), end)
        return original(overriding(siphash, { low: mac.u32(), high: mac.u32() }), bytes, start, end, ...rest)
      }),
    test: {
      file: 'test/versions/context.test.ts',
      name: 'decodeContext() refuses the token of another key, bucket, partition or cluster',
    },
  },
  {
    name: 'forgets that a session token dropped keys',
    hasSwitch: true,
    test: sessionsTest('guarantees hold when the token has space for only a few keys'),
  },
  {
    name: 'forgets earlier writes of a session that a replica missed',
    plant: () =>
      wrapFunction(afterWrite, (original, session, hash, ...rest) =>
        original(
          { ...session, keys: session.keys.map((key) => (key.hash.low === hash.low ? { ...key, dots: [] } : key)) },
          hash,
          ...rest,
        ),
      ),
    test: {
      file: 'test/versions/session-token.test.ts',
      name: 'afterWrite() keeps earlier dots that the new write does not replace',
    },
  },
  {
    name: 'lets timestamps go backwards with the clock',
    plant: () =>
      wrap(TimestampClock, 'next', (original, nowMs, wanted, latest) => {
        original(nowMs, wanted, latest)
        return Math.max(Math.floor(nowMs), wanted, latest + 1)
      }),
    test: regression('clock set back. The last write wins over an older one that arrives late'),
  },
  {
    name: 'follows the time of a peer however far ahead',
    plant: () => wrap(TimestampClock, 'see', (original, _nowMs, timestamp) => original(timestamp, timestamp)),
    test: {
      file: 'test/versions/timestamp-clock.test.ts',
      name: 'TimestampClock: follows remote timestamps only up to the maximum clock difference',
    },
  },
  {
    name: 'treats all writes before the last one of a client as seen',
    plant: () =>
      wrapFunction(update, (original, set, context, version, dot) =>
        original(set, context && dot ? joinVectors(context, [dot]) : context, version, dot),
      ),
    test: responses('a replica that cannot fetch the last write of a client keeps it as a sibling'),
  },
  {
    name: 'overwrites local versions with those of another replica',
    plant() {
      wrapFunction(syncWithDotSet, (original, local, incoming, dotSet) =>
        local.versions.length > 0 ? incoming : original(local, incoming, dotSet),
      )
      wrapFunction(syncWithDotSets, (original, local, incoming, ...rest) =>
        local.versions.length > 0 ? incoming : original(local, incoming, ...rest),
      )
    },
    test: allFaults,
  },
  {
    name: 'replaces versions that the context does not cover',
    plant: () =>
      wrapFunction(update, (original, set, context, ...rest) =>
        original(set, context && joinVectors(context, set.vector), ...rest),
      ),
    test: allFaults,
  },
  {
    name: 'forgets the vector of the losing side of a merge',
    plant: () =>
      wrapFunction(sync, (original, a, b) => {
        if (a.vector.length === 0) return b
        const { versions } = original(a, b)
        return {
          versions,
          vector: versions.reduce((vector, { actor, counter }) => joinVectors(vector, [{ actor, counter }]), a.vector),
        }
      }),
    test: {
      file: 'test/versions/causal-histories.test.ts',
      name: 'Causal histories: version sets show exactly the maximal writes seen, and converge',
    },
  },
  {
    name: 'forgets a delete that one replica still lacks',
    plant: () =>
      wrapFunction(stableOf, (original, replicas, graceMs) => ({
        ...original(replicas, graceMs),
        vector: replicas.map(({ dotSet }) => dotSet.bases()).reduce(joinVectors, []),
      })),
    test: regression('gc grace. Deletes hold although a replica was down for weeks'),
    foundBySeed: 1_000_345,
  },
  {
    name: 'forgets expired values by the fastest clock',
    plant: () =>
      wrapFunction(stableOf, (original, replicas, graceMs) => {
        const nowMs = Math.max(...replicas.map((replica) => replica.nowMs))
        return original(
          replicas.map((replica) => ({ ...replica, nowMs })),
          graceMs,
        )
      }),
    test: {
      file: 'test/versions/stability.test.ts',
      name: 'stableOf() returns the lowest base per actor and omits actors unknown to a replica',
    },
  },
]

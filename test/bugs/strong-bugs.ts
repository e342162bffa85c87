/**
 * Deliberate bugs in strong buckets. No test was written for them. The random sweep of the simulator
 * must find each one.
 */

import { Quorums } from '../../src/replication/coordinator/quorums.ts'
import { LocalShards } from '../../src/replication/replica/local-shards.ts'
import { OwnReplica } from '../../src/replication/replica/own-replica.ts'
import { TopologyRouting } from '../../src/replication/replica/topology-routing.ts'
import { Leader } from '../../src/replication/strong/leader.ts'
import { Promises } from '../../src/replication/strong/promises.ts'
import { hasLeader, nextTerm, positionOf } from '../../src/replication/strong/term.ts'
import { isReservedKey } from '../../src/shard/strong/reserved-keys.ts'
import { StepKind } from '../../src/shard/strong/step-command.ts'
import { emptyRecord } from '../../src/storage/portable-record.ts'
import { decodeResponse, isWrite } from '../../src/versions/strong/request-codec.ts'
import { withResponse } from '../../src/versions/strong/responses.ts'
import { isSettled } from '../../src/versions/strong/step.ts'
import { emptyVersionSet } from '../../src/versions/version-set.ts'
import type { Bug } from './bug.ts'
import { strongSweep } from './catchers.ts'
import { during, overriding, withOptions, wrap, wrapFunction } from './inject.ts'

/**
 * A shard also refuses a step whose stamps are not above the records that it replaces. That alone
 * ends a reused term at its first step. So these leaders continue above their earlier sequences.
 */
function resumeTerms(): void {
  const sequencesPerRun = 1e6
  let runs = 0
  withOptions(Leader, ({ localShards }) => {
    const offset = sequencesPerRun * runs++
    return {
      localShards: overriding(localShards, {
        step: (bucketId, key, step, ...rest) =>
          localShards.step(bucketId, key, { ...step, firstSequence: step.firstSequence + offset }, ...rest),
      }),
    }
  })
  const termsOfRun = new WeakMap<Leader, Set<number>>()
  let terms = new Set<number>()
  wrap(Leader, 'lead', function (original, ...args) {
    terms = termsOfRun.get(this) ?? new Set()
    termsOfRun.set(this, terms)
    original(...args)
  })
  wrapFunction(nextTerm, (original, promised, position) => {
    const isOfEarlierRun = hasLeader(promised) && positionOf(promised) === position && !terms.has(promised)
    const term = isOfEarlierRun ? promised : original(promised, position)
    terms.add(term)
    return term
  })
}

const found: readonly Omit<Bug, 'test'>[] = [
  {
    name: 'does not sync a promise to another leader',
    plant: () => {
      const isReading = during(OwnReplica, 'read')
      wrap(Promises, 'promise', (original, partition, term, done) =>
        isReading() ? done(undefined) : original(partition, term, done),
      )
    },
    foundBySeed: 10,
  },
  { name: 'uses its term again after a restart', plant: resumeTerms, foundBySeed: 6 },
  {
    name: 'does not read a key at its first use in a term',
    plant: () =>
      wrap(Quorums, 'prepare', (original, target, group, done) =>
        isReservedKey(target.key) ? original(target, group, done) : done(undefined, emptyVersionSet),
      ),
    foundBySeed: 0,
  },
  {
    name: 'needs a majority of only one group during a move',
    plant: () => {
      const isAccepting = during(Quorums, 'accept')
      wrap(TopologyRouting, 'writersOf', function (original, partition) {
        return isAccepting() ? [this.readersOf(partition)] : original(partition)
      })
    },
    foundBySeed: 72,
  },
  {
    name: 'lets a restored disk vote',
    plant: () =>
      withOptions(OwnReplica, ({ localShards }) => ({
        localShards: overriding(localShards, {
          isResyncing: () => false,
          read: (bucketId, key, timeoutMs, done) => localShards.read(bucketId, key, timeoutMs, done, true),
        }),
      })),
    foundBySeed: 7,
  },
  {
    name: 'does not record a failed condition',
    plant: () =>
      wrapFunction(withResponse, (original, metadata, writer, response) =>
        'code' in decodeResponse(response)! ? metadata : original(metadata, writer, response),
      ),
    foundBySeed: 10,
  },
  {
    name: 'leaves half a transaction after a change of leader',
    plant: () =>
      wrap(LocalShards, 'step', (original, bucketId, key, step, ...rest) => {
        const kind = step.kind === StepKind.claimIntent ? StepKind.deleteIntent : step.kind
        original(bucketId, key, { ...step, kind }, ...rest)
      }),
    foundBySeed: 4,
  },
  {
    name: 'reads a key of a running transaction without its leader',
    plant: () => wrapFunction(isSettled, (original, { metadata: _, ...set }, nowMs) => original(set, nowMs)),
    foundBySeed: 4,
  },
  {
    name: 'answers a read as the leader without confirming its term',
    plant: () =>
      wrap(Quorums, 'accept', (original, target, set, done) => {
        const receipt = { acks: 1, replicas: 1, sloppy: false, durable: true, epoch: 1 }
        return set === emptyRecord ? done(undefined, receipt) : original(target, set, done)
      }),
    foundBySeed: 0,
  },
  {
    name: 'runs Redis commands again when a node repeats them at a new leader',
    plant: () =>
      wrapFunction(
        isWrite,
        (original, operation) => operation.mutation.kind !== 'commandSequence' && original(operation),
      ),
    foundBySeed: 24,
  },
]

export const bugs: readonly Bug[] = found.map((bug) => ({ ...bug, test: strongSweep }))

/** Deliberate bugs in strong buckets. */

import { Prepares } from '../../src/buckets/strong/prepare.ts'
import { PromisedTerms } from '../../src/buckets/strong/promised-terms.ts'
import { StepKind } from '../../src/buckets/strong/step-frame.ts'
import { hasLeader, nextTerm, positionOf } from '../../src/buckets/strong/term.ts'
import { Terms } from '../../src/buckets/strong/terms.ts'
import { Replications } from '../../src/cluster/coordinator/replications.ts'
import { encodeReceipt } from '../../src/cluster/receipts.ts'
import { LocalShards } from '../../src/cluster/replica/local-shards.ts'
import { OwnReplica } from '../../src/cluster/replica/own-replica.ts'
import { ReplicaPlans } from '../../src/cluster/replica/replica-plan.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { KeyRecord } from '../../src/engine/frames/key-record.ts'
import { RequestFlag } from '../../src/engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../src/engine/frames/response-frame.ts'
import { isReservedKey } from '../../src/engine/shard/reserved-keys.ts'
import { PartitionDotSets } from '../../src/engine/storage/log/partition-dot-sets.ts'
import { emptyRecord } from '../../src/engine/storage/portable-record.ts'
import { isInTransactionAt } from '../../src/model/versions/strong/key-metadata.ts'
import { decodeResponse, isWrite } from '../../src/model/versions/strong/request-codec.ts'
import { withResponse } from '../../src/model/versions/strong/responses.ts'
import { isSettled } from '../../src/model/versions/strong/step.ts'
import type { Bug } from './bug.ts'
import { during, overriding, withOptions, wrap, wrapFunction } from './inject.ts'

function resumeTerms(): void {
  const termsOfRun = new WeakMap<Terms, Set<number>>()
  let terms = new Set<number>()
  wrap(Terms, 'take', function (original, ...args) {
    terms = termsOfRun.get(this) ?? new Set()
    termsOfRun.set(this, terms)
    return original(...args)
  })
  wrapFunction(nextTerm, (original, promised, position) => {
    const isOfEarlierRun = hasLeader(promised) && positionOf(promised) === position && !terms.has(promised)
    const term = isOfEarlierRun ? promised : original(promised, position)
    terms.add(term)
    return term
  })
}

const strongFailover = (name: string) => ({
  file: 'test/sim/cluster/strong/strong-failover.test.ts',
  name: `Strong failover: ${name}`,
})
const runTest = (name: string) => ({
  file: 'test/buckets/strong/leader-proposal.test.ts',
  name: `LeaderProposal: ${name}`,
})
const chosenTest = (name: string) => ({
  file: 'test/sim/cluster/strong/chosen-records.test.ts',
  name: `Chosen records: ${name}`,
})
const restoreTest = (name: string) => ({ file: 'test/sim/cluster/strong/restores.test.ts', name: `Restores: ${name}` })
const etagBase = 'src/model/versions/strong/etag-base.ts'
const chosenRecords = 'src/buckets/strong/chosen-records.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'does not sync a promise to another leader',
    plant: () => {
      const isReading = during(OwnReplica, 'submit')
      wrap(PromisedTerms, 'promise', (original, partition, term, done) =>
        isReading() ? done(undefined) : original(partition, term, done),
      )
    },
    test: strongFailover('a replica still refuses the former leader after a restart'),
  },
  {
    name: 'uses its term again after a restart',
    plant: resumeTerms,
    test: strongFailover('a restarted leader returns its unfinished write only once a majority has it'),
  },
  {
    name: 'does not read a key at its first use in a term',
    plant: () =>
      wrap(Prepares, 'prepare', (original, entry, group, handler, token) =>
        isReservedKey(entry.key)
          ? original(entry, group, handler, token)
          : handler.onResult(new ResponseFrame().create(ResponseFlag.same, 0), token),
      ),
    test: strongFailover('a new leader finds an acknowledged write that its own replica missed'),
  },
  {
    name: 'needs a majority of only one group during a move',
    plant: () => {
      const isAccepting = during(Replications, 'replicate')
      wrap(ReplicaPlans, 'of', (original, partition, scope) => {
        const plan = original(partition, scope)
        return isAccepting()?.[0].hasTerm ? overriding(plan, { groups: [plan.readers], writers: plan.readers }) : plan
      })
    },
    test: strongFailover('during a move, a write also needs a majority of the new replicas'),
  },
  {
    name: 'lets a restored disk vote',
    plant: () =>
      withOptions(OwnReplica, ({ localShards }) => ({
        localShards: overriding(localShards, {
          isResyncing: () => false,
          submit(entry, handler, token) {
            const { flags } = entry
            if (entry.kind <= FrameKind.prepare) entry.flags |= RequestFlag.repair
            localShards.submit(entry, handler, token)
            if (entry.bytes > 0) entry.flags = flags
          },
        }),
      })),
    test: strongFailover('a replica with a restored disk does not count for a majority'),
  },
  {
    name: 'does not record a failed condition',
    plant: () =>
      wrapFunction(withResponse, (original, metadata, writer, response) =>
        'code' in decodeResponse(response)! ? metadata : original(metadata, writer, response),
      ),
    test: {
      file: 'test/model/versions/strong/step.test.ts',
      name: 'runStep() stores a failed condition, so that a repeat fails although the condition now holds',
    },
  },
  {
    name: 'leaves half a transaction after a change of leader',
    plant: () =>
      wrap(LocalShards, 'submit', (original, entry, ...rest) => {
        const isClaim = entry.kind === FrameKind.step && entry.stepKind === StepKind.claimIntent
        if (isClaim) entry.stepKind = StepKind.deleteIntent
        original(entry, ...rest)
      }),
    test: strongFailover('a new leader completes a transaction of which only one key was written'),
  },
  {
    name: 'reads a key of a running transaction without its leader',
    plant() {
      const isReading = during(KeyRecord, 'isSettled')
      wrapFunction(isInTransactionAt, (original, ...args) => !isReading() && original(...args))
      wrapFunction(isSettled, (original, { metadata: _, ...set }, nowMs) => original(set, nowMs))
    },
    test: runTest('single reads see no key of a transaction before the others'),
  },
  {
    name: 'answers a read as the leader without confirming its term',
    plant: () =>
      wrap(Replications, 'replicate', (original, entry, record, holder, flags, stampUs, handler, token) => {
        if (record.length > emptyRecord.length) return original(entry, record, holder, flags, stampUs, handler, token)
        handler.onResult(new ResponseFrame().create(0, 0).setReceipt(encodeReceipt(1, 1, 0, false, [])), token)
      }),
    test: strongFailover('a leader that does not know of its successor returns no old value'),
  },
  {
    name: 'runs Redis commands again when a node repeats them at a new leader',
    plant: () =>
      wrapFunction(
        isWrite,
        (original, operation) => operation.mutation.kind !== 'commandSequence' && original(operation),
      ),
    test: strongFailover('a Redis INCR counts once if its node repeats it at a new leader'),
  },
  {
    name: 'responds to a read or a repeat from an unconfirmed record',
    plant: () => wrap(Terms, 'markUnconfirmed', () => {}),
    test: runTest('a read or a repeat responds only once a majority has the record that it saw'),
  },
  {
    name: 'lets transactions overlap with single writes',
    patch: {
      file: 'src/buckets/strong/leader.ts',
      find: 'request.keys = keys',
      replace:
        '$&, request.queue = request.queue.alone ??= { ...request.queue, waiting: [], proposals: 0, isExclusive: false }',
    },
    test: runTest('a write waits for a running transaction, and a transaction for a running write'),
  },
  {
    name: 'proves a record chosen before its rivals are everywhere',
    patch: { file: chosenRecords, find: 'descends(now.everywhere, spread.anywhere)', replace: 'true' },
    test: chosenTest('a record that a majority has is not chosen while one replica has a rival'),
  },
  {
    name: 'reads a record of only one group during a move',
    patch: { file: 'src/buckets/strong/strong-read.ts', find: '!this.#isMoving && ', replace: '' },
    test: chosenTest('during a move, a record that only the old replicas have is left to the leader'),
  },
  {
    name: 'proves a record chosen although a replica has a gap',
    plant: () => wrap(PartitionDotSets, 'hasGap', () => false),
    test: chosenTest('a rival counts even if no replica can attest its dot'),
  },
  {
    name: 'ends a strong read that races a write without an agreeing majority',
    patch: { file: 'src/cluster/coordinator/quorum-read.ts', find: 'this.quorum.suffice(same)', replace: 'true' },
    test: strongFailover('a read of three different records returns a value that survives the leader'),
  },
  {
    name: 'takes the ETag base of a restore from the backup alone',
    patch: { file: etagBase, find: '1000 * Math.floor(wallMs)', replace: '0' },
    test: restoreTest('tokens exceed those since the backup, of an earlier restore, and of a restored store'),
  },
  {
    name: 'takes the ETag base of a restore from the clock alone',
    patch: { file: etagBase, find: 'timeUs > backedUp', replace: 'true' },
    test: restoreTest('a clock that is behind does not lower the tokens of the backed-up store'),
  },
  {
    name: 'begins no stage with a new ETag base',
    patch: { file: 'src/cluster/replica/topology-replica-map.ts', find: 'this.topology.etagEpoch ?? 0', replace: '0' },
    test: restoreTest('a running cluster issues tokens above the new base at once'),
  },
  {
    name: 'continues a term whose shard has lost its count of ETags',
    plant: () => wrap(Terms, 'end', () => {}),
    test: restoreTest('tokens grow after the shard of the leader has restarted'),
  },
]

/** Deliberate bugs in membership, the topology log, and moves. */

import { ClusterVersion } from '../../src/cluster/cluster-version.ts'
import { MoveDriver } from '../../src/cluster/topology/move-driver.ts'
import { advanceMoves, workOf } from '../../src/cluster/topology/moves.ts'
import { majorityOf, Proposer } from '../../src/cluster/topology/paxos.ts'
import { Proposals } from '../../src/cluster/topology/proposals.ts'
import { ackGroups } from '../../src/cluster/topology/replica-sets.ts'
import { stages } from '../../src/cluster/topology/topology.ts'
import { TopologyLog } from '../../src/cluster/topology/topology-log.ts'
import { TopologyLogVoter } from '../../src/cluster/topology/topology-log-voter.ts'
import type { Bug } from './bug.ts'
import { topologyCase, topologyLogAgrees, topologyLogCrashes, topologyLogTest, topologyRegression } from './catchers.ts'
import { overriding, withArguments, withOptions, wrap, wrapFunction } from './inject.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'responds to a vote before it is durable',
    plant: () =>
      withOptions(TopologyLogVoter, (store) => ({
        save(rows, done) {
          store.save(rows, () => {})
          done(undefined)
        },
      })),
    test: topologyLogAgrees,
  },
  {
    name: 'forgets its vote in a restart',
    plant: () => withOptions(TopologyLog, ({ stored }) => ({ stored: { ...stored, vote: undefined } })),
    test: topologyLogCrashes,
  },
  {
    name: 'reuses a ballot after a restart',
    plant: () => withOptions(Proposals, () => ({ counter: 0 })),
    test: topologyLogAgrees,
  },
  {
    name: 'repeats a change that is already decided',
    plant: () =>
      wrap(Proposals, 'conclude', (original, topology) =>
        original({ ...topology, changes: topology.changes.map(() => '') }),
      ),
    test: topologyLogAgrees,
  },
  {
    name: 'uses an epoch before it is stored',
    patch: {
      file: 'src/cluster/topology/topology-log.ts',
      find: 'this.#adopting = topology.epoch',
      replace: '$&; this.#become(topology)',
    },
    test: topologyLogAgrees,
  },
  {
    name: 'skips a stage of a move',
    plant: () =>
      wrapFunction(advanceMoves, (original, topology, transition) => {
        if (transition.from !== 'streaming') return original(topology, transition)
        const from = stages[stages.indexOf(transition.from) + 1]!
        const partitions = topology.partitions.map((each) =>
          each.stage === transition.from ? { ...each, stage: from } : each,
        )
        return original({ ...topology, partitions }, { ...transition, from })
      }),
    test: topologyLogCrashes,
  },
  {
    name: 'counts only acks of the old replicas during a move',
    plant: () => wrapFunction(ackGroups, (original, ...args) => original(...args).slice(0, 1)),
    // The new replicas would otherwise still get each write, which nearly always hides the bug.
    patch: {
      file: 'src/cluster/replica/replica-plan.ts',
      find: 'nodes.filter((node) => asked.has(siteOf(node)))',
      replace: 'nodesOf(writers)',
    },
    test: {
      file: 'test/cluster/topology/replica-sets.test.ts',
      name: 'checkEpochs(): if a request is accepted, read and write majorities overlap',
    },
  },
  {
    name: 'reads the old replicas after a move has switched to the new ones',
    patch: {
      file: 'src/cluster/topology/moves.ts',
      find: 'isFence ? epoch',
      replace: "stage === 'writeBothReadOld' ? epoch",
    },
    test: {
      file: 'test/sim/cluster/topology/stage-fences.test.ts',
      name: 'Fences: a read at streaming does not miss a write at cleanUp',
    },
  },
  {
    name: 'reads the only replica of a moving partition alone',
    patch: { file: 'src/cluster/replica/shared-replica-map.ts', find: '(word & movingBit) !== 0', replace: 'false' },
    test: {
      file: 'test/sim/cluster/topology/stage-fences.test.ts',
      name: 'Moves: a write that a read has returned is on the new replicas while a single one moves',
    },
  },
  {
    name: 'returns a write that only a quorum of the old replicas has',
    patch: { file: 'src/buckets/available/reads.ts', find: '|| !this.#needsNewReplicas', replace: '|| true' },
    test: {
      file: 'test/sim/cluster/topology/stage-fences.test.ts',
      name: 'Moves: a write that a read has returned is on a majority of the new replicas',
    },
  },
  {
    name: 'writes only to the old replicas after a move has begun',
    patch: {
      file: 'src/cluster/topology/moves.ts',
      find: 'isFence ? epoch',
      replace: "stage === 'writeBothReadNew' ? epoch",
    },
    test: {
      file: 'test/sim/cluster/topology/stage-fences.test.ts',
      name: 'Fences: a write from before the move does not miss a new replica that has its copy',
    },
  },
  {
    name: 'accepts a welcome with any nonce',
    patch: {
      file: 'src/cluster/membership/admission.ts',
      find: 'if (!equalBytes(nonce, 0, this.#nonce',
      replace: 'nonce.set(this.#nonce); $&',
    },
    test: {
      file: 'test/cluster/membership/admission.test.ts',
      name: 'MemberAdmission queries all seeds repeatedly, and accepts the first welcome with its nonce',
    },
  },
  {
    name: 'lets the remaining replicas skip catching up when a list gets shorter',
    plant: () =>
      wrapFunction(workOf, (original, partition, nodeId, siteOf) =>
        partition.stage === 'streaming' && partition.old.includes(nodeId) ? [] : original(partition, nodeId, siteOf),
      ),
    test: {
      file: 'test/cluster/topology/moves.test.ts',
      name: 'workOf(): if a list gets shorter, the remaining replicas catch up with a majority',
    },
  },
  {
    name: 'votes after losing its votes',
    patch: {
      file: 'src/cluster/topology/topology-log.ts',
      find: 'if (voting.filter(',
      replace: 'return voting.filter((member) => hasVoted(this.#acceptorOf(member))).length >= needed; $&',
    },
    test: topologyLogTest('a voter that lost its disk votes again only after an epoch names its new id'),
  },
  {
    name: 'trusts an old copy of its votes',
    plant: () => withOptions(TopologyLog, () => ({ directoryId: '' })),
    test: topologyLogTest('a voter restored from an earlier copy does not vote under its old id'),
  },
  {
    name: 'fills a new replica from only one old replica',
    plant: () =>
      wrapFunction(workOf, (original, partition, ...rest) => {
        const work = original(partition, ...rest)
        return work && partition.stage === 'streaming' ? { ...work, needed: 1 } : work
      }),
    test: {
      file: 'test/cluster/topology/moves.test.ts',
      name: 'workOf(): a new replica compares its data with a majority of the old replicas',
    },
  },
  {
    name: 'decides an epoch without a majority',
    plant: () => wrapFunction(majorityOf, (_, nodes) => Math.ceil(nodes / 2) - 1 || 1),
    test: topologyRegression('reconfiguration in a partition. In every shape, nodes agree and writes survive'),
  },
  {
    name: 'removes a down member that may hold the only copy',
    patch: {
      file: 'src/cluster/topology/transitions.ts',
      find: 'if (isDown && mayHoldOnlyCopy(',
      replace: 'if (false && mayHoldOnlyCopy(',
    },
    test: topologyRegression('reconfiguration in a partition. Where a majority is gone, changes must be forced'),
  },
  {
    name: 'proposes its own value over an accepted one',
    plant: () =>
      wrap(Proposer, 'receive', (original, voter, response) =>
        original(voter, response.type === 'promised' ? { ...response, accepted: undefined } : response),
      ),
    test: topologyRegression('reads of what is being decided. A change is visible only once it is decided'),
  },
  {
    name: 'waits forever for a new member that died',
    plant: () =>
      withOptions(MoveDriver, ({ parameters }) => ({
        parameters: { ...parameters, abortAfterMs: Number.POSITIVE_INFINITY },
      })),
    test: topologyCase('a move to a dead node aborts after a minute, and completes when it returns'),
  },
  {
    name: 'raises the cluster version although one node has not confirmed it',
    patch: {
      file: 'src/cluster/cluster-upgrade.ts',
      find: 'unprepared.length === 0',
      replace: 'unprepared.length <= 1',
    },
    test: {
      file: 'test/cluster/cluster-upgrade.test.ts',
      name: 'A node that is rolled back during an upgrade keeps the version from rising, until it is upgraded again',
    },
  },
  {
    name: 'confirms a cluster version before it is durable',
    plant: () =>
      withArguments(ClusterVersion, (catalog, ...rest) => [
        overriding(catalog, {
          commit(edits, done) {
            catalog.commit(edits, () => {})
            done(undefined)
          },
        }),
        ...rest,
      ]),
    test: {
      file: 'test/cluster/cluster-upgrade.test.ts',
      name: 'A node whose disk hangs does not confirm a version that is not durable',
    },
  },
]

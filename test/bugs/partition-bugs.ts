/** Deliberate bugs in the lifecycle of a partition replica: moves, drops, loss and damage. */

import { ByteReader } from '../../src/base/bytes.ts'
import { FrameKind } from '../../src/batch/frame.ts'
import { majorityOf } from '../../src/cluster/topology/paxos.ts'
import { NodeRecord } from '../../src/data-directory/node-record.ts'
import { PartitionReplica } from '../../src/replication/repair/partition-replica.ts'
import { RepairTracker } from '../../src/replication/repair/repair-tracker.ts'
import { ReplicaManager } from '../../src/replication/repair/replica-manager.ts'
import { ResyncList } from '../../src/replication/repair/resync-list.ts'
import { LocalShards } from '../../src/replication/replica/local-shards.ts'
import { encodePartitionMessage } from '../../src/replication/replica/partition-messages.ts'
import { PeerRequestServer } from '../../src/replication/replica/peer-request-server.ts'
import { ReplicaServer } from '../../src/replication/replica/replica-server.ts'
import { CompareVerb } from '../../src/shard/command.ts'
import { PartitionCompare } from '../../src/shard/partition-compare.ts'
import { CommitLog } from '../../src/storage/log/commit-log.ts'
import { PartitionDotSets } from '../../src/storage/log/partition-dot-sets.ts'
import { DroppedPartitions } from '../../src/storage/partitions/dropped-partitions.ts'
import { PartitionTrees } from '../../src/storage/partitions/partition-trees.ts'
import { ShardPartitions } from '../../src/storage/partitions/shard-partitions.ts'
import { ShardStore } from '../../src/storage/store.ts'
import { compact } from '../../src/storage/tables/compaction.ts'
import { CompactionScheduler } from '../../src/storage/tables/compaction-scheduler.ts'
import { damageKey } from '../../src/storage/tables/table-health.ts'
import type { Bug } from './bug.ts'
import {
  damageAlone,
  damageBeforeJoin,
  damageBeforeTree,
  damageFound,
  damageRestarted,
  damageTest,
  droppedSweep,
  droppedTest,
  exchangesTest,
  lossTest,
  mergeCommand,
  movedAway,
  regression,
  topologyCase,
} from './catchers.ts'
import { during, overriding, stubIf, withOptions, wrap, wrapFunction, wrapGetter } from './inject.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'drops a partition without logging it',
    plant() {
      stubIf(during(ShardPartitions, 'drop'), ShardStore, 'logControl', true)
      wrapGetter(DroppedPartitions, 'all', () => [])
    },
    test: droppedTest(
      'ShardStore.drop(): a partition leaves memory for good; hints of its keys and other partitions stay',
    ),
  },
  {
    name: 'deletes a partition before the drop is synced',
    plant: () => stubIf(during(DroppedPartitions, 'tick'), CommitLog, 'isSynced', true),
    test: droppedTest('ShardStore.drop(): after a power cut, an unsynced drop is complete or undone'),
  },
  {
    name: 'leaves a dropped partition in the tables',
    plant: () =>
      wrap(DroppedPartitions, 'tick', function (original) {
        original()
        for (const partition of this.inTables) this.cut(partition)
      }),
    test: droppedSweep,
  },
  {
    name: 'keeps its actor when a dropped partition returns',
    plant: () => stubIf(during(ShardPartitions, 'track'), PartitionDotSets, 'nextCounter', 1),
    test: droppedTest('ShardStore.track(): a dropped partition restarts empty with a new actor, once its data is gone'),
  },
  {
    name: 'deletes the hints of a dropped partition',
    plant: () => wrap(ShardStore, 'isHint', () => false),
    test: droppedTest(
      'ShardStore.drop(): a partition leaves memory for good; hints of its keys and other partitions stay',
    ),
  },
  {
    name: 'compacts through damaged blocks',
    plant: () =>
      wrap(CompactionScheduler, 'pick', (original, scene, ...rest) =>
        original({ ...scene, damagedRanges: [] }, ...rest),
      ),
    test: {
      file: 'test/storage/tables/table-damage.test.ts',
      name: 'Tables: a damaged block does not stop flushes, compactions of newer runs, or access to other keys',
    },
  },
  {
    name: 'keeps the old hash tree when a dropped partition returns',
    plant: () => stubIf(during(ShardPartitions, 'track'), PartitionTrees, 'drop', undefined),
    test: {
      file: 'test/storage/partitions/dropped-partitions.test.ts',
      name: 'ShardStore.track(): a hash tree requested before drop() has no data of the dropped partition',
    },
  },
  {
    name: 'drops a partition before the new replicas have it',
    plant: () => stubIf(during(ReplicaManager, 'tick'), RepairTracker, 'exchangedIn', Number.POSITIVE_INFINITY),
    test: movedAway,
  },
  {
    name: 'never drops a partition that moved away',
    plant: () => wrap(LocalShards, 'drop', (_, _partitions, _timeoutMs, done) => done(undefined)),
    test: movedAway,
  },
  {
    name: 'attests unsynced writes',
    plant: () => wrap(ShardStore, 'whenSynced', (_, done) => done(undefined)),
    test: mergeCommand('a replica attests only writes that are on stable storage'),
  },
  {
    name: 'keeps tombstones forever as the last replica',
    plant: () =>
      wrap(ReplicaManager, 'holdersOf', (holdersOf, each) => (holdersOf(each).length > 1 ? holdersOf(each) : [])),
    test: regression('the last remaining replica discards tombstones and expired values'),
  },
  {
    name: 'never hands over partitions that moved away',
    plant: () => wrapGetter(PartitionReplica, 'state', (state) => (state === 'leaving' ? 'empty' : state)),
    test: topologyCase('a node removed while it was down catches up and hands over its own writes'),
  },
  {
    name: 'keeps the dot set of a damaged partition',
    plant: () => wrap(PartitionDotSets, 'reset', () => {}),
    test: damageFound,
  },
  {
    name: 'attests a damaged partition',
    plant() {
      const querying = during(PartitionCompare, 'query')
      stubIf(() => querying()?.[0] === CompareVerb.attest, ShardPartitions, 'resyncGeneration', 0)
    },
    test: damageAlone,
  },
  {
    name: 'waits in a resync for a lost member that is being replaced',
    plant: () => wrap(PartitionReplica, 'canResyncWithout', () => false),
    test: exchangesTest('a replica that lost data is complete after comparison with all current replicas'),
  },
  {
    name: 'ends a resync without a member that may hold the only copy',
    plant() {
      const sparing = during(PartitionReplica, 'canResyncWithout')
      wrapFunction(majorityOf, (original, count) => (sparing() ? count : original(count)))
    },
    test: lossTest('after a lost disk, a move waits until a majority has the acknowledged writes'),
  },
  {
    name: 'ends a resync after one of two peers',
    plant: () =>
      wrap(PartitionReplica, 'canResyncWithout', function () {
        return this.others.some((peer) => this.hasResyncedFrom(peer))
      }),
    test: damageAlone,
  },
  {
    name: 'serves reads from a damaged partition',
    plant() {
      const submitting = during(LocalShards, 'submit')
      stubIf(() => submitting()?.[0].kind === FrameKind.read, LocalShards, 'isResyncing', false)
    },
    test: damageAlone,
  },
  {
    name: 'responds with a dot set from before damage and a tree from after it',
    plant: () =>
      withOptions(ReplicaServer, ({ localShards }) => ({
        localShards: overriding(localShards, {
          compare: (verb, partition, payload, timeoutMs, done) =>
            localShards.compare(verb, partition, payload, timeoutMs, (error, bytes) =>
              done(error, verb === CompareVerb.resync ? bytes?.map(() => 0) : bytes),
            ),
        }),
      })),
    test: damageBeforeTree,
  },
  {
    name: 'joins a dot set despite damage since the comparison',
    plant() {
      const querying = during(PartitionCompare, 'query')
      wrap(ShardPartitions, 'resyncGeneration', (original, partition) => {
        const requested = querying()
        return requested?.[0] === CompareVerb.joinDotSet ? new ByteReader(requested[2]).u32() : original(partition)
      })
    },
    test: damageBeforeJoin,
  },
  {
    name: 'removes damaged blocks while no other replica is alive',
    plant: () => wrapGetter(PartitionReplica, 'maySalvage', () => true),
    test: damageAlone,
  },
  {
    name: 'does not start the resync of a partition that lost data',
    plant() {
      withOptions(ReplicaManager, () => ({ repairFirst: () => {} }))
      withOptions(ReplicaServer, () => ({ repairFirst: () => {} }))
      withOptions(PeerRequestServer, () => ({ repairFirst: () => {} }))
      wrap(ShardPartitions, 'hasWrites', () => false)
    },
    test: lossTest('replacing a dead node completes although the new nodes lose their disks'),
  },
  {
    name: 'keeps a table damaged for partitions of other nodes',
    plant: () => wrapGetter(PartitionReplica, 'maySalvage', (may, replica) => may && replica.isHeld),
    test: damageTest('damage is repaired in tables that also span partitions of other nodes'),
  },
  {
    name: 'resyncs only from whole replicas',
    plant: () =>
      wrap(PartitionReplica, 'recordSource', (original, generation, peer, source) => {
        if (source.isComplete) original(generation, peer, source)
      }),
    test: damageTest('damage of two replicas at once is repaired without a deadlock'),
  },
  {
    name: 'counts a resyncing replica for a move',
    plant: () =>
      wrapFunction(encodePartitionMessage, (original, message) =>
        original(
          message.type === 'summarizeResponse'
            ? { ...message, summaries: message.summaries.map((each) => ({ ...each, isResyncing: false })) }
            : message,
        ),
      ),
    test: lossTest('after a lost disk, a move waits until a majority has the acknowledged writes'),
  },
  {
    name: 'serves reads from an old disk image',
    plant: () => withOptions(ShardStore, () => ({ resyncList: [] })),
    test: lossTest('restoring an old disk image does not bring back deleted values'),
  },
  {
    name: 'trusts a copied directory',
    plant: () => wrap(NodeRecord, 'putActor', (original, actor) => original(actor, [])),
    test: {
      file: 'test/node/member/member-runner.test.ts',
      name: 'A member started from a copied directory serves nothing until it has resynced',
    },
  },
  {
    name: 'forgets a loss in a restart',
    plant: () =>
      withOptions(ReplicaManager, ({ localShards, resyncList }) => ({
        localShards: overriding(localShards, {
          track(partitions, ...rest) {
            for (const partition of partitions) resyncList.delete(partition)
            localShards.track(partitions, ...rest)
          },
        }),
      })),
    test: lossTest('a node with an old disk image stays in resync across restarts'),
  },
  {
    name: 'treats a lost partition as empty',
    plant: () => stubIf(during(ReplicaManager, 'adopt'), ResyncList, 'has', false),
    test: lossTest('a read never returns nothing because a replica lost its disk'),
  },
  {
    name: 'records the damage of a shared table for all shards',
    plant: () => wrapFunction(damageKey, (original, _shard, tableId) => original(0, tableId)),
    test: {
      file: 'test/storage/tables/table-damage.test.ts',
      name: 'Tables: a shard records damage of a shared table only for its own partitions',
    },
  },
  {
    name: 'ignores further damage',
    plant: () => stubIf(during(ShardPartitions, 'onSalvaged'), ShardPartitions, 'startResync', undefined),
    test: damageTest('damage to a write during a resync is not mistaken for a delete'),
  },
  {
    name: 'forgets damage before the resync',
    plant: () => wrap(ResyncList, 'add', () => true),
    test: damageRestarted,
  },
  {
    name: 'skips unknown damage when it rewrites a table',
    plant: () =>
      wrapFunction(compact, (original, input, ...rest) =>
        original({ ...input, skipsDamageIn: [...input.replicated.keys()] }, ...rest),
      ),
    test: damageTest('damage in a partition that is not resyncing is not skipped by a salvage'),
  },
  {
    name: 'confirms partition dot sets before they are logged',
    plant: () => wrap(ShardPartitions, 'areTracked', () => true),
    test: {
      file: 'test/sim/cluster/shard-loss.test.ts',
      name: 'Cluster: a full disk does not leave a partition without its dot set',
    },
  },
  {
    name: 'trusts an old copy of a former sole node',
    plant: () =>
      wrap(PartitionReplica, 'adopt', function (original, assignment, topologySummary) {
        original(assignment, topologySummary)
        if (this.initialDotSet === 'resync' && assignment.old.length === 1) this.initialDotSet = 'all'
      }),
    test: {
      file: 'test/sim/cluster/shard-loss.test.ts',
      name: 'Cluster: a former sole node restored from an old copy resyncs before it serves reads',
    },
  },
]

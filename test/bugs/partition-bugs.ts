/** Deliberate bugs in the lifecycle of a partition replica: moves, drops, loss and damage. */

import { ByteReader } from '../../src/base/bytes.ts'
import { PartitionReplica } from '../../src/cluster/repair/partition-replica.ts'
import { RepairTracker } from '../../src/cluster/repair/repair-tracker.ts'
import { ReplicaManager } from '../../src/cluster/repair/replica-manager.ts'
import { ResyncList } from '../../src/cluster/repair/resync-list.ts'
import { LocalShards } from '../../src/cluster/replica/local-shards.ts'
import { majorityOf } from '../../src/cluster/topology/paxos.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { CompareVerb } from '../../src/engine/shard/command.ts'
import { PartitionCompare } from '../../src/engine/shard/partition-compare.ts'
import { CommitLog } from '../../src/engine/storage/log/commit-log.ts'
import { PartitionDotSets } from '../../src/engine/storage/log/partition-dot-sets.ts'
import { DroppedPartitions } from '../../src/engine/storage/partitions/dropped-partitions.ts'
import { ShardPartitions } from '../../src/engine/storage/partitions/shard-partitions.ts'
import { ShardStore } from '../../src/engine/storage/store.ts'
import { CompactionScheduler } from '../../src/engine/storage/tables/compaction/compaction-scheduler.ts'
import { NodeRecord } from '../../src/node/data-directory/node-record.ts'
import type { Bug } from './bug.ts'
import {
  damageAlone,
  damageBeforeJoin,
  damageFound,
  droppedTest,
  lossTest,
  mergeCommand,
  movedAway,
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
    name: 'keeps its actor when a dropped partition returns',
    plant: () => stubIf(during(ShardPartitions, 'track'), PartitionDotSets, 'nextCounter', 1),
    test: droppedTest('ShardStore.track(): a dropped partition restarts empty with a new actor, once its data is gone'),
  },
  {
    name: 'compacts through damaged blocks',
    plant: () =>
      wrap(CompactionScheduler, 'pick', (original, scene, ...rest) =>
        original({ ...scene, reservedRanges: [] }, ...rest),
      ),
    test: {
      file: 'test/engine/storage/tables/table-damage.test.ts',
      name: 'Tables: a damaged block does not stop flushes, compactions of newer runs, or access to other keys',
    },
  },
  {
    name: 'drops a partition before the new replicas have it',
    plant: () => stubIf(during(ReplicaManager, 'tick'), RepairTracker, 'exchangedIn', Number.POSITIVE_INFINITY),
    test: movedAway,
  },
  {
    name: 'attests unsynced writes',
    plant: () => wrap(ShardStore, 'whenSynced', (_, done) => done(undefined)),
    test: mergeCommand('a replica attests only writes that are on stable storage'),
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
    name: 'ends a resync without a member that may hold the only copy',
    plant() {
      const sparing = during(PartitionReplica, 'canResyncWithout')
      wrapFunction(majorityOf, (original, count) => (sparing() ? count : original(count)))
    },
    test: lossTest('after a lost disk, a move waits until a majority has the acknowledged writes'),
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
    name: 'confirms partition dot sets before they are logged',
    plant: () => wrap(ShardPartitions, 'areTracked', () => true),
    test: {
      file: 'test/sim/cluster/repair/shard-loss.test.ts',
      name: 'Cluster: a full disk does not leave a partition without its dot set',
    },
  },
]

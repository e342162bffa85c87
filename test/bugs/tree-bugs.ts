/** Deliberate bugs in hash trees and the passes that build them. */

import { PartitionPass } from '../../src/storage/partitions/partition-pass.ts'
import { PartitionPasses } from '../../src/storage/partitions/partition-passes.ts'
import { PartitionTrees } from '../../src/storage/partitions/partition-trees.ts'
import { PurgeList } from '../../src/storage/partitions/purge-list.ts'
import { PurgeQueue } from '../../src/storage/partitions/purge-queue.ts'
import { RecordTree } from '../../src/storage/partitions/record-tree.ts'
import { LeafEntry } from '../../src/storage/tables/leaf-entry.ts'
import { hasLeafIndex, LeafIndex } from '../../src/storage/tables/leaf-index.ts'
import { LeafBatch } from '../../src/storage/tables/leaf-reads.ts'
import { hasBlocks } from '../../src/storage/tables/table-reads.ts'
import { HashTree } from '../../src/versions/hash-tree.ts'
import { joinStable } from '../../src/versions/stability.ts'
import type { Bug } from './bug.ts'
import { mergeCommand, purgeListTest, treesTest, whatTheDataGives } from './catchers.ts'
import { during, stubIf, wrap, wrapFunction } from './inject.ts'

const repairReads = (name: string) => ({
  file: 'test/storage/partitions/repair-reads.test.ts',
  name: `Builds and listings: ${name}`,
})

export const bugs: readonly Bug[] = [
  {
    name: 'leaves replaced records in the tree',
    plant: () =>
      wrap(PartitionPass, 'published', (original, hash, address, _gone, hidden) => original(hash, address, 0, hidden)),
    test: {
      file: 'test/shard/merge-command.test.ts',
      name: 'Shard: the hash tree follows each merge, and a restart rebuilds it identically',
    },
  },
  {
    name: 'lets the stable vector go backwards',
    plant: () => wrapFunction(joinStable, (_, _before, latest) => latest),
    test: mergeCommand('the stable vector and the stable expiry time never go backwards'),
  },
  {
    name: 'misses changes behind a running pass',
    plant: () =>
      wrap(PartitionPass, 'published', function (original, hash, ...rest) {
        original(this.isDone ? hash : 0xffff_ffff, ...rest)
      }),
    test: whatTheDataGives,
  },
  {
    name: 'counts changes ahead of a running pass twice',
    plant: () => wrap(PartitionPass, 'published', (original, _hash, ...rest) => original(0, ...rest)),
    test: whatTheDataGives,
  },
  {
    name: 'does not tell a running pass about a flush',
    plant: () => wrap(PartitionPasses, 'flushed', () => {}),
    test: whatTheDataGives,
  },
  {
    name: 'leaves a table record in the tree that a write has replaced',
    plant: () =>
      wrap(PartitionPass, 'published', (original, hash, address, gone, hidden) =>
        original(hash, address, gone, hidden?.isInTable ? undefined : hidden),
      ),
    test: whatTheDataGives,
  },
  {
    name: 'leaves a record in the tree that was flushed during its overwrite',
    plant: () =>
      wrap(PartitionPass, 'published', (original, hash, address, gone, hidden) =>
        original(hash, address, gone, hidden?.isInTable ? hidden : undefined),
      ),
    test: whatTheDataGives,
  },
  {
    name: 'continues a pass in replaced tables',
    plant() {
      const loaded = new WeakSet<LeafBatch>()
      wrap(LeafBatch, 'refresh', function (original) {
        if (!loaded.has(this) && original()) loaded.add(this)
        return loaded.has(this)
      })
    },
    test: repairReads('a flush in the middle of a step loses no key'),
  },
  {
    name: 'removes a stable tombstone from the tree twice',
    plant() {
      const removing = during(RecordTree, 'remove')
      wrap(PurgeList, 'add', (original, ...args) => original(...args) || removing() !== undefined)
    },
    test: whatTheDataGives,
  },
  {
    name: 'keeps replaced records on the purge list',
    plant: () => stubIf(during(RecordTree, 'remove'), PurgeList, 'add', true),
    test: whatTheDataGives,
  },
  {
    name: 'trusts a purge list that overflowed',
    plant: () =>
      wrap(PurgeQueue, 'dropLast', function (original) {
        original()
        this.completeBelow = Number.POSITIVE_INFINITY
      }),
    test: purgeListTest('when full, it keeps the expiring values that leave first, up to a known point'),
  },
  {
    name: 'reads the leaf index with the actors of its table',
    plant: () => wrap(LeafEntry, 'decode', (original, u8, i32, word) => original(u8, i32, word, undefined)),
    test: repairReads('purge conditions name the right actors if table and shard number them differently'),
  },
  {
    name: 'lists keys from a damaged leaf block',
    plant: () => wrap(LeafIndex, 'isIntact', () => true),
    test: repairReads('a damaged leaf block fails them, and leads to a salvage and a resync'),
  },
  {
    name: 'takes a table without a leaf index for one without keys',
    plant: () =>
      wrapFunction(hasBlocks, (original, meta, partition) => original(meta, partition) && hasLeafIndex(meta)),
    test: repairReads('tables get a leaf index when their store joins a cluster, and are not listed before'),
  },
  {
    name: 'keeps the keys of a deleted bucket in a tree',
    plant: () => wrap(PartitionPasses, 'restartRetired', () => {}),
    test: repairReads('deleting a bucket drops only the trees that have its keys'),
  },
  {
    name: 'lets writes become stable while a tree is built',
    plant: () => wrap(PartitionTrees, 'isBuilding', () => false),
    test: repairReads('a build holds attestations back until it ends or is abandoned'),
  },
  {
    name: 'keeps a tree that does not match its data',
    plant: () => wrap(HashTree, 'equals', () => true),
    test: treesTest('the scrub finds, reports and drops a tree that does not match its data'),
  },
]

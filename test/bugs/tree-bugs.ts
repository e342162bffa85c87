/** Deliberate bugs in hash trees and the passes that build them. */

import { PartitionPass } from '../../src/storage/partitions/partition-pass.ts'
import { PartitionPasses } from '../../src/storage/partitions/partition-passes.ts'
import { PurgeList } from '../../src/storage/partitions/purge-list.ts'
import { RecordTree } from '../../src/storage/partitions/record-tree.ts'
import { isLeftOut } from '../../src/storage/purgeable.ts'
import { HashTree } from '../../src/versions/hash-tree.ts'
import { joinStable } from '../../src/versions/stability.ts'
import type { Bug } from './bug.ts'
import { mergeCommand, purgeListTest, treesTest, whatTheDataGives } from './catchers.ts'
import { during, overriding, stubIf, withOptions, wrap, wrapFunction } from './inject.ts'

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
    plant: () => withOptions(PartitionPass, ({ tables }) => ({ tables: tables && overriding(tables, { version: 0 }) })),
    test: whatTheDataGives,
  },
  {
    name: 'removes a stable tombstone from the tree twice',
    plant() {
      const removing = during(RecordTree, 'remove')
      wrapFunction(isLeftOut, (original, ...args) => !removing() && original(...args))
    },
    test: whatTheDataGives,
  },
  {
    name: 'keeps replaced records on the purge list',
    plant: () => stubIf(during(RecordTree, 'remove'), PurgeList, 'add', undefined),
    test: whatTheDataGives,
  },
  {
    name: 'trusts a purge list that overflowed',
    plant: () =>
      wrap(PurgeList, 'purge', (original, ...args) => {
        original(...args)
        return true
      }),
    test: purgeListTest('when full, it keeps the entries that leave first, up to a known time'),
  },
  {
    name: 'keeps a tree that does not match its data',
    plant: () => wrap(HashTree, 'equals', () => true),
    test: treesTest('the check finds, reports and replaces a tree that does not match its data'),
  },
]

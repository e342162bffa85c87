/** Deliberate bugs in hash trees and the passes that build them. */

import { PartitionPass } from '../../src/engine/storage/partitions/partition-pass.ts'
import { PartitionTrees } from '../../src/engine/storage/partitions/partition-trees.ts'
import { LeafIndex } from '../../src/engine/storage/tables/format/leaf-index.ts'
import { joinStable } from '../../src/model/versions/stability.ts'
import type { Bug } from './bug.ts'
import { mergeCommand, whatTheDataGives } from './catchers.ts'
import { wrap, wrapFunction } from './inject.ts'

const repairReads = (name: string) => ({
  file: 'test/engine/storage/partitions/repair-reads.test.ts',
  name: `Builds and listings: ${name}`,
})

export const bugs: readonly Bug[] = [
  {
    name: 'leaves replaced records in the tree',
    plant: () =>
      wrap(PartitionPass, 'published', (original, hash, address, _gone, hidden) => original(hash, address, 0, hidden)),
    test: {
      file: 'test/engine/shard/merge-command.test.ts',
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
    name: 'lists keys from a damaged leaf block',
    plant: () => wrap(LeafIndex, 'isIntact', () => true),
    test: repairReads('a damaged leaf block fails them, and leads to a salvage and a resync'),
  },
  {
    name: 'lets writes become stable while a tree is built',
    plant: () => wrap(PartitionTrees, 'isBuilding', () => false),
    test: repairReads('a build holds attestations back until it ends or is abandoned'),
  },
]

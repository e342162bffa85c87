/** Deliberate bugs in tables, flushes, compactions and disk space. */

import { SunwiseError } from '../../src/base/errors.ts'
import { HashIndex } from '../../src/engine/storage/memory/hash-index.ts'
import { SharedCache } from '../../src/engine/storage/memory/shared-cache.ts'
import { DiskReserve } from '../../src/engine/storage/space/disk-reserve.ts'
import { Flusher } from '../../src/engine/storage/space/flusher.ts'
import { ShardStore } from '../../src/engine/storage/store.ts'
import { compact } from '../../src/engine/storage/tables/compaction/compaction.ts'
import { flush } from '../../src/engine/storage/tables/flush.ts'
import { addToFilter } from '../../src/engine/storage/tables/format/bloom-filter.ts'
import { isBlock } from '../../src/engine/storage/tables/format/sstable.ts'
import { TableWriter } from '../../src/engine/storage/tables/format/sstable-writer.ts'
import { MergingIterator } from '../../src/engine/storage/tables/reads/merging-iterator.ts'
import { TableFiles } from '../../src/engine/storage/tables/table-files.ts'
import { Tables } from '../../src/engine/storage/tables/tables.ts'
import type { Bug } from './bug.ts'
import { beyondMemory, fullDisk, pinnedShards, tableFaults } from './catchers.ts'
import { overriding, withOptions, wrap, wrapFunction } from './inject.ts'

const flushedSegments = {
  file: 'test/engine/storage/tables/flush-order.test.ts',
  name: 'Store: flushed segments leave the log and the index, but only after their table is committed',
}

export const bugs: readonly Bug[] = [
  {
    name: 'never releases the disk reserve',
    plant: () =>
      withOptions(DiskReserve, ({ disk }) => ({
        disk: overriding(disk, { remove: (_, done) => disk.remove('nothing', done) }),
      })),
    test: {
      file: 'test/engine/storage/space/disk-reserve.test.ts',
      name: 'DiskReserve.onDiskFull() releases the reserve at once and restores it when space is free',
    },
  },
  {
    name: 'drops keys from tables before their deletes are synced',
    plant: () => wrap(ShardStore, 'whenSynced', (_, done) => done(undefined)),
    test: fullDisk('A compaction that drops keys deleted in memory commits only once those deletes are synced'),
  },
  {
    name: 'keeps the oldest record of a key in a compaction',
    plant: () => withOptions(MergingIterator, ({ inputs }) => ({ inputs: inputs.toReversed() })),
    test: {
      file: 'test/engine/storage/tables/reads/merging-iterator.test.ts',
      name: 'MergingIterator: gives the same result as a model with maps',
    },
  },
  {
    name: 'drops tombstones above older runs',
    plant: () =>
      wrapFunction(compact, (original, input, ...rest) => original({ ...input, dropsTombstones: true }, ...rest)),
    test: {
      file: 'test/engine/storage/space/pacing.test.ts',
      name: 'A compaction keeps a tombstone while an older run has the value',
    },
  },
  {
    name: 'commits a flush before overwrites are synced',
    plant: () => withOptions(Flusher, ({ log }) => ({ log: overriding(log, { hasUnsynced: false }) })),
    test: {
      file: 'test/engine/storage/tables/flush-order.test.ts',
      name: 'Store: a flush is committed only after the writes that replaced its records are synced',
    },
  },
  {
    name: 'commits an unsynced table',
    plant: () => withOptions(TableWriter, ({ file }) => ({ file: overriding(file, { syncNow: () => {} }) })),
    test: beyondMemory,
  },
  {
    name: 'commits a table without syncing its directory',
    plant: () =>
      wrapFunction(flush, (original, input, world, tools) =>
        original(input, overriding(world, { disk: overriding(world.disk, { syncDirectoryNow: () => {} }) }), tools),
      ),
    test: beyondMemory,
  },
  {
    name: 'keeps index entries of flushed segments',
    plant: () =>
      wrap(HashIndex, 'removeSegments', (original, partition, position, isGone) =>
        original(partition, position, new Uint8Array(isGone.length)),
      ),
    test: flushedSegments,
  },
  {
    name: 'closes tables that other threads still read',
    patch: {
      file: 'src/engine/storage/tables/reads/table-view.ts',
      find: '#oldestPin(): number {',
      replace: '$& return 0;',
    },
    test: {
      file: 'test/engine/storage/tables/reads/table-view.test.ts',
      name: 'TableFinder on other threads finds every key while tables are replaced',
    },
  },
  {
    name: 'trusts a cache frame that was displaced during the read',
    plant: () => wrap(SharedCache, 'isUnchanged', () => true),
    test: {
      file: 'test/engine/storage/memory/shared-cache.test.ts',
      name: 'SharedCache never returns torn or wrong pieces to concurrent threads',
    },
  },
  {
    name: 'retires a segment before its table is committed',
    patch: {
      file: 'src/engine/storage/space/flusher.ts',
      find: 'this.#tables.commitFlush(',
      replace: 'log.retireOldest(() => {}); $&',
    },
    test: flushedSegments,
  },
  {
    name: 'removes the files of a commit that may have succeeded',
    plant: () =>
      withOptions(Tables, ({ commit }) => ({
        commit: (edits, unnamed, done) =>
          commit(edits, unnamed, (error, orphans) =>
            done(error && new SunwiseError('OVERLOADED', error.message), orphans),
          ),
      })),
    test: tableFaults('EIO of any commit of the catalog loses nothing'),
  },
  {
    name: 'expires values early in a compaction',
    plant: () =>
      wrapFunction(compact, (original, input, ...rest) =>
        original({ ...input, nowMs: input.nowMs + 50_000, graceMs: 0 }, ...rest),
      ),
    test: beyondMemory,
  },
  {
    name: 'leaves some keys out of Bloom filters',
    plant() {
      let keys = 0
      wrapFunction(addToFilter, (original, ...args) => {
        if (++keys % 64 !== 0) original(...args)
      })
    },
    test: beyondMemory,
  },
  {
    name: 'ignores the checksum of a block',
    plant: () =>
      wrapFunction(isBlock, (original, u8, i32, start, bytes, tableIdLow, block) =>
        original(u8, i32, start, bytes, tableIdLow, block, () => i32[start >>> 2]! >>> 0),
      ),
    test: {
      file: 'test/engine/storage/tables/format/sstable.test.ts',
      name: 'SSTable: every flipped bit in a small table is detected',
    },
  },
  {
    name: 'removes tables during a checkpoint',
    plant: () => wrap(TableFiles, 'pin', () => {}),
    test: pinnedShards,
  },
]

/** Deliberate bugs in tables, flushes, compactions and disk space. */

import { SunwiseError } from '../../src/base/errors.ts'
import { Limits } from '../../src/config.ts'
import { HashIndex } from '../../src/storage/memory/hash-index.ts'
import { SharedCache } from '../../src/storage/memory/shared-cache.ts'
import { DiskReserve } from '../../src/storage/space/disk-reserve.ts'
import { Flusher } from '../../src/storage/space/flusher.ts'
import { Recycler } from '../../src/storage/space/recycler.ts'
import { ShardStore } from '../../src/storage/store.ts'
import { addToFilter } from '../../src/storage/tables/bloom-filter.ts'
import { compact } from '../../src/storage/tables/compaction.ts'
import { pickCompaction } from '../../src/storage/tables/compaction-policy.ts'
import { CompactionScheduler } from '../../src/storage/tables/compaction-scheduler.ts'
import { flush } from '../../src/storage/tables/flush.ts'
import { MergingIterator } from '../../src/storage/tables/merging-iterator.ts'
import { isBlock } from '../../src/storage/tables/sstable.ts'
import { TableWriter } from '../../src/storage/tables/sstable-writer.ts'
import { flushedEdit, strayFiles } from '../../src/storage/tables/table-catalog.ts'
import { Tables } from '../../src/storage/tables/tables.ts'
import type { Bug } from './bug.ts'
import { beyondMemory, fullDisk, pinnedShards, tableFaults } from './catchers.ts'
import { during, overriding, stubIf, withOptions, wrap, wrapFunction } from './inject.ts'

const finderTest = (name: string) => ({
  file: 'test/storage/tables/table-finder.test.ts',
  name: `TableFinder: ${name}`,
})

const flushedSegments = {
  file: 'test/storage/tables/flush-order.test.ts',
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
      file: 'test/storage/space/disk-reserve.test.ts',
      name: 'DiskReserve.onDiskFull() releases the reserve at once and restores it when space is free',
    },
  },
  {
    name: 'rewrites a table of tombstones forever',
    plant: () =>
      wrap(CompactionScheduler, 'purgeTimesAfter', (_, _compaction, outputs) => outputs.map((each) => each.purgeTimes)),
    test: {
      file: 'test/storage/tables/compaction-scheduler.test.ts',
      name: 'CompactionScheduler: rewrites tombstones that never become stable ever more rarely',
    },
  },
  {
    name: 'ignores deletes in memory when the disk is full',
    plant() {
      wrapFunction(compact, (original, input, ...rest) => original({ ...input, deletions: undefined }, ...rest))
      wrapFunction(pickCompaction, (original, rows, stats, state, ...rest) =>
        original(rows, stats, { ...state, hiddenRecords: undefined }, ...rest),
      )
    },
    test: fullDisk('Deletes free space on a full disk even if all tombstones fit into memory'),
  },
  {
    name: 'drops keys from tables before their deletes are synced',
    plant: () => wrap(ShardStore, 'whenSynced', (_, done) => done(undefined)),
    test: fullDisk('A compaction that drops keys deleted in memory commits only once those deletes are synced'),
  },
  {
    name: 'drops overwritten keys from tables',
    patch: {
      file: 'src/storage/memory/memtable-reader.ts',
      find: 'const isTombstone =',
      replace: 'return slab >= 0; $&',
    },
    test: {
      file: 'test/storage/tables/memory-deletions.test.ts',
      name: 'compact() drops exactly the keys that are deleted in memory',
    },
  },
  {
    name: 'keeps rewriting expired data that other replicas still need',
    plant: () =>
      wrapFunction(pickCompaction, (original, rows, stats, state, ...rest) =>
        original(rows, stats, { ...state, horizonMsOf: () => Number.POSITIVE_INFINITY }, ...rest),
      ),
    test: {
      file: 'test/sim/cluster/expired-tables.test.ts',
      name: 'Cluster: while a replica is down, tables with expired data are not rewritten repeatedly',
    },
  },
  {
    name: 'compacts records from outside the runs of a table',
    plant: () =>
      wrapFunction(compact, (original, input, ...rest) =>
        original(
          { ...input, runs: input.runs.map((run) => ({ ...run, firstPartition: 0, endPartition: Limits.partitions })) },
          ...rest,
        ),
      ),
    test: beyondMemory,
  },
  {
    name: 'keeps the oldest record of a key in a compaction',
    plant: () => withOptions(MergingIterator, ({ inputs }) => ({ inputs: inputs.toReversed() })),
    test: {
      file: 'test/storage/tables/merging-iterator.test.ts',
      name: 'MergingIterator: gives the same result as a model with maps',
    },
  },
  {
    name: 'drops tombstones above older runs',
    plant: () =>
      wrapFunction(compact, (original, input, ...rest) => original({ ...input, dropsTombstones: true }, ...rest)),
    test: beyondMemory,
  },
  {
    name: 'drops tombstones in a flush',
    plant: () =>
      wrapFunction(flush, (original, input, ...rest) => original({ ...input, dropsTombstones: true }, ...rest)),
    test: beyondMemory,
  },
  {
    name: 'recycles tombstones of keys that are in tables',
    plant: () => stubIf(during(Recycler, 'tick'), ShardStore, 'mayBeInTables', false),
    test: beyondMemory,
  },
  {
    name: 'commits a flush before overwrites are synced',
    plant: () => withOptions(Flusher, ({ log }) => ({ log: overriding(log, { hasUnsynced: false }) })),
    test: {
      file: 'test/storage/tables/flush-order.test.ts',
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
    patch: { file: 'src/storage/tables/table-view.ts', find: '#oldestPin(): number {', replace: '$& return 0;' },
    test: {
      file: 'test/storage/tables/table-view.test.ts',
      name: 'TableFinder on other threads finds every key while tables are replaced',
    },
  },
  {
    name: 'truncates a cached record',
    patch: {
      file: 'src/storage/tables/table-finder.ts',
      find: 'from: number, bytes: number): boolean {',
      replace: '$& bytes = Math.min(bytes, this.#buffer.length);',
    },
    test: {
      file: 'test/storage/tables/table-view.test.ts',
      name: 'TableFinder: a new finder reads intact records from caches that another finder filled',
    },
  },
  {
    name: 'returns the cached record of another key with the same hash',
    patch: {
      file: 'src/storage/tables/table-finder.ts',
      find: 'compareRecordKey(cache.u8, i32, start, bucketId, key, keyStart, keyBytes) !== 0',
      replace: 'false',
    },
    test: finderTest('keys with the same hash do not get the cached record of each other'),
  },
  {
    name: 'returns the cached record of another table',
    patch: {
      file: 'src/storage/tables/table-finder.ts',
      find: 'this.#findAlone(this.#blocks, opening,',
      replace: 'this.#findAlone(this.#blocks, 1,',
    },
    test: finderTest('cached records equal a model while tables are added and replaced'),
  },
  {
    name: 'does not translate the actors of a record from the block cache',
    patch: { file: 'src/storage/tables/table-finder.ts', find: 'found = true', replace: 'return Seek.found' },
    test: finderTest('cached records equal a model while tables are added and replaced'),
  },
  {
    name: 'caches the whole block of a record of 1 KB',
    patch: { file: 'src/storage/tables/table-finder.ts', find: 'else if (this.at >= 0', replace: 'else if (false' },
    test: finderTest('a cached record of 1 KB takes one frame, also from a compressed table'),
  },
  {
    name: 'trusts a cache frame that was displaced during the read',
    plant: () => wrap(SharedCache, 'isUnchanged', () => true),
    test: {
      file: 'test/storage/memory/shared-cache.test.ts',
      name: 'SharedCache never returns torn or wrong pieces to concurrent threads',
    },
  },
  {
    name: 'retires a segment before its table is committed',
    patch: {
      file: 'src/storage/space/flusher.ts',
      find: 'this.#tables.commitFlush(',
      replace: 'log.retireOldest(() => {}); $&',
    },
    test: flushedSegments,
  },
  {
    name: 'uses tables before they are committed',
    patch: {
      file: 'src/storage/tables/tables.ts',
      find: 'this.#options.commit(edits, unnamed',
      replace: 'this.#rows = after; this.#publish(); $&',
    },
    test: tableFaults('ENOSPC of any commit of the catalog loses nothing'),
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
    name: 'leaves the files of interrupted flushes and compactions',
    plant: () => wrapFunction(strayFiles, () => []),
    test: tableFaults('the end of the process at any call of the disk loses nothing'),
  },
  {
    name: 'leaves the oldest run out of a compaction',
    plant: () =>
      wrapFunction(compact, (original, input, ...rest) =>
        original({ ...input, runs: input.runs.slice(0, Math.max(1, input.runs.length - 1)) }, ...rest),
      ),
    test: beyondMemory,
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
    name: 'records one segment too many as flushed',
    plant: () => wrapFunction(flushedEdit, (original, shard, through) => original(shard, through + 1)),
    test: tableFaults('the end of the process at any commit of the catalog loses nothing'),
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
      file: 'test/storage/tables/sstable.test.ts',
      name: 'SSTable: every flipped bit in a small table is detected',
    },
  },
  {
    name: 'compacts the inputs of a running compaction',
    patch: {
      file: 'src/storage/tables/compaction-scheduler.ts',
      find: 'claimed = [...this.#inFlight,',
      replace: 'claimed = [',
    },
    test: beyondMemory,
  },
  {
    name: 'removes tables during a checkpoint',
    plant: () => wrap(Tables, 'pin', () => {}),
    test: pinnedShards,
  },
  {
    name: 'keeps retrying a compaction that is too large for a table',
    plant: () =>
      wrap(CompactionScheduler, 'failed', (original, compaction, error, nowMs) =>
        original(
          compaction,
          error.code === 'TABLE_TOO_LARGE' ? new SunwiseError('INTERNAL', error.message) : error,
          nowMs,
        ),
      ),
    test: {
      file: 'test/storage/tables/table-limit.test.ts',
      name: 'Tables: a compaction over the table size limit is reported once and retried a day later',
    },
  },
  {
    name: 'checks only the first frame of a large cached piece',
    plant() {
      const copying = during(SharedCache, 'copyLarge')
      wrap(
        SharedCache,
        'find',
        (original, namespace, piece) => original(namespace, piece) || piece !== (copying()?.[1] ?? piece),
      )
    },
    test: {
      file: 'test/storage/memory/shared-cache.test.ts',
      name: 'SharedCache stores pieces larger than a frame completely or not at all',
    },
  },
]

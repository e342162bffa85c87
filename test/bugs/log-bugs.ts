/** Deliberate bugs in the commit log, its recovery, and the retirement of segments. */

import { SunwiseError } from '../../src/base/errors.ts'
import { CommitLog } from '../../src/engine/storage/log/commit-log.ts'
import { isGroup } from '../../src/engine/storage/log/log-group.ts'
import { recoverLog } from '../../src/engine/storage/log/log-recovery.ts'
import { LoggedTimes } from '../../src/engine/storage/log/logged-times.ts'
import { PartitionDotSets } from '../../src/engine/storage/log/partition-dot-sets.ts'
import { SyncedEnds } from '../../src/engine/storage/log/synced-ends.ts'
import { Recycler } from '../../src/engine/storage/space/recycler.ts'
import { ShardStore } from '../../src/engine/storage/store.ts'
import type { Disk, DiskFile, Done } from '../../src/env.ts'
import type { Bug } from './bug.ts'
import { anyDurability, diskFull, ioError, pinnedShards, retirement, synced, syncedLater } from './catchers.ts'
import { overriding, withArguments, withOptions, wrap, wrapFunction } from './inject.ts'

/** Returns a disk whose files are synced by `sync`. */
function syncingBy(disk: Disk, sync: (file: DiskFile, done: Done) => void): Disk {
  const changed = (file: DiskFile) => overriding(file, { sync: (done) => sync(file, done) })
  return overriding(disk, {
    openNow: (...args) => changed(disk.openNow(...args)),
    create: (path, bytes, done) => disk.create(path, bytes, (error, file) => done(error, file && changed(file))),
  })
}

const syncedEnds = {
  file: 'test/engine/storage/log/synced-ends.test.ts',
  name: 'Synced ends: after a crash at any disk call, damage is reported and a torn write is not',
}

export const bugs: readonly Bug[] = [
  {
    name: 'acknowledges before the log write',
    patch: {
      file: 'src/engine/storage/store.ts',
      find: 'try { log.write()',
      replace: 'try { this.#publish(this.staged.end); log.write()',
    },
    test: diskFull,
  },
  {
    name: 'acknowledges a synced write before its sync',
    plant: () =>
      wrap(ShardStore, 'stage', (original, address, hash, _sync, old) => original(address, hash, false, old)),
    test: synced,
  },
  {
    name: 'publishes writes that came after a sync began',
    patch: {
      file: 'src/engine/storage/store.ts',
      find: 'this.recycler.retireIfDurable(through)',
      replace: 'this.#publish(this.#written); $&',
    },
    test: syncedLater,
  },
  {
    name: 'gives two writes the same dot',
    plant: () => wrap(PartitionDotSets, 'useCounter', () => {}),
    test: synced,
  },
  {
    name: 'ignores the checksum of a group',
    plant: () =>
      wrapFunction(isGroup, (original, u8, i32, start, end, seal) =>
        original(u8, i32, start, end, { ...seal, crc32: () => i32[(start >>> 2) + 1]! ^ seal.low }),
      ),
    test: {
      file: 'test/engine/storage/log/log-group.test.ts',
      name: 'LogGroup: any flipped bit in a group is detected',
    },
  },
  {
    name: 'accepts groups that were sealed without the secret of the log',
    plant: () =>
      wrapFunction(isGroup, (original, u8, i32, start, end, seal) =>
        [seal.low, 0].some((low) => original(u8, i32, start, end, { ...seal, low, high: i32[(start >>> 2) + 7]! })),
      ),
    test: {
      file: 'test/engine/storage/log/log-recovery.test.ts',
      name: 'Log recovery: values in which a client stored groups are only values',
    },
  },
  {
    name: 'mistakes damage for a torn tail',
    patch: {
      file: 'src/engine/storage/log/log-recovery.ts',
      find: 'if (!isBefore(position, this.#synced)) {',
      replace: 'return position.bytes; $&',
    },
    test: {
      file: 'test/engine/storage/log/log-recovery.test.ts',
      name: 'Log recovery: salvage skips only the damaged group if it was synced, and reports it',
    },
  },
  {
    name: 'ignores an error of fsync',
    plant: () =>
      withOptions(CommitLog, ({ disk }) => ({
        disk: syncingBy(disk, (file, done) => file.sync(() => done(undefined))),
      })),
    test: ioError,
  },
  {
    name: 'reports a write whose sync failed as not applied',
    plant: () =>
      withArguments(ShardStore, (options, events) => [
        options,
        overriding(events, {
          failed: (from, { code, message }) =>
            events.failed(from, new SunwiseError(code, message, { outcome: 'none' })),
        }),
      ]),
    test: ioError,
  },
  {
    name: 'retires a segment before the copies of its records are synced',
    plant: () => wrap(Recycler, 'retireIfDurable', (original) => original(Number.POSITIVE_INFINITY)),
    test: retirement('with a record that is still live'),
  },
  {
    name: 'retires the last segment that holds the dot counters',
    plant: () => wrap(ShardStore, 'hasSuccessor', () => true),
    test: {
      file: 'test/engine/storage/log/log-succession.test.ts',
      name: 'Store: flushing the whole log after a start keeps dot counters through a power cut',
    },
  },
  {
    name: 'forgets where a clean stop ended the log',
    plant: () =>
      wrapFunction(recoverLog, (original, options, ...rest) => original({ ...options, syncedEnd: undefined }, ...rest)),
    test: {
      file: 'test/node/clean-stop.test.ts',
      name: 'A log whose newest segment is gone is refused after a clean stop; salvage keeps the rest',
    },
  },
  {
    name: 'records the synced end of the log only at a start',
    plant: () => wrap(SyncedEnds, 'tick', () => {}),
    test: syncedEnds,
  },
  {
    name: 'records an end of the log before its sync',
    patch: {
      file: 'src/engine/storage/store.ts',
      find: 'this.partitions.onWritten()',
      replace: '$&; this.#syncedEnd.store(this.log.writtenEnd)',
    },
    test: syncedEnds,
  },
  {
    name: 'starts without syncing the recovered log',
    plant: () =>
      wrapFunction(recoverLog, (original, options, ...rest) =>
        original({ ...options, disk: syncingBy(options.disk, (_, done) => done(undefined)) }, ...rest),
      ),
    test: anyDurability,
  },
  {
    name: 'takes a lost segment for a retired one',
    patch: {
      file: 'src/engine/storage/log/log-recovery.ts',
      find: 'loaded.sequence >= oldestSequence && loaded.sequence < sequence',
      replace: 'false',
    },
    test: {
      file: 'test/engine/storage/log/log-recovery.test.ts',
      name: 'Log recovery: a power cut with several unsynced segments in new files leaves a prefix',
    },
  },
  {
    name: 'opens a second segment before the first is synced',
    patch: { file: 'src/engine/storage/log/commit-log.ts', find: '#syncFirstSegment(): void {', replace: '$& return;' },
    test: {
      file: 'test/engine/storage/log/log-power-cuts.test.ts',
      name: 'Log recovery: repeated power cuts leave a prefix with every synced write',
    },
  },
  {
    name: 'reuses segments during a checkpoint',
    plant: () => wrap(CommitLog, 'pin', () => {}),
    test: pinnedShards,
  },
  {
    name: 'forgets the horizon in a restart',
    plant: () => wrap(LoggedTimes, 'replay', (original, times) => original({ ...times, horizonMs: 0 })),
    test: {
      file: 'test/engine/shard/replicated-writes.test.ts',
      name: 'Shard: the horizon stays closed after a restart with the clock set back',
    },
  },
]

/** Deliberate bugs in the commit log, its recovery, and the retirement of segments. */

import { SunwiseError } from '../../src/base/errors.ts'
import type { Disk, DiskFile, Done } from '../../src/env.ts'
import { CommitLog } from '../../src/storage/log/commit-log.ts'
import { endsInMarker, isGroup, retiredSynced } from '../../src/storage/log/log-group.ts'
import { recoverLog } from '../../src/storage/log/log-recovery.ts'
import { LoggedTimes } from '../../src/storage/log/logged-times.ts'
import { PartitionDotSets } from '../../src/storage/log/partition-dot-sets.ts'
import { Recycler } from '../../src/storage/space/recycler.ts'
import { ShardStore } from '../../src/storage/store.ts'
import type { Bug } from './bug.ts'
import {
  anyDurability,
  coldKeys,
  diskFull,
  ioError,
  pinnedShards,
  retirement,
  synced,
  syncedLater,
} from './catchers.ts'
import { overriding, withArguments, withOptions, wrap, wrapFunction, wrapGetter } from './inject.ts'

/** Returns a disk whose files are synced by `sync`. */
function syncingBy(disk: Disk, sync: (file: DiskFile, done: Done) => void): Disk {
  const changed = (file: DiskFile) => overriding(file, { sync: (done) => sync(file, done) })
  return overriding(disk, {
    openNow: (...args) => changed(disk.openNow(...args)),
    create: (path, bytes, done) => disk.create(path, bytes, (error, file) => done(error, file && changed(file))),
  })
}

export const bugs: readonly Bug[] = [
  {
    name: 'acknowledges before the log write',
    patch: {
      file: 'src/storage/store.ts',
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
      file: 'src/storage/store.ts',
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
    name: 'counts dots from 0 after a start',
    patch: {
      file: 'src/storage/log/partition-dot-sets.ts',
      find: 'const counter = counters.get(actor)',
      replace: 'const counter = 0',
    },
    test: synced,
  },
  {
    name: 'ignores the checksum of a group',
    plant: () =>
      wrapFunction(isGroup, (original, u8, i32, start, end, seal) =>
        original(u8, i32, start, end, { ...seal, crc32: () => i32[(start >>> 2) + 1]! ^ seal.low }),
      ),
    test: { file: 'test/storage/log/log-group.test.ts', name: 'LogGroup: any flipped bit in a group is detected' },
  },
  {
    name: 'accepts groups that were sealed without the secret of the log',
    plant: () =>
      wrapFunction(isGroup, (original, u8, i32, start, end, seal) =>
        [seal.low, 0].some((low) => original(u8, i32, start, end, { ...seal, low, high: i32[(start >>> 2) + 7]! })),
      ),
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: values in which a client stored groups are only values',
    },
  },
  {
    name: 'flushes a segment that is being retired',
    plant: () => wrapGetter(CommitLog, 'full', (full, log) => (log.retiring ? [log.oldest!, ...full] : full)),
    test: {
      file: 'test/storage/tables/flush-order.test.ts',
      name: 'Store: a flush that starts during a retirement leaves the retiring segment alone',
    },
  },
  {
    name: 'reads past a torn group',
    patch: {
      file: 'src/storage/log/log-recovery.ts',
      find: 'if (!isBefore(position, this.#synced)) {',
      replace:
        '{ const next = this.#nextGroup(loaded, position.bytes + 4, loaded.sequence); ' +
        'if (next >= 0) return this.#walkFrom(loaded, next, limit) } $&',
    },
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: damaged sectors are reported or end the log, and never create records',
    },
  },
  {
    name: 'mistakes damage for a torn tail',
    patch: {
      file: 'src/storage/log/log-recovery.ts',
      find: 'if (!isBefore(position, this.#synced)) {',
      replace: 'return position.bytes; $&',
    },
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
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
    name: 'retries a failed fsync on a new descriptor',
    plant: () =>
      withOptions(CommitLog, ({ disk }) => ({
        disk: syncingBy(disk, (file, done) =>
          file.sync((error) => {
            if (error === undefined) return done(undefined)
            const again = disk.openNow(file.path)
            again.sync((failure) => {
              again.close()
              done(failure)
            })
          }),
        ),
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
    name: 'retires a segment before overwrites are synced',
    patch: {
      file: 'src/storage/space/recycler.ts',
      find: 'synced >= this.#retireAfter',
      replace: 'this.#store.staged.published >= this.#retireAfter',
    },
    test: retirement('all of whose records were overwritten'),
  },
  {
    name: 'mistakes a marker under a torn first group for damage',
    plant: () => wrapFunction(endsInMarker, () => false),
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'Store: a log opens after a power cut tears the first groups in a reused segment file',
    },
  },
  {
    name: 'mistakes damaged copies of retired records for a torn tail',
    plant: () => wrapFunction(retiredSynced, () => ({ sequence: 0, bytes: 0 })),
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'Store: detects lost copies of live records by the marker of their retired segment',
    },
  },
  {
    name: 'waits for copies that have no space',
    patch: {
      file: 'src/storage/space/flusher.ts',
      find: 'if (!this.#store.index.hasCapacity() ||',
      replace: 'if (log.segmentsUsed >= allowed) return false; $&',
    },
    test: {
      file: 'test/storage/log/log-succession.test.ts',
      name: 'Store: accepts writes after a restart with less memory and a mostly dead log',
    },
  },
  {
    name: 'retires the last segment that holds the dot counters',
    plant: () => wrap(ShardStore, 'hasSuccessor', () => true),
    test: {
      file: 'test/storage/log/log-succession.test.ts',
      name: 'Store: flushing the whole log after a start keeps dot counters through a power cut',
    },
  },
  {
    name: 'overwrites the last retirement marker too early',
    patch: {
      file: 'src/storage/log/commit-log.ts',
      find: '#takeFree(): number {',
      replace: '$& this.#retired = undefined;',
    },
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'CommitLog: the last retirement marker stays until newer data is synced',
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
    name: 'retires segments out of order',
    patch: {
      file: 'src/storage/log/commit-log.ts',
      find: 'this.#live.shift()',
      replace: '$&; if (this.#live.length > 2) this.#live.unshift(...this.#live.splice(1, 1))',
    },
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'Store: segments are retired oldest first, so a restart loses no value and revives none',
    },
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
    name: 'deadlocks a flush with recycling',
    patch: {
      file: 'src/storage/store.ts',
      find: 'this.recycler.tick(paced',
      replace: 'if (this.#flusher.isDue) return; $&',
    },
    test: coldKeys,
  },
  {
    name: 'refuses a fully retired log',
    patch: {
      file: 'src/storage/log/log-recovery.ts',
      find: '#isRetired(sequence: number): boolean {',
      replace: '$& if (sequence === this.#synced.sequence) return false;',
    },
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'Store: the segment of the last clean stop may be retired, but not missing',
    },
  },
  {
    name: 'takes a lost segment for a retired one',
    patch: {
      file: 'src/storage/log/log-recovery.ts',
      find: 'loaded.sequence >= oldestSequence && loaded.sequence < sequence',
      replace: 'false',
    },
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: a power cut with several unsynced segments in new files leaves a prefix',
    },
  },
  {
    name: 'reuses the sequence of a torn segment',
    patch: { file: 'src/storage/log/log-recovery.ts', find: 'let highest = proved', replace: '$&; return highest' },
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: the sequence of a torn segment is not used again',
    },
  },
  {
    name: 'lets a later write complete a torn segment',
    patch: { file: 'src/storage/log/log-recovery.ts', find: 'else if (loaded.isTorn) {', replace: '$& return false;' },
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: a torn first group stays dropped if a later write supplies its missing bytes',
    },
  },
  {
    name: 'opens a second segment before the first is synced',
    patch: { file: 'src/storage/log/commit-log.ts', find: '#syncFirstSegment(): void {', replace: '$& return;' },
    test: {
      file: 'test/storage/log/log-power-cuts.test.ts',
      name: 'Log recovery: repeated power cuts leave a prefix with every synced write',
    },
  },
  {
    name: 'misses that a torn segment reused a file',
    patch: {
      file: 'src/storage/log/log-recovery.ts',
      find: '#isTaken(loaded: LoadedFile): boolean {',
      replace: '$& return false;',
    },
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: a torn first group is ignored if all older segments were retired',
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
      file: 'test/shard/replicated-writes.test.ts',
      name: 'Shard: the horizon stays closed after a restart with the clock set back',
    },
  },
]

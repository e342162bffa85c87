/**
 * Fills the memtable of a store from its commit log, at the start. log/log-recovery.ts loads the
 * log into the arena and visits its records. This file decides which of them the index points to.
 */
import type { SunwiseError } from '../../base/errors.ts'
import { type HashSeed, KeyHash } from '../../base/hashing/key-hash.ts'
import { hintBucketId } from '../../config.ts'
import type { Disk } from '../../env.ts'
import { isControl } from './log/log-control.ts'
import type { LogPosition, LogSeal } from './log/log-group.ts'
import { type Recovered, type RecoveryOptions, recoverLog } from './log/log-recovery.ts'
import { type LoggedStore, replayControl } from './log-metadata.ts'
import { bucketIdAt, keyEndAt, keyStartAt, slotAt } from './record.ts'

/** The part of the store that the replay uses. */
export type ReplayedStore = LoggedStore & {
  readonly options: {
    readonly disk: Disk
    readonly hashSeed: HashSeed
    readonly syncedEnd?: LogPosition | undefined
    readonly partitionOfSlot: (slot: number) => number
    readonly isRetiredBucket: (bucketId: number) => boolean
  }
  readonly seal: LogSeal
  readonly tables: { readonly flushedThrough: number }
  indexRecord(partition: number, hash: number, address: number, u8: Uint8Array, i32: Int32Array, at: number): number
}

/**
 * Reads the log and builds the index. Calls `progress` now and then, with the number of records so
 * far.
 */
export function replayLog(store: ReplayedStore, progress: (records: number) => void, done: Recovered): void {
  const { arena, seal, options } = store
  const { disk, directory, syncedEnd } = options
  const hash = new KeyHash(options.hashSeed)
  let records = 0
  let damage: SunwiseError | undefined
  const replay = (
    address: number,
    u8: Uint8Array,
    i32: Int32Array,
    at: number,
    sequence: number,
  ): SunwiseError | undefined => {
    if (isControl(u8, at)) return replayControl(store, u8, i32, at)
    const partition = options.partitionOfSlot(slotAt(u8, at))
    const bucketId = bucketIdAt(i32, at)
    store.partitions.dotSets.onReplayed(partition, u8, i32, at)
    if (isObsolete(store, sequence, partition, bucketId)) return undefined
    hash.update(bucketId, u8, keyStartAt(at), keyEndAt(u8, at))
    store.indexRecord(partition, hash.low, address, u8, i32, at)
    return undefined
  }
  const visit: RecoveryOptions['visit'] = (address, u8, i32, at, sequence) => {
    damage ??= replay(address, u8, i32, at, sequence)
    if ((++records & 0xffff) === 0) progress(records)
  }
  const alive = (): void => progress(records)
  // Salvage makes a new log before the shard starts (log/log-resharder.ts).
  recoverLog(
    { disk, directory, arena, seal, salvage: false, syncedEnd, readOnly: false, alive, visit },
    (error, log) => {
      const failure = error ?? damage
      done(failure, failure === undefined ? log : undefined)
    },
  )
}

type ObsoleteData = {
  readonly options: Pick<ReplayedStore['options'], 'isRetiredBucket'>
  readonly tables: ReplayedStore['tables']
  readonly partitions: { readonly dropped: { has(partition: number): boolean } }
}

/** Whether a record from the log's segment `sequence` must stay out of the index. */
export function isObsolete(store: ObsoleteData, sequence: number, partition: number, bucketId: number): boolean {
  // A table has this record or a newer one. In memory it would hide records that were written to
  // tables later.
  if (sequence <= store.tables.flushedThrough) return true
  // All versions of a key are in one bucket, so skipping the record reveals nothing older.
  if (store.options.isRetiredBucket(bucketId)) return true
  // The recycler copied this record before the partition was dropped, and the copy reached stable
  // storage. A drop keeps the hints, which belong to other nodes.
  return store.partitions.dropped.has(partition) && bucketId !== hintBucketId
}

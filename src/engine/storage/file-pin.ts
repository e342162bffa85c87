/**
 * Pins the files that a checkpoint copies from one shard. They hold the state that a crash at one
 * moment would leave. While a shard is pinned, no segment of its log is retired and no table file
 * is removed. Everything named here therefore stays as it is.
 */

import { SunwiseError } from '../../base/errors.ts'
import type { Disk, Done } from '../../env.ts'
import { withFile } from './files.ts'
import { type CommitLog, segmentFileName } from './log/commit-log.ts'
import type { LogPosition } from './log/log-group.ts'
import { listSegments } from './log/log-recovery.ts'
import type { PartitionRange } from './tables/partition-range.ts'
import { flushedEdit } from './tables/table-catalog.ts'
import { type ManifestEntry, rowEdits, TableManifest } from './tables/table-manifest.ts'
import { encodeStats, statsKey, type TableStats } from './tables/table-stats.ts'
import type { Tables } from './tables/tables.ts'

/** A log file as the checkpoint must contain it. */
export type PinnedSegment = {
  /** Number of the segment, and so its file name. */
  readonly segment: number
  /** Length of the log in this file. Later data may follow. */
  readonly bytes: number
  /**
   * The first bytes of a file without a live segment: a retired one, or one never used. Its markers
   * tell recovery so. `bytes` is then the length of `head`. Undefined for a live segment.
   */
  readonly head: Uint8Array | undefined
}

/**
 * The files of a pinned shard. The log is on stable storage up to the lengths in `segments`. Every
 * write acknowledged before the pin is in the log or in the tables.
 */
export type PinnedShard = {
  readonly segments: readonly PinnedSegment[]
  /** A copy of the log that ends before this position is damaged. */
  readonly syncedEnd: LogPosition
  /** The entries of the manifest. The control socket sends them under this name. */
  readonly rows: readonly ManifestEntry[]
  readonly stats: readonly TableStats[]
  readonly flushedThrough: number
}

/** Bytes to copy from a file without a live segment. Both retirement markers lie within them. */
const pinnedHeadBytes = 1024

/** The part of the store that a pin uses. */
export type PinnableStore = {
  readonly options: { readonly disk: Disk; readonly directory: string }
  readonly hasRecovered: boolean
  readonly log: CommitLog
  readonly tables: Tables
  commit(): void
  whenSynced(done: Done): void
}

/** Keeps the files of a shard as they are while a checkpoint copies them. */
export class FilePin {
  readonly #store: PinnableStore

  constructor(store: PinnableStore) {
    this.#store = store
  }

  /**
   * Pins the files. Calls `done` once the log written so far is on stable storage. Until
   * `releaseLog` no segment can be retired, so release the log soon.
   */
  begin(done: (error: SunwiseError | undefined, pinned: PinnedShard | undefined) => void): void {
    const store = this.#store
    if (!store.hasRecovered)
      return done(new SunwiseError('NOT_READY', 'Cannot pin the files: the log is being read'), undefined)
    const { log, tables } = store
    store.commit()
    if (log.failure !== undefined) return done(log.failure, undefined)
    log.pin()
    tables.files.pin()
    let segments: readonly PinnedSegment[]
    try {
      segments = this.#segments()
    } catch (error) {
      return done(error as SunwiseError, undefined)
    }
    const { entries, stats, flushedThrough } = tables.snapshot
    const pinned = { segments, syncedEnd: log.writtenEnd, rows: entries, stats, flushedThrough }
    store.whenSynced((error) => (error === undefined ? done(undefined, pinned) : done(error, undefined)))
  }

  /**
   * Allows segments to be retired again once the log is copied. Does nothing after a restart of the
   * shard, which ends its pin.
   */
  releaseLog(): void {
    if (this.#store.hasRecovered) this.#store.log.release()
  }

  /** Ends the pin. */
  end(): void {
    this.releaseLog()
    this.#store.tables.files.release()
  }

  /** @throws DISK_FAILED */
  #segments(): PinnedSegment[] {
    const { log, options } = this.#store
    const { disk, directory } = options
    const written = new Map(log.written.map(({ segment, bytes }) => [segment, bytes]))
    return listSegments(disk, directory).map((segment) => {
      const bytes = written.get(segment)
      if (bytes !== undefined) return { segment, bytes, head: undefined }
      const head = new Uint8Array(pinnedHeadBytes)
      const path = `${directory}/${segmentFileName(segment)}`
      const read = withFile(disk, path, (file) => file.readNow(head, 0, pinnedHeadBytes, 0))
      return { segment, bytes: read, head: head.subarray(0, read) }
    })
  }
}

/** Returns the catalog rows for the tables of a pinned shard. `range` is the shard's partitions. */
export function pinnedRows(
  pinned: PinnedShard,
  shard: number,
  range: PartitionRange,
): (readonly [string, Uint8Array])[] {
  const edits = [
    ...rowEdits(shard, TableManifest.empty(range), TableManifest.from(range, pinned.rows)),
    flushedEdit(shard, pinned.flushedThrough),
  ]
  return [
    ...edits.flatMap((edit) => (edit.op === 'put' ? [[edit.key, edit.value] as const] : [])),
    ...pinned.stats.map((stats) => [statsKey(stats.tableId), encodeStats(stats)] as const),
  ]
}

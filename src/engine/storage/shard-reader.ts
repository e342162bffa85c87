/**
 * Reads one shard from any thread: first memory, without locks (memtable-reader.ts), then tables
 * (table-finder.ts). Memory always has newer records than tables. A key leaves memory only after
 * readers can find it in a table. So a key that is found in neither was absent when memory was
 * read.
 *
 * A compaction drops records that are replaced or deleted in memory, which can uncover an older
 * record in another table, or leave none. So a search of the tables counts only if their view is
 * the same as before memory was read. Otherwise the read starts again. The reader compares the
 * view's version with that of the thread's previous search, so the check adds no cost to a read
 * that ends in memory.
 *
 * A read that would block on a slow disk returns `notResident`. The caller then loads the block
 * through `tables`, and repeats the read with it.
 *
 * There is one reader per thread and shard. It is replaced when the shard's memory is.
 */

import { copyBytes, copyWords, noWords, pad4 } from '../../base/bytes.ts'
import { hasStoredForm } from '../../model/versions/collection-format.ts'
import type { DotBounds } from '../../model/versions/dot-bounds.ts'
import { MemtableReader, ReadResult } from './memory/memtable-reader.ts'
import { SharedDots } from './partitions/shared-dots.ts'
import { RecordFlag, simpleValueStart, sizeAt, valuePadding } from './record.ts'
import { isKnownByDots, RecordVersions } from './record-versions.ts'
import type { ShardMemory } from './shard-memory.ts'
import { type LoadedBlock, noBlocks } from './tables/reads/loaded-blocks.ts'
import { Seek, type TableFinder } from './tables/reads/table-finder.ts'

type BlockLoader = Pick<TableFinder, 'wanted' | 'load' | 'release' | 'bytesRead'>

/** The part of a reader that is needed to read keys. */
export type KeyReader = Pick<
  MemtableReader,
  'isUp' | 'mayHoldUnsynced' | 'recoveredPosition' | 'syncedPosition' | 'actors' | 'neededBytes' | 'readValue'
> & {
  readRecord: ShardReader['readRecord']
  /**
   * Loads the block that a read needs after `notResident`. If undefined, only the shard thread can
   * finish such a read.
   */
  readonly tables?: BlockLoader
  readonly isFull?: boolean
  readonly transientAdded?: number
  readonly publishVersion?: number
  /** See PartitionFlags. */
  isResyncing?(partition: number): boolean
  isDamaged?(partition: number): boolean
} & Partial<Pick<ShardReader, 'hasLosses' | 'isFromTable' | 'boundUnread' | 'beginBounds' | 'endBounds'>>

/** Maps the result of a table search that found no record to a ReadResult. */
function resultOf(found: number): number {
  if (found === Seek.absent) return ReadResult.absent
  return found === Seek.changing ? ReadResult.contended : ReadResult.notResident
}

export class ShardReader extends MemtableReader implements KeyReader {
  readonly tables: TableFinder
  /** Whether the last `readRecord` found its record in a table. */
  isFromTable = false
  readonly #dots: SharedDots
  readonly #versions = new RecordVersions()
  /** The version of the shared dots at the last `beginBounds`. */
  #dotsVersion = 0

  constructor(memory: ShardMemory, weakOrder: boolean, finder: TableFinder) {
    super(memory, weakOrder)
    this.tables = finder
    this.#dots = new SharedDots(memory.dots)
  }

  /** Whether the shard has had no tables since this thread's previous search. */
  get #hadNoTables(): boolean {
    return this.tables.isEmpty && this.tables.currentVersion === this.tables.version
  }

  isResyncing(partition: number): boolean {
    return this.tables.flags.isResyncing(partition)
  }

  get hasLosses(): boolean {
    return this.tables.flags.isAnySet
  }

  isDamaged(partition: number): boolean {
    return this.tables.flags.isDamaged(partition)
  }

  /**
   * See MemtableReader. With `loaded`, it continues a read that returned `notResident`. That read
   * has searched memory already, so it sees later writes only if the tables have changed, or
   * with `seesLaterWrites`.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED
   */
  override readRecord(
    partition: number,
    hash: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    i32: Int32Array,
    loaded: readonly LoadedBlock[] = noBlocks,
    seesLaterWrites = false,
  ): number {
    const finder = this.tables
    const { version } = finder
    this.isFromTable = false
    if (seesLaterWrites || loaded.length === 0 || loaded.at(-1)!.version !== version) {
      const result = super.readRecord(partition, hash, bucketId, key, keyStart, keyBytes, i32)
      if (result !== ReadResult.absent || this.#hadNoTables) return result
    }
    const found = finder.seek(partition, bucketId, key, keyStart, keyBytes, loaded)
    if (finder.version !== version)
      return this.readRecord(partition, hash, bucketId, key, keyStart, keyBytes, i32, loaded)
    if (found !== Seek.found) return resultOf(found)
    this.isFromTable = true
    const bytes = sizeAt(finder.i32, finder.at)
    copyWords(finder.i32, finder.at >>> 2, i32, 0, Math.min(bytes >>> 2, i32.length))
    this.neededBytes = bytes
    return bytes > i32.length << 2 ? ReadResult.tooSmall : bytes
  }

  /**
   * Starts the dot bounds of a record (model/versions/dot-bounds.ts). Then read it with
   * `seesLaterWrites`, so that it is no older than `seen`, and call `endBounds`.
   */
  beginBounds(bounds: DotBounds, partition: number): void {
    // If this replica has no tables, the others have hardly any, and bounds would save them nothing.
    if (this.tables.isEmpty) bounds.clear()
    else this.#dotsVersion = this.#dots.read(partition, bounds)
  }

  /** Completes the bounds of the record at the start of `u8`, or clears them. */
  endBounds(bounds: DotBounds, partition: number, u8: Uint8Array, i32: Int32Array): void {
    if (bounds.length === 0) return
    if (!this.#dots.isCurrent(partition, this.#dotsVersion) || !isKnownByDots(u8, i32, 0)) return bounds.clear()
    const { actors } = this
    const versions = this.#versions
    bounds.excludeAll()
    for (versions.start(u8, 0); versions.next(i32); )
      bounds.include(actors.lowOf(versions.actor) | 0, actors.highOf(versions.actor) | 0, versions.counter)
  }

  /** Sets the dot bounds of a key that is only in tables, and reads no file. Returns false if it has none. */
  boundUnread(
    bounds: DotBounds,
    partition: number,
    hash: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
  ): boolean {
    const { tables } = this
    const viewVersion = tables.currentVersion
    this.beginBounds(bounds, partition)
    return (
      bounds.length > 0 &&
      super.readRecord(partition, hash, bucketId, key, keyStart, keyBytes, noWords) === ReadResult.absent &&
      tables.includeDots(bounds, partition, bucketId, key, keyStart, keyBytes) &&
      bounds.length > 0 &&
      // Meanwhile, a compaction may have uncovered an older record, or purged a tombstone.
      tables.version === viewVersion &&
      this.#dots.isCurrent(partition, this.#dotsVersion)
    )
  }

  /** See MemtableReader. @throws TABLE_CORRUPT, DISK_FAILED */
  override readValue(
    partition: number,
    hash: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    u8: Uint8Array,
    i32: Int32Array | undefined,
    at: number,
  ): number {
    const result = super.readValue(partition, hash, bucketId, key, keyStart, keyBytes, u8, i32, at)
    if (result !== ReadResult.absent || this.#hadNoTables) return result
    const { version } = this.tables
    const found = this.tables.seek(partition, bucketId, key, keyStart, keyBytes)
    if (this.tables.version !== version)
      return this.readValue(partition, hash, bucketId, key, keyStart, keyBytes, u8, i32, at)
    if (found !== Seek.found) return resultOf(found)
    return this.#copyValue(u8, i32, at)
  }

  #copyValue(u8: Uint8Array, i32: Int32Array | undefined, at: number): number {
    const { u8: source, i32: words, at: record } = this.tables
    const flags = source[record + 12]!
    const special = RecordFlag.simple | RecordFlag.tombstone | RecordFlag.expiry
    if ((flags & special) !== RecordFlag.simple || hasStoredForm(source[record + 13]!)) return ReadResult.special
    const start = simpleValueStart(source, record)
    const bytes = record + sizeAt(words, record) - valuePadding(flags) - start
    if (bytes > u8.length - at) {
      this.neededBytes = bytes
      return ReadResult.tooSmall
    }
    if (i32 !== undefined && (at & 3) === 0 && pad4(bytes) + at <= u8.length) {
      copyWords(words, start >>> 2, i32, at >>> 2, pad4(bytes) >>> 2)
    } else copyBytes(source, start, u8, at, bytes)
    return bytes
  }
}

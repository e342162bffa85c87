/**
 * Enforces a shard's memory budget, and decides which allocations it allows. Segments, index, table
 * filters and the data of lists share one budget. Some segments are reserved, so that deletes and
 * the recycler always find space. Table caches get what is left over.
 *
 * The process keeps all shared memory that it has ever touched. Say the hash table shrinks after a
 * flush: its memory is no longer used, but caches and segments still cannot have it. So they grow
 * only into the part of the budget that nothing has touched.
 */

import { SunwiseError } from '../../../base/errors.ts'
import { RepairLimits, StorageLimits } from '../../../config.ts'
import type { CommitLog } from '../log/commit-log.ts'
import type { Arena } from '../memory/arena.ts'
import type { HashIndex } from '../memory/hash-index.ts'
import type { LiveRecords } from '../memory/live-records.ts'
import { ControlWord, type ShardMemory } from '../shard-memory.ts'
import { indexBytesMax, memoryMiBFor } from '../tables/table-memory.ts'
import type { Tables } from '../tables/tables.ts'
import { type FlushedStore, type Flusher, growthReserve } from './flusher.ts'
import { spareDiskBytesOf, tableBytesFor } from './headroom.ts'
import type { Recycler } from './recycler.ts'
import { WriteThrottle } from './write-throttle.ts'

export type MemoryBudgetOptions = {
  readonly shards: number
  readonly budgetBytes: number
  /** Maximum bytes of table filters and indexes before growth is refused. Default: see table-memory.ts. */
  readonly indexBytesMax?: number | undefined
  /** Memory of the whole node, used in advice. Default: the sum of the shards' budgets. */
  readonly memoryBytes?: number | undefined
  readonly memory: ShardMemory
}

/** The part of the store that `MemoryBudget` uses. */
export type StoreParts = Pick<FlushedStore, 'arena' | 'index' | 'live'> & {
  readonly options: MemoryBudgetOptions
  readonly recycler: Recycler
}

/** Parts of the store that exist only after recovery. */
type Open = { readonly log: CommitLog; readonly tables: Tables; readonly flusher: Flusher }

/** What a record is for. It decides how much of the segment reserve the record may use. */
export type AllocationKind = 'grow' | 'delete' | 'recycle'
/**
 * Number of allowed segments that each purpose must leave free. A recycling pass needs at most two,
 * so it always ends, and deletes always find space.
 */
const reservedSegments: Record<AllocationKind, number> = { grow: growthReserve, delete: 2, recycle: 0 }
const segmentsAllowedMin = 6
/** Maximum share of the budget for segments. */
const segmentsShareMax = 5 / 8
/**
 * Memory that table caches leave free: `spareShare` of the budget, at most `spareBytesMax`, but at
 * least `spareShareMin` of the budget. The index and table metas grow into it. It also pays for
 * the heaps of the threads and for malloc, which keep the peak of every compaction and compilation.
 */
const spareShare = 1 / 4
const spareBytesMax = 32 * 1024 * 1024
const spareShareMin = 1 / 32
/** On a small budget, the caches still get this share of what is left. The hottest keys need little. */
const cacheShareMin = 1 / 3
const cachesGrowMs = 500
/** Writers are slowed down above this compaction debt, or when less than `marginShare` of the segments is free. */
const debtFree = 0.5
const marginShare = 1 / 8
/** Maximum delay of writers while the disk is full. */
const fullDiskDelayMs = 250
/** The shard thread waits if the active segment has less space than this and a new one is coming. */
const waitBelowFreeBytes = 128 * 1024

export class MemoryBudget {
  readonly #options: MemoryBudgetOptions
  // Cached references, because every write uses them.
  readonly #arena: Arena
  readonly #index: HashIndex
  readonly #live: LiveRecords
  readonly #recycler: Recycler
  readonly #control: Int32Array
  readonly #budgetBytes: number
  #log!: CommitLog
  #tables!: Tables
  #flusher!: Flusher
  /** Memory that lists use to keep keys in order, in bytes. It counts against the budget. */
  listBytes = 0
  readonly #indexBytesMax: number
  readonly #writeThrottle = new WriteThrottle()
  /** When writers were last allowed to continue. */
  #delayedSinceMs = 0
  /** The time of the next cache growth. */
  #cachesGrowMs = 0

  constructor({ options, arena, index, live, recycler }: StoreParts) {
    this.#options = options
    this.#arena = arena
    this.#index = index
    this.#live = live
    this.#recycler = recycler
    this.#control = new Int32Array(options.memory.control)
    this.#budgetBytes = options.budgetBytes
    this.#indexBytesMax = options.indexBytesMax ?? indexBytesMax(options.budgetBytes)
  }

  /** Supplies the parts that recovery has created. Call it before any other method. */
  begin({ log, tables, flusher }: Open): void {
    this.#log = log
    this.#tables = tables
    this.#flusher = flusher
  }

  /** Memory in use that counts against the budget, in bytes. */
  get bytesUsed(): number {
    return this.#log.segmentsUsed * this.#arena.segmentBytes + this.#otherBytes()
  }

  /** Like `bytesUsed`, but without segments. */
  #otherBytes(): number {
    return this.#index.bytesUsed + this.listBytes + this.#tables.bytesUsed
  }

  /** Returns how many segments the budget allows. */
  segmentsAllowed(): number {
    // The process never releases memory that it has touched. So segments must leave space from the
    // start for the index and the table metadata.
    const bytes = Math.min(this.#budgetBytes - this.#otherBytes(), this.#budgetBytes * segmentsShareMax)
    const { segmentBytes } = this.#arena
    const affordableBytes = this.#log.segmentsTouched * segmentBytes + Math.max(0, this.#untouchedBytes())
    const allowed = Math.max(segmentsAllowedMin, Math.floor(Math.min(bytes, affordableBytes) / segmentBytes))
    return Math.min(allowed, this.#arena.segments)
  }

  /** Returns the part of the budget that nothing has ever used. Negative if the shard has exceeded it. */
  #untouchedBytes(): number {
    const { view } = this.#tables
    const recordBytes = this.#log.segmentsTouched * this.#arena.segmentBytes + this.#index.bytesTouched
    return this.#budgetBytes - recordBytes - this.listBytes - view.metas.bytesTouched - view.cacheBytes
  }

  /** Returns how many segments data may use. The rest is for deletes and the recycler. */
  #segmentsUsable(): number {
    return this.segmentsAllowed() - reservedSegments.grow
  }

  /** Whether a new segment is coming, so that waiting helps. */
  willFreeSpace(): boolean {
    if (this.#log.failure !== undefined || this.#log.spaceError !== undefined) return false
    if (this.#log.segmentsUsed < this.#segmentsUsable()) return !this.#log.hasSpare
    return this.#flusher.willHelp
  }

  /** Whether the shard thread may accept more commands. If not, space is coming and it should wait. */
  get mayContinue(): boolean {
    const isInReserve = this.#log.segmentsUsed > this.#segmentsUsable()
    return (!isInReserve && this.#log.freeBytes >= waitBelowFreeBytes) || !this.willFreeSpace()
  }

  /**
   * Returns why there is no space for a record of `bytes`, or undefined if there is. `growthBytes`
   * is the increase in live data.
   */
  refusal(bytes: number, growthBytes: number, kind: AllocationKind): SunwiseError | undefined {
    // A strong read in a new term writes its record again. After a failed flush, such copies may
    // use the reserve for deletes, so that reads still succeed.
    const isNeededCopy = kind === 'grow' && growthBytes === 0 && this.#flusher.failure?.code === 'DISK_FAILED'
    const purpose = isNeededCopy ? 'delete' : kind
    if (purpose === 'grow') {
      const refusal = this.#refusalOfGrowth(bytes, growthBytes)
      if (refusal !== undefined) return refusal
    }
    // The recycler pauses when it frees nothing. Deletes may then use one segment of its reserve,
    // until recycling is worthwhile again.
    const lent = purpose === 'delete' && this.#recycler.isExhausted ? 1 : 0
    const segmentsMax = this.segmentsAllowed() - reservedSegments[purpose] + lent
    if (
      this.#log.segmentsUsed <= segmentsMax &&
      (bytes <= this.#log.freeBytes || this.#log.segmentsUsed !== segmentsMax)
    )
      return undefined
    if (!this.isDiskFull || this.willFreeSpace())
      return new SunwiseError('OVERLOADED', 'Cannot store the value now: memory is being recycled; try again')
    const message = 'Cannot accept the request: memory and disk are full; free some disk space'
    return new SunwiseError('DISK_FULL', message)
  }

  #refusalOfGrowth(bytes: number, growthBytes: number): SunwiseError | undefined {
    if (growthBytes > 0 && this.isDiskFull) {
      const message = `Cannot store ${bytes} bytes: the disk is full. Free some space or delete data; writes then resume automatically`
      return new SunwiseError('DISK_FULL', message)
    }
    if (this.#flusher.failure !== undefined && this.#log.segmentsUsed >= this.#segmentsUsable()) {
      const { failure } = this.#flusher
      return failure.code === 'STORE_FULL' ? this.fullOfTables() : refusalOf(failure)
    }
    if (growthBytes > 0 && this.isFullOfTables) return this.fullOfTables()
    if (!this.#index.hasCapacity()) {
      const message =
        'Cannot store the value now: the in-memory index is full until older records are flushed to disk; try again'
      return new SunwiseError('OVERLOADED', message)
    }
    if (growthBytes > 0 && this.#log.isLowOnSpace && !this.#log.hasSpare) {
      // The rest of the last segment is for deletes and the recycler, which free memory by
      // themselves. Say the disk was full an hour ago, and the log has only reused its files since.
      // It still counts as low on space, although the next segment is about to be ready. So the
      // write waits for that segment, and only an error of the disk refuses it.
      return this.#log.spaceError ?? segmentNotReady()
    }
    return undefined
  }

  /** Returns why a table from another node cannot be stored now, or undefined if it can. */
  refusalOfTable(): SunwiseError | undefined {
    if (this.isDiskFull) return new SunwiseError('DISK_FULL', 'Cannot store a table: the disk is full; free space')
    return this.isFullOfTables ? this.fullOfTables() : undefined
  }

  /** Like `refusalOfTable`, for a move, which must also leave the headroom (headroom.ts). */
  refusalOfMove(entryBytes: number): SunwiseError | undefined {
    // Other shards may be writing such a table at the same time.
    const writers = Math.min(this.#options.shards, RepairLimits.ingestsMax)
    if (writers * tableBytesFor(entryBytes) > spareDiskBytesOf(this.#control))
      return new SunwiseError('DISK_FULL', 'Cannot store moved data: clients need the rest of the disk; free space')
    if (this.indexShare < StorageLimits.tableIndexWarnShare) return undefined
    return new SunwiseError(
      'STORE_FULL',
      'Cannot store moved data: clients need the rest of the memory; raise --memory',
    )
  }

  /** Why growth is refused now, for readiness checks and metrics. Undefined if it is not. */
  get writeRefusal(): 'memory' | 'disk' | undefined {
    if (this.isDiskFull || (this.#log.spaceError?.code === 'DISK_FULL' && !this.#log.hasSpare)) return 'disk'
    const failure = this.#flusher.failure
    if (failure !== undefined && this.#log.segmentsUsed >= this.#segmentsUsable()) {
      return failure.code === 'DISK_FULL' ? 'disk' : 'memory'
    }
    return this.isFullOfTables ? 'memory' : undefined
  }

  // Filters and indexes of tables.

  /** Estimated bytes of table filters and indexes once flushes and compactions have applied the deletes in memory. */
  get #indexBytesWanted(): number {
    return this.#tables.indexBytes - this.#live.tombstones * this.#tables.indexBytesOfRecord
  }

  /** The share of their limit that table filters and indexes take. */
  get indexShare(): number {
    return this.#indexBytesWanted / this.#indexBytesMax
  }

  /** Whether the filters and indexes of the open tables, with their dead records, take over half of the limit. */
  get isShortOfIndexMemory(): boolean {
    return this.#tables.view.bytesUsed > this.#indexBytesMax / 2
  }

  /** Whether table filters and indexes exceed their limit. */
  get isFullOfTables(): boolean {
    return this.#indexBytesWanted > this.#indexBytesMax
  }

  /** Recommended memory of the node in MiB, if table filters and indexes exceed their limit. Otherwise 0. */
  get memoryMiBWanted(): number {
    if (!this.isFullOfTables) return 0
    const { shards, memoryBytes = shards * this.#budgetBytes } = this.#options
    return memoryMiBFor(this.#indexBytesWanted, this.#budgetBytes, memoryBytes)
  }

  /** Returns the error for growth while table filters and indexes exceed their limit. */
  fullOfTables(): SunwiseError {
    const taken = Math.ceil(this.#indexBytesWanted / (1024 * 1024))
    const message =
      'Writes that add data are refused: ' +
      `table filters and indexes have reached their memory limit at ${taken} MiB in this shard; delete data, ` +
      `or start with --memory ${this.memoryMiBWanted}mb`
    return new SunwiseError('STORE_FULL', message)
  }

  /**
   * Lets table caches grow into memory that nothing has ever used, and that hash trees will not
   * need. Tells the table metas how much of it is left.
   */
  growCaches(monotonicMs: number, trees: { plannedBytes(shards: number): number }): void {
    if (monotonicMs < this.#cachesGrowMs) return
    this.#cachesGrowMs = monotonicMs + cachesGrowMs
    const { view } = this.#tables
    const treeBytes = trees.plannedBytes(this.#options.shards)
    const leftBytes = this.#untouchedBytes() + view.cacheBytes - treeBytes
    const wantedSpareBytes = Math.max(
      this.#budgetBytes * spareShareMin,
      Math.min(this.#budgetBytes * spareShare, spareBytesMax),
    )
    // If the data doubles, filters and indexes double too, and would take the caches' memory for good.
    const spareBytes = Math.max(view.bytesUsed, Math.min(wantedSpareBytes, (1 - cacheShareMin) * leftBytes))
    this.#tables.growCaches(leftBytes - view.cacheBytes - spareBytes)
    view.metas.spareBytes = this.#untouchedBytes() - treeBytes
  }

  // The disk.

  /** Whether the node has found the disk too full for growth: see disk-space.ts. */
  get isDiskFull(): boolean {
    return Atomics.load(this.#control, ControlWord.diskFull) === 1
  }

  /** This shard's share of the free disk space, in bytes. Infinite if free space is not monitored. */
  get diskBytes(): number {
    const freeKiB = Atomics.load(this.#control, ControlWord.diskFreeKiB)
    if (freeKiB === 0 && !this.isDiskFull) return Number.POSITIVE_INFINITY
    return (freeKiB * 1024) / this.#options.shards
  }

  // Write throttling.

  /** Whether writers should wait briefly now to avoid a long wait later. Call it about once per iteration. */
  isDelayed(nowMs: number): boolean {
    if (this.#log.failure !== undefined) return false
    const pressure = this.#pressure()
    this.#control[ControlWord.writersWait] = pressure > 0 ? 1 : 0
    if (!this.#writeThrottle.isBehind(pressure, this.#log.position, nowMs)) {
      this.#delayedSinceMs = nowMs
      return false
    }
    // On a full disk most waiting writes will be refused. Let them through, so that clients get the
    // error before their deadline.
    if (!this.isDiskFull || nowMs - this.#delayedSinceMs < fullDiskDelayMs) return true
    this.#delayedSinceMs = nowMs
    return false
  }

  /** Returns how close writers are to a full stop, from 0 to 1. */
  #pressure(): number {
    const backlog = (this.#tables.debt - debtFree) / (1 - debtFree)
    if (this.#flusher.hasNothingDue) return Math.max(0, Math.min(1, backlog))
    const usable = this.#segmentsUsable()
    const leftBytes = (usable - this.#log.segmentsUsed) * this.#arena.segmentBytes + this.#log.freeBytes
    const memory = 1 - leftBytes / (usable * this.#arena.segmentBytes * marginShare)
    return Math.max(0, Math.min(1, Math.max(backlog, memory)))
  }
}

/** Returns the error for writes while memory cannot be flushed. Nothing of them was applied. */
function refusalOf(failure: SunwiseError): SunwiseError {
  const code = failure.code === 'DISK_FULL' ? 'DISK_FULL' : 'OVERLOADED'
  const message = `Cannot store the value: memory is full and cannot be flushed to disk: ${failure.message}`
  return new SunwiseError(code, message, { outcome: 'none', cause: failure })
}

export function segmentNotReady(): SunwiseError {
  return new SunwiseError('OVERLOADED', 'Cannot store the value now: the next log segment is being prepared; try again')
}

/**
 * The shared memory that describes a shard's open tables: the runs of each partition, the table
 * metas, and which threads are reading. Only the shard thread writes it. Any thread reads it
 * (table-finder.ts), and writes its own pin, the caches and the counters of reads.
 *
 *   control, i32:               0 version: odd while the runs change   1 tables in the view
 *                               32 slow reads                          others: see ViewWord
 *   runs, i32 x runsMax for each partition: slot + 1 of each table, newest first; ends with 0
 *   slots, i32 x 8 each:        0 handle   1 slab of the meta   2 word of the meta in the slab
 *                               3 low half of the id
 *                               4 word of the actor indices in the slab; 0: no translation needed
 *                               5 cache key of the table: a new number each time it is opened
 *                               6, 7 zero
 *   metas: slabs; each table has consecutive granules with its meta (sstable.ts) and actor indices
 *   pins, i32 x 32 for each thread: the version at which the thread began to read; 0: not reading
 *   caches of blocks and of records (shared-cache.ts)
 *
 * A reader pins the version that it sees, and checks that the version is still current. Then it
 * reads the runs and the tables that they name. After a table has been removed from the runs, its
 * file is closed and its memory reused only when no older pin exists. So a table never disappears
 * during a search, and its handle never refers to another file.
 */

import { assert } from '../../../../base/assert.ts'
import { putU16 } from '../../../../base/bytes.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import { Limits, ThreadLimits } from '../../../../config.ts'
import type { Crc32, Disk, DiskFile } from '../../../../env.ts'
import type { ActorId } from '../../../../model/versions/version-set.ts'
import { createSlabs } from '../../memory/arena.ts'
import {
  createSharedCacheMemory,
  SharedCache,
  type SharedCacheMemory,
  type SlabArea,
} from '../../memory/shared-cache.ts'
import { blockBytesWanted, MetaWord, type TableId } from '../format/sstable.ts'
import { loadMeta, metaActors, readActorCount, readTableFoot, tableCorrupt } from '../format/sstable-meta.ts'
import { type JournaledTable, joinMetas, readPieces } from '../format/table-journal.ts'
import { granuleBytes, MetaMemory } from './meta-memory.ts'

/** Maximum number of tables per partition. Writers are stopped well before this limit. */
export const runsMax = 32
/** Maximum number of open tables of a shard. With much data, each run of each partition is a table. */
const tableSlotsMax = Limits.partitions * runsMax
export const slotWords = 8
export const pinWords = 32
/**
 * Maximum number of threads that read a shard: all workers, the embedding application's thread, the
 * node thread of a cluster member, and the thread that flushes the shard.
 */
export const readersMax: number = ThreadLimits.shardsMax + 3
export const flushReader: number = readersMax - 1

/**
 * Words of the control block. Counters that any thread writes are on a separate cache line: slow
 * reads, reads that found damage, the low half of the id of the last damaged table, and blocks
 * that were loaded without blocking.
 */
export const ViewWord = {
  version: 0,
  tables: 1,
  slowReads: 32,
  damagedReads: 33,
  damagedTable: 34,
  loads: 35,
  resyncing: 64,
  damaged: 64 + Limits.partitions / 32,
} as const
/** Words of a slot. */
export const SlotWord = { handle: 0, slab: 1, meta: 2, tableIdLow: 3, actorIndices: 4, opening: 5 } as const

/** Handle of a table that cannot be read. */
export const noHandle = -1
/**
 * Maximum size of a record in the record cache, in bytes. Larger records fill much of a frame of
 * the block cache, so that cache serves them well enough.
 */
const recordFrameBytes = 256
/** Share of the cache memory for the record cache. It holds hot records from cold blocks. */
const recordsShare = 1 / 4

/** The shared memory of a shard's tables. It can be posted to any thread. */
export type TableMemory = {
  readonly control: SharedArrayBuffer
  readonly runs: SharedArrayBuffer
  readonly slots: SharedArrayBuffer
  readonly pins: SharedArrayBuffer
  /** Includes the frames of the caches, which metas may take over (meta-memory.ts). */
  readonly metas: readonly SharedArrayBuffer[]
  readonly blocks: SharedCacheMemory
  readonly records: SharedCacheMemory
}

/** Reserves address space for metas and caches. Memory that is not touched costs nothing. */
export function createTableMemory(metaBytes: number, cacheBytes: number): TableMemory {
  const metas = createSlabs(Math.ceil(metaBytes / granuleBytes) * granuleBytes)
  const blocks = createSharedCacheMemory(cacheBytes * (1 - recordsShare), blockBytesWanted)
  const records = createSharedCacheMemory(cacheBytes * recordsShare, recordFrameBytes)
  const control = new SharedArrayBuffer(256 + (3 * Limits.partitions) / 8)
  new Int32Array(control)[ViewWord.version] = 2
  return {
    control,
    runs: new SharedArrayBuffer(Limits.partitions * runsMax * 4),
    slots: new SharedArrayBuffer(tableSlotsMax * slotWords * 4),
    pins: new SharedArrayBuffer(readersMax * pinWords * 4),
    metas: [...metas, ...blocks.frames, ...records.frames],
    blocks,
    records,
  }
}

/** An open table with its memory: in the view, about to be added, or about to be closed. */
export type OpenTable = Readonly<SlabArea> & {
  readonly tableId: TableId
  /** Undefined: the table keeps its place in the runs, and every read of it throws TABLE_CORRUPT. */
  readonly file: DiskFile | undefined
  readonly slot: number
  /** A view of the table's meta (sstable.ts). Empty if the table has no `file`. */
  readonly meta: Int32Array
  readonly actors: readonly ActorId[]
  /** Number of reads in progress for pages of lists. The file stays open until they end. */
  reads: number
}

export type TableViewOptions = {
  readonly disk: Disk
  readonly memory: TableMemory
  readonly crc32: Crc32
  /** Returns the index of an actor in the shard's table, and adds it if it is new. -1: the table is full. */
  readonly actorIndex: (low: number, high: number) => number
}

export class TableView {
  readonly #options: TableViewOptions
  readonly #control: Int32Array
  readonly #runs: Int32Array
  readonly #slots: Int32Array
  readonly #pins: Int32Array
  readonly #u8: readonly Uint8Array[]
  readonly #i32: readonly Int32Array[]
  readonly #freeSlots: number[] = []
  #slotsUsed = 0
  #openings = 0
  readonly metas: MetaMemory
  readonly #blocks: SharedCache
  readonly #records: SharedCache
  /** Tables removed from the runs, with the first version that does not name them. */
  #obsolete: { readonly table: OpenTable; readonly version: number }[] = []

  constructor(options: TableViewOptions) {
    this.#options = options
    const { control, runs, slots, pins, metas } = options.memory
    this.#control = new Int32Array(control)
    this.#runs = new Int32Array(runs)
    this.#slots = new Int32Array(slots)
    this.#pins = new Int32Array(pins)
    this.#u8 = metas.map((slab) => new Uint8Array(slab))
    this.#i32 = metas.map((slab) => new Int32Array(slab))
    this.#blocks = new SharedCache(options.memory.blocks)
    this.#records = new SharedCache(options.memory.records)
    this.metas = new MetaMemory(options.memory, this.#blocks, this.#records)
  }

  /** Memory used by metas, in bytes. */
  get bytesUsed(): number {
    return this.metas.bytesUsed
  }

  /** Current size of the caches, in bytes. */
  get cacheBytes(): number {
    return this.#blocks.bytes + this.#records.bytes
  }

  /** Size of the caches' next growth step, in bytes. 0: they cannot grow. */
  get cacheGrowthBytes(): number {
    return this.#blocks.isComplete || this.#records.isComplete
      ? 0
      : this.#blocks.bytesPerWay + this.#records.bytesPerWay
  }

  /** Number of entries that the caches have evicted. */
  get cacheDisplaced(): number {
    return this.#blocks.displaced + this.#records.displaced
  }

  /** Number of blocks that any thread has loaded without blocking. Wraps as a u32. */
  get loads(): number {
    return Atomics.load(this.#control, ViewWord.loads) >>> 0
  }

  countSlowRead(): void {
    Atomics.add(this.#control, ViewWord.slowReads, 1)
  }

  /** Grows the caches by `cacheGrowthBytes`. */
  growCaches(): void {
    this.#blocks.grow()
    this.#records.grow()
  }

  /**
   * Opens a table and loads its meta. The next `publish` can add it to the view.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED, STORE_FULL if memory is used up, OVERLOADED if all slots
   * are in use
   */
  open(tableId: TableId, path: string): OpenTable {
    const { crc32 } = this.#options
    return this.#open(tableId, path, (file, allocate) => {
      const foot = readTableFoot(file, tableId, crc32)
      const actorCount = readActorCount(file, foot)
      const meta = allocate(foot.metaBytes, actorCount)
      loadMeta(file, foot, new Uint8Array(meta.buffer), new Int32Array(meta.buffer), meta.byteOffset, crc32)
      if (meta[MetaWord.actors] !== actorCount) throw tableCorrupt(path, 'it changed between two reads')
      return meta
    })
  }

  /**
   * Like `open`, for a growing table. If it is open at an earlier length, pass that as `before`,
   * and only the rest of the journal is read.
   */
  openGrowing(table: JournaledTable, before?: { readonly meta: Int32Array; readonly journalBytes: number }): OpenTable {
    const { disk, crc32 } = this.#options
    const metas = readPieces(disk, table, before?.journalBytes ?? 0, crc32)
    if (before !== undefined) metas.unshift(before.meta)
    return this.#open(table.tableId, table.path, (_file, allocate) =>
      joinMetas(metas, (bytes) => allocate(bytes, metas.at(-1)![MetaWord.actors]!)),
    )
  }

  /** `load` calls `allocate` once, fills that memory with the meta, and returns it. */
  #open(
    tableId: TableId,
    path: string,
    load: (file: DiskFile, allocate: (metaBytes: number, actorCount: number) => Int32Array) => Int32Array,
  ): OpenTable {
    const file = this.#options.disk.openNow(path)
    let memory: SlabArea | undefined
    try {
      const meta = load(file, (metaBytes, actorCount) => {
        memory = this.metas.take(metaBytes + 2 * actorCount)
        return this.#i32[memory.slab]!.subarray(memory.start / 4, (memory.start + metaBytes) / 4)
      })
      const { slab, start } = memory!
      const base = start >>> 2
      const actors = metaActors(meta, 0)
      const indicesWord = this.#recordActors(actors, this.#u8[slab]!, start + meta.byteLength)
      const slot = this.#takeSlot(path)
      const at = slot * slotWords
      this.#slots[at + SlotWord.handle] = file.handle
      this.#slots[at + SlotWord.slab] = slab
      this.#slots[at + SlotWord.meta] = base
      this.#slots[at + SlotWord.tableIdLow] = tableId.low
      this.#slots[at + SlotWord.actorIndices] = indicesWord
      this.#slots[at + SlotWord.opening] = ++this.#openings
      return { tableId, file, slot, ...memory!, meta, actors, reads: 0 }
    } catch (error) {
      file.close()
      if (memory !== undefined) this.metas.give(memory)
      throw error
    }
  }

  /**
   * Opens a table that cannot be read. It must keep its place in the view: otherwise reads would
   * return older values from the tables below.
   *
   * @throws OVERLOADED if all slots are in use
   */
  openUnreadable(tableId: TableId, path: string): OpenTable {
    const slot = this.#takeSlot(path)
    const at = slot * slotWords
    this.#slots.fill(0, at, at + slotWords)
    this.#slots[at + SlotWord.handle] = noHandle
    this.#slots[at + SlotWord.tableIdLow] = tableId.low
    this.#slots[at + SlotWord.opening] = ++this.#openings
    return {
      tableId,
      file: undefined,
      slot,
      slab: 0,
      start: 0,
      bytes: 0,
      meta: new Int32Array(0),
      actors: [],
      reads: 0,
    }
  }

  #takeSlot(path: string): number {
    const slot = this.#freeSlots.pop() ?? this.#slotsUsed++
    if (slot < tableSlotsMax) return slot
    this.#slotsUsed--
    throw new SunwiseError('OVERLOADED', `Cannot open table "${path}": ${tableSlotsMax} tables are open`)
  }

  /** Number of reads that found damage, on all threads. */
  get damagedReads(): number {
    return Atomics.load(this.#control, ViewWord.damagedReads)
  }

  /** Low half of the id of the last table in which damage was found. */
  get damagedTable(): number {
    return Atomics.load(this.#control, ViewWord.damagedTable)
  }

  /** Publishes new runs to readers. `runsOf` returns the tables of a partition, newest first. */
  publish(runsOf: (partition: number) => readonly OpenTable[], tables: number): void {
    Atomics.add(this.#control, ViewWord.version, 1)
    for (let partition = 0; partition < Limits.partitions; partition++) {
      const runs = runsOf(partition)
      assert(runs.length < runsMax, 'The runs of a partition must fit the view')
      const at = partition * runsMax
      for (const [index, table] of runs.entries()) this.#runs[at + index] = table.slot + 1
      this.#runs[at + runs.length] = 0
    }
    this.#control[ViewWord.tables] = tables
    Atomics.add(this.#control, ViewWord.version, 1)
  }

  /** Schedules a table for closing, after it was removed from the published runs. `reclaim` closes it. */
  leave(table: OpenTable): void {
    this.#obsolete.push({ table, version: Atomics.load(this.#control, ViewWord.version) })
  }

  /** Closes the scheduled tables that no thread reads any more, and calls `closed` for each. */
  reclaim(closed: (table: OpenTable) => void): void {
    if (this.#obsolete.length === 0) return
    const oldest = this.#oldestPin()
    const staying = this.#obsolete.filter(({ table, version }) => {
      if (table.reads > 0 || (oldest !== 0 && ((oldest - version) | 0) < 0)) return true
      this.#close(table)
      closed(table)
      return false
    })
    this.#obsolete = staying
  }

  /** Clears the pin of a thread that has ended. */
  unpin(reader: number): void {
    Atomics.store(this.#pins, reader * pinWords, 0)
  }

  /** Closes all files. No thread may be reading. */
  closeAll(open: Iterable<OpenTable>): void {
    for (const table of open) table.file?.close()
    for (const { table } of this.#obsolete) table.file?.close()
    this.#obsolete = []
  }

  #close(table: OpenTable): void {
    table.file?.close()
    this.#freeSlots.push(table.slot)
    this.metas.give({ slab: table.slab, start: table.start, bytes: table.bytes })
  }

  /** Returns the version of the oldest pin. 0: no thread is reading. */
  #oldestPin(): number {
    let oldest = 0
    for (let reader = 0; reader < readersMax; reader++) {
      const pin = Atomics.load(this.#pins, reader * pinWords)
      if (pin !== 0 && (oldest === 0 || ((pin - oldest) | 0) < 0)) oldest = pin
    }
    return oldest
  }

  /**
   * Stores the shard's indices of a table's actors at `at`. Returns their word in the slab, or 0 if
   * the table already uses the shard's indices.
   */
  #recordActors(actors: readonly ActorId[], u8: Uint8Array, at: number): number {
    const indices = actors.map(({ low, high }) => this.#options.actorIndex(low, high))
    if (indices.some((index) => index < 0)) {
      throw new SunwiseError('OVERLOADED', 'Cannot open a table: the actor table of the shard is full')
    }
    if (indices.every((index, position) => index === position)) return 0
    for (const [position, index] of indices.entries()) putU16(u8, at + 2 * position, index)
    return at >>> 2
  }
}

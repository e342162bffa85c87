/**
 * Reads of a shard's tables on the shard thread, other than key lookups (table-finder.ts): ordered
 * sources for lists and passes, and their prefetching on a slow disk.
 */

import type { BufferAllocator } from '../../base/buffer-allocator.ts'
import type { KeyHash } from '../../base/key-hash.ts'
import type { LogActors } from '../log/log-actors.ts'
import type { ActorId } from '../log/log-control.ts'
import type { StorageTools } from './flush.ts'
import type { ReadPolicy } from './inline-read-policy.ts'
import type { MergeInput } from './merging-iterator.ts'
import { type FetchedBlocks, type FetchedPage, PageReads } from './page-reads.ts'
import { type KeyBounds, mayHaveKeysIn } from './range-filter.ts'
import { blockBytesWanted } from './sstable.ts'
import type { TableIteratorOptions } from './sstable-iterator.ts'
import { blockOffset, findBlock, firstBlockOf, metaMayContain } from './sstable-meta.ts'
import { damagedTable, type TableFinder } from './table-finder.ts'
import type { TableHealth } from './table-health.ts'
import type { TableManifest } from './table-manifest.ts'
import { SeekingSource } from './table-sources.ts'
import type { OpenTable, TableView } from './table-view.ts'

export type ReadTables = StorageTools & {
  readonly rows: () => TableManifest
  readonly open: ReadonlyMap<string, OpenTable>
  readonly view: TableView
  readonly finder: TableFinder
  readonly health: TableHealth
  readonly actors: LogActors
  readonly readPolicy: ReadPolicy | undefined
}

/** The direction of a read from a key on, and how far it goes. */
export type ReadExtent = {
  /** Reads the records before the key, in descending order. */
  readonly isReverse?: boolean
  /** The read needs only these keys of the bucket. Tables and blocks without them are skipped. */
  readonly bounds?: KeyBounds
}

export type SourceOptions = ReadExtent & {
  /** If set, no read blocks for long, and the sources may end early. */
  readonly reads?: PageReads | undefined
  /** Where buffers come from. The sources do not release them. */
  readonly memory?: BufferAllocator
}

/** Bytes that a list reads from a table at a time. */
const listPortionBytes = 16 * 1024
/**
 * On a slow disk, a list page prefetches up to `pageBytes` from each table, but at least three
 * blocks. To make progress it needs three records: the cursor's key, the first result, and the next
 * record, which shows that the result is final. Each may be in a different block.
 */
const pageBytes = 128 * 1024
const pageBlocksMin = 3

export class TableReads {
  readonly #tables: ReadTables

  constructor(tables: ReadTables) {
    this.#tables = tables
  }

  /** Whether the shard thread may block on table reads now. */
  get mayWait(): boolean {
    return this.#tables.finder.isEmpty || (this.#tables.readPolicy?.mayWait() ?? true)
  }

  /** Returns the reads for one page of a list. `fetched` is what `fetchPage` read for that page. */
  pageReads(fetched?: FetchedPage): PageReads {
    return new PageReads(this.#tables.readPolicy, () => this.#tables.view.countSlowRead(), fetched)
  }

  /**
   * Prefetches the first blocks of a list page from each table of a partition, starting at
   * (bucketId, key). Does not block. `done` runs in a later iteration, or at once if there is
   * nothing to read.
   */
  fetchPage(
    partition: number,
    bucketId: number,
    key: Uint8Array,
    extent: ReadExtent,
    done: (fetched: FetchedPage) => void,
  ): void {
    const fetched = new Map<string, FetchedBlocks | undefined>()
    let left = 1
    const end = (): void => {
      if (--left === 0) done(fetched)
    }
    for (const { tableId } of this.#tables.rows().rowsOf(partition)) {
      const table = this.#tables.open.get(tableId)!
      if (table.file === undefined) continue
      const meta = this.#tables.view.metaOf(table)
      if (!isNeeded(meta, partition, bucketId, extent)) continue
      const block = findBlockIn(meta, partition, bucketId, key)
      const endBlock = endBlockOf(meta, partition, bucketId, extent)
      const [first, blocksEnd] = blocksOfPage(meta, partition, block, endBlock, extent.isReverse === true)
      const offset = blockOffset(meta, 0, first)
      const u8 = new Uint8Array(blockOffset(meta, 0, blocksEnd) - offset)
      left++
      table.reads++
      this.#tables.view.countSlowRead()
      table.file.read(u8, 0, u8.length, offset, (error, read) => {
        table.reads--
        const isWhole = error === undefined && read === u8.length
        fetched.set(tableId, isWhole ? { first, end: blocksEnd, offset, u8 } : undefined)
        end()
      })
    }
    end()
  }

  /**
   * Returns the records of a partition's tables from (bucketId, key) on, newest table first. Merge
   * them within this iteration.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED, both from here and from the sources
   */
  sourcesOf(partition: number, bucketId: number, key: Uint8Array, options: SourceOptions = {}): MergeInput[] {
    const { reads, memory, isReverse = false } = options
    const { rows, open, view, crc32, codec, health, actors } = this.#tables
    const inputs: MergeInput[] = []
    for (const { tableId } of rows().rowsOf(partition)) {
      const table = open.get(tableId)!
      if (table.file === undefined) throw damagedTable(table.tableId.low)
      const meta = view.metaOf(table)
      if (!isNeeded(meta, partition, bucketId, options)) continue
      const range: TableIteratorOptions = {
        file: reads === undefined ? table.file : reads.fileOf(tableId, table.file),
        meta,
        crc32,
        codec,
        firstPartition: partition,
        endPartition: partition + 1,
        endBlock: endBlockOf(meta, partition, bucketId, options),
        // A portion reads ahead, which is the wrong direction for a reverse list.
        portionBytes: isReverse ? blockBytesWanted : listPortionBytes,
        throttle: () => {},
        reach: reads && ((block, end) => reads.reach(tableId, block, end)),
        memory,
      }
      const source = new SeekingSource(range, bucketId, key, isReverse, () => health.suspect(tableId))
      inputs.push({ source, actorIndices: indicesOf(table.actors, actors) })
    }
    return inputs
  }

  /** Yields the id and the meta of each readable table. Use them within this iteration. */
  *metas(): Generator<[string, Int32Array]> {
    const { open, view } = this.#tables
    for (const [tableId, table] of open) if (table.file !== undefined) yield [tableId, view.metaOf(table)]
  }

  /** Returns the id of a partition's newest table whose filter has a key. `hash` uses `filterSeed`. */
  newestWith(partition: number, hash: KeyHash): string | undefined {
    const { rows, open, view } = this.#tables
    if (partition < rows().firstPartition || partition >= rows().endPartition) return undefined
    for (const { tableId } of rows().rowsOf(partition)) {
      const table = open.get(tableId)!
      if (table.file !== undefined && metaMayContain(view.metaOf(table), 0, hash.low, hash.high)) return tableId
    }
    return undefined
  }

  /** Whether a table may have records of a partition. */
  hasAnyOf(partition: number): boolean {
    const { rows, open } = this.#tables
    const isUnknown = rows()
      .rowsOf(partition)
      .some(({ tableId }) => open.get(tableId)!.file === undefined)
    return isUnknown || this.hasBlocksOf(partition)
  }

  /** Whether the index of a table lists records of a partition. */
  hasBlocksOf(partition: number): boolean {
    const { rows, open, view } = this.#tables
    const stack = rows().rowsOf(partition)
    return stack.some(({ tableId }) => {
      const table = open.get(tableId)!
      return table.file !== undefined && hasBlocks(view.metaOf(table), partition)
    })
  }
}

const hasBlocks = (meta: Int32Array, partition: number): boolean =>
  firstBlockOf(meta, 0, partition) < firstBlockOf(meta, 0, partition + 1)

/** Whether a table may have records that a read needs. */
function isNeeded(meta: Int32Array, partition: number, bucketId: number, { bounds }: ReadExtent): boolean {
  // A small table has no records of most partitions.
  if (!hasBlocks(meta, partition)) return false
  return bounds === undefined || mayHaveKeysIn(meta, partition, bucketId, bounds)
}

/**
 * Returns the block that holds (bucketId, key) or the next key of the partition. -1: the table has
 * no records of the partition.
 */
function findBlockIn(meta: Int32Array, partition: number, bucketId: number, key: Uint8Array): number {
  const u8 = new Uint8Array(meta.buffer, meta.byteOffset, meta.byteLength)
  return findBlock(u8, meta, 0, partition, bucketId, key, 0, key.length)
}

/** Returns the end of the blocks that a read may need. The table must have records of the partition. */
function endBlockOf(meta: Int32Array, partition: number, bucketId: number, { isReverse, bounds }: ReadExtent): number {
  if (isReverse === true || bounds?.high === undefined) return firstBlockOf(meta, 0, partition + 1)
  return findBlockIn(meta, partition, bucketId, bounds.high) + 1
}

/** Returns the first block and the end of the blocks to prefetch for a page that starts in `block`. */
function blocksOfPage(
  meta: Int32Array,
  partition: number,
  block: number,
  endBlock: number,
  isReverse: boolean,
): [number, number] {
  const fits = (first: number, end: number): boolean =>
    end - first <= pageBlocksMin || blockOffset(meta, 0, end) - blockOffset(meta, 0, first) <= pageBytes
  let first = block
  let end = block + 1
  if (isReverse) while (first > firstBlockOf(meta, 0, partition) && fits(first - 1, end)) first--
  else while (end < endBlock && fits(first, end + 1)) end++
  return [first, end]
}

/** Maps a table's actor indices to the shard's. Undefined if they are the same. */
export function indicesOf(own: readonly ActorId[], actors: LogActors): Uint16Array | undefined {
  const indices = own.map(({ low, high }) => actors.indexOf(low, high))
  return indices.every((index, position) => index === position) ? undefined : Uint16Array.from(indices)
}

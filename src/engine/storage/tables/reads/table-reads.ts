/**
 * Reads of a shard's tables on the shard thread, other than key lookups (table-finder.ts): ordered
 * sources for lists, and their prefetching on a slow disk.
 */

import type { KeyHash } from '../../../../base/hashing/key-hash.ts'
import type { BufferAllocator } from '../../../../base/memory/buffer-allocator.ts'
import type { ActorId } from '../../../../model/versions/version-set.ts'
import type { LogActors } from '../../log/log-actors.ts'
import type { StorageTools } from '../flush.ts'
import { type KeyBounds, RangeProbe } from '../format/range-filter.ts'
import { blockBytesWanted, MetaWord } from '../format/sstable.ts'
import type { TableIteratorOptions } from '../format/sstable-iterator.ts'
import {
  blockOffset,
  findBlock,
  firstBlockOf,
  firstReadBytes,
  metaMayContain,
  separatorOf,
} from '../format/sstable-meta.ts'
import { isJoined, pieceMayContain } from '../format/table-journal.ts'
import type { TableHealth } from '../table-health.ts'
import type { TableManifest } from '../table-manifest.ts'
import {
  type BlockRange,
  type FetchedBlocks,
  fetchBlocks,
  firstBlocksOf,
  pageBlocksMin,
  pageBytes,
} from './fetched-blocks.ts'
import type { ReadPolicy } from './inline-read-policy.ts'
import type { MergeInput } from './merging-iterator.ts'
import { type FetchedPage, PageReads } from './page-reads.ts'
import { damagedTable, type TableFinder } from './table-finder.ts'
import { SeekingSource } from './table-sources.ts'
import type { OpenTable, TableView } from './table-view.ts'

export type ReadTables = StorageTools & {
  readonly manifest: () => TableManifest
  readonly open: ReadonlyMap<string, OpenTable>
  readonly view: TableView
  readonly finder: TableFinder
  readonly health: TableHealth
  readonly actors: LogActors
  readonly readPolicy: ReadPolicy | undefined
}

/** The direction of a read from a key on, and how far it goes. */
type ReadExtent = {
  /** Reads the records before the key, in descending order. */
  readonly isReverse?: boolean
  /** The read needs only these keys of the bucket. Tables and blocks without them are skipped. */
  readonly bounds?: KeyBounds
  /** The outlines of large records are enough (../../record-outline.ts). */
  readonly outlines?: boolean | undefined
}

export type FetchExtent = ReadExtent & {
  /** The page probably needs no more records than this. */
  readonly records?: number
  /** The bytes of values that the page can take. */
  readonly bytes?: number
}

/** What a fetch reads. `isComplete`: the tables have no further blocks within its bounds. */
export type FetchSize = { readonly bytes: number; readonly isComplete: boolean }

export type SourceOptions = ReadExtent & {
  /** If set, no read blocks for long, and the sources may end early. */
  readonly reads?: PageReads | undefined
  /** Where buffers come from. The sources do not release them. */
  readonly memory?: BufferAllocator
}

/** Bytes that a list reads from a table at a time: at first, and at most. */
const listPortionBytes = { first: 16 * 1024, max: 128 * 1024 } as const

export class TableReads {
  readonly #tables: ReadTables

  constructor(tables: ReadTables) {
    this.#tables = tables
  }

  /** Whether the shard thread may block on table reads now. */
  get mayWait(): boolean {
    return this.#tables.finder.isEmpty || (this.#tables.readPolicy?.mayWait() ?? true)
  }

  /** Tests only the filters. False: no table has a record in this partition, or none of `probe`. */
  mayHaveKeys(partition: number, probe?: RangeProbe): boolean {
    const { manifest, open } = this.#tables
    for (const { tableId } of manifest().stackOf(partition)) {
      const { file, meta } = open.get(tableId)!
      if (file === undefined || isNeeded(meta, partition, probe)) return true
    }
    return false
  }

  /** Estimates the records that the tables have of a partition, and their bytes as stored. */
  sizeOf(partition: number): { readonly records: number; readonly bytes: number } {
    const { manifest, open } = this.#tables
    const size = { records: 0, bytes: 0 }
    for (const { tableId } of manifest().stackOf(partition)) {
      const { file, meta } = open.get(tableId)!
      if (file === undefined) continue
      const [first, end] = [firstBlockOf(meta, 0, partition), firstBlockOf(meta, 0, partition + 1)]
      size.records += ((end - first) * meta[MetaWord.records]!) / meta[MetaWord.blocks]!
      size.bytes += blockOffset(meta, 0, end) - blockOffset(meta, 0, first)
    }
    return size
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
    extent: FetchExtent,
    done: (fetched: FetchedPage) => void,
  ): FetchSize {
    const probe = extent.bounds && new RangeProbe(bucketId, extent.bounds)
    const size = { bytes: 0, isComplete: true }
    const fetched = new Map<string, FetchedBlocks | undefined>()
    let left = 1
    const end = (): void => {
      if (--left === 0) done(fetched)
    }
    const parts: (PagePart & { readonly tableId: string; readonly table: OpenTable })[] = []
    for (const { tableId } of this.#tables.manifest().stackOf(partition)) {
      const table = this.#tables.open.get(tableId)!
      const { meta } = table
      if (table.file === undefined || !isNeeded(meta, partition, probe)) continue
      const needed = blocksOfRead(meta, partition, bucketId, key, extent)
      parts.push({ tableId, table, meta, needed, page: blocksOfPage(meta, needed, extent) })
    }
    for (const { tableId, table, meta, needed, page } of parts) {
      const blocks = blocksBeforeEnd(meta, page, partition, parts, extent)
      size.isComplete &&= blocks.firstBlock === needed.firstBlock && blocks.endBlock === needed.endBlock
      left++
      table.reads++
      this.#tables.view.countSlowRead()
      size.bytes += fetchBlocks(table.file!, meta, blocks, extent, (result) => {
        table.reads--
        fetched.set(tableId, result)
        end()
      })
    }
    end()
    return size
  }

  /**
   * Returns the records of a partition's tables from (bucketId, key) on, newest table first. Merge
   * them within this iteration.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED, both from here and from the sources
   */
  sourcesOf(partition: number, bucketId: number, key: Uint8Array, options: SourceOptions = {}): MergeInput[] {
    const { reads, memory, outlines, isReverse = false } = options
    const { manifest, open, crc32, codec, health, actors } = this.#tables
    const probe = options.bounds && new RangeProbe(bucketId, options.bounds)
    const inputs: MergeInput[] = []
    for (const { tableId } of manifest().stackOf(partition)) {
      const table = open.get(tableId)!
      if (table.file === undefined) throw damagedTable(table.tableId.low)
      const { meta } = table
      if (!isNeeded(meta, partition, probe)) continue
      const { firstBlock, endBlock } = blocksOfRead(meta, partition, bucketId, key, options)
      const range: TableIteratorOptions = {
        file: reads === undefined ? table.file : reads.fileOf(tableId, table.file),
        meta,
        crc32,
        codec,
        firstPartition: partition,
        endPartition: partition + 1,
        firstBlock,
        endBlock,
        outlines,
        // A portion reads ahead, which is the wrong direction for a reverse list.
        portionBytes: isReverse ? blockBytesWanted : listPortionBytes.first,
        portionBytesMax: isReverse ? undefined : listPortionBytes.max,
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
    for (const [tableId, { file, meta }] of this.#tables.open) if (file !== undefined) yield [tableId, meta]
  }

  /** Returns the id of a partition's newest table whose filter has a key. `hash` uses `filterSeed`. */
  newestWith(partition: number, bucketId: number, key: Uint8Array, hash: KeyHash): string | undefined {
    const { manifest, open } = this.#tables
    if (partition < manifest().firstPartition || partition >= manifest().endPartition) return undefined
    for (const { tableId } of manifest().stackOf(partition)) {
      const { file, meta } = open.get(tableId)!
      if (file === undefined || !metaMayContain(meta, 0, hash.low, hash.high)) continue
      if (!isJoined(meta)) return tableId
      if (pieceMayContain(meta, 0, blocksOfRead(meta, partition, bucketId, key, {}).firstBlock, hash)) return tableId
    }
    return undefined
  }

  /** Whether the index of a table lists records of a partition. */
  hasBlocksOf(partition: number): boolean {
    const { manifest, open } = this.#tables
    const stack = manifest().stackOf(partition)
    return stack.some(({ tableId }) => {
      const table = open.get(tableId)!
      return table.file !== undefined && hasBlocks(table.meta, partition)
    })
  }
}

/** Whether a table has records of a partition. */
export function hasBlocks(meta: Int32Array, partition: number): boolean {
  return firstBlockOf(meta, 0, partition) < firstBlockOf(meta, 0, partition + 1)
}

/** Whether a table may have records that a read needs. */
export function isNeeded(meta: Int32Array, partition: number, probe: RangeProbe | undefined): boolean {
  // A small table has no records of most partitions.
  return hasBlocks(meta, partition) && (probe === undefined || probe.mayBeIn(meta, partition))
}

/**
 * Returns the blocks that a read from (bucketId, key) on may need, at least one. The table must
 * have records of the partition.
 */
export function blocksOfRead(
  meta: Int32Array,
  partition: number,
  bucketId: number,
  key: Uint8Array,
  { isReverse, bounds }: ReadExtent,
): BlockRange {
  const u8 = new Uint8Array(meta.buffer, meta.byteOffset, meta.byteLength)
  const blockOf = (wanted: Uint8Array): number => findBlock(u8, meta, 0, partition, bucketId, wanted, 0, wanted.length)
  const start = blockOf(key)
  if (isReverse === true) {
    const least = bounds === undefined ? firstBlockOf(meta, 0, partition) : blockOf(bounds.low)
    return { firstBlock: Math.min(least, start), endBlock: start + 1 }
  }
  const greatest = bounds?.high === undefined ? firstBlockOf(meta, 0, partition + 1) - 1 : blockOf(bounds.high)
  return { firstBlock: start, endBlock: Math.max(start, greatest) + 1 }
}

/** Returns the part of the blocks of a read that is prefetched for its next page. */
function blocksOfPage(
  meta: Int32Array,
  needed: BlockRange,
  { isReverse, records = Infinity, bytes = 0, outlines = false }: FetchExtent,
): BlockRange {
  const bytesMax = Math.min(pageBytes.max, Math.max(pageBytes.min, bytes))
  // One more, because the page may start at the end of a block.
  const blocksMax = 1 + Math.ceil((records * meta[MetaWord.blocks]!) / meta[MetaWord.records]!)
  let blocks = 0
  for (let sum = 0; blocks < needed.endBlock - needed.firstBlock; blocks++) {
    sum += firstReadBytes(
      meta,
      isReverse === true ? needed.endBlock - 1 - blocks : needed.firstBlock + blocks,
      outlines,
    )
    if (blocks >= pageBlocksMin && (blocks >= blocksMax || sum > bytesMax)) break
  }
  return firstBlocksOf(needed, blocks, isReverse)
}

/** The blocks of a table that a read needs, and those that its next page may fetch. */
type PagePart = { readonly meta: Int32Array; readonly needed: BlockRange; readonly page: BlockRange }

/**
 * Returns the blocks of `page` that the merge can reach. It ends as soon as it has used up the
 * fetched blocks of one table. A smaller table spreads as many bytes over a wider range of keys, so
 * most of them would be wasted.
 */
function blocksBeforeEnd(
  meta: Int32Array,
  page: BlockRange,
  partition: number,
  parts: readonly PagePart[],
  { isReverse }: ReadExtent,
): BlockRange {
  const u8 = new Uint8Array(meta.buffer, meta.byteOffset, meta.byteLength)
  const edge = isReverse === true ? 'firstBlock' : 'endBlock'
  let blocks = page.endBlock - page.firstBlock
  for (const other of parts) {
    if (other.meta === meta || other.page[edge] === other.needed[edge]) continue
    const { bucketId, key } = separatorOf(other.meta, partition, other.page[edge])
    const last = findBlock(u8, meta, 0, partition, bucketId, key, 0, key.length)
    // One more, because the record that follows the end may be in the next block.
    const reached = 2 + (isReverse === true ? page.endBlock - 1 - last : last - page.firstBlock)
    blocks = Math.min(blocks, Math.max(pageBlocksMin, reached))
  }
  return firstBlocksOf(page, blocks, isReverse)
}

/** Maps a table's actor indices to the shard's. Undefined if they are the same. */
export function indicesOf(own: readonly ActorId[], actors: LogActors): Uint16Array | undefined {
  const indices = own.map(({ low, high }) => actors.indexOf(low, high))
  return indices.every((index, position) => index === position) ? undefined : Uint16Array.from(indices)
}

/**
 * Does one iteration's work on a list (lists.ts). It visits the partitions in order, until the
 * response is full or the iteration has checked enough records. Each partition takes four steps:
 *
 * 1. Skip it if filters rule it out: prefix-filters.ts for memory, and
 *    engine/storage/tables/format/range-filter.ts for tables. Most partitions have no key with a
 *    prefix such as `user:42:`. If no filter of memory can tell, one seek in the key order may.
 * 2. Find its **key order**, which is a sorted index of its keys in memory. Without one, the list
 *    makes a **pass** over all of them.
 * 3. Read a page of its keys (key-lister.ts).
 * 4. Take the records that fit into the response (list-selection.ts). For a count, add them to its
 *    tallies instead (list-tallies.ts).
 *
 * A key is **dead** if it is deleted or expired. Most requests let the shard skip dead keys, and
 * the response has only their number. Later lists jump over long runs of them (dead-ranges.ts).
 */

import { SunwiseError } from '../../base/errors.ts'
import type { SortedKeys } from '../storage/memory/sorted-keys.ts'
import type { ShardStore } from '../storage/store.ts'
import { RangeProbe } from '../storage/tables/format/range-filter.ts'
import type { FetchedPage } from '../storage/tables/reads/page-reads.ts'
import type { DeadRanges } from './dead-ranges.ts'
import { type KeyLister, type ListSearch, residentMax } from './key-lister.ts'
import { type KeyPage, type KeySearch, keyOf } from './key-page.ts'
import { rangeOf } from './key-range.ts'
import { needsOnlyOutlines, type ReplicaListRequest } from './list-codec.ts'
import { ListSelection } from './list-selection.ts'
import type { ListTallies, PageTally } from './list-tallies.ts'
import type { PrefixFilter } from './prefix-filter.ts'
import type { SortedKeysCache } from './sorted-keys-cache.ts'

/** Maximum records checked per iteration. Remaining lists wait for the next iteration. */
export const visitsMax = 6000
/** Maximum records checked per partition if records of tables are copied, which is slower. */
const partitionVisitsMax = 2000
/** Cost of searching an empty partition, in records. */
const visitsPerPartition = 20
/** Cost of skipping a partition that filters rule out, in records. */
const visitsPerSkip = 2
/** Cost of a seek in a key order, in records. */
const visitsPerSeek = 10
/** A list adds a filter for its prefix if it searches this many partitions in vain, and most of them. */
const missesMin = 4
/** Keys are spread unevenly, so a page looks for more of them in memory than it expects there. */
const residentMargin = { factor: 1.25, keys: 32 } as const

/** The parts of a shard that all of its lists share. */
export type ScanSources = {
  readonly store: ShardStore
  readonly lister: KeyLister
  readonly orders: SortedKeysCache
  readonly deadRanges: DeadRanges
}

/** A decoded `list` request. It has only the partitions that are still to be listed. */
export type ScanCommand = Omit<ReplicaListRequest, 'sole' | 'tallies'> & {
  /** Set if the response has tallies instead of keys. The scan adds to them. */
  readonly tallies: ListTallies | undefined
  /**
   * Returns all keys of a partition if they fit in the response, even if that exceeds `limit`. A
   * client that streams a list then sees each small partition as of one moment.
   */
  readonly wholePartitions: boolean
  /** The response will be merged with those of other replicas. False if the request has `sole`. */
  readonly isMerged: boolean
  /** Blocks fetched for the first partitions, by partition. */
  readonly fetched: ReadonlyMap<number, FetchedPage> | undefined
  /** Number of dead keys skipped so far. The scan adds to it. */
  skipped: number
}

/** Where a response, or an iteration's part of it, ends. */
export type ListStop = {
  /** Index in `partitions` where the list continues. */
  readonly index: number
  /** The list continues after this key. Undefined: at the start of the partition. */
  readonly end: Uint8Array | undefined
  /** The response must be sent now, not continued in a later iteration. */
  readonly isFinal: boolean
}

/**
 * How a scan has ended. In all cases but a `ListStop`, it has taken no record.
 *
 * - `needsOrder`: the first partition is too large for a pass, so its key order must be built.
 * - `needsBlocks`: blocks of tables must be fetched from a slow disk.
 * - An error: the first partition cannot be read.
 */
type ScanResult = ListStop | 'needsOrder' | 'needsBlocks' | SunwiseError

/** A search whose limits are set anew for each partition. */
type ReusedSearch = ListSearch & {
  limit: number
  residentLimit: number
  visitsMax: number
  bytesMax: number
  sink: PageTally | undefined
}

export class ListScan {
  readonly selection: ListSelection
  /** The work so far, in records checked. */
  visits = 0
  readonly #sources: ScanSources
  readonly #wanted: ScanCommand
  readonly #monotonicMs: number
  /**
   * The search for all partitions that are listed from their start. Most of them may need only a
   * seek, so an allocation for each would be a large part of the cost.
   */
  readonly #wholeRange: ReusedSearch
  readonly #probe: RangeProbe
  readonly #filter: PrefixFilter | undefined
  /** Number of partitions whose memory no filter has ruled out, and of those that had a record. */
  #searched = 0
  #matched = 0
  #hasTallied = false

  /** The records of the previous scan become invalid. */
  constructor(sources: ScanSources, wanted: ScanCommand, monotonicMs: number) {
    this.#sources = sources
    this.#wanted = wanted
    this.#monotonicMs = monotonicMs
    this.selection = new ListSelection(wanted)
    sources.lister.releasePages()
    this.#wholeRange = newSearch(wanted, undefined)
    this.#probe = new RangeProbe(wanted.bucketId, this.#wholeRange)
    // A list of one partition has nothing to skip, so writes need not update a filter for it.
    const { partitions, bucketId, prefix } = wanted
    this.#filter = partitions.length > 1 ? sources.orders.filters.select(bucketId, prefix, monotonicMs) : undefined
  }

  run(): ScanResult {
    const result = this.#listPartitions()
    const misses = this.#searched - this.#matched
    if (misses >= missesMin && misses > 2 * this.#matched)
      this.#sources.orders.filters.addLengthOf(this.#wanted.prefix, this.#monotonicMs)
    return result
  }

  #listPartitions(): ScanResult {
    const { partitions } = this.#wanted
    let index = 0
    for (; index < partitions.length && !this.#isFullAt(index) && this.visits < visitsMax; index++) {
      if (this.#isRuledOut(partitions[index]!)) continue
      const result = this.#listPartition(index)
      if (result !== undefined) return result
    }
    return { index, end: undefined, isFinal: index === partitions.length || this.#isFullAt(index) }
  }

  /** Whether the response takes no more records of the partition at `index`. */
  #isFullAt(index: number): boolean {
    const { tallies, partitions } = this.#wanted
    return tallies === undefined ? this.selection.isFull : tallies.capacity(partitions[index]!) === 0
  }

  /** Whether neither memory nor tables can have a key of the list in a partition. */
  #isRuledOut(partition: number): boolean {
    if (this.#sources.store.index.entriesOf(partition) > 0 && this.#mayBeInMemory(partition)) return false
    if (this.#mayBeInTables(partition)) return false
    this.visits += visitsPerSkip
    return true
  }

  #mayBeInMemory(partition: number): boolean {
    const { orders } = this.#sources
    const filter = this.#filter
    if (filter !== undefined) {
      // Adding a large partition to the filter would block the shard for too long. The filter never
      // rules out a partition that it does not include.
      if (!orders.isNeeded(partition)) this.visits += filter.include(partition)
      if (!filter.mayHaveKeys(partition)) return false
    }
    this.#searched++
    const order = orders.find(partition, this.#wholeRange, this.#monotonicMs)
    if (order === undefined) return true
    const { lookups } = order
    const mayHaveKeys = order.mayHaveKeys(this.#wholeRange)
    this.visits += order.lookups - lookups + visitsPerSeek
    return mayHaveKeys
  }

  #mayBeInTables(partition: number): boolean {
    return !this.#wanted.isChunk && this.#sources.store.tables.reads.mayHaveKeys(partition, this.#probe)
  }

  /**
   * Lists the partition at `index`. Returns undefined if the scan may continue with the next one.
   */
  #listPartition(index: number): ScanResult | undefined {
    const wanted = this.#wanted
    const partition = wanted.partitions[index]!
    const isFirst = index === 0
    const after = isFirst ? wanted.after : undefined
    // A partition that an earlier response has begun is split already.
    const staysWhole = wanted.wholePartitions && after === undefined
    const search = this.#searchAfter(partition, after, staysWhole)

    const unsorted = this.#unsortedKeys(partition, search)
    if (unsorted !== undefined) return this.#tally(index, this.#addWork(unsorted), search.sink!, staysWhole)

    const order = this.#findOrder(partition, search, after)
    // The list starts over once the order is built, which would discard the results of earlier
    // partitions. So it waits only if this partition is its first.
    if (order === 'needsOrder') return isFirst ? order : stopBefore(index)

    // A jump over dead keys would split the partition.
    const jump = staysWhole ? undefined : this.#sources.deadRanges.jump(partition, search, this.#monotonicMs)
    const page = jump ?? this.#readPage(partition, search, order, isFirst)
    // The response has the keys before a partition that fails. The next request starts at that
    // partition, and gets the error.
    if (page instanceof SunwiseError) return isFirst ? page : stopBefore(index)
    if (page === 'needsBlocks') return this.#mayFetch ? page : stopBefore(index)
    this.#addWork(page)
    this.#sources.deadRanges.remember(partition, search, page, this.#monotonicMs)

    const { sink } = search
    return sink === undefined ? this.#take(index, page, staysWhole) : this.#tally(index, page, sink, staysWhole)
  }

  /** Records the work that a page has cost, and returns the page. */
  #addWork(page: KeyPage): KeyPage {
    this.visits += page.visits + visitsPerPartition
    this.#wanted.skipped += page.skipped
    if (page.records.length + page.skipped > 0) this.#matched++
    return page
  }

  /**
   * Returns the rest of a partition without sorting it, if tallies can take all of it from memory,
   * and a pass is likely to be faster than a search in a key order.
   */
  #unsortedKeys(partition: number, search: KeySearch): KeyPage | undefined {
    const { tallies, prefix } = this.#wanted
    const { orders, lister } = this.#sources
    if (tallies === undefined || (prefix.length > 0 && !tallies.isPassWorthwhile)) return undefined
    if (orders.isNeeded(partition) || this.#mayBeInTables(partition)) return undefined
    const page = lister.unsortedKeys(partition, search, tallies.capacity(partition))
    if (page === undefined) return undefined
    tallies.recordPass(page)
    for (const record of page.records) search.sink!.add(record)
    return page
  }

  /**
   * Returns the search for a partition, limited to what the response and the iteration have left.
   */
  #searchAfter(partition: number, after: Uint8Array | undefined, staysWhole: boolean): ReusedSearch {
    const { bytesMax, tallies } = this.#wanted
    const search = after === undefined ? this.#wholeRange : newSearch(this.#wanted, after)
    // A list of keys requests an extra one, to find out whether the partition has more.
    search.limit = tallies?.capacity(partition) ?? this.selection.capacity(staysWhole) + 1
    search.sink = tallies?.newSink()
    search.bytesMax = staysWhole ? bytesMax : Math.max(1, bytesMax - this.selection.bytes)
    search.visitsMax = Math.max(1, Math.min(tallies ? visitsMax : partitionVisitsMax, visitsMax - this.visits))
    search.residentLimit = after === undefined ? search.limit : this.#residentShareOf(partition, search)
    return search
  }

  /**
   * Returns how many keys from memory a page needs, if it continues in a partition. Say
   * memory has one key in a hundred, and the page takes 900. A search for 900 keys in memory would
   * cost more than the rest of the page, and 891 of them would lie beyond its end.
   */
  #residentShareOf(partition: number, { limit, bytesMax, isMerged, high }: KeySearch): number {
    const { tallies } = this.#wanted
    // The sizes of a partition tell nothing about a part of it.
    if (tallies === undefined && (!isMerged || high !== undefined)) return limit
    const { index, tables } = this.#sources.store
    const stored = tables.reads.sizeOf(partition)
    if (stored.records === 0) return limit
    if (tallies !== undefined) return Math.min(limit, tallies.residentLimit)
    const resident = index.entriesOf(partition)
    const keys = this.#wanted.withValues ? Math.min(limit, (bytesMax * stored.records) / stored.bytes) : limit
    const expected = (keys * resident) / (resident + stored.records)
    return Math.min(limit, Math.ceil(residentMargin.factor * expected) + residentMargin.keys)
  }

  /** Returns the key order of a partition, or undefined if the list makes a pass instead. */
  #findOrder(
    partition: number,
    search: ReusedSearch,
    after: Uint8Array | undefined,
  ): SortedKeys | 'needsOrder' | undefined {
    const { store, orders } = this.#sources
    const cached = orders.find(partition, search, this.#monotonicMs)
    if (cached !== undefined) return cached
    if (orders.isNeeded(partition)) return 'needsOrder'
    const entries = store.index.entriesOf(partition)
    const { prefix, limit } = this.#wanted
    if (!isWorthAnOrder({ prefix, limit: Math.min(limit, search.residentLimit, residentMax) }, after, entries))
      return undefined
    const order = orders.makeNow(partition, this.#monotonicMs)
    if (order !== undefined) this.visits += entries
    return order
  }

  #readPage(
    partition: number,
    search: ListSearch,
    order: SortedKeys | undefined,
    isFirst: boolean,
  ): KeyPage | 'needsBlocks' | SunwiseError {
    const { store, lister } = this.#sources
    const { fetched } = this.#wanted
    try {
      const page = lister.firstKeys(partition, search, order, store.tables.reads.pageReads(fetched?.get(partition)))
      if (page !== undefined) return page
      if (!isFirst || fetched === undefined) return 'needsBlocks'
      // The fetched blocks did not help, because the tables have changed since. Read from the disk
      // directly, so that the list makes progress even if that keeps happening.
      return lister.firstKeys(partition, search, order) ?? 'needsBlocks'
    } catch (error) {
      if (error instanceof SunwiseError) return error
      throw error
    }
  }

  /**
   * A list starts over after it has fetched blocks. So it fetches only if it has no keys yet, and
   * only once.
   */
  get #mayFetch(): boolean {
    return this.selection.isEmpty && !this.#hasTallied && this.#wanted.fetched === undefined
  }

  /**
   * Takes what fits of a page. Returns where the scan stops, or undefined if the partition is
   * finished.
   */
  #take(index: number, page: KeyPage, staysWhole: boolean): ListStop | undefined {
    const { selection } = this
    // A partition that does not fit starts the next response, which has the most space.
    if (staysWhole && index > 0 && !selection.fitsWhole(page)) return stopBefore(index)
    const taken = selection.take(page, staysWhole)
    if (taken < page.records.length) {
      // Continue after the last key taken from this partition, or at its start if none fit.
      return { index, end: taken > 0 ? keyOf(page.records[taken - 1]!) : undefined, isFinal: true }
    }
    return page.stoppedAt === undefined ? undefined : { index, end: page.stoppedAt, isFinal: selection.isFull }
  }

  /** Like `#take`, for tallies. They take the whole page. */
  #tally(index: number, page: KeyPage, tally: PageTally, staysWhole: boolean): ListStop | undefined {
    const { stoppedAt: end } = page
    // The next iteration has the most time to read the partition at one moment.
    if (staysWhole && index > 0 && end !== undefined) return stopBefore(index)
    this.#wanted.tallies!.add(this.#wanted.partitions[index]!, page, tally)
    this.#hasTallied ||= tally.records > 0
    this.#sources.lister.releasePages()
    return end === undefined ? undefined : { index, end, isFinal: this.#isFullAt(index) }
  }
}

/**
 * Whether a list builds the key order of a small partition, which has `entries` keys in memory.
 *
 * A list with a prefix does, because a pass would visit many keys that it does not return. A list
 * without a prefix returns most keys that a pass visits. It builds an order only when it continues
 * in a partition of many pages, because each of those pages would repeat the pass.
 */
export function isWorthAnOrder(
  { prefix, limit }: Pick<ReplicaListRequest, 'prefix' | 'limit'>,
  after: Uint8Array | undefined,
  entries: number,
): boolean {
  return prefix.length > 0 || (after !== undefined && entries > 4 * limit)
}

function newSearch(wanted: ScanCommand, after: Uint8Array | undefined): ReusedSearch {
  const { prefix, bounds, bucketId, liveAtMs, isMerged, limit, bytesMax } = wanted
  const { low, high, isReverse } = rangeOf({ prefix, after, bounds })
  // One literal, because adding fields to an object costs more than a short search.
  return {
    bucketId,
    low,
    high,
    isReverse,
    nowMs: liveAtMs ?? 0,
    withDead: liveAtMs === undefined,
    isMerged,
    outlines: needsOnlyOutlines(wanted),
    skipsTables: wanted.isChunk === true,
    limit,
    residentLimit: limit,
    visitsMax,
    bytesMax,
    sink: undefined,
  } as ReusedSearch
}

/** Leaves the whole partition at `index` to a later iteration or response. */
function stopBefore(index: number): ListStop {
  return { index, end: undefined, isFinal: false }
}

/**
 * Handles the `list` requests of a shard. A response has the next keys of a bucket, ordered by
 * partition and key. If it ends early, it says where to continue (list-codec.ts).
 *
 * Each iteration checks a bounded number of records, and remaining lists wait for the next
 * iteration. A list also waits, without blocking other work, for the key order of a large partition
 * (sorted-keys-cache.ts) and for table blocks from a slow disk
 * (engine/storage/tables/reads/page-reads.ts).
 *
 * Most partitions have no key with a prefix such as `user:42:`. A list skips those that filters
 * rule out (prefix-filter.ts for memory, engine/storage/tables/format/range-filter.ts for tables),
 * and fetches the blocks of the others together.
 *
 * A **key order** is a sorted index of a partition's keys in memory. Without one, a list makes a
 * **pass** over all of them. A key is **dead** if it is deleted or expired. Most requests let the
 * shard skip dead keys, and the response has only their number. Later lists jump over long runs of
 * them (dead-ranges.ts).
 */

import { ByteWriter, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { RequestFrame } from '../frames/request-frame.ts'
import { ResponseFrame, responseFrameBytes } from '../frames/response-frame.ts'
import { writeEntry } from '../storage/page-entries.ts'
import { encodeSet } from '../storage/portable-record.ts'
import { decodeRecord, flagsAt, keyBytesAt, keyEndPadded, keyStartAt, RecordFlag, sizeAt } from '../storage/record.ts'
import { RecordCursor } from '../storage/record-cursor.ts'
import type { ShardStore } from '../storage/store.ts'
import { RangeProbe } from '../storage/tables/format/range-filter.ts'
import type { FetchedPage } from '../storage/tables/reads/page-reads.ts'
import { DeadRanges } from './dead-ranges.ts'
import { hasNoKeys, KeyLister, type KeyPage, keyOf, type ListedRecord } from './key-lister.ts'
import { rangeOf, startOf } from './key-range.ts'
import { decodeList, pageBytes, type ReplicaListRequest, writePage } from './list-codec.ts'
import type { Responses } from './shard-responses.ts'
import { SortedKeysCache } from './sorted-keys-cache.ts'

/**
 * Share of a shard's memory budget for the key orders and the prefix filter of lists. Beyond it,
 * small partitions are scanned, and a large one drops the least recently used order. If a single
 * order exceeds it, that order is truncated, and the list waits for an order of the other keys.
 */
export const listOrdersShare = 1 / 16

export type ListsOptions = {
  readonly store: ShardStore
  readonly monotonicMs: () => number
  readonly responses: Responses
  readonly fail: (thread: number, requestId: number, error: SunwiseError) => void
  /** Called when there is more work: the shard needs another iteration. */
  readonly resumed: () => void
}

/** Maximum records checked per iteration. Remaining lists wait for the next iteration. */
const visitsMax = 6000
/** Maximum records checked per partition if tables are read too, which is slower. */
const partitionVisitsMax = 2000
/** Cost of searching an empty partition, in records. */
const visitsPerPartition = 20
/** Cost of skipping a partition that filters rule out, in records. */
const visitsPerSkip = 2
/** Cost of waiting for a slow disk, in records. It bounds the time until a response. */
const visitsPerFetch = 500
/** Maximum records checked for one response, over all iterations. */
const visitsPerResponseMax = 50_000
/** Maximum number of lists that fetch blocks at the same time. Each may hold a few hundred KiB. */
const fetchesMax = 16
/** A fetch includes no further partition once it has this size. */
const fetchBytesWanted = 256 * 1024
/** Size of the reused buffer for responses. It is larger than a page of a transfer. */
const entriesBytesKept = 512 * 1024

/** A decoded `list` request. It has only the partitions that are still to be listed. */
type ListCommand = Omit<ReplicaListRequest, 'sole'> & {
  readonly thread: number
  readonly requestId: number
  /** After this time, a list that skips dead keys responds with how far it has come. */
  readonly softDeadlineMs: number
  /**
   * Returns all keys of a partition if they fit in the response, even if that exceeds `limit`. A
   * client that streams a list then sees each small partition as of one moment.
   */
  readonly wholePartitions: boolean
  /** The response will be merged with those of other replicas. False if the request has `sole`. */
  readonly isMerged: boolean
  /** Blocks fetched for the first partitions, by partition. */
  readonly fetched: ReadonlyMap<number, FetchedPage> | undefined
  /** What earlier iterations found. */
  readonly found: Found
  /** Number of dead keys skipped so far. */
  skipped: number
}

/** What earlier iterations found. */
type Found = { readonly partitions: number; readonly entries: readonly Uint8Array[]; readonly visits: number }

/** Where a response, or an iteration's part of it, ends. */
type ListStop = {
  /** Index in `partitions` where the list continues. */
  readonly index: number
  /** The list continues after this key. Undefined: at the start of the partition. */
  readonly end: Uint8Array | undefined
  /** The response must be sent now, not continued in a later iteration. */
  readonly isFinal: boolean
}

const nothingFound: Found = { partitions: 0, entries: [], visits: 0 }

const frame = new RequestFrame()
const response = new ResponseFrame()

// Single-version records up to this size are converted without decoding them. For larger ones the
// copy takes most of the time anyway.
const cursor = new RecordCursor()
const portable = new Uint8Array(16 * 1024)
const portableWords = new Int32Array(portable.buffer)

export class Lists {
  readonly #options: ListsOptions
  readonly #lister: KeyLister
  readonly #orders: SortedKeysCache
  readonly #deadRanges: DeadRanges
  /** Lists that wait for an iteration. */
  readonly #queue: ListCommand[] = []
  /** Lists that wait to fetch blocks. */
  readonly #toFetch: ListCommand[] = []
  /** Number of running fetches. */
  #fetches = 0
  /** Number of lists that have no response yet. */
  #pendingCount = 0
  /** Buffer for encoded entries until they are copied into the response. */
  readonly #entries = new ByteWriter()

  constructor(options: ListsOptions) {
    this.#options = options
    const { arena, index, tables } = options.store
    this.#lister = new KeyLister(arena, index, tables)
    this.#deadRanges = new DeadRanges(options.store)
    this.#orders = new SortedKeysCache(arena, index, listOrdersShare * options.store.options.budgetBytes)
  }

  /** Number of pending lists. */
  get pendingCount(): number {
    return this.#pendingCount
  }

  /** Queues a list command for the end of the iteration. */
  receive(thread: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    const { sole, ...request } = decodeList(frame.moveTo(u8, i32, start))!
    const nowMs = this.#options.monotonicMs()
    this.#pendingCount++
    this.#queue.push({
      ...request,
      thread,
      requestId: frame.id,
      softDeadlineMs: nowMs + (frame.deadlineMs(nowMs) - nowMs) / 4,
      wholePartitions: sole?.wholePartitions === true,
      isMerged: sole === undefined,
      fetched: undefined,
      found: nothingFound,
      skipped: 0,
    })
  }

  /** Does one iteration's share of the work. */
  advance(): void {
    if (this.#pendingCount === 0) return
    for (let visits = 0; visits < visitsMax && this.#queue.length > 0; ) visits += this.#serve(this.#queue.shift()!)
    this.#orders.advance(this.#options.monotonicMs())
    if (this.#queue.length > 0 || this.#orders.isBuilding) this.#options.resumed()
  }

  /** Drops unused key orders and filters, and reports the memory of the others to the store. */
  tick(): void {
    this.#deadRanges.forget(this.#options.monotonicMs())
    this.#orders.forget(this.#options.monotonicMs())
    this.#options.store.budget.listBytes = this.#orders.bytes
  }

  /** Handles a list or makes it wait. Returns the number of records checked. */
  #serve(wanted: ListCommand): number {
    const { store, monotonicMs } = this.#options
    const { partitions, bucketId, limit, prefix, bounds, bytesMax, liveAtMs, isMerged } = wanted
    const usedMs = monotonicMs()
    this.#lister.releasePages()
    // Reuse one search object for all partitions. Most partitions may need only a seek, so an
    // allocation for each would be a large part of the cost.
    const search = {
      bucketId,
      nowMs: liveAtMs ?? 0,
      withDead: liveAtMs === undefined,
      isMerged,
      limit,
      visitsMax,
      bytesMax,
    }
    const wholeRange = Object.assign(rangeOf({ prefix, after: undefined, bounds }), search)
    const probe = new RangeProbe(bucketId, wholeRange)
    // The filter has only prefixes that end with a delimiter, such as `user:`. A list of one
    // partition has nothing to skip, so writes need not update a filter for it.
    const filter = probe.isDelimited && partitions.length > 1 ? this.#orders.prefixFilter(usedMs) : undefined
    let index = 0
    const chosen: ListedRecord[] = []
    let visited = 0
    let bytes = 0
    for (; index < partitions.length && chosen.length < limit && visited < visitsMax; index++) {
      const partition = partitions[index]!
      const hasEntries = store.index.entriesOf(partition) > 0
      // Adding a large partition to the filter would block the shard for too long. The filter never
      // rules out a partition that it does not include.
      if (hasEntries && filter !== undefined && !this.#orders.isNeeded(partition)) visited += filter.include(partition)
      const mayBeInMemory = hasEntries && (filter === undefined || filter.mayHaveKeys(partition, probe))
      if (!mayBeInMemory && !store.tables.reads.mayHaveKeys(partition, probe)) {
        visited += visitsPerSkip
        continue
      }
      const isFirst = index === 0
      const after = isFirst ? wanted.after : undefined
      const range = after === undefined ? wholeRange : Object.assign(rangeOf(wanted), search)
      // A partition that an earlier response has begun is split already.
      const staysWhole = wanted.wholePartitions && after === undefined
      const capacity = capacityOf(limit - chosen.length, staysWhole)
      // Request one extra key, to find out whether the partition has more.
      range.limit = capacity + 1
      // Read no more from tables than the response has space for.
      range.bytesMax = staysWhole ? wanted.bytesMax : Math.max(1, wanted.bytesMax - bytes)
      range.visitsMax = Math.max(1, Math.min(partitionVisitsMax, visitsMax - visited))
      let order = this.#orders.find(partition, range, usedMs)
      if (order === undefined && this.#orders.isNeeded(partition)) {
        // The list starts over once the order is built, which would discard the results of earlier
        // partitions. So it waits only if this partition is its first.
        if (!isFirst) break
        this.#orders.make(partition, range, () => this.#queue.push(wanted))
        return visited
      }
      // Build a key order only for a list with a prefix. Without a prefix, the list returns most
      // keys that a pass visits, so an order would save little. But each page of a large partition
      // would repeat that pass.
      const isLaterPage = after !== undefined && store.index.entriesOf(partition) > 4 * limit
      if (order === undefined && (prefix.length > 0 || isLaterPage)) {
        order = this.#orders.makeNow(partition, usedMs)
        if (order !== undefined) visited += store.index.entriesOf(partition)
      }
      // Most partitions have no key with a rare prefix, and a page costs several times as much as a seek.
      if (!isFirst && order !== undefined) {
        const { lookups } = order
        if (hasNoKeys(order, range) && !store.tables.reads.mayHaveKeys(partition, probe)) {
          visited += order.lookups - lookups + visitsPerPartition
          continue
        }
      }
      // A jump would split the partition.
      let page = staysWhole ? undefined : this.#deadRanges.jump(partition, range, usedMs)
      try {
        const reads = store.tables.reads.pageReads(wanted.fetched?.get(partition))
        page ??= this.#lister.firstKeys(partition, range, order, reads)
        // The fetched blocks did not help, because the tables have changed since. Read from the
        // disk directly, so that the list makes progress even if that keeps happening.
        if (page === undefined && isFirst && wanted.fetched !== undefined)
          page = this.#lister.firstKeys(partition, range, order)
      } catch (error) {
        if (!(error instanceof SunwiseError)) throw error
        // Return the keys before the partition that failed. The next request starts at that
        // partition, and gets the error.
        if (!isFirst) break
        if (hasFound(wanted)) return this.#respond(wanted, chosen, bytes, visited, { index, end: after, isFinal: true })
        this.#pendingCount--
        this.#options.fail(wanted.thread, wanted.requestId, error)
        return visited
      }
      if (page === undefined) {
        // The partition needs blocks from a slow disk. A list that has no keys yet fetches them and
        // starts again, but only once. Any other list stops before this partition.
        if (chosen.length > 0 || wanted.fetched !== undefined) break
        this.#toFetch.push(wanted)
        this.#fetch()
        return visited
      }
      visited += page.visits + visitsPerPartition
      wanted.skipped += page.skipped
      this.#deadRanges.remember(partition, range, page, usedMs)
      const before = chosen.length
      const isComplete = staysWhole && page.stoppedAt === undefined && page.records.length <= capacity
      // A partition that does not fit starts the next response, which has the most space.
      if (staysWhole && !isFirst && !(isComplete && bytes + sizeOf(page, wanted) <= wanted.bytesMax)) break
      for (const record of page.records) {
        const size = listedBytes(record, wanted)
        // The first record is taken whatever its size, or a list could never get past a record that
        // exceeds `bytesMax`.
        if ((chosen.length >= limit && !isComplete) || (chosen.length > 0 && bytes + size > wanted.bytesMax)) break
        chosen.push(record)
        bytes += size
      }
      if (chosen.length - before < page.records.length) {
        // Continue after the last key taken from this partition, or at its start if none fit.
        const end = chosen.length > before ? keyOf(chosen.at(-1)!) : undefined
        return this.#respond(wanted, chosen, bytes, visited, { index, end, isFinal: true })
      }
      const { stoppedAt } = page
      if (stoppedAt !== undefined) {
        const isFinal = chosen.length >= limit
        return this.#respond(wanted, chosen, bytes, visited, { index, end: stoppedAt, isFinal })
      }
    }
    const isFinal = index === partitions.length || chosen.length >= limit
    return this.#respond(wanted, chosen, bytes, visited, { index, end: undefined, isFinal })
  }

  /** Fetches table blocks from a slow disk. Each list then waits for an iteration. */
  #fetch(): void {
    while (this.#fetches < fetchesMax && this.#toFetch.length > 0) {
      const wanted = this.#toFetch.shift()!
      this.#fetches++
      this.#fetchBlocks(wanted, (fetched) => {
        this.#fetches--
        const found = { ...wanted.found, visits: wanted.found.visits + visitsPerFetch }
        this.#queue.push({ ...wanted, fetched, found })
        this.#fetch()
        this.#options.resumed()
      })
    }
  }

  /** Reads the blocks of the partitions that the response probably needs, all at once. */
  #fetchBlocks(wanted: ListCommand, done: (fetched: ReadonlyMap<number, FetchedPage>) => void): void {
    const { reads } = this.#options.store.tables
    const { partitions, bucketId, limit } = wanted
    const wholeRange = rangeOf({ ...wanted, after: undefined })
    const probe = new RangeProbe(bucketId, wholeRange)
    // More dead keys are likely to follow those so far. With a small limit, every few would cost a fetch.
    const records = capacityOf(limit, wanted.wholePartitions) + 1 + wanted.skipped
    const fetched = new Map<number, FetchedPage>()
    let started = 0
    // `fetchPage` may call back at once. Without this flag, `done` could run before the other
    // fetches have started.
    let isStarting = true
    let bytes = 0
    for (const partition of partitions) {
      if (!reads.mayHaveKeys(partition, probe)) continue
      const range = partition === partitions[0] ? rangeOf(wanted) : wholeRange
      const extent = { isReverse: range.isReverse, bounds: range, records }
      const size = reads.fetchPage(partition, bucketId, startOf(range), extent, (page) => {
        fetched.set(partition, page)
        if (!isStarting && fetched.size === started) done(fetched)
      })
      bytes += size.bytes
      // Fetch no more than the response can use. Each partition probably adds at least one key, and
      // the response cannot go beyond a partition that is only partly fetched.
      if (++started >= limit || !size.isComplete || bytes >= fetchBytesWanted) break
    }
    isStarting = false
    if (fetched.size === started) done(fetched)
  }

  /** Responds, or continues in a later iteration if the response has space left. Returns `visited`. */
  #respond(
    wanted: ListCommand,
    chosen: readonly ListedRecord[],
    bytes: number,
    visited: number,
    { index, end, isFinal }: ListStop,
  ): number {
    const { partitions, found } = wanted
    const entries = this.#entriesOf(chosen, wanted)
    const visits = found.visits + visited
    const covered = found.partitions + index
    // The keys of a sole replica must be a snapshot, so it continues in a later iteration, after
    // other writes, only while all were dead. A response that is merged with others always can.
    const isSkipping = wanted.skipped > 0
    const mayContinue = wanted.isMerged || (isSkipping && chosen.length === 0)
    const isLate = isSkipping && this.#options.monotonicMs() >= wanted.softDeadlineMs
    if (isFinal || !mayContinue || isLate || bytes >= wanted.bytesMax || visits >= visitsPerResponseMax) {
      this.#pendingCount--
      const parts = [...found.entries, entries]
      this.#respondWithEntries(wanted, parts, end === undefined ? covered : covered + 1, end)
      return visited
    }
    this.#queue.push({
      ...wanted,
      partitions: partitions.slice(index),
      after: end,
      limit: wanted.limit - chosen.length,
      bytesMax: wanted.bytesMax - bytes,
      fetched: undefined,
      found: {
        partitions: covered,
        entries: entries.length === 0 ? found.entries : [...found.entries, entries.slice()],
        visits,
      },
    })
    return visited
  }

  /** Encodes the records as keys with version sets. The result is valid until the next call. */
  #entriesOf(chosen: readonly ListedRecord[], { withValues, isMerged }: ListCommand): Uint8Array {
    const needsOnlyKeys = !withValues && !isMerged
    const { actors } = this.#options.store
    const entries = this.#entries
    entries.clear(entriesBytesKept)
    for (const { u8, i32, at } of chosen) {
      const keyStart = keyStartAt(at)
      const keyBytes = keyBytesAt(u8, at)
      // The caller merges nothing and wants no values, so a key with one plain version (`simple`)
      // is sent without its set.
      if (needsOnlyKeys && (flagsAt(u8, at) & RecordFlag.simple) !== 0) {
        writeEntry(entries, u8, keyStart, keyBytes, noBytes)
        continue
      }
      const hasOneVersion = cursor.load(u8, i32, at, actors)
      if (!withValues) cursor.value.length = 0
      if (hasOneVersion && cursor.portableBytes <= portable.length) {
        cursor.storePortable(portable, portableWords, 0)
        writeEntry(entries, u8, keyStart, keyBytes, portable, cursor.portableBytes)
      } else {
        const set = decodeRecord(u8, i32, at, withValues ? 'views' : 'none')
        writeEntry(entries, u8, keyStart, keyBytes, encodeSet(set, actors))
      }
    }
    return entries.written
  }

  #respondWithEntries(
    { thread, requestId, skipped }: ListCommand,
    parts: readonly Uint8Array[],
    covered: number,
    end: Uint8Array | undefined,
  ): void {
    const { responses } = this.#options
    const bytes = pageBytes(parts, end)
    const target = responses.beginResponse(thread, responseFrameBytes(bytes))
    if (target === undefined) return
    response.moveTo(target.u8, target.i32, target.start).init(0, bytes).id = requestId
    writePage(response, parts, { covered, end, skipped })
    responses.commitResponse(thread)
  }
}

/** Returns how many keys of a partition a response may take, if it has space for `left` more. */
function capacityOf(left: number, staysWhole: boolean): number {
  return staysWhole ? Math.max(left, Limits.listWholeKeysMax) : left
}

function hasFound({ found }: ListCommand): boolean {
  return found.partitions > 0 || found.entries.length > 0
}

function sizeOf({ records }: KeyPage, wanted: ListCommand): number {
  return records.reduce((sum, record) => sum + listedBytes(record, wanted), 0)
}

/**
 * Returns the bytes that a record counts against `bytesMax`. That is an estimate of the size of its
 * entry in the page. With `isValueless`, another replica sends the values. They count here too, so
 * that the pages of both replicas end near the same key.
 */
function listedBytes({ u8, i32, at }: ListedRecord, { withValues, isValueless }: ListCommand): number {
  return withValues || isValueless ? sizeAt(i32, at) : keyEndPadded(u8, at)
}

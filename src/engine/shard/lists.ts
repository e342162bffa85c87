/**
 * Handles the `list` requests of a shard. A response has the next keys of a bucket, ordered by
 * partition and key. If it ends early, it says where to continue (list-codec.ts).
 *
 * Each iteration checks a bounded number of records, and remaining lists wait for the next
 * iteration. A list also waits, without blocking other work, for the key order of a large partition
 * (sorted-keys-cache.ts) and for table blocks from a slow disk
 * (engine/storage/tables/reads/page-reads.ts).
 *
 * For a chunk of a transfer, the shard lists only its memory. A job adds the keys of the tables
 * (engine/storage/tables/chunk.ts).
 *
 * This file queues the lists, makes them wait and responds. list-scan.ts does the work of one
 * iteration, and explains key orders and dead keys.
 */

import { ByteWriter, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { RequestFrame } from '../frames/request-frame.ts'
import { ResponseFrame, responseFrameBytes } from '../frames/response-frame.ts'
import { writeEntry } from '../storage/page-entries.ts'
import { flagsAt, keyBytesAt, keyStartAt, RecordFlag } from '../storage/record.ts'
import { writeRecordEntry } from '../storage/record-entries.ts'
import type { ShardStore } from '../storage/store.ts'
import { RangeProbe } from '../storage/tables/format/range-filter.ts'
import type { ChunkPlan } from '../storage/tables/reads/chunk-reads.ts'
import { type FetchedPage, releasePage } from '../storage/tables/reads/page-reads.ts'
import { DeadRanges } from './dead-ranges.ts'
import { KeyLister } from './key-lister.ts'
import type { ListedRecord } from './key-page.ts'
import { rangeOf, startOf } from './key-range.ts'
import { decodeList, needsOnlyOutlines, pageBytes, type ShardPage, writePage } from './list-codec.ts'
import { ListScan, type ListStop, type ScanCommand, type ScanSources, visitsMax } from './list-scan.ts'
import { capacityOf } from './list-selection.ts'
import { ListTallies } from './list-tallies.ts'
import { isEmptyRecord } from './revivable-record.ts'
import type { Responses } from './shard-responses.ts'
import { SortedKeysCache } from './sorted-keys-cache.ts'

/**
 * Share of a shard's memory budget for the key orders and the prefix filters of lists. Beyond it,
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

/** Cost of waiting for a slow disk, in records. It bounds the time until a response. */
const visitsPerFetch = 500
/** Maximum records checked for one response, over all iterations. */
const visitsPerResponseMax = 50_000
/** Maximum number of lists that fetch blocks at the same time. Each may hold about a MiB. */
const fetchesMax = 16
/** A fetch includes no further partition once it has this size. */
const fetchBytesWanted = 256 * 1024
/** Size of the reused buffer for responses. It is larger than a page of a transfer. */
const entriesBytesKept = 2048 * 1024

/** A list that has no response yet. */
type ListCommand = ScanCommand & {
  readonly thread: number
  readonly requestId: number
  /** After this time, a list that tallies or skips dead keys responds with how far it has come. */
  readonly softDeadlineMs: number
  readonly found: Found
}

/** What earlier iterations found. */
type Found = { readonly partitions: number; readonly entries: readonly Uint8Array[]; readonly visits: number }

const nothingFound: Found = { partitions: 0, entries: [], visits: 0 }

const frame = new RequestFrame()
const response = new ResponseFrame()

export class Lists {
  readonly #options: ListsOptions
  readonly #orders: SortedKeysCache
  readonly #deadRanges: DeadRanges
  readonly #sources: ScanSources
  /** Lists that wait for an iteration. */
  readonly #queue: ListCommand[] = []
  /** Lists that wait to fetch blocks. */
  readonly #toFetch: ListCommand[] = []
  /** Chunks that wait until the job of another one has ended. */
  readonly #toRead: ListCommand[] = []
  /** Number of running fetches. */
  #fetches = 0
  /** Number of lists that have no response yet. */
  #pendingCount = 0
  /** Buffer for encoded entries until they are copied into the response. */
  readonly #entries = new ByteWriter()

  constructor(options: ListsOptions) {
    this.#options = options
    const { store } = options
    const { arena, index, tables } = store
    const lister = new KeyLister(arena, index, tables)
    this.#deadRanges = new DeadRanges(store)
    this.#orders = new SortedKeysCache(arena, index, listOrdersShare * store.options.budgetBytes)
    this.#sources = { store, lister, orders: this.#orders, deadRanges: this.#deadRanges }
  }

  /** Number of pending lists. */
  get pendingCount(): number {
    return this.#pendingCount
  }

  /** Queues a list command for the end of the iteration. */
  receive(thread: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    const request = decodeList(frame.moveTo(u8, i32, start))!
    const nowMs = this.#options.monotonicMs()
    const leftMs = frame.deadlineMs(nowMs) + this.#options.responses.lagMsOf(thread, nowMs) - nowMs
    this.#pendingCount++
    this.#queue.push({
      partitions: request.partitions,
      bucketId: request.bucketId,
      prefix: request.prefix,
      after: request.after,
      bounds: request.bounds,
      limit: request.limit,
      bytesMax: request.bytesMax,
      withValues: request.withValues,
      isValueless: request.isValueless,
      liveAtMs: request.liveAtMs,
      isChunk: request.isChunk,
      tallies: request.tallies && new ListTallies(request, this.#options.store.actors),
      thread,
      requestId: frame.id,
      softDeadlineMs: nowMs + leftMs / 4,
      wholePartitions: request.sole?.wholePartitions === true,
      isMerged: request.sole === undefined,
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
    if (wanted.isChunk) return this.#serveChunk(wanted)
    const scan = new ListScan(this.#sources, wanted, this.#options.monotonicMs())
    const result = scan.run()
    if (result === 'needsOrder') this.#waitForOrder(wanted)
    else {
      // The scan has copied the records that it took.
      for (const page of wanted.fetched?.values() ?? []) releasePage(page)
      if (result === 'needsBlocks') this.#waitForBlocks(wanted)
      else if (result instanceof SunwiseError) this.#fail(wanted, scan, result)
      else this.#respondOrContinue(wanted, scan, result)
    }
    return scan.visits
  }

  #serveChunk(wanted: ListCommand): number {
    const { chunks } = this.#options.store.tables
    if (chunks.isBusy) {
      this.#toRead.push(wanted)
      return 0
    }
    let plan: ChunkPlan
    try {
      plan = chunks.plan(wanted.partitions, wanted.bucketId, rangeOf(wanted).low, wanted.bytesMax)
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      this.#refuse(wanted, error)
      return 0
    }
    const inMemory = {
      ...wanted,
      partitions: plan.partitions.map(({ partition }) => partition),
      bytesMax: plan.bytesMax,
    }
    const scan = new ListScan(this.#sources, inMemory, this.#options.monotonicMs())
    // The scan reads no table, so it needs no blocks and cannot fail.
    const stop = scan.run() as ListStop | 'needsOrder'
    if (stop === 'needsOrder') this.#waitForOrder(wanted)
    else {
      const { index, end } = stop
      const entries = this.#entriesOf(scan.selection.records, wanted)
      chunks.read(plan, { entries, covered: end === undefined ? index : index + 1, end }, (chunk) => {
        if (chunk instanceof SunwiseError) this.#refuse(wanted, chunk)
        else this.#respond(wanted, [chunk.entries], chunk)
        this.#queue.push(...this.#toRead.splice(0))
        this.#options.resumed()
      })
    }
    return scan.visits
  }

  /** Queues the list again once its first partition has a key order. */
  #waitForOrder(wanted: ListCommand): void {
    const range = { ...rangeOf(wanted), bucketId: wanted.bucketId }
    this.#orders.make(wanted.partitions[0]!, range, () => this.#queue.push(wanted))
  }

  #waitForBlocks(wanted: ListCommand): void {
    this.#toFetch.push(wanted)
    this.#fetch()
  }

  /**
   * Fails a list that cannot read its first partition. But if earlier iterations have made
   * progress, the list responds with that, and the next request gets the error.
   */
  #fail(wanted: ListCommand, scan: ListScan, error: SunwiseError): void {
    if (hasFound(wanted)) return this.#respondOrContinue(wanted, scan, { index: 0, end: wanted.after, isFinal: true })
    this.#refuse(wanted, error)
  }

  #refuse({ thread, requestId }: ListCommand, error: SunwiseError): void {
    this.#pendingCount--
    this.#options.fail(thread, requestId, error)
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
      const extent = {
        isReverse: range.isReverse,
        bounds: range,
        records,
        outlines: needsOnlyOutlines(wanted),
        bytes: wanted.withValues ? wanted.bytesMax : 0,
      }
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

  /** Responds, or continues in a later iteration if the response has space left. */
  #respondOrContinue(wanted: ListCommand, scan: ListScan, { index, end, isFinal }: ListStop): void {
    const { records: chosen, bytes } = scan.selection
    const { partitions, found, tallies } = wanted
    const entries = this.#entriesOf(chosen, wanted)
    const visits = found.visits + scan.visits
    const covered = found.partitions + index
    // Writes may change keys before the next iteration. The response of a sole replica must be a
    // snapshot, so it may continue only if it has found nothing but dead keys. A response that the
    // coordinator merges with those of other replicas may always continue, and so may tallies.
    const isSkipping = wanted.skipped > 0
    const mayContinue = wanted.isMerged || tallies !== undefined || (isSkipping && chosen.length === 0)
    // Tallies that end within a partition differ from those of other replicas, so they try to finish it.
    const visitsAllowed = (tallies !== undefined && end !== undefined ? 2 : 1) * visitsPerResponseMax
    const isLate = (isSkipping || tallies !== undefined) && this.#options.monotonicMs() >= wanted.softDeadlineMs
    // Fetched blocks hold a little less than their size. The rest is not worth another fetch.
    const isFilled = bytes >= (7 / 8) * wanted.bytesMax
    if (isFinal || !mayContinue || isLate || isFilled || visits >= visitsAllowed) {
      const parts = tallies === undefined ? [...found.entries, entries] : [tallies.entries]
      return this.#respond(wanted, parts, { covered: end === undefined ? covered : covered + 1, end })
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
  }

  /** Encodes the records as keys with version sets. The result is valid until the next call. */
  #entriesOf(chosen: readonly ListedRecord[], wanted: ListCommand): Uint8Array {
    const { withValues, isMerged } = wanted
    const ofValues = needsOnlyOutlines(wanted) ? 'outline' : 'none'
    const needsOnlyKeys = !withValues && !isMerged
    const { actors } = this.#options.store
    const entries = this.#entries
    entries.clear(entriesBytesKept)
    for (const record of chosen) {
      const { u8, i32, at } = record
      // The caller merges nothing and wants no values, so a key with one plain version (`simple`)
      // is sent without its set.
      if (needsOnlyKeys && (flagsAt(u8, at) & RecordFlag.simple) !== 0 && !isEmptyRecord(u8, i32, at))
        writeEntry(entries, u8, keyStartAt(at), keyBytesAt(u8, at), noBytes)
      else writeRecordEntry(entries, record, actors, withValues ? 'whole' : ofValues)
    }
    return entries.written
  }

  #respond(
    { thread, requestId, skipped }: ListCommand,
    parts: readonly Uint8Array[],
    { covered, end, checksum }: Pick<ShardPage, 'covered' | 'end' | 'checksum'>,
  ): void {
    this.#pendingCount--
    const { responses } = this.#options
    const bytes = pageBytes(parts, end)
    const target = responses.beginResponse(thread, responseFrameBytes(bytes))
    if (target === undefined) return
    response.moveTo(target.u8, target.i32, target.start).init(0, bytes).id = requestId
    writePage(response, parts, { covered, end, checksum, skipped })
    responses.commitResponse(thread)
  }
}

function hasFound({ found }: ListCommand): boolean {
  return found.partitions > 0 || found.entries.length > 0
}

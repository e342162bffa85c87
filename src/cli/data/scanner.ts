/**
 * Reads all rows of a bucket into a sink, for backups and exports. The partitions are divided into
 * **segments**, each for one node. Several segments are read and encoded at once, so their pages
 * interleave. Each holds at most two pages: the one that it writes, and the next.
 *
 * A partition of a strong bucket may have to be read again
 * (buckets/strong/whole-transaction-scan.ts). So a segment that has written a part of one keeps the
 * sink until its end, and can take that part back.
 *
 * With a comparison, the pages have hashed rows, and the sink gets only the changes. The new
 * inventory is written, marked and taken back together with the sink.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { visitRows } from '../../cluster/bulk/rows.ts'
import { firstScanWindow, type ScanCursor } from '../../cluster/bulk/scan-cursor.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { partitionOfKey } from '../../model/slots.ts'
import { type Comparison, type KeySpan, spansBetween, withoutGaps } from './comparison.ts'
import type { ExportCounts, RowSink } from './exporter.ts'

/** Maximum number of times that one partition is read again. */
const restartsMax = 5
const pauseMsMax = 2000

export type FetchedRows = {
  readonly rows: Uint8Array
  /** Undefined at the end of the segment. */
  readonly next: ScanCursor | undefined
  readonly listed: number
  readonly isDegraded: boolean
  readonly isCongested?: boolean
  readonly isStrong: boolean
}

export type ScanSegment = {
  readonly partitions: readonly number[]
  readonly fetch: (cursor: ScanCursor) => Promise<FetchedRows>
}

export type ScanPlan = {
  readonly segments: readonly ScanSegment[]
  readonly concurrency: number
  readonly comparison?: Comparison | undefined
}

/**
 * Writes all rows, and ends the sink. Those of a strong bucket show whole transactions only, unless
 * `counts.isStale` is set.
 */
export async function exportRows(
  { segments, concurrency, comparison }: ScanPlan,
  sink: RowSink,
  counts: ExportCounts,
): Promise<void> {
  const shared: Shared = { sink, counts, concurrency, comparison, errors: [], isFree: Promise.resolve() }
  const waiting = segments.values()
  const work = async (): Promise<void> => {
    for (const segment of waiting) if (shared.errors.length === 0) await new SegmentExport(segment, shared).run()
  }
  try {
    // Wait for all writes also after an error, because a backup goes on writing to the same output.
    await Promise.all(Array.from({ length: concurrency }, work))
    if (shared.errors.length > 0) throw shared.errors[0]
    await sink.complete()
  } catch (error) {
    await sink.abandon().catch(() => undefined)
    throw error
  }
}

type Shared = {
  readonly sink: RowSink
  readonly counts: ExportCounts
  readonly concurrency: number
  readonly comparison: Comparison | undefined
  readonly errors: unknown[]
  /** Resolves when all segments that wait for the sink have had their turn. */
  isFree: Promise<void>
}

class SegmentExport {
  readonly #segment: ScanSegment
  readonly #shared: Shared
  /** Set while this segment has the sink. */
  #release: (() => void) | undefined
  /** The counts at the sink's mark, while a part of a partition follows that. */
  #marked: ExportCounts | undefined
  #restarted = { partition: -1, times: 0 }

  constructor(segment: ScanSegment, shared: Shared) {
    this.#segment = segment
    this.#shared = shared
  }

  /** Never rejects, but adds to the shared errors. */
  async run(): Promise<void> {
    const { errors } = this.#shared
    const fetch = (at: ScanCursor) => this.#fetch(at).catch((error: Error) => error)
    let cursor: ScanCursor | undefined = { partitions: this.#segment.partitions, window: firstScanWindow }
    try {
      for (let fetching = fetch(cursor); cursor !== undefined && errors.length === 0; ) {
        const start: ScanCursor = cursor
        const page = await fetching
        cursor = page instanceof Error ? await this.#restart(start, page) : page.next
        // The server builds the next page while this one is written.
        if (cursor !== undefined) fetching = fetch(cursor)
        if (!(page instanceof Error)) await this.#write(start, page)
      }
    } catch (error) {
      errors.push(error)
    } finally {
      this.#releaseSink()
    }
  }

  /** If the store's other clients suffer, all segments together read for only about half of the time. */
  async #fetch(cursor: ScanCursor): Promise<FetchedRows> {
    const beganMs = performance.now()
    const page = await this.#segment.fetch(cursor)
    const pauseMs = (2 * this.#shared.concurrency - 1) * (performance.now() - beganMs)
    // The undo log of an unfinished partition would fill up during a pause.
    const isUrgent = page.isStrong && page.next?.after !== undefined
    if (page.isCongested && !isUrgent) await delay(Math.min(pauseMs, pauseMsMax))
    return this.#shared.comparison === undefined ? page : { ...page, next: withoutGaps(cursor, page.next) }
  }

  async #write(start: ScanCursor, { rows, next, listed, isDegraded, isStrong }: FetchedRows): Promise<void> {
    const { sink, counts, errors, comparison } = this.#shared
    comparison?.checkCurrent(isDegraded)
    const unfinished = isStrong && next?.after !== undefined ? next.partitions[0] : undefined
    const finalBytes = unfinished === undefined ? rows.length : startOfPartition(rows, unfinished)
    const spans = spansBetween(start, next)
    const finalSpans = unfinished === undefined ? spans.length : spans.length - 1
    const writeFinal = await this.#prepare(rows.subarray(0, finalBytes), spans.slice(0, finalSpans))
    const writeUnfinished = await this.#prepare(rows.subarray(finalBytes), spans.slice(finalSpans))
    await this.#acquireSink()
    // A segment that has failed may have left a part of a partition, which must not become final.
    if (errors.length > 0) return
    counts.isStale ||= isDegraded
    counts.partitions += start.partitions.length - (next?.partitions.length ?? 0)
    if (this.#marked === undefined || unfinished !== start.partitions[0]) {
      await writeFinal()
      await sink.mark()
      comparison?.inventory?.mark()
      this.#marked = unfinished === undefined ? undefined : { ...counts }
    }
    counts.listed += listed
    if (unfinished === undefined) this.#releaseSink()
    else await writeUnfinished()
  }

  /** Returns the function that writes a part of a page, or its changes. */
  async #prepare(rows: Uint8Array, spans: readonly KeySpan[]): Promise<() => Promise<void>> {
    const { comparison } = this.#shared
    if (comparison === undefined) return await this.#encode(rows)
    const changes = comparison.changes(rows, spans)
    const writeFirst = await this.#encode(changes.next().value ?? noBytes)
    return async () => {
      await writeFirst()
      // One page may stand for any number of deletions, so the others are built one at a time.
      for (const further of changes) await (await this.#encode(further))()
      comparison.inventory?.add(rows)
    }
  }

  /** Returns the function that writes and counts the rows. */
  async #encode(rows: Uint8Array): Promise<() => Promise<void>> {
    if (rows.length === 0) return async () => {}
    const { sink, counts } = this.#shared
    const { bytes, write } = await sink.encode(rows)
    return () => {
      counts.bytes += bytes
      visitRows(rows, (_, values) => {
        if (values.length === 0) counts.deletions++
        else counts.records++
        if (values.length > 1) counts.withSiblings++
        for (const { value } of values) counts.largestValueBytes = Math.max(counts.largestValueBytes, value.length)
      })
      return write()
    }
  }

  /** Takes back the rows of an interrupted partition, and returns the cursor at its start. Throws other errors. */
  async #restart({ partitions }: ScanCursor, error: Error): Promise<ScanCursor> {
    if (!(error instanceof SunwiseError) || error.code !== 'LIST_INTERRUPTED') throw error
    const { sink, counts, comparison } = this.#shared
    const partition = partitions[0]!
    const times = this.#restarted.partition === partition ? this.#restarted.times + 1 : 1
    this.#restarted = { partition, times }
    if (times > restartsMax || (this.#marked !== undefined && !(await sink.rewind()))) {
      const message = `${error.message.replace(/\. Read the partition again$/, '')}. Run the command again`
      throw new SunwiseError(error.code, message, { cause: error })
    }
    if (this.#marked !== undefined) comparison?.inventory?.rewind()
    // Keep the sink, because the new undo log could be lost too while this segment waits for it.
    Object.assign(counts, this.#marked)
    return { partitions, window: 1 }
  }

  async #acquireSink(): Promise<void> {
    if (this.#release !== undefined) return
    const { isFree } = this.#shared
    this.#shared.isFree = new Promise((resolve) => {
      this.#release = resolve
    })
    await isFree
  }

  #releaseSink(): void {
    this.#release?.()
    this.#release = undefined
  }
}

/** Returns where the rows of the last partition of a page begin. */
function startOfPartition(rows: Uint8Array, partition: number): number {
  for (const row = new EntryReader(rows); row.next(); ) if (partitionOfKey(row.key) === partition) return row.start
  return rows.length
}

/**
 * A **scan** reads the keys of some partitions as pages of rows (cluster/bulk/rows.ts), on the
 * thread that serves the client. Partitions that the other replicas confirm
 * (cluster/bulk/confirm.ts) come straight from this node's shards, so each value is read once. All
 * others come from a quorum list, also after any error. So any node can serve any cursor, and a
 * scan has the levels and the errors of a list.
 */
import { type ByteWriter, copyOf } from '../../base/bytes.ts'
import { upTo } from '../../base/collections/up-to.ts'
import { SunwiseError } from '../../base/errors.ts'
import { forAll } from '../../base/for-all.ts'
import type { Confirm } from '../../cluster/bulk/confirm.ts'
import { rowsPageBytes, writeRow } from '../../cluster/bulk/rows.ts'
import { type ScanCursor, type ScanPosition, scanWindowMax } from '../../cluster/bulk/scan-cursor.ts'
import { positionIn } from '../../cluster/cursor.ts'
import { ListedRecords } from '../../cluster/listed-records.ts'
import { levelCodeOf } from '../../cluster/quorum.ts'
import type { StoredPage } from '../../cluster/replica/local-lists.ts'
import type { ScopeKind } from '../../cluster/replica/replica-map.ts'
import { scopeOfLevelCode } from '../../cluster/replica/replica-plan.ts'
import { Limits, RepairLimits } from '../../config.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { versionCountAt } from '../../engine/storage/record.ts'
import type { Done } from '../../env.ts'
import type { Callback, DataRequests, ResolvedBucket, RowValue } from '../../model/requests.ts'
import type { RouterParts } from './client-request.ts'
import type { RecordFormat } from './response-builder.ts'

export type ScanRequest = {
  /** Its partitions must be among `partitionsOfPrefix`. */
  readonly cursor: ScanCursor
  readonly prefix: Uint8Array
  readonly r: 'all' | 'each' | 'quorum'
  /** See `ListRequestOptions`. */
  readonly localFallback: boolean
  /** A page ends after about this many records. Default: `recordsDefault`. */
  readonly limit?: number | undefined
  readonly timeoutMs: number
  /** An empty buffer for the rows. */
  readonly into: ByteWriter
}

export type ScanPage = {
  /** May be a view of the request's buffer. */
  readonly rows: Uint8Array
  /** Has no partitions after the last page. */
  readonly next: ScanCursor
  /** How many rows came from several replicas. */
  readonly listed: number
  /** Whether `localFallback` was used. */
  readonly isDegraded: boolean
  /** Asks the client to slow down (cluster/replica/congestion.ts). */
  readonly isCongested?: boolean
}

export type Scan = (bucket: ResolvedBucket, request: ScanRequest, done: Callback<ScanPage>) => void

export type ScanParts = RouterParts & Pick<DataRequests, 'get' | 'list'> & { readonly confirm: Confirm }

/** Options with which a kind of bucket adapts the scan. */
export type ScanRules = {
  readonly format: RecordFormat
  /** The replicas that count. Default: those of the level. */
  readonly scope?: ScopeKind
  readonly isInternalKey?: (key: Uint8Array) => boolean
  /**
   * Keys with several versions are read from the replicas of the level. A sibling can be removed
   * without a new dot (buckets/available/writes.ts), so a replica that has all dots may still hold
   * it.
   */
  readonly checksSiblings?: boolean
}

const recordsDefault = 32_768
const shardPageBytes = RepairLimits.transferChunkBytesMax
const records = new ListedRecords()
const borrowed = { borrows: true }

/** Returns the cursor after a page that has ended `ended` partitions of its window. */
export function nextCursor({ window }: ScanCursor, ended: number, position: ScanPosition): ScanCursor {
  return { ...position, window: Math.min(scanWindowMax, ended < window ? ended + 1 : 4 * window) }
}

/** Builds one page. */
export class PageScan {
  readonly #parts: ScanParts
  readonly #rules: ScanRules
  readonly #bucket: ResolvedBucket
  readonly #request: ScanRequest
  readonly #done: Callback<ScanPage>
  readonly #deadlineMs: number
  /**
   * The 32-bit word that the shared replica map holds for each confirmed partition. As long as that
   * word is unchanged, no new epoch has begun.
   */
  readonly #words = new Map<number, number>()
  /** Number of partitions that are read to their end. The next one continues after `#after`. */
  #ended = 0
  #after: Uint8Array | undefined
  #recordsLeft: number
  /** A shard sorts as many keys of its memory as it is asked for, so this follows the number that fit. */
  #shardLimit = 256
  #listed = 0
  #isDegraded = false
  #isCongested = false

  constructor(
    parts: ScanParts,
    rules: ScanRules,
    bucket: ResolvedBucket,
    request: ScanRequest,
    done: Callback<ScanPage>,
  ) {
    this.#parts = parts
    this.#rules = rules
    this.#bucket = bucket
    this.#request = request
    this.#done = done
    this.#deadlineMs = parts.clock.monotonicMs() + request.timeoutMs
    this.#after = request.cursor.after
    this.#recordsLeft = request.limit ?? recordsDefault
  }

  run(): void {
    const { sharedReplicaMap, confirm } = this.#parts
    const words = new Map(this.#unread.map((partition) => [partition, sharedReplicaMap.at(partition)]))
    const partitions = this.#unread.filter((partition) => words.get(partition) !== 0)
    const level = levelCodeOf(this.#request.r)
    const { scope = scopeOfLevelCode(level) } = this.#rules
    confirm({ partitions, level, scope, timeoutMs: Math.ceil(this.#leftMs / 3) }, (_error, confirmed) => {
      this.#isCongested = confirmed?.isCongested === true
      for (const partition of confirmed?.partitions ?? []) this.#words.set(partition, words.get(partition)!)
      this.#read()
    })
  }

  get #leftMs(): number {
    return Math.max(1, Math.floor(this.#deadlineMs - this.#parts.clock.monotonicMs()))
  }

  /** The rest of the window. */
  get #unread(): readonly number[] {
    const { partitions, window } = this.#request.cursor
    return partitions.slice(this.#ended, window)
  }

  /** Such a page begins no further partition, so that small partitions are not split. */
  get #isHalfFull(): boolean {
    return this.#request.into.length >= rowsPageBytes / 2
  }

  readonly #isConfirmed = (partition: number): boolean =>
    this.#parts.sharedReplicaMap.at(partition) === this.#words.get(partition)

  #read(): void {
    const wanted = this.#unread.slice(0, this.#isHalfFull ? 1 : undefined)
    const first = wanted[0]!
    if (this.#isConfirmed(first)) return this.#readShards(upTo(wanted, (partition) => !this.#isConfirmed(partition)))
    let count = 1
    while (wanted[count] === first + count && !this.#isConfirmed(first + count)) count++
    this.#list(first, first + count)
  }

  #readShards(partitions: readonly number[]): void {
    const { localShards, clock } = this.#parts
    const range = { bucketId: this.#bucket.id, partitions, prefix: this.#request.prefix, after: this.#after }
    const size = { limit: Math.min(this.#shardLimit, this.#recordsLeft), bytesMax: shardPageBytes }
    const request = { ...range, ...size, withValues: true, borrows: true, liveAtMs: clock.epochMs() }
    // If this node's disk hangs, the other half of the time is left for a list.
    localShards.list(request, Math.ceil(this.#leftMs / 2), (_error, page) => {
      if (page === undefined || !partitions.every(this.#isConfirmed)) this.#listRest()
      else if (this.#rules.checksSiblings === true) this.#checkSiblings(page)
      else this.#take(page)
    })
  }

  #listRest(): void {
    this.#words.clear()
    this.#read()
  }

  #checkSiblings(page: StoredPage): void {
    const keys = new Map<number, Uint8Array>()
    for (const entry = new EntryReader(page.entries); entry.next(); )
      if (versionCountAt(page.entries, entry.keyEnd) > 1) keys.set(entry.start, copyOf(entry.key))
    if (keys.size === 0) return this.#take(page)
    const kept = { ...page, entries: copyOf(page.entries) }
    const options = { r: this.#request.r, timeoutMs: Math.ceil(this.#leftMs / 2) }
    const checked = new Map<number, readonly RowValue[]>()
    // The other replicas may have much larger values.
    let bytesLeft = page.entries.length + shardPageBytes
    const check = ([start, key]: [number, Uint8Array], done: Done): void =>
      this.#parts.get(this.#bucket, key, options, (error, response) => {
        for (const { value } of response?.values ?? []) bytesLeft -= value.length
        if (response !== undefined && bytesLeft >= 0) checked.set(start, response.values)
        done(error)
      })
    forAll(keys, check, () => (checked.size === keys.size ? this.#take(kept, checked) : this.#listRest()))
  }

  /** `checked` has values that replace those of the entries at these positions. */
  #take({ entries, covered, end }: StoredPage, checked?: ReadonlyMap<number, readonly RowValue[]>): void {
    const { format, isInternalKey } = this.#rules
    let count = 0
    for (const entry = new EntryReader(entries); entry.next(); count++) {
      const { key } = entry
      if (isInternalKey?.(key) === true) continue
      const isLoaded = records.load({ u8: entries, start: entry.keyEnd, end: entry.end }) === undefined
      const values = isLoaded && format.valuesOf(this.#parts.responses, records.record, borrowed, this.#bucket)
      if (!values) return this.#done(unreadable(this.#bucket), undefined)
      writeRow(this.#request.into, key, checked?.get(entry.start) ?? values)
    }
    this.#listed += checked?.size ?? 0
    const fitting = Math.ceil((count * shardPageBytes) / entries.length)
    if (count > 0) this.#shardLimit = Math.min(Limits.listLimitDefault, fitting)
    this.#advance(count, end === undefined ? covered : covered - 1, end)
  }

  #list(partition: number, endPartition: number): void {
    const { prefix, r, localFallback, into } = this.#request
    const range = { prefix, start: { partition, after: this.#after }, endPartition }
    const limit = Math.min(Limits.listLimitDefault, this.#recordsLeft)
    const options = { ...range, limit, r, localFallback, values: true, timeoutMs: this.#leftMs }
    this.#parts.list(this.#bucket, options, (error, page) => {
      // Keep the rows so far. If the error lasts, the next page gets it.
      if (page === undefined) return into.length > 0 ? this.#respond() : this.#done(error, undefined)
      for (const { key, response } of page.keys) writeRow(into, key, response!.values)
      this.#listed += page.keys.length
      this.#isDegraded ||= page.receipt?.degraded === true
      const end = page.cursor && positionIn(page.cursor)
      this.#advance(page.keys.length, (end?.partition ?? endPartition) - partition, end?.after)
    })
  }

  #advance(count: number, ended: number, after: Uint8Array | undefined): void {
    const { into, timeoutMs } = this.#request
    this.#recordsLeft -= count
    this.#ended += ended
    this.#after = after
    const isFull = after === undefined ? this.#isHalfFull : into.length + 2 * shardPageBytes > rowsPageBytes
    if (isFull || this.#recordsLeft <= 0 || this.#leftMs < timeoutMs / 2 || this.#unread.length === 0) this.#respond()
    else this.#read()
  }

  #respond(): void {
    const { cursor, into } = this.#request
    const next = nextCursor(cursor, this.#ended, {
      partitions: cursor.partitions.slice(this.#ended),
      after: this.#after,
    })
    const flags = { isDegraded: this.#isDegraded, isCongested: this.#isCongested }
    this.#done(undefined, { rows: into.written, next, listed: this.#listed, ...flags })
  }
}

function unreadable({ name }: ResolvedBucket): SunwiseError {
  return new SunwiseError('INTERNAL', `Cannot scan bucket "${name}": a stored value is malformed`, { outcome: 'none' })
}

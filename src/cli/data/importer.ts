/**
 * Writes many records in concurrent batches and tracks the result of each.
 *
 * - Records with the same key are written in the order of the file. The server applies a batch in
 *   order, and a batch waits for earlier ones that share a key with it.
 * - When the client has given up a record, it is retried only if it was not written and can be
 *   retried. In a restore, it is also retried if its outcome is unknown.
 * - Every record is a put or a delete, also a counter of a merging bucket. So a repeat never adds
 *   to it.
 * - If the server fails as a whole, no more records are sent. `resumeAfter` is the number of
 *   leading records that need not be sent again.
 * - Memory is bounded: at most `concurrency` batches plus the one being filled, each of at most
 * `batchBytes` plus one record.
 */

import { backoffDelay } from '../../base/backoff.ts'
import { type ErrorCode, SunwiseError } from '../../base/errors.ts'
import { writtenOf } from '../../client/api/results.ts'
import { StoreOperation, type Transport, type WriteRequest } from '../../client/api/transport.ts'
import type { HttpClient } from '../../client/http-client.ts'
import type { ImportDeletion, ImportRecord, ImportValue } from './import-record.ts'

/** Maximum size of a batch. It is large enough to share a sync, and small enough to run several at once. */
const batchRecordsDefault = 250
const batchBytes = 1024 * 1024
/** A larger value is sent alone, because its base64 could exceed the body limit of a batch. */
const singleBytes = 2 * 1024 * 1024
/** Bounds of the pause before refused records are retried. */
const retryPauseMs = { first: 50, max: 2_000 } as const

/** Errors that concern only one record. */
const recordErrors: readonly ErrorCode[] = ['VALUE_TOO_LARGE', 'VERSION_SET_TOO_LARGE', 'TOO_MANY_SIBLINGS']

type ImportWrite = ImportRecord | ImportDeletion
type Pending = { readonly ordinal: number; readonly name: string; readonly record: ImportWrite }

export function sizeOfRecord(record: ImportWrite): number {
  if ('reason' in record) return record.key.length
  const { key, value, siblings = [] } = record
  return siblings.reduce((sum, sibling) => sum + sibling.value.length, key.length + value.length)
}

function siblingsDropped(bucketKind: string): SunwiseError {
  const message = `Cannot store the siblings of the key in ${bucketKind}: it has only the first value. Merge them`
  return new SunwiseError('TOO_MANY_SIBLINGS', message, { outcome: 'partial' })
}

/** The results so far. */
export type ImportCounts = {
  /** Without deletions. */
  stored: number
  /** Certainly not written. */
  failed: number
  /** Possibly written. */
  unknown: number
  /** Size of the stored keys and values. */
  bytes: number
}

export type ImporterOptions = {
  /** Maximum concurrent batches. */
  readonly concurrency: number
  /** Maximum records per batch. Default 250. */
  readonly batchRecords?: number
  /** How long temporarily refused records are retried. */
  readonly retryMs: number
  /** Default: the bucket of the client. */
  readonly bucket?: string
  /**
   * The input has each key once, and says when each value expires. So a write can be repeated, and
   * the bucket's time to live does not apply. Each write is synced on a majority of its replicas.
   */
  readonly isRestore?: boolean
  /** For the values that have no expiry of their own. Infinity: they never expire. */
  readonly ttlMs?: number | undefined
  /** Called once per record, in any order. `error` is undefined if the record was stored. */
  readonly onResult?: (ordinal: number, record: ImportWrite, error: SunwiseError | undefined) => void
}

/** An import. Call `add` for each record in order, then `finish`. */
export class Importer {
  readonly counts: ImportCounts = { stored: 0, failed: 0, unknown: 0, bytes: 0 }
  /** Whether a write was acknowledged without a majority. A restore never is. */
  isDegraded = false
  readonly #transport: Transport
  readonly #options: ImporterOptions
  /** The options of every request. */
  readonly #shared: WriteRequest
  readonly #inFlight = new Set<Promise<void>>()
  /** The latest running batch for each key. */
  readonly #underWay = new Map<string, Promise<void>>()
  /** Ordinals of records without a final result, oldest first. */
  readonly #unsettled = new Set<number>()
  #building: Pending[] = []
  #buildingBytes = 0
  #lastOrdinal = 0
  #fatal: SunwiseError | undefined

  constructor(client: HttpClient, options: ImporterOptions) {
    this.#transport = client.transport(options.bucket)
    this.#options = options
    this.#shared = options.isRestore ? { w: 'quorum', durability: 'sync' } : {}
  }

  /** All records up to this ordinal are settled: sending them again would not help. */
  get resumeAfter(): number {
    for (const ordinal of this.#unsettled) return ordinal - 1
    return this.#lastOrdinal
  }

  /** Adds a record. Waits if too many batches are running. @throws SunwiseError if the server failed as a whole */
  async add(ordinal: number, record: ImportWrite): Promise<void> {
    const name = Buffer.from(record.key).toString('latin1')
    const bytes = sizeOfRecord(record)
    const isAlone = 'value' in record && record.siblings !== undefined
    if (isAlone || this.#buildingBytes + bytes > batchBytes) await this.#flush()
    this.#check()
    this.#unsettled.add(ordinal)
    this.#lastOrdinal = ordinal
    this.#building.push({ ordinal, name, record })
    this.#buildingBytes += bytes
    if (isAlone || this.#building.length >= (this.#options.batchRecords ?? batchRecordsDefault)) await this.#flush()
  }

  /** Marks a record as settled without sending it. */
  skip(ordinal: number): void {
    this.#lastOrdinal = ordinal
  }

  /** Sends the last batch and waits for all responses. @throws SunwiseError if the server failed as a whole */
  async finish(): Promise<void> {
    if (this.#fatal === undefined) await this.#flush()
    await Promise.all(this.#inFlight)
    this.#check()
  }

  #check(): void {
    if (this.#fatal !== undefined) throw this.#fatal
  }

  async #flush(): Promise<void> {
    while (this.#inFlight.size >= this.#options.concurrency) await Promise.race(this.#inFlight)
    this.#check()
    if (this.#building.length === 0) return
    const batch = this.#building
    this.#building = []
    this.#buildingBytes = 0
    const earlier = new Set(batch.flatMap(({ name }) => this.#underWay.get(name) ?? []))
    const sending: Promise<void> = this.#sendBehind(earlier, batch).finally(() => {
      this.#inFlight.delete(sending)
      for (const { name } of batch) if (this.#underWay.get(name) === sending) this.#underWay.delete(name)
    })
    this.#inFlight.add(sending)
    for (const { name } of batch) this.#underWay.set(name, sending)
  }

  async #sendBehind(earlier: ReadonlySet<Promise<void>>, batch: Pending[]): Promise<void> {
    if (earlier.size > 0) await Promise.all(earlier)
    if (this.#fatal === undefined) await this.#send(batch)
  }

  async #send(batch: Pending[]): Promise<void> {
    const giveUpAt = performance.now() + this.#options.retryMs
    for (let left = batch, failures = 0; ; failures++) {
      const refused: Pending[] = []
      let refusal: SunwiseError | undefined
      try {
        const errors = await this.#request(left).catch((error) => {
          if (this.#options.isRestore && this.#mayRetry(error)) return left.map((): SunwiseError => error)
          throw error
        })
        // Go backwards: a refused record is not retried if a later one with the same key was
        // stored.
        const stored = new Set<string>()
        for (let index = left.length - 1; index >= 0; index--) {
          const pending = left[index]!
          const error = errors[index]
          const isRefused = this.#mayRetry(error)
          if (error === undefined) stored.add(pending.name)
          if (isRefused && !stored.has(pending.name)) {
            refused.unshift(pending)
            refusal = error
          } else {
            this.#unsettled.delete(pending.ordinal)
            this.#settle(pending, isRefused ? undefined : error)
          }
        }
      } catch (caught) {
        this.#fail(left, caught)
        return
      }
      if (refusal === undefined) return
      const pauseMs = backoffDelay(retryPauseMs, failures)
      if (performance.now() + pauseMs > giveUpAt) {
        // A refusal that lasts this long is caused by the server, not by the record.
        this.#fail(refused, refusal)
        return
      }
      left = refused
      await new Promise((resolve) => setTimeout(resolve, pauseMs * (0.5 + Math.random())))
    }
  }

  #mayRetry(error: unknown): boolean {
    if (!(error instanceof SunwiseError) || !error.retryable) return false
    return error.outcome === 'none' || this.#options.isRestore === true
  }

  /** Returns one result per record, undefined for success. Rejects if the whole request failed. */
  async #request(batch: readonly Pending[]): Promise<(SunwiseError | undefined)[]> {
    const { record } = batch[0]!
    if (
      batch.length > 1 ||
      'reason' in record ||
      (record.value.length <= singleBytes && record.siblings === undefined)
    ) {
      const operations = batch.map(({ record }) =>
        'reason' in record
          ? new StoreOperation('delete', record.key, undefined, {})
          : new StoreOperation('put', record.key, record.value, this.#writeOf(record)),
      )
      const results = await this.#transport.batch(operations, this.#shared)
      this.isDegraded ||= results.some((result) => 'response' in result && result.response.receipt.degraded)
      const errors = results.map((result) => ('error' in result ? result.error : undefined))
      // All further records would be refused too.
      if (errors[0]?.code === 'FORBIDDEN') throw errors[0]
      return errors
    }
    try {
      return [await this.#putAlone(record)]
    } catch (error) {
      if (error instanceof SunwiseError && recordErrors.includes(error.code)) return [error]
      throw error
    }
  }

  /**
   * Writes a record with its siblings. A first write without a context replaces all that the key
   * has, also the siblings of an earlier attempt. All values are then written with its context:
   * they replace it, but not each other. The winner goes last, because the latest write of a node
   * wins.
   */
  async #putAlone(record: ImportRecord): Promise<SunwiseError | undefined> {
    const put = async (value: ImportValue, context?: string) => {
      const request = { ...this.#shared, ...this.#writeOf(value), context }
      const written = await this.#transport.write('put', record.key, value.value, request, writtenOf)
      this.isDegraded ||= written.receipt.degraded
      return written
    }
    const { context } = await put(record)
    if (record.siblings === undefined) return undefined
    if (context === undefined) return siblingsDropped('a strong or merging bucket')
    for (const sibling of record.siblings.toReversed()) await put(sibling, context)
    const { siblings } = await put(record, context)
    const isMissed = ({ value, expiresAtMs = Number.POSITIVE_INFINITY }: ImportValue): boolean =>
      expiresAtMs > Date.now() && Buffer.compare(value, record.value) !== 0
    if (siblings === 1 && record.siblings.some(isMissed)) return siblingsDropped('a bucket where the last write wins')
    if (siblings <= record.siblings.length + 1) return undefined
    // A replica had values that the first write did not see. The next attempt sees them.
    const message = 'Cannot replace the values of the key: it has further ones. Stop other writers'
    return new SunwiseError('NOT_READY', message)
  }

  #writeOf({ ttlMs, expiresAtMs, contentType }: ImportValue): WriteRequest {
    const { isRestore, ttlMs: defaultMs = isRestore ? Number.POSITIVE_INFINITY : undefined } = this.#options
    return { ttlMs: ttlMs ?? (expiresAtMs === undefined ? defaultMs : undefined), expiresAtMs, contentType }
  }

  #settle(pending: Pending, error: SunwiseError | undefined): void {
    if (error === undefined) {
      if ('value' in pending.record) this.counts.stored++
      this.counts.bytes += sizeOfRecord(pending.record)
    } else if (error.outcome === 'none') this.counts.failed++
    else this.counts.unknown++
    this.#options.onResult?.(pending.ordinal, pending.record, error)
  }

  /** Handles a failure of the server as a whole. `batch` and all later records stay unsettled. */
  #fail(batch: readonly Pending[], caught: unknown): void {
    const error =
      caught instanceof SunwiseError ? caught : new SunwiseError('INTERNAL', String(caught), { cause: caught })
    this.#fatal ??= error
    for (const pending of batch) this.#settle(pending, error)
  }
}

/**
 * Writes many records in concurrent batches and tracks the result of each.
 *
 * - Records with the same key are written in the order of the file. The server applies a batch in
 *   order, and a batch waits for earlier ones that share a key with it.
 * - A record is retried only if the server said that it was not written and can be retried.
 * - If the server fails as a whole, no more records are sent. `resumeAfter` is the number of
 *   leading records that need not be sent again.
 * - Memory is bounded: at most `concurrency` batches plus the one being filled, each of at most
 * `BATCH_BYTES` plus one record.
 */

import { Operation, type Transport, unchanged } from '../api/transport.ts'
import { SunwiseError } from '../base/errors.ts'
import type { HttpClient } from '../client/http-client.ts'
import type { ImportRecord } from './import-record.ts'
import { SeenKeys } from './seen-keys.ts'

/**
 * Maximum size of a batch. It is large enough to share a sync, and small enough to run several at
 * once.
 */
const BATCH_RECORDS = 250
const BATCH_BYTES = 1024 * 1024
/** A larger value is sent alone, because its base64 could exceed the body limit of a batch. */
const SINGLE_BYTES = 2 * 1024 * 1024
/** Bounds of the pause before refused records are retried. */
const RETRY_PAUSE_MS = { first: 50, max: 2_000 } as const

type Pending = { readonly ordinal: number; readonly name: string; readonly record: ImportRecord }

/** The results so far. */
export type ImportCounts = {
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
  readonly signal?: AbortSignal
  /** Called once per record, in any order. `error` is undefined if the record was stored. */
  readonly onResult?: (ordinal: number, record: ImportRecord, error: SunwiseError | undefined) => void
  /** Called after each request with its number of records and its duration. */
  readonly onRequest?: (records: number, elapsedMs: number) => void
}

/** An import. Call `add` for each record in order, then `finish`. */
export class Importer {
  readonly counts: ImportCounts = { stored: 0, failed: 0, unknown: 0, bytes: 0 }
  readonly #transport: Transport
  readonly #options: ImporterOptions
  readonly #inFlight = new Set<Promise<void>>()
  /** The latest running batch for each key. */
  readonly #underWay = new Map<string, Promise<void>>()
  readonly #seen = new SeenKeys()
  /** Number of records whose key occurred before. */
  repeated = 0
  /** Ordinals of records without a final result, oldest first. */
  readonly #unsettled = new Set<number>()
  #building: Pending[] = []
  #buildingBytes = 0
  #lastOrdinal = 0
  #fatal: SunwiseError | undefined

  constructor(client: HttpClient, options: ImporterOptions) {
    this.#transport = client.transport()
    this.#options = options
  }

  /** All records up to this ordinal are settled: sending them again would not help. */
  get resumeAfter(): number {
    for (const ordinal of this.#unsettled) return ordinal - 1
    return this.#lastOrdinal
  }

  /**
   * Adds a record. Waits if too many batches are running. @throws SunwiseError if the server failed
   * as a whole
   */
  async add(ordinal: number, record: ImportRecord): Promise<void> {
    const name = Buffer.from(record.key).toString('latin1')
    const bytes = record.key.length + record.value.length
    if (this.#buildingBytes + bytes > BATCH_BYTES) await this.#flush()
    this.#check()
    if (this.#seen.note(record.key)) this.repeated++
    this.#unsettled.add(ordinal)
    this.#lastOrdinal = ordinal
    this.#building.push({ ordinal, name, record })
    this.#buildingBytes += bytes
    if (this.#building.length >= (this.#options.batchRecords ?? BATCH_RECORDS)) await this.#flush()
  }

  /** Marks a record as settled without sending it. */
  skip(ordinal: number): void {
    this.#lastOrdinal = ordinal
  }

  /**
   * Sends the last batch and waits for all responses. @throws SunwiseError if the server failed as
   * a whole
   */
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
    let pauseMs: number = RETRY_PAUSE_MS.first
    for (let left = batch; ; pauseMs = Math.min(RETRY_PAUSE_MS.max, pauseMs * 2)) {
      const refused: Pending[] = []
      let refusal: SunwiseError | undefined
      const started = performance.now()
      try {
        const errors = await this.#request(left)
        this.#options.onRequest?.(left.length, performance.now() - started)
        // Go backwards: a refused record is not retried if a later one with the same key was
        // stored.
        const stored = new Set<string>()
        for (let index = left.length - 1; index >= 0; index--) {
          const pending = left[index]!
          const error = errors[index]
          const isRefused = error?.retryable === true && error.outcome === 'none'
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
      if (this.#options.signal?.aborted || performance.now() + pauseMs > giveUpAt) {
        // A refusal that lasts this long is caused by the server, not by the record.
        this.#fail(refused, refusal)
        return
      }
      left = refused
      await new Promise((resolve) => setTimeout(resolve, pauseMs * (0.5 + Math.random())))
    }
  }

  /** Returns one result per record, undefined for success. Rejects if the whole request failed. */
  async #request(batch: readonly Pending[]): Promise<(SunwiseError | undefined)[]> {
    const { signal } = this.#options
    const { record } = batch[0]!
    if (batch.length > 1 || record.value.length <= SINGLE_BYTES) {
      const operations = batch.map(
        ({ record: { key, value, ttlMs, contentType } }) => new Operation('put', key, value, { ttlMs, contentType }),
      )
      const results = await this.#transport.batch(operations, { signal })
      const errors = results.map((result) => ('error' in result ? result.error : undefined))
      // All further records would be refused too.
      if (errors[0]?.code === 'FORBIDDEN') throw errors[0]
      return errors
    }
    try {
      const { key, value, ttlMs, contentType } = record
      await this.#transport.put(key, value, { signal, ttlMs, contentType }, unchanged)
      return [undefined]
    } catch (error) {
      const isOwnFault = error instanceof SunwiseError && error.code === 'VALUE_TOO_LARGE'
      if (isOwnFault) return [error]
      throw error
    }
  }

  #settle(pending: Pending, error: SunwiseError | undefined): void {
    if (error === undefined) {
      this.counts.stored++
      this.counts.bytes += pending.record.key.length + pending.record.value.length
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

/**
 * Loads the hints that earlier process runs left in the shards. It reads partition by partition, a
 * few slices per tick, while the hint store has space. When the store is full, the loader stops and
 * later continues from the same cursor.
 *
 * The loader may also find hints of this process run, which the store already knows. Hints that
 * this process run adds behind the loader's position are in memory. So one pass finds all older
 * hints.
 */

import { Limits } from '../../config.ts'
import { encodeHintKey } from '../../engine/shard/hint-record.ts'
import { partitionOfKey } from '../../model/slots.ts'
import type { HintCursor, ListedHint, LocalHints } from './local-hints.ts'

export type HintLoaderOptions = {
  readonly localHints: Pick<LocalHints, 'list'>
  /** Returns false if there is no space for the hint now. */
  readonly take: (hint: ListedHint) => boolean
}

/** Slices read per tick, and the maximum size of each. */
const slicesPerTick = 8
const sliceBytesMax = 256 * 1024
const responseTimeoutMs = 5000
const retryMs = 1000

export class HintLoader {
  readonly #options: HintLoaderOptions
  /** Where to continue. Undefined: everything was read. */
  #cursor: HintCursor | undefined = { partition: 0, after: undefined }
  #isReading = false
  /** Whether the loader waits for space in the store. */
  #isFull = false
  #slicesLeft = 0
  #notBeforeMs = 0
  /** Partitions below this number are read one by one, so that a damaged one can be skipped. */
  #aloneUntil = 0

  constructor(options: HintLoaderOptions) {
    this.#options = options
  }

  /** Whether all hints of earlier process runs were loaded. */
  get isDone(): boolean {
    return this.#cursor === undefined
  }

  /** Call this when hints were removed, so that loading continues. */
  resumeLoading(): void {
    this.#isFull = false
  }

  tick(nowMs: number): void {
    if (this.#cursor === undefined || this.#isReading || this.#isFull || nowMs < this.#notBeforeMs) return
    this.#slicesLeft = slicesPerTick
    // This delay applies only if the read fails. A successful read clears it.
    this.#notBeforeMs = nowMs + retryMs
    this.#readSlice(this.#cursor)
  }

  #readSlice(cursor: HintCursor): void {
    this.#isReading = true
    this.#slicesLeft--
    const isAlone = cursor.partition < this.#aloneUntil
    this.#options.localHints.list(cursor, isAlone, sliceBytesMax, responseTimeoutMs, (error, page) => {
      this.#isReading = false
      if (page === undefined) {
        // After other errors, such as a shard that is still starting, a later tick retries.
        if (error!.code === 'TABLE_CORRUPT') this.#skipDamage(cursor, isAlone)
        return
      }
      this.#notBeforeMs = 0
      this.#cursor = this.#passToStore(cursor, page.hints) ?? page.next
      if (this.#cursor !== undefined && !this.#isFull && this.#slicesLeft > 0) this.#readSlice(this.#cursor)
    })
  }

  /**
   * Handles a list that failed on a damaged table. Retrying it would fail forever, and the hints of
   * all later partitions would never be loaded. The list covered many partitions, so the loader
   * first repeats it one partition at a time, and then skips only those that fail.
   */
  #skipDamage(cursor: HintCursor, isAlone: boolean): void {
    this.#aloneUntil = Limits.partitions
    if (!isAlone) return
    const partition = cursor.partition + 1
    this.#cursor = partition < Limits.partitions ? { partition, after: undefined } : undefined
    // Continue at once: a damaged table may cover hundreds of partitions, and each fails quickly.
    this.#notBeforeMs = 0
    if (this.#cursor !== undefined && this.#slicesLeft > 0) this.#readSlice(this.#cursor)
  }

  /** Passes hints to the store. If the store is full, returns the cursor to continue from. */
  #passToStore(from: HintCursor, hints: readonly ListedHint[]): HintCursor | undefined {
    let cursor = from
    for (const hint of hints) {
      if (!this.#options.take(hint)) {
        this.#isFull = true
        return cursor
      }
      cursor = { partition: partitionOfKey(hint.key), after: encodeHintKey(hint) }
    }
    return undefined
  }
}

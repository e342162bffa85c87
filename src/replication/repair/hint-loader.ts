/**
 * Loads the hints that earlier runs left in the shards. It reads partition by partition, a few
 * slices per tick, while the hint store has room. When the store is full, the loader stops and
 * later continues from the same place.
 *
 * The loader may also find hints of this run, which the store already knows. Hints that this run
 * adds behind the loader's position are in memory. So one pass finds all older hints.
 */
import { partitionOfSlot, slotOfKey } from '../../cluster/slots.ts'
import { Limits } from '../../config.ts'
import { encodeHintKey } from '../../shard/hint-record.ts'
import type { HintPlace, ListedHint, LocalHints } from './local-hints.ts'

export type HintLoaderOptions = {
  readonly localHints: Pick<LocalHints, 'list'>
  /** Returns false if there is no room for the hint now. */
  readonly take: (hint: ListedHint) => boolean
}

/** Slices read per tick, and the maximum size of each. */
const slicesPerTick = 8
const sliceBytesMax = 256 * 1024
const answerMs = 5000
const retryMs = 1000

export class HintLoader {
  readonly #options: HintLoaderOptions
  /** Where to continue. Undefined: everything was read. */
  #place: HintPlace | undefined = { partition: 0, after: undefined }
  #isAsking = false
  #isFull = false
  #slicesLeft = 0
  #notBeforeMs = 0
  /** Partitions below this number are read one by one, so that unreadable ones can be skipped. */
  #aloneUntil = 0

  constructor(options: HintLoaderOptions) {
    this.#options = options
  }

  /** Whether all hints of earlier runs were loaded. */
  get isDone(): boolean {
    return this.#place === undefined
  }

  /** Whether the loader waits for room in the store. */
  get isFull(): boolean {
    return this.#isFull
  }

  /** Call this when hints were removed, so that loading continues. */
  roomCame(): void {
    this.#isFull = false
  }

  tick(nowMs: number): void {
    if (this.#place === undefined || this.#isAsking || this.#isFull || nowMs < this.#notBeforeMs) return
    this.#slicesLeft = slicesPerTick
    this.#notBeforeMs = nowMs + retryMs
    this.#ask(this.#place)
  }

  #ask(place: HintPlace): void {
    this.#isAsking = true
    this.#slicesLeft--
    const isAlone = place.partition < this.#aloneUntil
    this.#options.localHints.list(place, isAlone, sliceBytesMax, answerMs, (error, page) => {
      this.#isAsking = false
      if (page === undefined) {
        // After other errors, such as a shard that is still starting, a later tick retries.
        if (error!.code === 'TABLE_CORRUPT') this.#passDamage(place, isAlone)
        return
      }
      this.#notBeforeMs = 0
      this.#place = this.#taken(place, page.hints) ?? page.next
      if (this.#place !== undefined && !this.#isFull && this.#slicesLeft > 0) this.#ask(this.#place)
    })
  }

  #passDamage(place: HintPlace, isAlone: boolean): void {
    this.#aloneUntil = Limits.partitions
    if (!isAlone) return
    const partition = place.partition + 1
    this.#place = partition < Limits.partitions ? { partition, after: undefined } : undefined
    // Continue at once: a damaged table may cover hundreds of partitions, and each fails quickly.
    this.#notBeforeMs = 0
    if (this.#place !== undefined && this.#slicesLeft > 0) this.#ask(this.#place)
  }

  /** Passes hints to the store. If the store is full, returns the place to continue from. */
  #taken(from: HintPlace, hints: readonly ListedHint[]): HintPlace | undefined {
    let place = from
    for (const hint of hints) {
      if (!this.#options.take(hint)) {
        this.#isFull = true
        return place
      }
      const partition = partitionOfSlot(slotOfKey(hint.key, 0, hint.key.length))
      place = { partition, after: encodeHintKey(hint) }
    }
    return undefined
  }
}

/**
 * A page of a watcher's list. Watchers share their lists (shared-requests.ts), so a page counts
 * against the budget once, for as long as any watcher holds it.
 */
import { keyText } from '../../base/bytes.ts'
import type { ByteBudget } from '../../base/memory/byte-budget.ts'
import type { ListPage, ReadResponse, Receipt } from '../../model/requests.ts'

export type VerifiedEntry = { readonly key: string; readonly response: ReadResponse }

/** Approximate memory of an entry, without the bytes of its key and its values. */
const entryBytes = 512

export class ListedPage {
  /** The keys that have a value, each with the response that a read could have returned. */
  readonly entries: readonly VerifiedEntry[]
  /** The keys whose state only a read can tell. */
  readonly unverified: readonly string[]
  readonly cursor: Uint8Array | undefined
  readonly receipt: Receipt | undefined
  readonly #budget: ByteBudget
  #bytes = 0
  #holders = 0

  constructor({ keys, unverified = [], cursor, receipt }: ListPage, budget: ByteBudget) {
    this.entries = keys.map(({ key, response }) => ({ key: keyText(key), response: response! }))
    this.unverified = unverified.map((key) => keyText(key))
    this.cursor = cursor
    this.receipt = receipt
    this.#budget = budget
    for (const { key, response } of this.entries)
      this.#bytes += response.values.reduce((bytes, { value }) => bytes + value.length, entryBytes + key.length)
  }

  /** Returns false if the budget has no space for the page. Otherwise the caller must call `release`. */
  hold(): boolean {
    if (this.#holders === 0 && !this.#budget.admits(this.#bytes)) return false
    if (this.#holders++ === 0) this.#budget.reserve(this.#bytes)
    return true
  }

  release(): void {
    if (--this.#holders === 0) this.#budget.release(this.#bytes)
  }
}

/**
 * A sorted queue of the entries of a purge list (purge-list.ts) that wait for the same number to
 * grow: the horizon, or the stable counter of one actor. An entry is **due** at a value of that
 * number.
 *
 *   entry, i32:   0 length of the entry in words | leaf << 16   1, 2 hash halves
 *                 3.. one or more waits: { u16 actor or `horizonTag`, u48 due }
 *
 * The first wait is the one of this queue. Entries are in pages of 2 KiB, like the leaves of a
 * B-tree. So no operation takes longer with more entries, except for a binary search.
 */
import { copyWords } from '../../../base/bytes.ts'
import { taggedAt } from '../tables/format/leaf-entry.ts'

export const headWords = 3
const pageWords = 512

type Page = { readonly words: Int32Array; end: number }

export const lengthAt = (words: Int32Array, at: number): number => words[at]! & 0xffff

export class PurgeQueue {
  /** Only a sole page may be empty. It stays until `take`, because a replaced key refills it at once. */
  readonly #pages: Page[] = []
  /** Entries that are due at this value or later may be missing. */
  completeBelow = Number.POSITIVE_INFINITY
  bytes = 0

  /** Adds the entry at the start of `entry`. If the queue has its negation, removes that instead. */
  add(entry: Int32Array): void {
    if (taggedAt(entry, headWords) >= this.completeBelow) return
    const length = lengthAt(entry, 0)
    const position = this.#pageOf(entry)
    const page = this.#pages[position]
    if (page === undefined) return this.#replace(0, 0, [entry.subarray(0, length)])
    const { words, end } = page
    let at = 0
    while (at < end && compare(words, at, entry) < 0) at += lengthAt(words, at)
    if (at < end && compare(words, at, entry) === 0 && isNegation(words, at, entry)) {
      this.#cut(position, at, at + lengthAt(words, at))
    } else if (end + length <= words.length) {
      words.copyWithin(at + length, at, end)
      copyWords(entry, 0, words, at, length)
      page.end += length
    } else if (at === end && position === this.#pages.length - 1) {
      // Most entries arrive in order. Splitting the last page would leave all pages half empty.
      this.#replace(position + 1, 0, [entry.subarray(0, length)])
    } else this.#split(position, at, entry.subarray(0, length))
  }

  /** Returns the last page that does not start after an entry, or else the first. */
  #pageOf(entry: Int32Array): number {
    let low = 0
    let high = this.#pages.length - 1
    while (low < high) {
      const middle = (low + high + 1) >>> 1
      if (compare(this.#pages[middle]!.words, 0, entry) <= 0) low = middle
      else high = middle - 1
    }
    return low
  }

  /** Replaces a full page by two, with `entry` inserted at `at`. */
  #split(position: number, at: number, entry: Int32Array): void {
    const { words, end } = this.#pages[position]!
    const all = new Int32Array(end + entry.length)
    all.set(words.subarray(0, at))
    all.set(entry, at)
    all.set(words.subarray(at, end), at + entry.length)
    let middle = lengthAt(all, 0)
    while (middle + lengthAt(all, middle) <= all.length / 2) middle += lengthAt(all, middle)
    this.#replace(position, 1, [all.subarray(0, middle), all.subarray(middle)])
  }

  /** Removes the entries that are due at `reached`, and passes each to `due`. */
  take(reached: number, due: (words: Int32Array, at: number) => void): void {
    while (this.#pages.length > 0) {
      const { words, end } = this.#pages[0]!
      let at = 0
      for (; at < end && taggedAt(words, at + headWords) <= reached; at += lengthAt(words, at)) due(words, at)
      if (at < end) return this.#cut(0, 0, at)
      this.#replace(0, 1, [])
    }
  }

  /** Forgets the page of entries that are due last. The queue must not be empty. */
  dropLast(): void {
    this.completeBelow = Math.min(this.completeBelow, taggedAt(this.#pages.at(-1)!.words, headWords))
    this.#replace(this.#pages.length - 1, 1, [])
  }

  /** Removes the words [from, to) of a page. */
  #cut(position: number, from: number, to: number): void {
    const page = this.#pages[position]!
    page.words.copyWithin(from, to, page.end)
    page.end -= to - from
    if (page.end === 0 && this.#pages.length > 1) this.#replace(position, 1, [])
  }

  /** Replaces `count` pages by new ones with copies of `contents`. */
  #replace(position: number, count: number, contents: readonly Int32Array[]): void {
    const pages = contents.map((content) => {
      const words = new Int32Array(Math.max(pageWords, content.length))
      words.set(content)
      this.bytes += words.byteLength
      return { words, end: content.length }
    })
    for (const { words } of this.#pages.splice(position, count, ...pages)) this.bytes -= words.byteLength
  }
}

/** Orders entries by when they are due, and then so that an entry and its negation are equal. */
function compare(words: Int32Array, at: number, entry: Int32Array): number {
  const high = (words[at + headWords]! >>> 16) - (entry[headWords]! >>> 16)
  if (high !== 0) return high
  const low = words[at + headWords + 1]!
  if (low !== entry[headWords + 1]) return low >>> 0 < entry[headWords + 1]! >>> 0 ? -1 : 1
  return Math.sign(Math.abs(words[at + 1]!) - Math.abs(entry[1]!)) | 0
}

/** Whether two entries have opposite hashes, and are equal otherwise. */
function isNegation(words: Int32Array, at: number, entry: Int32Array): boolean {
  if (words[at] !== entry[0] || words[at + 1] !== (-entry[1]! | 0) || words[at + 2] !== (-entry[2]! | 0)) return false
  for (let word = lengthAt(entry, 0) - 1; word >= headWords; word--) if (words[at + word] !== entry[word]) return false
  return true
}

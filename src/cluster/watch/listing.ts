/**
 * The state of a watcher's list (watcher.ts), from its `reset` to its `ready`. Each key of a page
 * either has a value that the watcher may report, or must be read.
 *
 * Say a page finds x = 1, and while it is on its way, a notification makes the watcher read and
 * report x = 2. The listed value would then go back. So if the watcher reads a key at any time
 * during the request for a page, that page's value is **overtaken**, and the key is read again.
 */
import type { ListedPage, VerifiedEntry } from './listed-page.ts'

/** Beyond this number of reads during one request, all values of its page count as overtaken. */
const overtakenMax = 1024

export class Listing {
  readonly beganMs: number
  /** The keys of the page that must be read, the next one last. */
  keys: string[]
  /** The number of requests in flight. */
  requests = 0
  cursor: Uint8Array | undefined = undefined
  hasMorePages: boolean
  isDegraded = false
  /** When the watcher last got a page, or took one of its values. */
  advancedMs = 0
  /** The page that is held, and its values that wait for the consumer, the next one last. */
  #page: ListedPage | undefined = undefined
  #entries: VerifiedEntry[] = []
  /** Defined while a page is requested whose values may be used. */
  #overtaken: Set<string> | undefined = undefined

  /** The list of a single `key` needs no page. */
  constructor(beganMs: number, key: string | undefined) {
    this.beganMs = beganMs
    this.keys = key === undefined ? [] : [key]
    this.hasMorePages = key === undefined
  }

  get hasValues(): boolean {
    return this.#entries.length > 0
  }

  /** Call this before each request for a page, with the keys that are being read. */
  beginPage(reading: readonly string[]): void {
    this.#overtaken = new Set(reading)
  }

  /** Call this whenever a read begins. */
  overtake(key: string): void {
    if (this.#overtaken !== undefined && this.#overtaken.add(key).size > overtakenMax) this.#overtaken = undefined
  }

  /** After this, the watcher must begin no read while the list `hasValues`. */
  takePage(page: ListedPage, nowMs: number): void {
    const overtaken = this.#overtaken
    const isHeld = overtaken !== undefined && page.hold()
    this.#overtaken = undefined
    this.#page = isHeld ? page : undefined
    this.cursor = page.cursor
    this.hasMorePages = page.cursor !== undefined
    this.advancedMs = nowMs
    this.keys = page.unverified.toReversed()
    for (const entry of page.entries.toReversed()) {
      if (isHeld && !overtaken.has(entry.key)) this.#entries.push(entry)
      else this.keys.push(entry.key)
    }
    if (!this.hasValues) this.dropValues()
  }

  /** Requires `hasValues`. */
  nextValue(nowMs: number): VerifiedEntry {
    const entry = this.#entries.pop()!
    this.advancedMs = nowMs
    if (!this.hasValues) this.dropValues()
    return entry
  }

  /** Releases the page. The keys of its remaining values must be read instead. */
  dropValues(): void {
    for (const { key } of this.#entries.splice(0)) this.keys.push(key)
    this.#page?.release()
    this.#page = undefined
  }
}

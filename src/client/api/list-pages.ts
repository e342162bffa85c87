/**
 * Requests the pages of a list from a `Transport`, for `list`, `listPage`, `count` and `clear`
 * (bucket.ts). A node ends a page early, even without a key, after many deleted keys or half of its
 * time. So one call may need several requests, which share its time limit, except in a count.
 */
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { CallOption, WithAll } from '../../model/request-options.ts'
import { limitOf, nowFor, type RequestLimits } from './back-pressure/time-limit.ts'
import { checkTimeout, degradedReporterOf, keysMaxOf } from './option-checks.ts'
import type { ListOptions } from './store.ts'
import { rangeToOwnBytes } from './to-bytes.ts'
import type { Page, PageRequest, Transport } from './transport.ts'

/** Keys in the first page of a list with values, whose sizes are not known yet. */
const firstPageKeys = 64
/** Keys in a page of small values. Each request costs the server as much as some hundred keys. */
const pageKeysMax = 4096
/** Pages with fewer bytes of values grow, and pages with more shrink. */
const pageBytes = { least: 2 * 1024 * 1024, most: 16 * 1024 * 1024 } as const

/** The time limit that the requests of one call share. It counts from the first request. */
export class TimeLimit {
  readonly #timeoutMs: number | undefined
  readonly #defaultMs: number | undefined
  #beganMs: number | undefined
  #deadlineMs: number | undefined

  /** Without both limits, each request has the default limit of its transport. @throws BAD_TIMEOUT */
  constructor(timeoutMs: number | undefined, defaultMs?: number) {
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    this.#timeoutMs = timeoutMs
    this.#defaultMs = defaultMs
  }

  /** Returns the limit of the next request. @throws TIMEOUT if no time is left */
  forRequest(): RequestLimits {
    const limitMs = this.#timeoutMs ?? this.#defaultMs
    if (limitMs === undefined) return {}
    const nowMs = nowFor(this.#timeoutMs)
    if (this.#beganMs === undefined) {
      this.#beganMs = nowMs
      return { timeoutMs: this.#timeoutMs }
    }
    // A default limit excludes the first request's wait in a queue. That request counts for at most
    // half of the limit, because a node works no longer on a page.
    this.#deadlineMs ??= Math.max(this.#beganMs + limitMs, this.#timeoutMs === undefined ? nowMs + limitMs / 2 : 0)
    const leftMs = Math.floor(this.#deadlineMs - nowMs)
    if (leftMs > 0) return limitOf(this.#timeoutMs, leftMs)
    const message = `The call did not finish within ${limitMs} ms; narrow its range of keys, or raise timeoutMs`
    throw new SunwiseError('TIMEOUT', message, { outcome: 'none' })
  }
}

/** `clear` passes its other options to its batches. */
type PageOption = CallOption<'list' | 'count'> | Exclude<CallOption<'clear'>, CallOption<'batch'>>

export class ListPages {
  /** Where the next page starts. */
  cursor: Page['cursor']
  readonly #transport: Pick<Transport, 'list'>
  /** Has all fields of a request, because replacing one in a copy is much faster than adding it. */
  readonly #request: WithAll<PageRequest, PageOption, 'timeoutMs' | 'all'>
  readonly #report: (page: Page) => void
  #keysLeft: number
  /** The size of a page adapts to the size of the values, to bound the memory. */
  #pageKeys: number
  /** Size of all values so far. */
  #bytes = 0

  constructor(transport: Pick<Transport, 'list'>, options: ListOptions, cursor?: Page['cursor']) {
    const { r, values = true, signal } = options
    const { prefix, gt, gte, lt, lte } = rangeToOwnBytes(options)
    const reverse = Boolean(options.reverse)
    this.cursor = cursor
    this.#transport = transport
    this.#keysLeft = keysMaxOf(options)
    const wholePartitions = this.#keysLeft === Number.POSITIVE_INFINITY
    this.#request = { prefix, gt, gte, lt, lte, reverse, r, values, signal, wholePartitions, cursor, limit: 0 }
    this.#report = degradedReporterOf(options)
    this.#pageKeys = values ? firstPageKeys : Limits.listLimitDefault
  }

  get hasMore(): boolean {
    return this.#keysLeft > 0
  }

  /** Returns the next keys. There are none only at the end of the list. */
  async next(time: TimeLimit): Promise<Page['keys']> {
    for (let emptyPages = 0; this.hasMore; ) {
      try {
        const keys = await this.#requestPage(time.forRequest())
        if (keys.length > 0) return keys
        emptyPages++
      } catch (error) {
        if (hasCode(error, 'TIMEOUT') && emptyPages > 0) throw noKeyInTime(error)
        if (!hasCode(error, 'RESPONSE_LIMIT') || this.#pageKeys === 1) throw error
        this.#pageKeys = Math.max(1, this.#pageKeys >> 2)
      }
    }
    return []
  }

  /** Returns the remaining keys, or fewer if their values are large or the time ends. */
  async collect(time: TimeLimit): Promise<Page['keys']> {
    let keys = await this.next(time)
    try {
      while (this.hasMore && this.#bytes <= pageBytes.most) keys = keys.concat(await this.next(time))
    } catch (error) {
      if (!hasCode(error, 'TIMEOUT')) throw error
    }
    return keys
  }

  /** Returns the number of the remaining keys. Each request has the whole time limit. */
  async count(timeoutMs: number | undefined): Promise<number> {
    const time = new TimeLimit(timeoutMs).forRequest()
    const request = { ...this.#request, counts: true, limit: Limits.countPageKeys, ...time }
    let count = 0
    do {
      const page = await this.#transport.list({ ...request, cursor: this.cursor })
      this.#report(page)
      this.cursor = page.cursor
      count += page.count!
    } while (this.cursor !== undefined)
    return count
  }

  async #requestPage(time: RequestLimits): Promise<Page['keys']> {
    const limit = Math.min(this.#pageKeys, this.#keysLeft)
    const page = await this.#transport.list({ ...this.#request, cursor: this.cursor, limit, ...time })
    this.#report(page)
    this.cursor = page.cursor
    this.#keysLeft = page.cursor === undefined ? 0 : this.#keysLeft - page.keys.length
    let bytes = 0
    for (const { response } of page.keys) for (const { value } of response?.values ?? []) bytes += value.length
    this.#bytes += bytes
    // A page without values must fit into one batch of `clear`.
    const keysMax = this.#request.values ? pageKeysMax : Limits.listLimitDefault
    if (bytes < pageBytes.least) this.#pageKeys = Math.min(keysMax, this.#pageKeys * 2)
    else if (bytes > pageBytes.most) this.#pageKeys = Math.max(1, this.#pageKeys >> 1)
    return page.keys.filter(({ response }) => response?.values.length !== 0)
  }
}

const hasCode = (error: unknown, code: SunwiseError['code']): boolean =>
  error instanceof SunwiseError && error.code === code

function noKeyInTime(cause: unknown): SunwiseError {
  const message =
    'The list advanced, but found no key within its time limit. If many keys are deleted, start after ' +
    'them with gt or lt. Otherwise raise timeoutMs'
  return new SunwiseError('TIMEOUT', message, { outcome: 'none', cause })
}

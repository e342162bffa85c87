/**
 * Turns the notifications of a topic into events with the state of its keys. Every such event is a read at the
 * bucket's level, and a key has one read at a time. So events of a key never go back if its reads do not.
 *
 * The watcher subscribes first. At each reset it lists the topic and reads each key, while it goes on with
 * the keys of notifications. A notification during the read of its key causes another read.
 *
 * It keeps keys, and no values. While its consumer is paused, it collects the changed keys. If they are too
 * many, it forgets them and resets.
 */
import type { ByteBudget } from '../../base/byte-budget.ts'
import { keyText } from '../../base/bytes.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { keyStateOf } from '../../base/key-state.ts'
import { Limits, ThreadLimits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import type { NotificationListener, Topic } from '../../notifications/topic.ts'
import type { Callback, ListPage, ReadResponse } from '../requests.ts'
import { KeyTable } from './key-table.ts'

/**
 * After `reset`, every key that has a value gets a `change`, and then follows `ready`. The keys that got
 * none have no value, unless `ready` is degraded. A `change` without values is a delete or an expiry.
 */
export type WatcherEvent =
  | { readonly type: 'reset' }
  | { readonly type: 'change'; readonly key: string; readonly response: ReadResponse }
  | { readonly type: 'ready'; readonly isDegraded: boolean }

export type WatchConsumer = {
  /** Returns an error if there is no memory for the event of a read. It counts as a failure of that read. */
  refusalOf?(response: ReadResponse): SunwiseError | undefined
  /** Returns false to get no further event until it calls `resume`. */
  take(event: WatcherEvent): boolean
  /** The watcher has failed, and is closed. */
  fail(error: SunwiseError): void
}

/** What all watchers of a bucket share on one thread (watchers.ts). */
export type WatchedBucket = {
  /** Shows the wall time, as responses do. */
  readonly clock: Clock
  /** The budgets for changed keys, and for what spares a watcher work. */
  readonly changes: ByteBudget
  readonly memos: ByteBudget
  /** Returns whether a key belongs to the store itself. */
  isInternal(key: string): boolean
  read(key: string, done: Callback<ReadResponse>): void
  list(prefix: string, cursor: Uint8Array | undefined, done: Callback<ListPage>): void
  /** Returns the pause between two tests of whether a quorum has returned. */
  probeMs(): number
  /** The watcher needs `tick` until that returns false. */
  woke(watcher: Watcher): void
  closed(watcher: Watcher): void
}

/** A list of the topic, from its `reset` to its `ready`. */
type Listing = {
  readonly beganMs: number
  /** The keys of the page that are not read yet, and the number of requests in flight. */
  keys: string[]
  requests: number
  cursor: Uint8Array | undefined
  hasMorePages: boolean
  isDegraded: boolean
}

const readsMax = 32
/** The pause after a list is this long, or twice the time of the list. Moves cause many resets. */
const resetPauseMsMin = 2000
/** Each replica sends a notification of a write. Versions are remembered this long, to leave out the repeats. */
const recentMs = 2000
const recentKeysMax = 1024
const retryMs = 100
const never = Number.POSITIVE_INFINITY
/** Stands for the list among the failed keys. No key is empty. */
const listKey = ''

export class Watcher implements NotificationListener {
  readonly topic: Topic
  readonly #bucket: WatchedBucket
  readonly #consumer: WatchConsumer
  readonly #changed: KeyTable<true>
  readonly #recent: KeyTable<string>
  readonly #expiries: KeyTable<number>
  /** The keys that are being read, and how many may be. Reads for a consumer that pauses are wasted. */
  readonly #reading: string[] = []
  #window = readsMax
  #listing: Listing | undefined = undefined
  /** When the requests for a key began to fail. */
  #failures: Map<string, number> | undefined = undefined
  /** Repeats the latest degraded request, and says whether it is still degraded. */
  #probe: ((done: (isDegraded: boolean) => void) => void) | undefined = undefined
  #hasStarted = false
  #needsReset = false
  #isPaused = false
  #isClosed = false
  #resetsFromMs = 0
  #retriesFromMs = 0
  #probeAtMs = 0
  #lastEventMs = 0
  /** Wall times: the first in `#expiries`, and the first that found no space there. */
  #nextExpiryMs = never
  #untrackedExpiryMs = never

  constructor(topic: Topic, bucket: WatchedBucket, consumer: WatchConsumer) {
    this.topic = topic
    this.#bucket = bucket
    this.#consumer = consumer
    this.#changed = new KeyTable(bucket.changes)
    this.#recent = new KeyTable(bucket.memos)
    this.#expiries = new KeyTable(bucket.memos)
  }

  changed(key: string): void {
    if (this.#bucket.isInternal(key)) return
    this.#collect(key)
    this.#advance()
  }

  reset(): void {
    this.#needsReset = true
    this.#advance()
  }

  resume(): void {
    this.#isPaused = false
    this.#advance()
  }

  /** Ends the events. It may be called again. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    for (const table of [this.#changed, this.#recent, this.#expiries]) table.clear()
    this.#bucket.closed(this)
  }

  fail(error: SunwiseError): void {
    if (this.#isClosed) return
    this.close()
    this.#consumer.fail(error)
  }

  /** Returns whether anything is left that waits for a time. */
  tick(nowMs: number, wallMs: number): boolean {
    if (this.#recent.size > 0 && nowMs - this.#lastEventMs > recentMs) this.#recent.clear()
    if (wallMs >= this.#nextExpiryMs) this.#collectExpired(wallMs)
    if (wallMs >= this.#untrackedExpiryMs) this.#needsReset = true
    if (this.#probe !== undefined && nowMs >= this.#probeAtMs) this.#runProbe(this.#probe)
    if (this.#hasWork) this.#advance()
    const expiryMs = Math.min(this.#nextExpiryMs, this.#untrackedExpiryMs)
    return (
      this.#hasWork || this.#reading.length + this.#recent.size > 0 || this.#probe !== undefined || expiryMs < never
    )
  }

  get #hasWork(): boolean {
    return this.#needsReset || this.#listing !== undefined || this.#changed.size > 0
  }

  #collect(key: string): void {
    if (this.#changed.size < ThreadLimits.watchChangedKeysMax && this.#changed.set(key, true)) return
    this.#changed.clear()
    this.#needsReset = true
  }

  /** Starts what can start now. */
  #advance(): void {
    if (!this.#mayEmit) return
    this.#bucket.woke(this)
    const nowMs = this.#bucket.clock.monotonicMs()
    if (nowMs < this.#retriesFromMs) return
    if (this.#listing !== undefined) this.#continueList(this.#listing, nowMs)
    else if (this.#needsReset && nowMs >= this.#resetsFromMs) {
      // A read from before the reset could report a key after the list has found it gone.
      if (this.#reading.length === 0) this.#beginList(nowMs)
      return
    }
    if (!this.#hasStarted) return
    for (const [key] of this.#changed.entries()) {
      if (!this.#mayRead) return
      if (this.#reading.includes(key)) continue
      this.#changed.delete(key)
      this.#read(key, undefined, nowMs)
    }
  }

  get #mayEmit(): boolean {
    return !this.#isPaused && !this.#isClosed
  }

  get #mayRead(): boolean {
    return this.#mayEmit && this.#reading.length < this.#window
  }

  #emit(event: WatcherEvent): void {
    if (!this.#consumer.take(event)) this.#isPaused = true
  }

  // Lists.

  #beginList(beganMs: number): void {
    const { key, isPrefix } = this.topic
    const keys = isPrefix ? [] : [key]
    this.#listing = { beganMs, keys, requests: 0, cursor: undefined, hasMorePages: isPrefix, isDegraded: false }
    this.#hasStarted = true
    this.#needsReset = false
    this.#probe = this.#failures = undefined
    this.#nextExpiryMs = this.#untrackedExpiryMs = never
    this.#recent.clear()
    this.#expiries.clear()
    this.#emit({ type: 'reset' })
    this.#advance()
  }

  #continueList(listing: Listing, nowMs: number): void {
    const { keys } = listing
    while (keys.length > 0 && this.#mayRead && !this.#reading.includes(keys.at(-1)!))
      this.#read(keys.pop()!, listing, nowMs)
    if (keys.length > 0 || listing.requests > 0) return
    if (listing.hasMorePages) return this.#listPage(listing, nowMs)
    this.#listing = undefined
    this.#resetsFromMs = nowMs + Math.max(resetPauseMsMin, 2 * (nowMs - listing.beganMs))
    this.#emit({ type: 'ready', isDegraded: listing.isDegraded })
  }

  #listPage(listing: Listing, beganMs: number): void {
    const { cursor } = listing
    const request = (done: Callback<ListPage>): void => this.#bucket.list(this.topic.key, cursor, done)
    listing.requests++
    request((error, page) => {
      listing.requests--
      if (page === undefined) return this.#retryOrFail(listKey, error!, beganMs)
      this.#failures?.delete(listKey)
      listing.keys = page.keys.map(({ key }) => keyText(key)).reverse()
      listing.cursor = page.cursor
      listing.hasMorePages = page.cursor !== undefined
      if (page.receipt?.degraded === true) this.#onDegraded(request, listing)
      this.#advance()
    })
  }

  // Reads.

  /** `listing` is set if the key comes from a list. */
  #read(key: string, listing: Listing | undefined, beganMs: number): void {
    const request = (done: Callback<ReadResponse>): void => this.#bucket.read(key, done)
    this.#reading.push(key)
    if (listing !== undefined) listing.requests++
    request((error, response) => {
      this.#reading.splice(this.#reading.indexOf(key), 1)
      if (listing !== undefined) listing.requests--
      if (this.#isClosed) return
      if (response !== undefined && !this.#isPaused) error = this.#consumer.refusalOf?.(response)
      if (response === undefined || error !== undefined || this.#isPaused) {
        if (listing === undefined) this.#collect(key)
        else listing.keys.push(key)
        this.#window = 1
        return error && this.#retryOrFail(key, error, beganMs)
      }
      this.#failures?.delete(key)
      this.#window = Math.min(readsMax, this.#window + 1)
      if (response.receipt.degraded) this.#onDegraded(request, listing)
      // A list also has the keys that were deleted lately.
      if (listing === undefined || response.values.length > 0) this.#report(key, response)
      this.#advance()
    })
  }

  #report(key: string, response: ReadResponse): void {
    this.#trackExpiry(key, Math.min(...response.values.map(({ expiresAtMs }) => expiresAtMs ?? never)))
    const state = keyStateOf(response.etag, response.values.length)
    if (this.#recent.get(key) === state) return
    if (this.#recent.size >= recentKeysMax) this.#recent.clear()
    this.#recent.set(key, state)
    this.#lastEventMs = this.#bucket.clock.monotonicMs()
    this.#emit({ type: 'change', key, response })
  }

  /** Silence must mean that nothing has changed. So a key that cannot be read ends the watcher. */
  #retryOrFail(key: string, error: SunwiseError, beganMs: number): void {
    const nowMs = this.#bucket.clock.monotonicMs()
    this.#failures ??= new Map()
    const sinceMs = this.#failures.get(key) ?? beganMs
    this.#failures.set(key, sinceMs)
    this.#retriesFromMs = nowMs + retryMs
    if (!error.retryable || nowMs - sinceMs >= Limits.timeoutMsDefault) this.fail(error)
  }

  // Expiry, which no replica announces.

  #trackExpiry(key: string, atMs: number): void {
    if (atMs === never) this.#expiries.delete(key)
    else if (this.#expiries.set(key, atMs)) this.#nextExpiryMs = Math.min(this.#nextExpiryMs, atMs)
    else this.#untrackedExpiryMs = Math.min(this.#untrackedExpiryMs, atMs)
  }

  #collectExpired(wallMs: number): void {
    this.#nextExpiryMs = never
    for (const [key, atMs] of this.#expiries.entries()) {
      if (atMs > wallMs) this.#nextExpiryMs = Math.min(this.#nextExpiryMs, atMs)
      else {
        this.#expiries.delete(key)
        this.#collect(key)
      }
    }
  }

  // Degraded requests. A reset follows when the quorum returns.

  #onDegraded(request: (done: Callback<Pick<ListPage, 'receipt'>>) => void, listing: Listing | undefined): void {
    if (listing !== undefined) listing.isDegraded = true
    if (this.#probe === undefined) this.#probeAtMs = this.#bucket.clock.monotonicMs() + this.#bucket.probeMs()
    // After an error, the reset shows whether the watcher can still read at all.
    this.#probe = (done) => request((_error, response) => done(response?.receipt?.degraded === true))
  }

  #runProbe(probe: (done: (isDegraded: boolean) => void) => void): void {
    this.#probeAtMs = never
    probe((isDegraded) => {
      this.#probeAtMs = this.#bucket.clock.monotonicMs() + this.#bucket.probeMs()
      if (isDegraded || this.#probe === undefined) return
      this.#probe = undefined
      this.reset()
    })
  }
}

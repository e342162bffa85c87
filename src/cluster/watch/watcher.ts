/**
 * One watch of a key or a prefix: turns the notifications of its **topic**, which is that key or
 * prefix, into events with the state of each changed key. A notification has no value, so the
 * watcher reads the key at the bucket's consistency level. It reads a key only once at a time,
 * because two reads could finish out of order. So the events of a key never go back to an older
 * value unless its reads do.
 *
 * The watcher subscribes before it reads anything, so that it misses no change in between. A
 * **reset** means that any key may have changed (engine/notifications/topic.ts). At each reset the
 * watcher lists its keys with their values, while it continues to handle notifications. It reads
 * only the keys whose listed value may differ from a read's (listing.ts). A notification during
 * the read of its key causes another read, because the first may have missed the change.
 *
 * The watcher stores no values, except those of one page. While its consumer is paused, it collects
 * the changed keys. If there are too many, it discards them and resets, so that a slow consumer
 * cannot exhaust the memory.
 */

import type { SunwiseError } from '../../base/errors.ts'
import { keyStateOf } from '../../base/key-state.ts'
import type { ByteBudget } from '../../base/memory/byte-budget.ts'
import { Limits, ThreadLimits } from '../../config.ts'
import type { NotificationListener, Topic } from '../../engine/notifications/topic.ts'
import type { Clock } from '../../env.ts'
import type { BoundOptions, Callback, ListPage, ReadResponse } from '../../model/requests.ts'
import { KeyTable } from './key-table.ts'
import type { ListedPage } from './listed-page.ts'
import { Listing } from './listing.ts'

/**
 * After `reset`, every key that has a value gets a `change`, and then `ready` follows. A key that
 * got no `change` has no value, unless `ready` is degraded. A `change` without values is a delete
 * or an expiry.
 */
export type WatcherEvent =
  | { readonly type: 'reset' }
  | { readonly type: 'change'; readonly key: string; readonly response: ReadResponse }
  | { readonly type: 'ready'; readonly isDegraded: boolean }

export type WatchConsumer = {
  /** Returns an error if there is no memory for a read's event. The read then counts as failed. */
  refusalOf?(response: ReadResponse): SunwiseError | undefined
  /** Receives an event. Returns false to pause the watcher until the consumer calls `resume`. */
  take(event: WatcherEvent): boolean
  /** Called when the watcher has failed. It is closed by then. */
  fail(error: SunwiseError): void
}

/** Limits a watcher to a part of its topic: the keys in [from, to). `options` select the same keys in a list. */
export type WatchedRange = { readonly from: string; readonly to: string; readonly options: BoundOptions }

/** What all watchers of a bucket share on one thread (watchers.ts). */
export type WatchedBucket = {
  /** Shows the wall time, because the expiry times in responses are wall times. */
  readonly clock: Clock
  /** The memory budgets for changed keys, and for expiry times and recently reported versions. */
  readonly changes: ByteBudget
  readonly memos: ByteBudget
  /** Returns whether a key belongs to the store itself. */
  isInternal(key: string): boolean
  read(key: string, done: Callback<ReadResponse>): void
  list(watcher: Watcher, cursor: Uint8Array | undefined, done: Callback<ListedPage>): void
  /** Returns the pause between two tests of whether a quorum has returned. */
  probeMs(): number
  /** Called when a watcher has work. It then needs calls of `tick` until that returns false. */
  woke(watcher: Watcher): void
  closed(watcher: Watcher): void
}

const readsMax = 32
/**
 * Minimum pause between two lists. It is at least twice the duration of the last list too. Moves
 * cause many resets, and the watcher would otherwise list all the time.
 */
const resetPauseMsMin = 2000
/**
 * Each replica sends a notification of the same write. The watcher remembers the version that it
 * reported for this long, so that the consumer gets one event instead of one for each replica.
 */
const recentMs = 2000
const recentKeysMax = 1024
const retryMs = 100
/** A consumer that pauses for longer loses its listed values, so that other watchers can use their memory. */
const heldMsMax = 5000
const never = Number.POSITIVE_INFINITY
/** The name of a failed list in `#failures`. It cannot collide with a key, because no key is empty. */
const listKey = ''

export class Watcher implements NotificationListener {
  readonly topic: Topic
  readonly range: WatchedRange | undefined
  readonly #bucket: WatchedBucket
  readonly #consumer: WatchConsumer
  /** The keys to read, the state last reported for each recent key, and the keys' expiry times. */
  readonly #changed: KeyTable<true>
  readonly #recent: KeyTable<string>
  readonly #expiries: KeyTable<number>
  /**
   * The keys that are being read, and the limit on their number. A response that arrives while the
   * consumer is paused is discarded. So the limit falls to 1 after a pause or a failure, and grows
   * again with each successful read.
   */
  readonly #reading: string[] = []
  #window = readsMax
  #listing: Listing | undefined = undefined
  /** By key: when its requests began to fail. */
  #failures: Map<string, number> | undefined = undefined
  /** Repeats the latest degraded request, and reports whether it is still degraded. */
  #probe: ((done: (isDegraded: boolean) => void) => void) | undefined = undefined
  #hasStarted = false
  #needsReset = false
  #isPaused = false
  #isClosed = false
  #resetsFromMs = 0
  #retriesFromMs = 0
  #probeAtMs = 0
  #lastEventMs = 0
  /**
   * Wall times: the earliest expiry in `#expiries`, and the earliest for which that table had no
   * space. The key of the latter is not known, so the watcher resets at that time.
   */
  #nextExpiryMs = never
  #untrackedExpiryMs = never

  constructor(topic: Topic, range: WatchedRange | undefined, bucket: WatchedBucket, consumer: WatchConsumer) {
    this.topic = topic
    this.range = range
    this.#bucket = bucket
    this.#consumer = consumer
    this.#changed = new KeyTable(bucket.changes)
    this.#recent = new KeyTable(bucket.memos)
    this.#expiries = new KeyTable(bucket.memos)
  }

  changed(key: string): void {
    if (this.#bucket.isInternal(key)) return
    if (this.range !== undefined && (key < this.range.from || key >= this.range.to)) return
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

  /** Stops the watcher. Further calls have no effect. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    for (const table of [this.#changed, this.#recent, this.#expiries]) table.clear()
    this.#listing?.dropValues()
    this.#bucket.closed(this)
  }

  fail(error: SunwiseError): void {
    if (this.#isClosed) return
    this.close()
    this.#consumer.fail(error)
  }

  /** Runs the work that is due. Returns whether the watcher needs further ticks. */
  tick(nowMs: number, wallMs: number): boolean {
    if (this.#recent.size > 0 && nowMs - this.#lastEventMs > recentMs) this.#recent.clear()
    if (this.#listing !== undefined && nowMs - this.#listing.advancedMs > heldMsMax) this.#listing.dropValues()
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

  /** Queues a key for a read. If there is no space, a reset replaces all queued keys. */
  #collect(key: string): void {
    if (this.#changed.size < ThreadLimits.watchChangedKeysMax && this.#changed.set(key, true)) return
    this.#changed.clear()
    this.#needsReset = true
  }

  /** Starts the next list or reads, unless the consumer is paused or a retry is not due yet. */
  #advance(): void {
    if (!this.#mayEmit) return
    this.#bucket.woke(this)
    const nowMs = this.#bucket.clock.monotonicMs()
    if (nowMs < this.#retriesFromMs) return
    if (this.#listing !== undefined) this.#continueList(this.#listing, nowMs)
    else if (this.#needsReset && nowMs >= this.#resetsFromMs) {
      // Wait for the reads in flight. Otherwise one from before the reset could report the old
      // value of a deleted key after the list has ended, and the consumer would keep that key.
      if (this.#reading.length === 0) this.#beginList(nowMs)
      return
    }
    // The first event must be `reset`, so changed keys wait until the subscription has caused one.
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
    this.#listing = new Listing(beganMs, isPrefix ? undefined : key)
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
    while (listing.hasValues && this.#mayEmit) this.#reportListed(listing, nowMs)
    // If a notification has already started a read of the next key, the list waits for it, because
    // two reads of one key could finish out of order.
    while (keys.length > 0 && this.#mayRead && !this.#reading.includes(keys.at(-1)!))
      this.#read(keys.pop()!, listing, nowMs)
    if (listing.hasValues || keys.length > 0 || listing.requests > 0) return
    if (listing.hasMorePages) return this.#listPage(listing, nowMs)
    this.#listing = undefined
    this.#resetsFromMs = nowMs + Math.max(resetPauseMsMin, 2 * (nowMs - listing.beganMs))
    this.#emit({ type: 'ready', isDegraded: listing.isDegraded })
  }

  #listPage(listing: Listing, beganMs: number): void {
    const { cursor } = listing
    const request = (done: Callback<ListedPage>): void => this.#bucket.list(this, cursor, done)
    listing.requests++
    listing.beginPage(this.#reading)
    request((error, page) => {
      listing.requests--
      if (this.#isClosed) return
      if (page === undefined) return this.#retryOrFail(listKey, error!, beganMs)
      this.#failures?.delete(listKey)
      listing.takePage(page, this.#bucket.clock.monotonicMs())
      if (page.receipt?.degraded === true) this.#onDegraded(request, listing)
      this.#advance()
    })
  }

  #reportListed(listing: Listing, nowMs: number): void {
    const { key, response } = listing.nextValue(nowMs)
    if (this.#consumer.refusalOf?.(response) !== undefined) return void listing.keys.push(key)
    // One key is a cheaper probe than its page.
    if (response.receipt.degraded) this.#onDegraded(this.#bucket.read.bind(this.#bucket, key), listing)
    this.#report(key, response)
  }

  // Reads.

  /** `listing` is set if the key comes from a list. */
  #read(key: string, listing: Listing | undefined, beganMs: number): void {
    const request = (done: Callback<ReadResponse>): void => this.#bucket.read(key, done)
    this.#reading.push(key)
    this.#listing?.overtake(key)
    if (listing !== undefined) listing.requests++
    request((error, response) => {
      this.#reading.splice(this.#reading.indexOf(key), 1)
      if (listing !== undefined) listing.requests--
      if (this.#isClosed) return
      if (response !== undefined && !this.#isPaused) error = this.#consumer.refusalOf?.(response)
      // A response that the consumer cannot take now is discarded, and the key is read again later.
      // A pause alone does not count as a failure.
      if (response === undefined || error !== undefined || this.#isPaused) {
        if (listing === undefined) this.#collect(key)
        else listing.keys.push(key)
        this.#window = 1
        return error && this.#retryOrFail(key, error, beganMs)
      }
      this.#failures?.delete(key)
      this.#window = Math.min(readsMax, this.#window + 1)
      if (response.receipt.degraded) this.#onDegraded(request, listing)
      // A list includes recently deleted keys. They need no event, because after a reset the
      // consumer treats every key without one as absent.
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

  /**
   * Delays the next attempt after a failed request, or ends the watcher if the error is permanent
   * or has lasted too long. The consumer takes the absence of events to mean that nothing has
   * changed. So a watcher that cannot read a key must fail, even while it can read the others.
   */
  #retryOrFail(key: string, error: SunwiseError, beganMs: number): void {
    const nowMs = this.#bucket.clock.monotonicMs()
    this.#failures ??= new Map()
    const sinceMs = this.#failures.get(key) ?? beganMs
    this.#failures.set(key, sinceMs)
    this.#retriesFromMs = nowMs + retryMs
    if (!error.retryable || nowMs - sinceMs >= Limits.timeoutMsDefault) this.fail(error)
  }

  // Expiry. No replica sends a notification when a value expires, so the watcher reads the key
  // again at that time.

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

  // Degraded requests. They may have missed writes on the unreachable replicas. So the watcher
  // repeats one of them periodically, and resets when the quorum is back.

  #onDegraded(request: (done: Callback<Pick<ListPage, 'receipt'>>) => void, listing: Listing | undefined): void {
    if (listing !== undefined) listing.isDegraded = true
    if (this.#probe === undefined) this.#probeAtMs = this.#bucket.clock.monotonicMs() + this.#bucket.probeMs()
    // A probe that fails also causes a reset. If the watcher cannot read at all, that reset ends
    // it.
    this.#probe = (done) => request((_error, response) => done(response?.receipt?.degraded === true))
  }

  #runProbe(probe: (done: (isDegraded: boolean) => void) => void): void {
    // No further probe starts until this one has ended.
    this.#probeAtMs = never
    probe((isDegraded) => {
      this.#probeAtMs = this.#bucket.clock.monotonicMs() + this.#bucket.probeMs()
      // If `#probe` was cleared, a list has begun meanwhile, so no further reset is needed.
      if (isDegraded || this.#probe === undefined) return
      this.#probe = undefined
      this.reset()
    })
  }
}

/**
 * Creates and drives the watchers of one thread (watcher.ts). To **reset**, a watcher lists all its
 * keys again. Watchers share their reads and lists (shared-requests.ts). They also
 * share `ThreadLimits.watchBytesMax` of memory, in four parts:
 *
 *   share   used for                            when it is full
 *   1/5     the watchers themselves             a new watcher is refused with OVERLOADED
 *   1/5     changed keys that wait for a read   the watcher resets
 *   1/5     listed values                       the watcher reads each key of the page
 *   2/5     expiry times                        the watcher resets when that key expires
 *           and recently reported versions      the watcher may repeat an event
 */

import { keyText, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { ByteBudget } from '../../base/memory/byte-budget.ts'
import { wallClockOf } from '../../cluster/time/store-clock.ts'
import { ThreadLimits } from '../../config.ts'
import type { Later, NotificationSource } from '../../engine/notifications/topic.ts'
import type { Clock } from '../../env.ts'
import { toBytes } from '../../model/redis/binary-text.ts'
import type { BoundOptions, Callback, DataRequests, ReadResponse, ResolvedBucket } from '../../model/requests.ts'
import { checkList, checkRead, isRangeList } from '../checks.ts'
import { boundsOf } from '../coordinator/quorum-list.ts'
import { ListedPage } from './listed-page.ts'
import { SharedRequests } from './shared-requests.ts'
import { type WatchConsumer, type WatchedBucket, type WatchedRange, Watcher } from './watcher.ts'

export type WatchersOptions = {
  readonly clock: Clock
  readonly later: Later
  readonly notifications: NotificationSource
  readonly router: () => Pick<DataRequests, 'get' | 'list'>
  /** Returns the present properties of a bucket, or undefined if it was deleted. */
  readonly current: (bucket: ResolvedBucket) => ResolvedBucket | undefined
  /** Returns an error if a key names an internal record of its bucket. Such keys begin with the byte FF. */
  readonly checkInternalKey: (bucket: ResolvedBucket, key: Uint8Array) => SunwiseError | undefined
  /** Default: `ThreadLimits.watchBytesMax`. */
  readonly bytesMax?: number
}

/** One `key`, or the keys that a list with the other options would show. */
export type WatchSelection = BoundOptions & {
  readonly key?: Uint8Array | undefined
  readonly prefix?: Uint8Array | undefined
}

/** Controls a watcher. */
export type Watch = Pick<Watcher, 'resume' | 'close'>

/** Requests in flight. Each read may hold the largest value. */
const runningMax = { reads: 64, lists: 4 }
const pageKeys = 256
const tickMs = 100
/** Approximate memory of an idle watcher and its subscription, without the bytes of its keys. */
const watcherBytes = 1024

/** A range has its bounds twice: as text, and as options. */
const bytesOf = ({ topic, range }: Watcher): number =>
  watcherBytes + topic.key.length + (range === undefined ? 0 : 2 * (range.from.length + range.to.length))

export class Watchers {
  readonly #options: WatchersOptions
  readonly #clock: Clock
  readonly #budgets: Record<'watchers' | 'changes' | 'pages' | 'memos', ByteBudget>
  readonly #reads: SharedRequests<ReadResponse>
  readonly #lists: SharedRequests<ListedPage>
  readonly #buckets = new Map<number, BucketWatchers>()
  /** The watchers that need ticks. An idle one takes no CPU time. */
  readonly #awake = new Set<Watcher>()
  #nextTickMs = 0

  constructor(options: WatchersOptions) {
    const { bytesMax = ThreadLimits.watchBytesMax, later } = options
    this.#options = options
    this.#clock = wallClockOf(options.clock)
    const share = (fifths: number): ByteBudget => new ByteBudget((fifths * bytesMax) / 5)
    this.#budgets = { watchers: share(1), changes: share(1), pages: share(1), memos: share(2) }
    this.#reads = new SharedRequests(runningMax.reads, later)
    this.#lists = new SharedRequests(runningMax.lists, later)
  }

  get count(): number {
    return this.#budgets.watchers.requests
  }

  /**
   * Starts to watch. The consumer is first called after this returns.
   * @throws SunwiseError `BAD_REQUEST`, `BAD_KEY`, `BAD_QUORUM`, `OVERLOADED`
   */
  watch(bucket: ResolvedBucket, selection: WatchSelection, consumer: WatchConsumer): Watch {
    const problem = this.#check(bucket, selection)
    if (problem !== undefined) throw problem
    const { key, prefix = noBytes } = selection
    const topic = { bucketId: bucket.id, key: keyText(key ?? prefix), isPrefix: key === undefined }
    const watched = this.#buckets.get(bucket.id) ?? this.#open(bucket)
    const watcher = new Watcher(topic, watchedRangeOf(selection), watched, consumer)
    if (!this.#budgets.watchers.fits(bytesOf(watcher)))
      throw new SunwiseError('OVERLOADED', `Cannot watch: this thread has ${this.count} watchers; use another node`)
    this.#budgets.watchers.enter(bytesOf(watcher))
    this.#buckets.set(bucket.id, watched)
    watched.watchers.set(watcher, false)
    // Subscribing may call the consumer at once, before the caller has the `Watch`. So it is
    // deferred, and the watcher may be closed by then.
    this.#options.later(() => {
      if (!watched.watchers.has(watcher)) return
      watched.watchers.set(watcher, true)
      this.#options.notifications.subscribe(watcher.topic, watcher)
    })
    return watcher
  }

  tick(): void {
    if (this.#buckets.size === 0) return
    const nowMs = this.#clock.monotonicMs()
    if (nowMs < this.#nextTickMs) return
    this.#nextTickMs = nowMs + tickMs / 2
    const wallMs = this.#clock.epochMs()
    for (const watched of this.#buckets.values()) {
      const bucket = this.#options.current(watched.bucket)
      if (bucket !== undefined) watched.bucket = bucket
      else failEach(watched, new SunwiseError('BUCKET_NOT_FOUND', `The bucket "${watched.bucket.name}" was deleted`))
    }
    for (const watcher of this.#awake) if (!watcher.tick(nowMs, wallMs)) this.#awake.delete(watcher)
  }

  /** Ends all watchers, because the store is closing or has failed. */
  failAll(error: SunwiseError): void {
    for (const watched of this.#buckets.values()) failEach(watched, error)
  }

  #check(bucket: ResolvedBucket, { key, prefix, gt, gte, lt, lte }: WatchSelection): SunwiseError | undefined {
    const list = { prefix, gt, gte, lt, lte, limit: pageKeys, values: true }
    if (key === undefined) return checkList(bucket, list)
    if (prefix !== undefined || isRangeList(list))
      return new SunwiseError('BAD_REQUEST', 'Cannot watch: give either a key, or a prefix and its bounds')
    return checkRead(bucket, key, {}) ?? this.#options.checkInternalKey(bucket, key)
  }

  #open(bucket: ResolvedBucket): BucketWatchers {
    const { notifications, checkInternalKey } = this.#options
    const router = this.#options.router()
    const { id } = bucket
    const watched: BucketWatchers = {
      bucket,
      watchers: new Map(),
      clock: this.#clock,
      changes: this.#budgets.changes,
      memos: this.#budgets.memos,
      isInternal: (key) => key[0] === '\xff' && checkInternalKey(bucket, toBytes(key)) !== undefined,
      read: (key, done) =>
        this.#reads.request(`${id} ${key}`, (got) => router.get(watched.bucket, toBytes(key), {}, got), done),
      list: ({ topic, range }, cursor, done) => {
        const prefix = toBytes(topic.key)
        const options = { ...range?.options, prefix, cursor, limit: pageKeys, values: true, verifies: true }
        const list = (listed: Callback<ListedPage>): void =>
          router.list(watched.bucket, options, (error, page) =>
            listed(error, page && new ListedPage(page, this.#budgets.pages)),
          )
        this.#lists.request(JSON.stringify([id, topic.key, range?.from, range?.to, cursor?.join()]), list, done)
      },
      // A probe repeats a degraded request, to learn whether the quorum is back. The pause grows
      // with the watchers, so that together they send at most 1,000 probes a second.
      probeMs: () => Math.max(1000, this.count),
      woke: (watcher) => this.#awake.add(watcher),
      closed: (watcher) => {
        this.#awake.delete(watcher)
        if (watched.watchers.get(watcher) === true) notifications.unsubscribe(watcher.topic, watcher)
        watched.watchers.delete(watcher)
        if (watched.watchers.size === 0) this.#buckets.delete(id)
        this.#budgets.watchers.leave(bytesOf(watcher))
      },
    }
    return watched
  }
}

/** The values of `watchers` say whether each watcher has subscribed yet. */
type BucketWatchers = WatchedBucket & { bucket: ResolvedBucket; readonly watchers: Map<Watcher, boolean> }

function watchedRangeOf({ prefix = noBytes, gt, gte, lt, lte }: WatchSelection): WatchedRange | undefined {
  const options = { gt, gte, lt, lte }
  const bounds = boundsOf(prefix, options)
  return bounds && { from: keyText(bounds.from), to: keyText(bounds.to), options }
}

function failEach({ watchers }: BucketWatchers, error: SunwiseError): void {
  for (const watcher of watchers.keys()) watcher.fail(error)
}

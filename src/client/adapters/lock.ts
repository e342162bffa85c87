/**
 * A lock that one process holds at a time. It is a lease: the holder renews it, and it expires if
 * the holder dies.
 *
 * ```ts
 * await using lock = await acquireLock(store, 'report')
 * await writeReport({ signal: lock.signal, token: lock.token })
 * ```
 *
 * The key holds a random id of its owner. Any write can fail with an unknown outcome, and can apply
 * later. So each write has a condition, and after a failure a read tells which owner has the key. A
 * late write can therefore keep a lock taken for one more lease, but never changes the lease of
 * another owner. lock-turn.ts decides which waiter comes next, and lock-waiters.ts wakes it.
 *
 * @module sunwise/lock
 */
import { randomUUID } from 'node:crypto'
import { SunwiseError } from '../../base/errors.ts'
import { isEmpty } from '../../base/option-validator.ts'
import { Limits } from '../../config.ts'
import { clearTimeout, performance, setTimeout, sleep, type Timer } from '../../os/real-time.ts'
import type { Bucket, CallOptions, Store } from '../api/store.ts'
import { type AdapterOptions, bucketOf, ifConditionHolds, keySpaceOf } from './key-space.ts'
import { earlyPauseMs, pauseMsMax, pollPauseMs, Turn } from './lock-turn.ts'
import { LocalWaiter } from './lock-waiters.ts'

/** The options of `acquireLock` and `tryLock`. @interface */
export type LockOptions = Omit<AdapterOptions, 'timeoutMs'> & {
  /** The length of the lease: how long a dead holder blocks others. Default 10,000. */
  readonly ttlMs?: number | undefined
  /** How long to try to get the lock. Default 30,000. It may be Infinity. */
  readonly timeoutMs?: number | undefined
  /** Aborts the attempt to get the lock. It has no effect on a lock that is held. */
  readonly signal?: AbortSignal | undefined
}

const defaults = { bucket: 'strong', prefix: 'lock:', queues: 'lock waiters' }
const ttlMsMin = 100
const ttlMsMax = 86_400_000
/** The share of a lease that the holder relies on. The rest is a margin for clocks that differ. */
const trustedShare = 0.9
/** A request gets this long even if the time to acquire the lock is over. */
const requestMsMin = 250
const releaseAttemptsMax = 3

/** Waits for a lock. Rejects with TIMEOUT if another holder keeps it, or with the store's error. */
export async function acquireLock(store: Store, name: string, options: LockOptions = {}): Promise<Lock> {
  return (await new Waiter(store, name, options).acquire({ waits: true }))!
}

/** Takes a lock if it is free. Returns undefined if it has another holder, or a waiter is next. */
export async function tryLock(store: Store, name: string, options: LockOptions = {}): Promise<Lock | undefined> {
  return new Waiter(store, name, options).acquire({ waits: false })
}

/** @throws SunwiseError `BAD_KEY`, `BAD_TTL`, `BAD_TIMEOUT` */
function checkArguments(name: string, ttlMs: number, timeoutMs: number): void {
  if (name === undefined || isEmpty(name))
    throw new SunwiseError('BAD_KEY', 'The name of the lock is empty; name what the lock protects')
  if (!(ttlMs >= ttlMsMin && ttlMs <= ttlMsMax)) {
    throw new SunwiseError('BAD_TTL', `The lease of a lock is ${ttlMs} ms; expected ${ttlMsMin} to ${ttlMsMax}`)
  }
  if (!(typeof timeoutMs === 'number' && timeoutMs > 0)) {
    throw new SunwiseError('BAD_TIMEOUT', `The timeout is ${timeoutMs}; expected a positive number`)
  }
}

/** One call of `acquireLock` or `tryLock`. It polls the lock until it gets it, or its time is over. */
class Waiter {
  readonly #name: string
  /** The bucket, with the queues of the waiters. */
  readonly #bucket: Bucket
  readonly #lease: Lease
  readonly #turn: Turn
  readonly #local: LocalWaiter
  readonly #timeoutMs: number
  readonly #deadlineMs: number
  readonly #signal: AbortSignal | undefined

  constructor(store: Store, name: string, options: LockOptions) {
    const { timeoutMs = 30_000, ...others } = options
    const keys = keySpaceOf(store, others, defaults, { ttlMs: true, signal: true })
    const { ttlMs = 10_000, signal } = options
    checkArguments(name, ttlMs, timeoutMs)
    const key = keys.storedKey(name)
    this.#name = name
    this.#bucket = keys.bucket
    // The holder has its own queues, because the polls of many waiters must not delay a renewal.
    this.#lease = new Lease(bucketOf(store, keys.bucket.name, 'lock holders'), key, ttlMs)
    this.#turn = new Turn(keys.bucket, keys.companion('next').storedKey(name), ttlMs)
    this.#local = new LocalWaiter(store, keys.bucket.name, key, signal)
    this.#timeoutMs = timeoutMs
    this.#deadlineMs = performance.now() + timeoutMs
    this.#signal = signal
  }

  /** Without `waits`, returns undefined if the lock is not free. It then retries only after failures. */
  async acquire({ waits }: { readonly waits: boolean }): Promise<Lock | undefined> {
    try {
      return await this.#pollUntilDeadline(waits).finally(() => this.#local.leave())
    } catch (error) {
      await this.#abandon()
      // This waiter may have been woken for a free lock.
      this.#local.wakeOldest()
      throw error
    }
  }

  async #pollUntilDeadline(waits: boolean): Promise<Lock | undefined> {
    /** When this waiter began, or was last behind another one. */
    let firstSinceMs = performance.now()
    /** When this waiter began, or was last woken. */
    let wokenAtMs = firstSinceMs
    for (;;) {
      this.#checkSignal()
      let failure: unknown
      let isFirst = false
      try {
        const token = await this.#lease.take(this.#bucket, this.#limits, async () => {
          isFirst = await this.#turn.isFirst(this.#limits())
          return isFirst
        })
        if (token !== undefined) {
          await this.#turn.withdraw(this.#limits())
          // After a pause of this process, the lease may be over already.
          if (this.#lease.leftMs > 0) return new Lock(this.#name, token, this.#lease, () => this.#local.wakeOldest())
        } else if (!waits) return undefined
        else if (isFirst) await this.#turn.reserve(this.#limits())
      } catch (error) {
        if (!isRetryable(error)) throw error
        failure = error
      }
      const nowMs = performance.now()
      if (nowMs >= this.#deadlineMs) throw failure ?? this.#timeoutError()
      if (!isFirst) firstSinceMs = nowMs
      let pauseMs = pollPauseMs(isFirst, nowMs - firstSinceMs, this.#lease.ttlMs)
      if (failure === undefined && this.#local.isOldest) pauseMs = Math.min(pauseMs, earlyPauseMs(nowMs - wokenAtMs))
      const isWoken = await this.#local.pause(Math.min(this.#deadlineMs - nowMs, Math.random() * pauseMs))
      if (isWoken) wokenAtMs = performance.now()
    }
  }

  readonly #limits = (): CallOptions => ({
    timeoutMs: Math.min(this.#lease.call.timeoutMs, Math.max(requestMsMin, this.#deadlineMs - performance.now())),
    ...(this.#signal && { signal: this.#signal }),
  })

  #checkSignal(): void {
    if (!this.#signal?.aborted) return
    const details = { outcome: 'none', cause: this.#signal.reason } as const
    throw new SunwiseError('ABORTED', `The caller stopped waiting for the lock "${this.#name}"`, details)
  }

  #timeoutError(): SunwiseError {
    const message = `The lock "${this.#name}" was not free within ${this.#timeoutMs} ms; try again, or raise timeoutMs`
    return new SunwiseError('TIMEOUT', message, { outcome: 'none' })
  }

  /** Removes the lease and the reservation. It does not wait long for a store that fails, because both expire. */
  async #abandon(): Promise<void> {
    const lease = this.#lease
    const removed = Promise.allSettled([lease.mayBeStored && lease.remove(), this.#turn.withdraw(lease.call)])
    const isRemoved = new AbortController()
    void removed.finally(() => isRemoved.abort())
    await sleep(requestMsMin, isRemoved.signal)
  }
}

const isRetryable = (error: unknown): boolean => (error as Partial<SunwiseError>).retryable === true

/** The key of a lock, as one owner sees it. */
class Lease {
  readonly ttlMs: number
  /** Options of each request. The timeout is short enough for a second attempt within the lease. */
  readonly call: { readonly timeoutMs: number }
  /** Whether a write of this owner may have created the key. */
  mayBeStored = false
  readonly #bucket: Bucket
  readonly #key: string
  readonly #owner = randomUUID()
  /** The ETag from the latest write. Undefined if that failed. */
  #etag: string | undefined
  #trustedUntilMs = 0

  constructor(bucket: Bucket, key: string, ttlMs: number) {
    this.#bucket = bucket
    this.#key = key
    this.ttlMs = ttlMs
    this.call = { timeoutMs: Math.min(Math.ceil(ttlMs / 3), Limits.timeoutMsDefault) }
  }

  get leftMs(): number {
    return this.#trustedUntilMs - performance.now()
  }

  /**
   * Returns the ETag of the write that took the key. Returns undefined if the key has another
   * owner, or if it is free and `isFirst` returns false. `bucket` has the queues of the waiters.
   */
  async take(bucket: Bucket, limits: () => CallOptions, isFirst: () => Promise<boolean>): Promise<string | undefined> {
    for (;;) {
      const [entry, mayCreate] = await Promise.all([bucket.get(this.#key, limits()), isFirst()])
      if (entry === undefined ? !mayCreate : entry.text() !== this.#owner) return undefined
      // An earlier attempt may have applied at an unknown time, so write again for a whole lease.
      this.mayBeStored = true
      const put = () => bucket.put(this.#key, this.#owner, { ...limits(), ifUnchanged: entry, ttlMs: this.ttlMs })
      if (await this.#extend(put)) return this.#etag
    }
  }

  /** Returns false if the key is absent or has another owner. */
  renew(): Promise<boolean> {
    return this.#whileOwned((ifMatch) =>
      this.#extend(() => this.#bucket.touch(this.#key, this.ttlMs, { ...this.call, ifMatch })),
    )
  }

  async remove(): Promise<void> {
    await this.#whileOwned(async (ifMatch) => {
      return (await ifConditionHolds(this.#bucket.delete(this.#key, { ...this.call, ifMatch }))) !== undefined
    })
  }

  /**
   * Repeats a conditional write until it succeeds. Returns false if this owner no longer has the
   * key. While it has the key, only one of its own delayed writes can fail the condition.
   */
  async #whileOwned(write: (etag: string) => Promise<boolean>): Promise<boolean> {
    for (;;) {
      let etag = this.#etag
      this.#etag = undefined
      if (etag === undefined) {
        const entry = await this.#bucket.get(this.#key, this.call)
        if (entry?.text() !== this.#owner) return false
        etag = entry.etag
      }
      if (await write(etag)) return true
    }
  }

  /** Counts the lease from before the request, because the store counts from a later moment. */
  async #extend(write: () => Promise<{ readonly etag: string | undefined } | undefined>): Promise<boolean> {
    const startMs = performance.now()
    this.#etag = undefined
    const written = await ifConditionHolds(write())
    if (written === undefined) return false
    this.#etag = written.etag
    this.#trustedUntilMs = startMs + trustedShare * this.ttlMs
    return true
  }
}

/** A lock that is held. It keeps the process alive until it is released or lost. */
class Lock implements AsyncDisposable {
  readonly name: string
  /**
   * The fencing token: 32 hexadecimal digits, greater than those of all earlier holders. A paused
   * process can act after its lease, so let the protected resource refuse tokens below its highest.
   */
  readonly token: string
  readonly #lease: Lease
  readonly #onFreed: () => void
  readonly #ended = new AbortController()
  readonly #renewals: Promise<void>
  #expiry: Timer | undefined
  #failure: unknown
  #released: Promise<void> | undefined

  /** @internal Use `acquireLock` instead. */
  constructor(name: string, token: string, lease: Lease, onFreed: () => void) {
    this.name = name
    this.token = token
    this.#lease = lease
    this.#onFreed = onFreed
    this.#watchExpiry()
    this.#renewals = this.#renew()
  }

  /** Aborts with CONFLICT when the lock is lost, and with ABORTED when it is released. */
  get signal(): AbortSignal {
    // Timers are late after the event loop was blocked.
    if (this.#lease.leftMs <= 0) this.#lose('its lease could not be renewed in time')
    return this.#ended.signal
  }

  /** Frees the lock. If the store fails, it rejects, and the lock stays taken until it expires. */
  release(): Promise<void> {
    this.#released ??= this.#release()
    return this.#released
  }

  /** Releases the lock. The protected work is done by then, so a failure only emits a process warning. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch((error: unknown) => {
      process.emitWarning(`The lock "${this.name}" stays taken until its lease expires: ${String(error)}`)
    })
  }

  async #release(): Promise<void> {
    if (!this.signal.aborted) this.#end(new SunwiseError('ABORTED', `The lock "${this.name}" was released`))
    await this.#renewals
    for (let attempt = 1; ; attempt++) {
      try {
        await this.#lease.remove()
        return this.#onFreed()
      } catch (error) {
        if (!isRetryable(error) || attempt === releaseAttemptsMax) throw error
      }
      await sleep(Math.random() * pauseMsMax)
    }
  }

  async #renew(): Promise<void> {
    const { ttlMs } = this.#lease
    for (;;) {
      // A renewal is due after a third of the lease. A failed one is repeated soon.
      const dueMs = this.#lease.leftMs - (trustedShare - 1 / 3) * ttlMs
      await sleep(Math.max(dueMs, Math.min(ttlMs / 30, pauseMsMax)), this.#ended.signal)
      if (this.signal.aborted) return
      try {
        if (!(await this.#lease.renew())) this.#lose('its key has expired or was changed')
        this.#failure = undefined
      } catch (error) {
        this.#failure = error
        if (!isRetryable(error)) this.#lose('the store refused to renew it')
      }
    }
  }

  #watchExpiry(): void {
    if (!this.signal.aborted) this.#expiry = setTimeout(() => this.#watchExpiry(), this.#lease.leftMs)
  }

  #lose(why: string): void {
    const message = `The lock "${this.name}" is lost, because ${why}; stop the work that it protects`
    this.#end(new SunwiseError('CONFLICT', message, { cause: this.#failure }))
  }

  #end(reason: SunwiseError): void {
    clearTimeout(this.#expiry)
    this.#ended.abort(reason)
  }
}

export type { Lock }

/**
 * Wakes the waiters for a lock when their own process releases it. Say eight requests of one server
 * each need a lock for a millisecond. If they only polled, the lock would be unused most of the time.
 *
 * This only shortens pauses. The store still decides who holds the lock, and who is next (lock-turn.ts).
 */
import { sleep } from '../../os/real-time.ts'
import type { Store } from '../api/store.ts'

/** The waiters of each lock that has any, the oldest first. */
const waitersByStore = new WeakMap<Store, Map<string, Set<LocalWaiter>>>()

/** The place of one call among those that wait for the same lock through the same store. */
export class LocalWaiter {
  readonly #locks: Map<string, Set<LocalWaiter>>
  readonly #lockId: string
  readonly #signal: AbortSignal | undefined
  /** Ends the current pause, or the next one if the waiter is polling. Undefined before the first. */
  #alarm: AbortController | undefined

  /** `signal` ends a pause too. */
  constructor(store: Store, bucket: string, key: string, signal: AbortSignal | undefined) {
    this.#locks = waitersByStore.get(store) ?? new Map()
    waitersByStore.set(store, this.#locks)
    this.#lockId = `${bucket} ${key}`
    this.#signal = signal
  }

  /** Whether no other waiter has begun to pause earlier. */
  get isOldest(): boolean {
    return (this.#oldest ?? this) === this
  }

  get #oldest(): LocalWaiter | undefined {
    return this.#locks.get(this.#lockId)?.values().next().value
  }

  /** Waits at most `ms`, and returns whether the waiter was woken. It keeps its place until `leave`. */
  async pause(ms: number): Promise<boolean> {
    this.#locks.set(this.#lockId, (this.#locks.get(this.#lockId) ?? new Set()).add(this))
    this.#alarm ??= new AbortController()
    if (this.#signal?.aborted) return false
    this.#signal?.addEventListener('abort', this.#wake)
    await sleep(ms, this.#alarm.signal)
    this.#signal?.removeEventListener('abort', this.#wake)
    if (!this.#alarm.signal.aborted) return false
    this.#alarm = new AbortController()
    return true
  }

  /** Without a reason, `abort` would create an error with a stack trace. */
  readonly #wake = (): void => this.#alarm?.abort(null)

  leave(): void {
    const waiters = this.#locks.get(this.#lockId)
    if (waiters?.delete(this) && waiters.size === 0) this.#locks.delete(this.#lockId)
  }

  /** Makes the oldest waiter poll at once. Waking all would cost a poll for each of them at every release. */
  wakeOldest(): void {
    const oldest = this.#oldest
    if (oldest !== undefined) oldest.#wake()
  }
}

/**
 * A **slot lock** makes the other requests for a slot wait, while a node reads keys, computes, and
 * writes them on condition of their ETags. The lock only keeps that condition from failing. Safety
 * never depends on the lock, so it is neither stored nor replicated, and it expires after
 * `Limits.holdMs`.
 *
 * Requests wait in the order of their arrival, including requests that want the lock next. The
 * table of locks lives where requests are ordered: in a leader, and in the shard of a single node.
 */
import { Limits } from '../../config.ts'

/**
 * A request's use of the slot lock with this id. With `ends`, the request is the last to run under
 * the lock, and releases it. Otherwise the request acquires the lock.
 */
export type Hold = { readonly id: number; readonly ends: boolean }

type Waiter<Request> = { readonly request: Request; readonly hold: Hold | undefined; readonly deadlineMs: number }

type Slot<Request> = {
  /** Id of the current lock. Undefined once the lock is released or has expired. */
  holder: number | undefined
  untilMs: number
  waiters: Waiter<Request>[]
}

/** Returns the key of a bucket's slot in the table of locks. */
export function holdKeyOf(bucketId: number, slot: number): number {
  return bucketId * Limits.slots + slot
}

/**
 * The locked slots and their waiting requests. The caller must limit the bytes of waiting requests.
 * All times are on the caller's monotonic clock.
 */
export class Holds<Request> {
  readonly #slots = new Map<number, Slot<Request>>()
  /** The keys of the slots without a holder. */
  readonly #free = new Set<number>()

  get isEmpty(): boolean {
    return this.#slots.size === 0
  }

  /**
   * Returns whether a request may run now. If not, the caller refuses the request or calls `wait`.
   */
  admits(key: number, hold: Hold | undefined, nowMs: number): boolean {
    const slot = this.#slots.get(key)
    if (slot === undefined) {
      if (hold?.ends === false && this.#slots.size < Limits.holdsMax) {
        this.#slots.set(key, { holder: hold.id, untilMs: nowMs + Limits.holdMs, waiters: [] })
      }
      return true
    }
    if (hold === undefined || hold.id !== slot.holder) return false
    if (hold.ends) this.#end(key, slot)
    return true
  }

  /** Keeps a request that was not admitted, until `next` returns it. */
  wait(key: number, hold: Hold | undefined, deadlineMs: number, request: Request): void {
    const slot = this.#slots.get(key)!
    // A sender retries a request that waits long. The duplicate must not acquire the lock again,
    // because the sender would release it only once.
    const isRepeat = hold?.ends === false && slot.waiters.some((other) => other.hold?.id === hold.id)
    slot.waiters.push({ request, hold: isRepeat ? undefined : hold, deadlineMs })
  }

  /** Removes and returns a request that may run now. Call it after `admits` and `expire`, until there is none. */
  next(nowMs: number): Request | undefined {
    for (const key of this.#free) {
      const slot = this.#slots.get(key)!
      const { request, hold, deadlineMs } = slot.waiters.shift()!
      if (hold?.ends === false && deadlineMs > nowMs) {
        slot.holder = hold.id
        slot.untilMs = nowMs + Limits.holdMs
        this.#free.delete(key)
      } else if (slot.waiters.length === 0) this.#end(key, slot)
      return request
    }
    return undefined
  }

  /** Releases the locks that have expired. */
  expire(nowMs: number): void {
    for (const [key, slot] of this.#slots) if (slot.untilMs <= nowMs) this.#end(key, slot)
  }

  #end(key: number, slot: Slot<Request>): void {
    slot.holder = undefined
    if (slot.waiters.length > 0) this.#free.add(key)
    else {
      this.#free.delete(key)
      this.#slots.delete(key)
    }
  }
}

/**
 * A **slot lock** makes the other requests for a slot wait, while a node reads keys, computes, and
 * writes them on condition of their ETags. The lock only keeps that condition from failing. Safety
 * never depends on the lock, so it is neither stored nor replicated, and it expires after
 * `BucketLimits.slotLockMs`.
 *
 * Requests wait in the order of their arrival, including requests that want the lock next. The
 * table of locks lives where requests are ordered: in a leader, and in the shard of a single node.
 */
import { BucketLimits, Limits } from '../../../config.ts'

/** Locked slots of one leader or shard. Further requests run without the lock that they ask for. */
export const slotLocksMax = 4_096

/**
 * A request's use of the slot lock with this id. With `ends`, the request is the last to run under
 * the lock, and releases it. Otherwise the request acquires the lock.
 */
export type SlotLock = { readonly id: number; readonly ends: boolean }

type Waiter<Request> = {
  readonly request: Request
  readonly slotLock: SlotLock | undefined
  readonly deadlineMs: number
}

type Slot<Request> = {
  /** Id of the current lock. Undefined once the lock is released or has expired. */
  holder: number | undefined
  untilMs: number
  waiters: Waiter<Request>[]
}

/** Returns the key of a bucket's slot in the table of locks. */
export function slotLockKeyOf(bucketId: number, slot: number): number {
  return bucketId * Limits.slots + slot
}

/**
 * The locked slots and their waiting requests. The caller must limit the bytes of waiting requests.
 * All times are on the caller's monotonic clock.
 */
export class SlotLocks<Request> {
  readonly #slots = new Map<number, Slot<Request>>()
  /** The keys of the slots without a holder. */
  readonly #free = new Set<number>()

  get isEmpty(): boolean {
    return this.#slots.size === 0
  }

  /** Returns whether a request may run now. If not, the caller refuses the request or calls `wait`. */
  admits(key: number, slotLock: SlotLock | undefined, nowMs: number): boolean {
    const slot = this.#slots.get(key)
    if (slot === undefined) {
      if (slotLock?.ends === false && this.#slots.size < slotLocksMax) {
        this.#slots.set(key, { holder: slotLock.id, untilMs: nowMs + BucketLimits.slotLockMs, waiters: [] })
      }
      return true
    }
    if (slotLock === undefined || slotLock.id !== slot.holder) return false
    if (slotLock.ends) this.#end(key, slot)
    return true
  }

  /** Keeps a request that was not admitted, until `next` returns it. */
  wait(key: number, slotLock: SlotLock | undefined, deadlineMs: number, request: Request): void {
    const slot = this.#slots.get(key)!
    // A sender retries a request that waits long. The duplicate must not acquire the lock again,
    // because the sender would release it only once.
    const isRepeat = slotLock?.ends === false && slot.waiters.some((other) => other.slotLock?.id === slotLock.id)
    slot.waiters.push({ request, slotLock: isRepeat ? undefined : slotLock, deadlineMs })
  }

  /** Removes and returns a request that may run now. Call it after `admits` and `expire`, until there is none. */
  next(nowMs: number): Request | undefined {
    for (const key of this.#free) {
      const slot = this.#slots.get(key)!
      const { request, slotLock, deadlineMs } = slot.waiters.shift()!
      if (slotLock?.ends === false && deadlineMs > nowMs) {
        slot.holder = slotLock.id
        slot.untilMs = nowMs + BucketLimits.slotLockMs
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

/**
 * A **hold** makes the other requests for a slot wait, while a node reads keys, computes, and writes
 * them on condition of their ETags. It only keeps that condition from failing. Safety never depends
 * on it, so it is neither stored nor replicated, and ends by itself after `Limits.holdMs`.
 *
 * Requests wait in the order of their arrival, also those that ask for the next hold. The table is
 * where requests get their order: in a leader, and in the shard of a single node.
 */
import { Limits } from '../../config.ts'

/** What a request does to the hold with this id: it takes it, or is the last to run under it. */
export type Hold = { readonly id: number; readonly ends: boolean }

type Waiter<Request> = { readonly request: Request; readonly hold: Hold | undefined; readonly deadlineMs: number }

type Slot<Request> = {
  /** Undefined once the hold has ended. */
  holder: number | undefined
  untilMs: number
  waiters: Waiter<Request>[]
}

/** Returns the number under which `Holds` knows a slot of a bucket. */
export function holdKeyOf(bucketId: number, slot: number): number {
  return bucketId * Limits.slots + slot
}

/** The owner limits the bytes of the requests that wait, and gives each the time by its monotonic clock. */
export class Holds<Request> {
  readonly #slots = new Map<number, Slot<Request>>()
  /** The keys of the slots without a holder. */
  readonly #free = new Set<number>()

  get isEmpty(): boolean {
    return this.#slots.size === 0
  }

  /** Returns whether a request may run now. If not, the owner refuses it or calls `wait`. */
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
    // A sender repeats a request that waits long. Nobody would end a second hold with its id.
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

  /** Ends the holds whose time is over. */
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

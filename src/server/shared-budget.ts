/**
 * Divides a limit, in bytes or any other unit, among the users of a thread, so that no user can
 * exhaust it.
 *
 * A user may hold at most three times as much as stays free. So one user gets up to 3/4 of the
 * budget, a second one 3/4 of the rest, and so on. No list of users is needed, and a user that
 * takes all it can leaves some for the next. These are the dynamic thresholds of network switches
 * (Choudhury and Hahne, IEEE/ACM Transactions on Networking 6(2), 1998).
 *
 * In a store without users, all clients are one user, which may use the whole budget.
 */
import { assert } from '../base/assert.ts'
import { anonymous } from '../cluster/topology/requester.ts'
import { ClusterLimits, ConnectionLimits } from '../config.ts'

/** A user may hold at most this multiple of the amount that stays free. */
const heldPerFree = ConnectionLimits.userShare / (1 - ConnectionLimits.userShare)

export class SharedBudget {
  readonly max: number
  #used = 0
  /**
   * The amount that each user holds. Entries of 0 are kept for a while, so that not every request
   * adds and removes one.
   */
  readonly #held = new Map<string, { amount: number }>()
  /** Caches the entry of the latest user, because most calls are for the same user as the call before. */
  #latestUser: string | undefined
  #latest = { amount: 0 }
  readonly #onRelease: (() => void) | undefined

  constructor(max: number, onRelease?: () => void) {
    this.max = max
    this.#onRelease = onRelease
  }

  /** The amount that all users hold together. */
  get used(): number {
    return this.#used
  }

  heldBy(user: string): number {
    return this.#entryOf(user).amount
  }

  /** Returns whether a user may reserve `amount` more. */
  fits(user: string, amount: number): boolean {
    const free = this.max - this.#used - amount
    return user === anonymous.name ? free >= 0 : this.heldBy(user) + amount <= heldPerFree * free
  }

  /**
   * Like `fits`, but admits any amount for a user that holds nothing else, unless the budget is
   * used up. Otherwise a request that is larger than a user's share could never run. `own` is the
   * amount that the same request already holds.
   */
  admits(user: string, amount: number, own = 0): boolean {
    return this.fits(user, amount) || (this.heldBy(user) === own && this.#used - own < this.max)
  }

  /** Reserves an amount, even beyond the limit. */
  reserve(user: string, amount: number): void {
    assert(Number.isInteger(amount), 'A budget counts whole units, since sums of fractions do not return to zero')
    this.#entryOf(user).amount += amount
    this.#used += amount
  }

  release(user: string, amount: number): void {
    const held = this.#entryOf(user)
    assert(amount <= held.amount, 'A user must not release more than it has reserved')
    held.amount -= amount
    this.#used -= amount
    this.#onRelease?.()
  }

  #entryOf(user: string): { amount: number } {
    if (user === this.#latestUser) return this.#latest
    const held = this.#held
    // Without this, the map would keep the entries of removed users forever.
    if (held.size > 2 * ClusterLimits.usersMax)
      for (const [name, { amount }] of held) if (amount === 0) held.delete(name)
    this.#latestUser = user
    this.#latest = held.get(user) ?? { amount: 0 }
    held.set(user, this.#latest)
    return this.#latest
  }
}

/**
 * The part of a budget that one connection or request holds. If the connection's user changes,
 * the next `resize` moves the amount to the new user.
 */
export class Reservation {
  readonly #budget: SharedBudget
  #user = anonymous.name
  #amount = 0

  constructor(budget: SharedBudget) {
    this.#budget = budget
  }

  get amount(): number {
    return this.#amount
  }

  /** Changes the amount. Returns false, and changes nothing, if it would grow beyond the user's share. */
  resize(user: string, amount: number): boolean {
    const own = user === this.#user ? this.#amount : 0
    if (amount === own && user === this.#user) return true
    if (amount > own && !this.#budget.admits(user, amount - own, own)) return false
    this.set(user, amount)
    return true
  }

  /** Changes the amount, even beyond the user's share. */
  set(user: string, amount: number): void {
    this.release()
    this.#budget.reserve(user, amount)
    this.#user = user
    this.#amount = amount
  }

  release(): void {
    if (this.#amount > 0) this.#budget.release(this.#user, this.#amount)
    this.#amount = 0
  }
}

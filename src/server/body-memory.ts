/**
 * Limits the memory of request bodies and Redis commands. A connection whose request does not fit
 * stops reading its socket, and waits here.
 *
 * Memory is reserved as the bytes arrive, so that a client cannot hold it by announcing a large
 * body. But then 48 bodies of 1 MB that have half arrived can fill a budget of 24 MB, and all wait
 * for each other. So one waiting connection of a user gets an **exemption**: its request does not
 * count, and can finish. Requests that have begun also get free memory before new ones do.
 */
import { anonymous } from '../cluster/topology/requester.ts'
import { FairQueue } from './fair-queue.ts'
import { Reservation, SharedBudget } from './shared-budget.ts'

/** A connection's requests never wait for memory while they have at most this size together. */
export const smallRequestBytesMax = 1024
/** With two, a user that never finishes its request leaves one to the others. */
const exemptionsMax = 2

/** The budget of a thread. */
export class BodyBudget extends SharedBudget {
  /** The waiting connections that hold memory already, and the others. */
  readonly begun = new FairQueue()
  readonly fresh = new FairQueue()
  readonly exemptUsers = new Set<string>()

  override release(user: string, amount: number): void {
    super.release(user, amount)
    this.retry()
  }

  retry(): void {
    this.begun.retry()
    this.fresh.retry()
  }
}

/** The part of the budget that one connection holds. */
export class BodyMemory {
  /** Memory for the request that is arriving. */
  arrivingBytes = 0
  /** Memory of the requests that have arrived, and have not ended. */
  #keptBytes = 0
  #user = anonymous.name
  #exemptUser: string | undefined = undefined
  readonly #budget: BodyBudget
  readonly #reservation: Reservation

  constructor(budget: BodyBudget) {
    this.#budget = budget
    this.#reservation = new Reservation(budget)
  }

  get isExempt(): boolean {
    return this.#exemptUser !== undefined
  }

  /** Raises `arrivingBytes` to `bytes`. Returns false if the connection has to `wait` for that. */
  tryReserve(user: string, bytes: number): boolean {
    if (bytes <= this.arrivingBytes) return true
    const isFree = this.isExempt || this.#keptBytes + bytes <= smallRequestBytesMax
    if (!isFree && !(this.#hasTurn(user) && this.#budget.fits(user, bytes - this.arrivingBytes))) return false
    this.reserve(user, bytes)
    return true
  }

  /** Like `tryReserve`, for bytes that are in memory already. */
  reserve(user: string, bytes: number): void {
    if (bytes <= this.arrivingBytes) return
    this.#user = user
    this.arrivingBytes = bytes
    this.#update()
  }

  /** Resolves once `bytes` are reserved. Rejects like `FairQueue.run`. */
  wait(user: string, bytes: number, waitMs: number, signal: AbortSignal): Promise<void> {
    const budget = this.#budget
    const queue = this.#reservation.amount > 0 ? budget.begun : budget.fresh
    const tryReserve = (): boolean =>
      this.tryReserve(user, bytes) || (this.#tryExempt(user) && this.tryReserve(user, bytes))
    // The fresh connections may have waited only because this one was before them.
    return queue.reserve(user, tryReserve, waitMs, signal).finally(() => budget.retry())
  }

  /** Releases `arrivingBytes`. Call `keep` first if the request stays in memory. */
  endArrival(): void {
    if (this.arrivingBytes === 0) return
    this.arrivingBytes = 0
    this.#update()
  }

  keep(user: string, bytes: number): void {
    this.#user = user
    this.#keptBytes += bytes
    this.#update()
  }

  release(keptBytes: number): void {
    this.keep(this.#user, -keptBytes)
  }

  #hasTurn(user: string): boolean {
    return this.#reservation.amount > 0 || !this.#budget.begun.hasWaiting(user)
  }

  #tryExempt(user: string): boolean {
    const { exemptUsers } = this.#budget
    if (!this.#hasTurn(user) || exemptUsers.has(user) || exemptUsers.size >= exemptionsMax) return false
    exemptUsers.add(user)
    this.#exemptUser = user
    return true
  }

  #update(): void {
    const bytes = this.#keptBytes + this.arrivingBytes
    this.#reservation.set(this.#user, this.isExempt ? 0 : bytes)
    if (bytes > 0 || this.#exemptUser === undefined) return
    this.#budget.exemptUsers.delete(this.#exemptUser)
    this.#exemptUser = undefined
    this.#budget.retry()
  }
}

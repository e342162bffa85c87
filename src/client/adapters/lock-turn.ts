/**
 * Gives each waiter for a lock its turn. Otherwise a holder that asks again right after its release
 * would always come first, because the waiters only poll.
 *
 * A second key of the lock has a reservation, which names the next holder. A waiter writes it if it
 * is absent or belongs to a later waiter, and later waiters leave the lock alone. So the longest
 * waiter gets the reservation with its next poll. The reservation expires unless it is renewed, so
 * dead waiters delay the others only once. It has no part in keeping two holders apart.
 *
 * Waiters are ranked by the first ETag of this key that they see, because ETags only grow. Their
 * clocks decide only between waiters that saw the same one.
 */
import { randomUUID } from 'node:crypto'
import { dateNow, performance } from '../../os/real-time.ts'
import type { Bucket, CallOptions, Entry } from '../api/store.ts'
import { ifConditionHolds } from './key-space.ts'

/** A waiter that has seen no ETag yet writes no rank. The ETag of that write is its rank. */
type Reservation = { readonly waiter: string; readonly rank?: string | undefined }

const reservationMsMax = 2_000
const pauseMsMin = 10
export const pauseMsMax = 250

/**
 * Returns the upper bound of a waiter's random pause between two polls. A free lock stays unused
 * until the first waiter polls, so that waiter polls often at first, and then less and less often.
 */
export function pollPauseMs(isFirst: boolean, firstForMs: number, leaseMs: number): number {
  return isFirst ? Math.min(pauseMsMin + firstForMs / 8, leaseMs / 3, pauseMsMax) : pauseMsMax
}

/**
 * Returns a further bound on the pause of the oldest waiter in each process. The waiters before it
 * may need the lock only briefly, so it pauses no longer than it has waited.
 */
export const earlyPauseMs = (waitedMs: number): number => pauseMsMin + waitedMs

/** The reservation of a lock, as one waiter sees it. */
export class Turn {
  readonly #bucket: Bucket
  readonly #key: string
  readonly #ttlMs: number
  readonly #waiter = randomUUID()
  #rank: string | undefined
  /** The result of the latest read. */
  #entry: Entry | undefined
  #mayBeStored = false
  #renewAtMs = 0

  constructor(bucket: Bucket, key: string, leaseMs: number) {
    this.#bucket = bucket
    this.#key = key
    this.#ttlMs = Math.min(leaseMs, reservationMsMax)
  }

  /** Reads the reservation. Returns false if an earlier waiter has it. */
  async isFirst(limits: CallOptions): Promise<boolean> {
    const entry = await this.#bucket.get(this.#key, limits)
    this.#entry = entry
    if (entry === undefined) return true
    this.#rank ??= `${entry.etag} ${dateNow()}`
    return this.#isOwn(entry) || this.#rank < (entry.json<Reservation>().rank ?? entry.etag)
  }

  /** Takes or renews the reservation, unless it has changed since `isFirst` returned true. */
  async reserve(limits: CallOptions): Promise<void> {
    const entry = this.#entry
    if (this.#isOwn(entry) && performance.now() < this.#renewAtMs) return
    this.#renewAtMs = performance.now() + this.#ttlMs / 3
    this.#mayBeStored = true
    const reservation: Reservation = { waiter: this.#waiter, rank: this.#rank }
    const options = { ...limits, ifUnchanged: entry, ttlMs: this.#ttlMs }
    const written = await ifConditionHolds(this.#bucket.put(this.#key, reservation, options))
    this.#rank ??= written?.etag
  }

  /** Removes the reservation if this waiter has it. Never rejects: after a failure, it expires. */
  async withdraw(limits: CallOptions): Promise<void> {
    if (!this.#mayBeStored) return
    try {
      const entry = await this.#bucket.get(this.#key, limits)
      if (this.#isOwn(entry)) await this.#bucket.delete(this.#key, { ...limits, ifMatch: entry!.etag })
    } catch {}
  }

  #isOwn(entry: Entry | undefined): boolean {
    return entry?.json<Reservation>().waiter === this.#waiter
  }
}

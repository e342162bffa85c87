/**
 * Counts the values of a request that reads many keys in the budget for responses, while it reads
 * them.
 *
 * Say 100 clients each send an MGET of 16 values of 1 MB. If a reply were counted only once it is
 * complete, the unfinished ones could hold 1.6 GB. So each read reserves its value before it copies
 * it (`ReadOptions.reserve`). When one does not fit, the request stops reading and drops its
 * values, because requests that kept them could wait for each other forever. It then waits for the
 * estimated size of its whole reply, and runs again.
 */
import type { Admission } from './admission.ts'
import { Reservation } from './shared-budget.ts'

/** Values up to this total are not counted, because the number of requests limits their memory. */
const uncountedBytesMax = 64 * 1024
/** Added to the estimate, because a read may reserve up to a quarter more than its value has. */
const estimateMargin = 1 / 4

export type ReplyMemoryOptions = {
  readonly admission: Admission
  readonly user: string
  /** The number of keys that the request reads. */
  readonly reads: number
  /** The size at which the request stops reading by itself. */
  readonly bytesMax: number
  /** What the request has reserved for this attempt, after an earlier one found no memory. */
  readonly reservedBytes: number
  /** See `Admission.admitsResponse`. */
  readonly isEarly: boolean
}

/** The memory of one attempt of a request. */
export class ReplyMemory {
  readonly #options: ReplyMemoryOptions
  readonly #reservation: Reservation
  #bytes = 0
  #values = 0
  #isRefused = false

  constructor(options: ReplyMemoryOptions) {
    this.#options = options
    this.#reservation = new Reservation(options.admission.responses)
  }

  /** See `ReadOptions.reserve`. After one refusal, it refuses everything. */
  readonly reserve = (bytes: number): boolean => {
    if (this.#isRefused || bytes === 0) return !this.#isRefused
    const { admission, user, bytesMax, reservedBytes, isEarly } = this.#options
    this.#bytes += bytes
    this.#values++
    const totalBytes = Math.min(this.#bytes, bytesMax)
    if (totalBytes <= Math.max(uncountedBytesMax, reservedBytes)) return true
    // The budget must judge the total, as it would for a complete reply.
    const heldBytes = this.#reservation.amount
    const wantedBytes = totalBytes - reservedBytes
    this.#reservation.release()
    this.#isRefused = !admission.admitsResponse(user, wantedBytes, isEarly)
    this.#reservation.set(user, this.#isRefused ? heldBytes : wantedBytes)
    return !this.#isRefused
  }

  /**
   * Releases the memory, once all reads have ended. Returns 0 if every value found memory, or else
   * how much the request should reserve for its next attempt. That at least doubles each time.
   */
  end(): number {
    this.#reservation.release()
    if (!this.#isRefused) return 0
    const { reads, bytesMax, reservedBytes } = this.#options
    const estimatedBytes = Math.ceil(((1 + estimateMargin) * reads * this.#bytes) / this.#values)
    return Math.min(bytesMax, Math.max(estimatedBytes, 2 * reservedBytes))
  }
}

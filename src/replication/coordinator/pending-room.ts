/**
 * Limits the requests in progress at a coordinator: their number, and the bytes of their keys,
 * values and version sets. A single request may have any size. Only new requests are refused.
 * Requests in progress may still grow, for example by the answers of replicas.
 */
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'

export class PendingRoom {
  readonly #bytesMax: number
  #count = 0
  #bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get count(): number {
    return this.#count
  }

  get bytes(): number {
    return this.#bytes
  }

  /**
   * Returns why a request of this size is refused, or undefined if there is room. `others` is the
   * number of requests that are counted elsewhere.
   */
  refusal(bytes: number, others: number): SunwiseError | undefined {
    if (this.#count + others >= Limits.pendingRequestsMax) {
      const message = `Cannot accept the request: ${Limits.pendingRequestsMax} requests are already in progress; try again`
      return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
    }
    if (this.#bytes === 0 || this.#bytes + bytes <= this.#bytesMax) return undefined
    const message = `Cannot accept the request: pending requests already use ${this.#bytes} of ${this.#bytesMax} bytes; try again`
    return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
  }

  enter(bytes: number): void {
    this.#count++
    this.#bytes += bytes
  }

  /** Adds bytes to a request that is in progress. */
  grow(bytes: number): void {
    this.#bytes += bytes
  }

  leave(bytes: number): void {
    this.#count--
    this.#bytes -= bytes
  }
}

/** Limits the memory that requests or connections hold together. */
import { assert } from '../assert.ts'

export class ByteBudget {
  readonly bytesMax: number
  /** Reserved bytes. */
  bytes = 0
  /** Number of requests between `enter` and `leave`. */
  requests = 0

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  fits(bytes: number): boolean {
    return this.bytes + bytes <= this.bytesMax
  }

  /** Like `fits`, but an unused budget admits any size, so that no request is refused forever because of its size. */
  admits(bytes: number): boolean {
    return this.bytes === 0 || this.fits(bytes)
  }

  /**
   * Reserves bytes for a holder that has `heldBytes` already. Returns false and reserves nothing if
   * the holder would then have more than is free now. So a holder that never releases its memory
   * does not starve the holders that need little.
   */
  tryReserve(bytes: number, heldBytes: number): boolean {
    if (!this.fits(heldBytes + bytes)) return false
    this.reserve(bytes)
    return true
  }

  /** Reserves bytes, even beyond the limit. */
  reserve(bytes: number): void {
    assert(Number.isInteger(bytes), 'A budget counts whole bytes, since sums of fractions do not return to zero')
    this.bytes += bytes
  }

  release(bytes: number): void {
    assert(bytes <= this.bytes, 'Released bytes must not exceed reserved bytes')
    this.bytes -= bytes
  }

  /** Like `reserve`, and counts one more request. */
  enter(bytes: number): void {
    this.requests++
    this.reserve(bytes)
  }

  /** Like `release`, and counts one request less. */
  leave(bytes: number): void {
    this.requests--
    this.release(bytes)
  }
}

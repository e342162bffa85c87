/**
 * Limits the memory that connections use together. A reservation fails if the connection would then
 * hold more than is currently free. So a connection that never returns its memory does not starve
 * those that need little.
 */
import { assert } from '../../base/assert.ts'

export class MemoryBudget {
  readonly #bytesMax: number
  /** Bytes in use. */
  bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /**
   * Reserves bytes. `held`: bytes that the same connection already holds. Returns false and
   * reserves nothing if there is no room.
   */
  take(bytes: number, held: number): boolean {
    if (held + bytes > this.#bytesMax - this.bytes) return false
    this.bytes += bytes
    return true
  }

  release(bytes: number): void {
    assert(bytes <= this.bytes, 'Released bytes must not exceed reserved bytes')
    this.bytes -= bytes
  }
}

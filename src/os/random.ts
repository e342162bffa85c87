/** Implements `Random` with the system's cryptographic generator. */
import { randomFillSync } from 'node:crypto'
import type { Random } from '../env.ts'

const poolWords = 1024

/** Unpredictable random numbers. They name actors, seed hash tables and sign contexts. */
export class HostRandom implements Random {
  readonly #pool = new Uint32Array(poolWords)
  #next = poolWords

  fill(into: Uint8Array): void {
    randomFillSync(into)
  }

  /**
   * Takes numbers from a pool, so that 1,024 numbers cost one system call. Each number is erased
   * from the pool when it is used.
   */
  u32(): number {
    if (this.#next === poolWords) {
      randomFillSync(this.#pool)
      this.#next = 0
    }
    const drawn = this.#pool[this.#next]!
    this.#pool[this.#next++] = 0
    return drawn
  }
}

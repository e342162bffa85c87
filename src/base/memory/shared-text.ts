/**
 * A short text in shared memory. One thread writes it, and all threads read it without a lock.
 *
 *   0 i32 sequence, odd during a write   4 i32 length in bytes   8 UTF-8
 */
const headerBytes = 8

export class SharedText {
  readonly #header: Int32Array
  readonly #bytes: Uint8Array

  /** Uses `memory` from `offset`, a multiple of 4, to its end. */
  constructor(memory: SharedArrayBuffer, offset: number) {
    this.#header = new Int32Array(memory, offset, 2)
    this.#bytes = new Uint8Array(memory, offset + headerBytes)
  }

  /** Replaces the text. Cuts off what does not fit. */
  write(text: string): void {
    const bytes = new TextEncoder().encode(text).subarray(0, this.#bytes.length)
    Atomics.add(this.#header, 0, 1)
    this.#bytes.set(bytes)
    Atomics.store(this.#header, 1, bytes.length)
    Atomics.add(this.#header, 0, 1)
  }

  /** Returns the text, or undefined if it is being replaced at this moment. */
  read(): string | undefined {
    const sequence = Atomics.load(this.#header, 0)
    const bytes = this.#bytes.slice(0, Atomics.load(this.#header, 1))
    const isIntact = sequence % 2 === 0 && Atomics.add(this.#header, 0, 0) === sequence
    return isIntact ? new TextDecoder().decode(bytes) : undefined
  }
}

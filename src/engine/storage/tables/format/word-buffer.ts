/** A buffer of 32-bit words that grows at its end, in recycled memory. */
import type { BufferAllocator } from '../../../../base/memory/buffer-allocator.ts'

export class WordBuffer {
  readonly #memory: BufferAllocator
  /** Two views of the buffer. `append` may replace them. */
  u8: Uint8Array
  i32: Int32Array
  /** Number of words in use. */
  end = 0

  constructor(memory: BufferAllocator, words = 1024) {
    this.#memory = memory
    this.u8 = memory.allocate(4 * words)
    this.i32 = new Int32Array(this.u8.buffer)
  }

  /** Appends `words` with arbitrary content, and returns the first. */
  append(words: number): number {
    const start = this.end
    this.end += words
    if (this.end > this.i32.length) this.#grow(start)
    return start
  }

  #grow(used: number): void {
    const old = this.i32
    this.u8 = this.#memory.allocate(4 * Math.max(this.end, 2 * old.length))
    this.i32 = new Int32Array(this.u8.buffer)
    this.i32.set(old.subarray(0, used))
    this.#memory.release(old)
  }

  /** Releases the memory. The buffer must not be used afterwards. */
  release(): void {
    this.#memory.release(this.u8)
  }
}

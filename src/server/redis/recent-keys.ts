/**
 * Keeps the keys of a thread's latest puts, for the slow log and the samples. A put releases its
 * buffer when it starts, but only its end shows whether it is recorded.
 *
 * The keys follow each other in one ring, because a buffer for each of thousands of pipelined
 * commands would cost several cache misses per put. At the limit the oldest keys are overwritten,
 * and a command that took that long is recorded without its key.
 */
import { copyWords } from '../../base/bytes.ts'

const ringWords = 128 * 1024

export class RecentKeys {
  readonly #i32 = new Int32Array(ringWords)
  #nextWord = 0
  /** How often the ring has started over. */
  lap = 0

  /** Copies the first `words` of `source`. Returns their position in the current `lap`. */
  add(source: Int32Array, words: number): number {
    if (this.#nextWord + words > ringWords) {
      this.#nextWord = 0
      this.lap++
    }
    const word = this.#nextWord
    copyWords(source, 0, this.#i32, word, words)
    this.#nextWord += words
    return word
  }

  has(lap: number, word: number): boolean {
    return lap === this.lap || (lap === this.lap - 1 && word >= this.#nextWord)
  }

  /** Returns a view of a key that the ring still `has`. It is valid until the next `add`. */
  keyAt(word: number, bytes: number): Uint8Array {
    return new Uint8Array(this.#i32.buffer, 4 * word, bytes)
  }
}

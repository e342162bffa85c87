/**
 * Joins the chunks of a request body or a JSON element into one Buffer. A single chunk is not
 * copied. From the second chunk on, the bytes are copied into a buffer that at least doubles when
 * it is full, up to the expected length. A list of chunks would need less copying, but a client
 * that sends one byte per chunk could make that list a hundred times larger than its data.
 *
 * The memory of a copied chunk is freed at once if nothing else uses it.
 */
import { freeBuffer } from '../../../os/free-memory.ts'

/**
 * Returns how much memory to reserve after `bytes` of `announcedBytes` have arrived. It grows with
 * the received bytes, so that a client cannot reserve much by announcing a large body.
 */
export function capacityFor(bytes: number, announcedBytes: number): number {
  return Math.min(announcedBytes, 8 * bytes)
}

export class ByteAccumulator {
  /** Expected number of bytes, or 0 if unknown. */
  readonly #expectedBytes: number
  readonly #ownsChunks: boolean
  #buffer: Buffer | undefined = undefined
  length = 0
  /** Whether this object allocated `#buffer`. Otherwise `#buffer` is the caller's first chunk. */
  #owned = false

  /** If the chunks are `'owned'`, the caller must not use a chunk after adding it. */
  constructor(expectedBytes = 0, chunks: 'borrowed' | 'owned' = 'borrowed') {
    this.#expectedBytes = expectedBytes
    this.#ownsChunks = chunks === 'owned'
  }

  /** Appends a chunk. Its bytes must not change until `take`. */
  add(chunk: Buffer): void {
    const length = this.length + chunk.length
    if (this.#buffer === undefined) {
      this.#buffer = chunk
    } else {
      if (!this.#owned || length > this.#buffer.length) {
        const expected = this.#expectedBytes
        const capacity = expected === 0 ? 2 * this.length : capacityFor(length, expected)
        const grown = Buffer.allocUnsafeSlow(Math.max(length, capacity))
        this.#buffer.copy(grown, 0, 0, this.length)
        if (this.#owned || this.#ownsChunks) freeBuffer(this.#buffer)
        this.#buffer = grown
        this.#owned = true
      }
      chunk.copy(this.#buffer, this.length)
      if (this.#ownsChunks) freeBuffer(chunk)
    }
    this.length = length
  }

  /** Returns the joined bytes and resets this object. */
  take(): Buffer {
    const bytes = this.#buffer === undefined ? Buffer.alloc(0) : this.#buffer.subarray(0, this.length)
    this.#buffer = undefined
    this.length = 0
    this.#owned = false
    return bytes
  }
}

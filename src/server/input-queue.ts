/** Buffers the bytes that a connection has received and not yet parsed. */
import { freeBuffer } from '../os/free-memory.ts'

const empty = Buffer.alloc(0)
/**
 * A chunk counts as at least this many bytes, because of the objects that it needs. Otherwise a
 * client that sends single bytes could use far more memory than is counted.
 */
const chunkBytesMin = 1024
/**
 * Beyond this size, `join` doubles its buffer. Otherwise each chunk of a large request would copy
 * all earlier ones again, which takes quadratic time.
 */
const copiedBytesMax = 16 * 1024

/** The queue never overwrites bytes, so a request may keep ranges of `chunk`. */
export class InputQueue {
  /** The oldest chunk. Its unread bytes begin at `start`. */
  chunk: Buffer = empty
  start = 0
  /** When the newest bytes of the oldest chunk arrived. */
  arrivedAtMs = 0
  #later: { readonly chunk: Buffer; readonly atMs: number }[] = []
  #laterBytes = 0
  /** The buffer that `join` has allocated, if any. `chunk` is then a view of its first bytes. */
  #joined: Buffer = empty

  /** Set this if no request keeps a range of `chunk`. Its memory is then freed as soon as it is read. */
  freesChunks = false

  get isEmpty(): boolean {
    return this.chunk.length === 0
  }

  /** Approximate memory of the chunks behind the oldest one. */
  get backlogBytes(): number {
    return this.#laterBytes
  }

  /** Approximate memory of all chunks. */
  get bytes(): number {
    return this.chunk.length + this.#laterBytes
  }

  push(chunk: Buffer, atMs: number): void {
    if (this.isEmpty) {
      this.chunk = chunk
      this.arrivedAtMs = atMs
    } else {
      this.#later.push({ chunk, atMs })
      this.#laterBytes += Math.max(chunkBytesMin, chunk.length)
    }
  }

  /** Marks bytes of the oldest chunk as read. */
  skip(bytes: number): void {
    this.start += bytes
    if (this.start < this.chunk.length) return
    this.#freeChunk()
    this.chunk = this.#takeLater() ?? empty
    this.#joined = empty
    this.start = 0
  }

  /** Appends the next chunk to the oldest one. Returns false if there is none. */
  join(): boolean {
    const next = this.#takeLater()
    if (next === undefined) return false
    let end = this.chunk.length
    if (end + next.length > this.#joined.length) {
      end -= this.start
      const joined = Buffer.allocUnsafe((end > copiedBytesMax ? 2 * end : end) + next.length)
      this.chunk.copy(joined, 0, this.start)
      this.#freeChunk()
      this.#joined = joined
      this.start = 0
    }
    this.chunk = this.#joined.subarray(0, end + next.copy(this.#joined, end))
    freeBuffer(next)
    return true
  }

  clear(): void {
    this.#freeChunk()
    this.chunk = this.#joined = empty
    this.start = 0
    this.#later = []
    this.#laterBytes = 0
  }

  #freeChunk(): void {
    if (this.freesChunks) freeBuffer(this.#joined === empty ? this.chunk : this.#joined)
  }

  #takeLater(): Buffer | undefined {
    const next = this.#later.shift()
    if (next === undefined) return undefined
    this.#laterBytes -= Math.max(chunkBytesMin, next.chunk.length)
    this.arrivedAtMs = next.atMs
    return next.chunk
  }
}

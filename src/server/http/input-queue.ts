/** The bytes that a connection has received and not yet parsed. */

const empty = Buffer.alloc(0)
/** A chunk counts as at least this many bytes, because each has its own objects. */
const chunkBytesMin = 1024

export class InputQueue {
  /** The oldest chunk. Its unread bytes begin at `start`. */
  chunk: Buffer = empty
  start = 0
  /** When the newest bytes of the oldest chunk arrived. */
  arrivedAtMs = 0
  #later: { readonly chunk: Buffer; readonly atMs: number }[] = []
  #laterBytes = 0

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
    this.chunk = this.#takeLater() ?? empty
    this.start = 0
  }

  /** Appends the next chunk to the oldest one. Returns false if there is none. */
  join(): boolean {
    const next = this.#takeLater()
    if (next === undefined) return false
    this.chunk = Buffer.concat([this.chunk.subarray(this.start), next])
    this.start = 0
    return true
  }

  clear(): void {
    this.chunk = empty
    this.start = 0
    this.#later = []
    this.#laterBytes = 0
  }

  #takeLater(): Buffer | undefined {
    const next = this.#later.shift()
    if (next === undefined) return undefined
    this.#laterBytes -= Math.max(chunkBytesMin, next.chunk.length)
    this.arrivedAtMs = next.atMs
    return next.chunk
  }
}

/**
 * A bounded queue, in private memory, of messages that wait for space in a ring buffer. It is off
 * the hot path: it is used only if the consumer is slow or a message is larger than a frame.
 *
 * The queue is a list of chunks, so small messages need no object each. A message longer than a
 * chunk gets a chunk of its own. The layout of a chunk:
 *
 *      0 u32 bytes      length of the message
 *      4 u32 0
 *      8 message, padded to 8
 *        next message
 *
 * Messages leave in the order of their commits. The chunks together stay within `bytesMax`, except
 * that an empty queue accepts one chunk of any size.
 */
import { assert } from '../../base/assert.ts'
import { type PooledBuffer, returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import { pad8 } from './ring-buffer.ts'

const headerBytes = 8

type Chunk = {
  readonly buffer: PooledBuffer
  /** The usable part of the buffer. */
  readonly bytes: number
  /** End of the committed messages. */
  end: number
  /** Start of the oldest message. */
  at: number
}

/** A bounded queue of whole messages. It belongs to one RingProducer. */
export class RingOutbox {
  readonly #chunkBytes: number
  readonly #bytesMax: number
  #chunks: Chunk[] = []
  #bytesQueued = 0
  #openChunk: Chunk | undefined = undefined
  #openBytes = 0

  /** `chunkBytes` is a multiple of 8. If `bytesMax` is 0, every reservation fails. */
  constructor(chunkBytes: number, bytesMax: number) {
    assert(chunkBytes % 8 === 0 && chunkBytes > headerBytes, 'An outbox chunk must be a multiple of 8 bytes')
    this.#chunkBytes = chunkBytes
    this.#bytesMax = bytesMax
  }

  get isEmpty(): boolean {
    return this.#chunks.length === 0
  }

  /** Memory of the queued messages, in bytes. See the file header for the bound. */
  get bytesQueued(): number {
    return this.#bytesQueued
  }

  /**
   * Reserves space for a message of up to `bytes`. Returns its start in the chunk `open`, a
   * multiple of 8, or -1 if the queue is full. Drops an earlier reservation that was not committed.
   */
  reserve(bytes: number): number {
    this.#openChunk = undefined
    if (this.#bytesMax === 0) return -1
    const need = headerBytes + pad8(bytes)
    const last = this.#chunks.at(-1)
    if (last !== undefined && last.bytes - last.end >= need) {
      this.#openChunk = last
      this.#openBytes = bytes
      return last.end + headerBytes
    }
    const chunkBytes = Math.max(this.#chunkBytes, need)
    if (this.#chunks.length > 0 && this.#bytesQueued + chunkBytes > this.#bytesMax) return -1
    this.#openChunk = { buffer: takeBuffer(chunkBytes), bytes: chunkBytes, end: 0, at: 0 }
    this.#openBytes = bytes
    return headerBytes
  }

  /** The chunk of the open reservation. */
  get open(): PooledBuffer {
    assert(this.#openChunk !== undefined, 'The outbox has no reservation')
    return this.#openChunk.buffer
  }

  /** Queues the first `bytes` of the reserved message. */
  commit(bytes: number): void {
    const chunk = this.#openChunk
    assert(chunk !== undefined, 'The outbox has no reservation')
    assert(bytes >= 0 && bytes <= this.#openBytes, 'RingOutbox.commit() must not exceed the reservation')
    if (this.#chunks.at(-1) !== chunk) {
      this.#chunks.push(chunk)
      this.#bytesQueued += chunk.bytes
    }
    chunk.buffer.i32[chunk.end >> 2] = bytes
    chunk.buffer.i32[(chunk.end >> 2) + 1] = 0
    chunk.end += headerBytes + pad8(bytes)
    this.#openChunk = undefined
  }

  /** Length of the oldest message. All `head` members need a queue that is not empty. */
  get headBytes(): number {
    const chunk = this.#headChunk
    return chunk.buffer.i32[chunk.at >> 2]!
  }

  /** Start of the oldest message in `head`, a multiple of 8. */
  get headStart(): number {
    return this.#headChunk.at + headerBytes
  }

  /** Removes the oldest message, whose memory may be reused at once. Drops an open reservation. */
  removeHead(): void {
    const chunk = this.#headChunk
    this.#openChunk = undefined
    chunk.at += headerBytes + pad8(chunk.buffer.i32[chunk.at >> 2]!)
    if (chunk.at < chunk.end) return
    this.#chunks.shift()
    this.#bytesQueued -= chunk.bytes
    returnBuffer(chunk.buffer)
  }

  /** The chunk of the oldest message. */
  get head(): PooledBuffer {
    return this.#headChunk.buffer
  }

  get #headChunk(): Chunk {
    const chunk = this.#chunks[0]
    assert(chunk !== undefined, 'The outbox is empty')
    return chunk
  }
}

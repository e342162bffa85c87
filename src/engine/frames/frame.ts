/**
 * The base class of request and response frames. A **frame** is one message in a ring buffer or in
 * a packet. It starts at a multiple of 4, and its numbers are little-endian:
 *
 *     0 u8 FrameKind   4 u32 id, which the sender chooses and the response repeats
 *
 * The class is a cursor. It either points into memory that it does not own, or owns a buffer from
 * this thread's pool. So code can read, keep and build frames without allocating.
 */

import { copyWords, noBytes, noWords } from '../../base/bytes.ts'
import { bufferBytesMin, type PooledBuffer, returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import type { FrameTarget } from '../../env.ts'

/** frame-traits.ts says how each is treated. */
export const FrameKind = {
  // Requests for one key (request-frame.ts).
  read: 1,
  prepare: 2,
  write: 3,
  apply: 4,
  replicate: 5,
  takeOver: 6,
  edit: 7,
  step: 8,
  keepHint: 9,
  dropHint: 10,
  // A request for a range of keys (engine/shard/list-codec.ts).
  list: 16,
  // Commands about whole partitions (engine/shard/command.ts).
  track: 17,
  compare: 18,
  drop: 19,
  // To a publisher (engine/notifications/notification-messages.ts), which responds with `notification`.
  subscribe: 20,
  // Many new keys, to be stored as tables (cluster/bulk/bulk-codec.ts).
  load: 21,
  // Between the threads of a member (threads/request-link.ts, threads/thread-broadcasts.ts).
  request: 29,
  cancel: 30,
  broadcast: 31,
  // Responses (response-frame.ts).
  response: 128,
  failure: 129,
  notification: 131,
} as const

/** These read one field of a frame at which no cursor points. */
export const frameKindAt = (u8: Uint8Array, start: number): number => u8[start]!
export const frameIdAt = (i32: Int32Array, start: number): number => i32[(start >>> 2) + 1]!

export class Frame implements FrameTarget {
  u8: Uint8Array = noBytes
  i32: Int32Array = noWords
  start = 0
  #own: PooledBuffer | undefined = undefined

  get kind(): number {
    return this.u8[this.start]!
  }

  set kind(kind: number) {
    this.u8[this.start] = kind
  }

  get id(): number {
    return this.i32[(this.start >>> 2) + 1]!
  }

  set id(id: number) {
    this.i32[(this.start >>> 2) + 1] = id
  }

  /** Size of the buffer that the frame owns, or 0. */
  get capacity(): number {
    return this.#own === undefined ? 0 : this.#own.u8.length
  }

  /** Points at a frame in other memory. */
  moveTo(u8: Uint8Array, i32: Int32Array, start: number): this {
    this.u8 = u8
    this.i32 = i32
    this.start = start
    return this
  }

  /**
   * Makes the frame own a buffer of at least `bytes`, and points at its start. The first
   * `keptBytes` of the previous buffer are preserved, and the rest is undefined.
   */
  allocate(bytes: number, keptBytes = 0): this {
    const before = this.#own
    if (before === undefined || before.u8.length < bytes) {
      this.#own = takeBuffer(bytes)
      if (before !== undefined) {
        copyWords(before.i32, 0, this.#own.i32, 0, keptBytes >>> 2)
        returnBuffer(before)
      }
    }
    return this.moveTo(this.#own!.u8, this.#own!.i32, 0)
  }

  /** Like `release`, but keeps a buffer of the smallest size for the next frame. */
  trim(): void {
    if (this.capacity > bufferBytesMin) this.release()
  }

  /** Returns the frame's buffer to the pool. Nothing may refer to its memory afterwards. */
  release(): void {
    if (this.u8 === noBytes && this.#own === undefined) return
    if (this.#own !== undefined) returnBuffer(this.#own)
    this.#own = undefined
    this.moveTo(noBytes, noWords, 0)
  }
}

/**
 * The reading side of a ring buffer. See ring-buffer.ts for its layout and invariants. It drains
 * all published messages at once and passes each to the handler in place. Large messages are first
 * assembled in a private buffer.
 */
import { assert } from '../../base/assert.ts'
import { copyBytes } from '../../base/bytes.ts'
import { type PooledBuffer, returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import {
  FrameKind,
  firstPrefixBytes,
  frameBytesMask,
  frameHeaderBytes,
  HeaderWord,
  headerOf,
  kindShift,
  pad8,
  type RingRegion,
  ringHeaderBytes,
  stampMask,
} from './ring-buffer.ts'

export type RingConsumerOptions = {
  /** Largest message in bytes. A larger one is treated as corruption, so the producer's limit must not be higher. */
  readonly messageBytesMax: number
}

/**
 * Handles one message: `bytes` bytes from `start`, a multiple of 8, in both views. The memory
 * belongs to the ring buffer again when the handler returns. Do not keep the views either: they
 * differ between small and large messages. It may return `stopDrain`.
 */
export type RingHandler = (u8: Uint8Array, i32: Int32Array, start: number, bytes: number) => unknown

/** A handler returns this to stop `drain`. The remaining messages wait for the next call. */
export const stopDrain: unique symbol = Symbol('stopDrain')

/** The reading side of a ring buffer. */
export class RingConsumer {
  readonly #header: Int32Array
  readonly #u8: Uint8Array
  readonly #i32: Int32Array
  readonly #capacityBytes: number
  readonly #indexMask: number
  readonly #messageBytesMax: number
  /** End of the consumed bytes. Inside `drain` it is ahead of the shared read index. */
  #read = 0
  #released = 0
  #isDraining = false
  #isStopped = false
  /** Holds the large message that is arriving. */
  #message: PooledBuffer | undefined = undefined
  #messageBytes = 0
  /** Bytes received of the current large message, or -1 if there is none. */
  #messageReceived = -1

  constructor(region: RingRegion, options: RingConsumerOptions) {
    this.#header = headerOf(region)
    this.#capacityBytes = region.capacityBytes
    this.#indexMask = region.capacityBytes - 1
    this.#u8 = new Uint8Array(region.buffer, ringHeaderBytes, region.capacityBytes)
    this.#i32 = new Int32Array(region.buffer, ringHeaderBytes, region.capacityBytes >> 2)
    this.#messageBytesMax = options.messageBytesMax
    assert(Atomics.load(this.#header, HeaderWord.read) === 0, 'A ring buffer must never have a second consumer')
  }

  /** Size of the buffer for large messages. */
  get messageBufferBytes(): number {
    return this.#message?.u8.length ?? 0
  }

  /**
   * Passes the messages published before the call to `handler`, at most `framesMax` frames of them.
   * Returns the number of messages. Releases space to the producer at the end and after every
   * eighth of the ring buffer.
   *
   * If `handler` throws, its message counts as consumed. Later messages stay for the next call, and
   * the error is rethrown.
   *
   * @throws AssertionError if the ring buffer is corrupt, which means a bug in one of the threads.
   * The
   *   ring buffer must then be dropped. Nothing outside the published bytes is read.
   */
  drain(handler: RingHandler, framesMax: number): number {
    assert(!this.#isDraining, 'RingConsumer.drain() was called by its own handler')
    const write = Atomics.load(this.#header, HeaderWord.write)
    if (write === this.#read) return 0
    const available = (write - this.#read) | 0
    assert(
      available > 0 && available <= this.#capacityBytes && available % 8 === 0,
      'A ring buffer is corrupt: its write index is impossible',
    )
    const releaseBytes = this.#capacityBytes >> 3
    let messages = 0
    this.#isDraining = true
    this.#isStopped = false
    try {
      for (let frames = 0; frames < framesMax && this.#read !== write && !this.#isStopped; frames++) {
        if (this.#take(handler, write)) messages++
        if (((this.#read - this.#released) | 0) >= releaseBytes) this.#release()
      }
    } finally {
      this.#isDraining = false
      this.#release()
    }
    return messages
  }

  /**
   * Whether to ring the producer's bell: it waits for space, and half of the ring is free. Call
   * this after each `drain`.
   */
  mustWakeProducer(): boolean {
    if (Atomics.load(this.#header, HeaderWord.producerWaits) === 0) return false
    const used = (Atomics.load(this.#header, HeaderWord.write) - this.#released) | 0
    if (used > this.#capacityBytes >> 1) return false
    return Atomics.exchange(this.#header, HeaderWord.producerWaits, 0) !== 0
  }

  /**
   * Announces that this thread is about to sleep. Returns false if there are new messages: drain
   * again. After true, the producer rings the bell once when it next publishes.
   */
  prepareSleep(): boolean {
    Atomics.store(this.#header, HeaderWord.consumerSleeps, 1)
    if (Atomics.load(this.#header, HeaderWord.write) === this.#read) return true
    Atomics.store(this.#header, HeaderWord.consumerSleeps, 0)
    return false
  }

  /** Cancels `prepareSleep`, so that the producer does not ring the bell. Call it after any wake-up. */
  awake(): void {
    if (Atomics.load(this.#header, HeaderWord.consumerSleeps) !== 0) {
      Atomics.store(this.#header, HeaderWord.consumerSleeps, 0)
    }
  }

  #release(): void {
    if (this.#read === this.#released) return
    this.#released = this.#read
    Atomics.store(this.#header, HeaderWord.read, this.#read)
  }

  /**
   * Consumes the frame at the read index, which must end by `write`. Returns true if it completed a
   * message, which was passed to the handler.
   */
  #take(handler: RingHandler, write: number): boolean {
    const read = this.#read
    const at = read & this.#indexMask
    const word = this.#i32[at >> 2]!
    const kind = word >>> kindShift
    const bytes = word & frameBytesMask
    const frameBytes = frameHeaderBytes + pad8(bytes)
    assert(
      this.#i32[(at >> 2) + 1] === (read ^ stampMask),
      'A ring buffer is corrupt: a frame has the wrong position stamp',
    )
    assert(
      frameBytes <= this.#capacityBytes - at && frameBytes <= ((write - read) | 0),
      'A ring buffer is corrupt: a frame is longer than what was published',
    )
    if (kind === FrameKind.whole) {
      assert(this.#messageReceived < 0, 'A ring buffer is corrupt: a message lies between the pieces of another')
      // Advance first: if the handler throws, its message counts as consumed.
      this.#read = (read + frameBytes) | 0
      this.#isStopped = handler(this.#u8, this.#i32, at + frameHeaderBytes, bytes) === stopDrain
      return true
    }
    if (kind === FrameKind.padding) {
      this.#read = (read + frameBytes) | 0
      return false
    }
    if (kind === FrameKind.first) this.#beginMessage(at + frameHeaderBytes, bytes)
    else this.#continueMessage(kind, at + frameHeaderBytes, bytes)
    this.#read = (read + frameBytes) | 0
    if (this.#messageReceived < this.#messageBytes) return false
    this.#finishMessage(handler)
    return true
  }

  #beginMessage(start: number, bytes: number): void {
    assert(this.#messageReceived < 0, 'A ring buffer is corrupt: a large message begins inside another')
    assert(bytes >= firstPrefixBytes, 'A ring buffer is corrupt: the first piece of a message is too short')
    const total = this.#i32[start >> 2]!
    assert(total > 0 && total <= this.#messageBytesMax, 'A ring buffer is corrupt: a message is larger than the limit')
    assert(bytes - firstPrefixBytes <= total, 'A ring buffer is corrupt: a piece is longer than its message')
    this.#message = takeBuffer(total)
    this.#messageBytes = total
    this.#messageReceived = bytes - firstPrefixBytes
    copyBytes(this.#u8, start + firstPrefixBytes, this.#message.u8, 0, bytes - firstPrefixBytes)
  }

  #continueMessage(kind: number, start: number, bytes: number): void {
    assert(kind === FrameKind.further, 'A ring buffer is corrupt: a frame has an unknown kind')
    assert(this.#messageReceived >= 0, 'A ring buffer is corrupt: a piece belongs to no message')
    assert(
      bytes > 0 && bytes <= this.#messageBytes - this.#messageReceived,
      'A ring buffer is corrupt: a piece is longer than its message',
    )
    copyBytes(this.#u8, start, this.#message!.u8, this.#messageReceived, bytes)
    this.#messageReceived += bytes
  }

  #finishMessage(handler: RingHandler): void {
    const message = this.#message!
    this.#message = undefined
    this.#messageReceived = -1
    this.#isStopped = handler(message.u8, message.i32, 0, this.#messageBytes) === stopDrain
    returnBuffer(message)
  }
}

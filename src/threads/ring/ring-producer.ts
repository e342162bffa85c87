/**
 * The writing side of a ring buffer. See ring-buffer.ts for its layout and invariants. Frames are
 * written in place, one atomic store publishes a burst, and an outbox holds messages that do not
 * fit. The producer never blocks and wakes no thread: it tells its owner when to ring a bell.
 */
import { assert } from '../../base/assert.ts'
import { copyWords } from '../../base/bytes.ts'
import {
  FrameKind,
  firstPrefixBytes,
  frameBytesMaxOf,
  frameHeaderBytes,
  HeaderWord,
  headerOf,
  kindShift,
  pad8,
  type RingRegion,
  ringHeaderBytes,
  stampMask,
} from './ring-buffer.ts'
import { RingOutbox } from './ring-outbox.ts'

export type RingProducerOptions = {
  /** Size of the outbox in bytes. If it is 0, messages cannot be larger than a frame. */
  readonly outboxBytesMax: number
  /** Largest message in bytes. A larger one is a bug of the caller. */
  readonly messageBytesMax: number
}

/**
 * The writing side of a ring buffer. To send a message, reserve it, encode it at `start` in `u8` or
 * `i32`, and call `commit()`. Read `u8` and `i32` after each reservation, since they refer to the
 * ring buffer or to the outbox. Allocates nothing per message unless the outbox is used.
 */
export class RingProducer {
  readonly frameBytesMax: number
  readonly #header: Int32Array
  readonly #ringU8: Uint8Array
  readonly #ringI32: Int32Array
  readonly #capacityBytes: number
  readonly #indexMask: number
  readonly #messageBytesMax: number
  readonly #outbox: RingOutbox
  /** End of the committed frames. It is ahead of the shared write index until `publish`. */
  #write = 0
  /** Value of the shared write index. */
  #published = 0
  /** The shared read index when it was last loaded. */
  #readCached = 0
  /** Index of the reserved frame's header. */
  #openIndex = 0
  /** Reserved bytes, or -1 if there is no reservation. */
  #openBytes = -1
  #isOpenInOutbox = false
  /** The memory of the reserved message, as bytes and as words. Valid until `commit`. */
  u8: Uint8Array
  i32: Int32Array
  /** Start of the reserved message in both views, a multiple of 8. */
  start = 0
  /** Bytes of the outbox's oldest message that are already in the ring buffer, or -1 before its first piece. */
  #headSent = -1

  constructor(region: RingRegion, options: RingProducerOptions) {
    this.#header = headerOf(region)
    this.#capacityBytes = region.capacityBytes
    this.#indexMask = region.capacityBytes - 1
    this.#ringU8 = new Uint8Array(region.buffer, ringHeaderBytes, region.capacityBytes)
    this.#ringI32 = new Int32Array(region.buffer, ringHeaderBytes, region.capacityBytes >> 2)
    this.u8 = this.#ringU8
    this.i32 = this.#ringI32
    this.#messageBytesMax = options.messageBytesMax
    this.frameBytesMax = frameBytesMaxOf(region.capacityBytes)
    this.#outbox = new RingOutbox(region.capacityBytes >> 2, options.outboxBytesMax)
    assert(
      options.messageBytesMax <= this.frameBytesMax || options.outboxBytesMax > 0,
      'A message larger than a frame requires an outbox',
    )
    assert(Atomics.load(this.#header, HeaderWord.write) === 0, 'A ring buffer must never have a second producer')
  }

  /** Memory of the messages that wait for space, in bytes. */
  get outboxBytes(): number {
    return this.#outbox.bytesQueued
  }

  /**
   * Reserves space for a message of up to `bytes`, at most `messageBytesMax`, in the ring buffer or
   * else in the outbox. Returns `start`, or -1 if the outbox is full too. Any later call drops a
   * reservation that was not committed.
   */
  reserveOrQueue(bytes: number): number {
    assert(bytes >= 0 && bytes <= this.#messageBytesMax, 'A message must have 0 to messageBytesMax bytes')
    this.#openBytes = -1
    if (bytes <= this.frameBytesMax && this.#outbox.isEmpty) {
      const start = this.#reserveInRing(bytes)
      if (start >= 0) return start
    }
    const start = this.#outbox.reserve(bytes)
    if (start < 0) return -1
    this.#openBytes = bytes
    this.#isOpenInOutbox = true
    this.u8 = this.#outbox.open.u8
    this.i32 = this.#outbox.open.i32
    this.start = start
    return start
  }

  /** Commits the first `bytes` of the reserved message. The consumer sees them after `publish`. */
  commit(bytes: number = this.#openBytes): void {
    assert(this.#openBytes >= 0, 'RingProducer.commit() needs a reservation')
    assert(bytes >= 0 && bytes <= this.#openBytes, 'RingProducer.commit() must not exceed the reservation')
    if (this.#isOpenInOutbox) {
      this.#outbox.commit(bytes)
      this.#openBytes = -1
    } else {
      this.#commitInRing(FrameKind.whole, bytes)
    }
  }

  /**
   * Moves messages from the outbox to the ring buffer without publishing them. Returns true if the
   * outbox is empty. `publish` calls this.
   */
  pump(): boolean {
    this.#openBytes = -1
    while (!this.#outbox.isEmpty) {
      const bytes = this.#outbox.headBytes
      const isSent = bytes <= this.frameBytesMax ? this.#pumpWhole(bytes) : this.#pumpPiece(bytes)
      if (!isSent) return false
    }
    return true
  }

  /**
   * Publishes all committed messages for which the ring buffer has space. Returns true if the
   * consumer sleeps and the caller must ring its bell. Call it once per loop iteration, and
   * whenever this thread's bell was rung: the consumer rings it when there is space for the outbox.
   * Copies at most twice the capacity.
   */
  publish(): boolean {
    if (this.#outbox.isEmpty) return this.#publishCommitted()
    if (this.pump()) return this.#publishCommitted()
    const mustWake = this.#publishCommitted()
    if (!this.requestSpace()) return mustWake
    // The consumer released space before it could see `producerWaits`. Messages published by this
    // second pass are drained after the flag was set, so the consumer will see it. A third pass is
    // not needed.
    Atomics.store(this.#header, HeaderWord.producerWaits, 1)
    if (this.pump()) Atomics.store(this.#header, HeaderWord.producerWaits, 0)
    return this.#publishCommitted() || mustWake
  }

  /**
   * Asks the consumer to ring the producer's bell when half of the ring is free. Call it after
   * `publish`. Returns true if half is free already: no bell will ring, and either any frame fits
   * or `publish` can move more of the outbox into the ring buffer.
   */
  requestSpace(): boolean {
    Atomics.store(this.#header, HeaderWord.producerWaits, 1)
    this.#readCached = Atomics.load(this.#header, HeaderWord.read)
    const used = (this.#write - this.#readCached) | 0
    if (used > this.#capacityBytes >> 1) return false
    Atomics.store(this.#header, HeaderWord.producerWaits, 0)
    return true
  }

  #publishCommitted(): boolean {
    this.#openBytes = -1
    if (this.#write === this.#published) return false
    this.#published = this.#write
    Atomics.store(this.#header, HeaderWord.write, this.#write)
    return (
      Atomics.load(this.#header, HeaderWord.consumerSleeps) !== 0 &&
      Atomics.exchange(this.#header, HeaderWord.consumerSleeps, 0) !== 0
    )
  }

  #reserveInRing(bytes: number): number {
    const frameBytes = frameHeaderBytes + pad8(bytes)
    const toEnd = this.#capacityBytes - (this.#write & this.#indexMask)
    const paddingBytes = frameBytes > toEnd ? toEnd : 0
    const usedBytesMax = this.#capacityBytes - frameBytes - paddingBytes
    if (((this.#write - this.#readCached) | 0) > usedBytesMax) {
      this.#readCached = Atomics.load(this.#header, HeaderWord.read)
      if (((this.#write - this.#readCached) | 0) > usedBytesMax) return -1
    }
    // The padding is unpublished too. If the reservation is dropped, the next one overwrites it.
    if (paddingBytes > 0) this.#writeFrameHeader(this.#write, FrameKind.padding, paddingBytes - frameHeaderBytes)
    this.#openIndex = (this.#write + paddingBytes) | 0
    this.#openBytes = bytes
    this.#isOpenInOutbox = false
    this.u8 = this.#ringU8
    this.i32 = this.#ringI32
    this.start = (this.#openIndex & this.#indexMask) + frameHeaderBytes
    return this.start
  }

  #commitInRing(kind: number, bytes: number): void {
    this.#writeFrameHeader(this.#openIndex, kind, bytes)
    this.#write = (this.#openIndex + frameHeaderBytes + pad8(bytes)) | 0
    this.#openBytes = -1
  }

  #writeFrameHeader(index: number, kind: number, bytes: number): void {
    const word = (index & this.#indexMask) >> 2
    this.#ringI32[word] = (kind << kindShift) | bytes
    this.#ringI32[word + 1] = index ^ stampMask
  }

  #pumpWhole(bytes: number): boolean {
    const start = this.#reserveInRing(bytes)
    if (start < 0) return false
    const outbox = this.#outbox
    copyWords(outbox.head.i32, outbox.headStart >> 2, this.#ringI32, start >> 2, pad8(bytes) >> 2)
    this.#commitInRing(FrameKind.whole, bytes)
    outbox.removeHead()
    return true
  }

  #pumpPiece(bytes: number): boolean {
    const isFirst = this.#headSent < 0
    const sent = isFirst ? 0 : this.#headSent
    const prefixBytes = isFirst ? firstPrefixBytes : 0
    let pieceBytes = Math.min(bytes - sent, this.frameBytesMax - prefixBytes)
    // Shorten the piece to fit before the wrap-around instead of padding, unless it would be tiny.
    const toEnd = this.#capacityBytes - (this.#write & this.#indexMask) - frameHeaderBytes - prefixBytes
    if (toEnd < pieceBytes && toEnd * 4 >= this.frameBytesMax) pieceBytes = toEnd
    const start = this.#reserveInRing(prefixBytes + pieceBytes)
    if (start < 0) return false
    if (isFirst) {
      this.#ringI32[start >> 2] = bytes
      this.#ringI32[(start >> 2) + 1] = 0
    }
    const outbox = this.#outbox
    const from = (outbox.headStart + sent) >> 2
    copyWords(outbox.head.i32, from, this.#ringI32, (start + prefixBytes) >> 2, pad8(pieceBytes) >> 2)
    this.#commitInRing(isFirst ? FrameKind.first : FrameKind.further, prefixBytes + pieceBytes)
    if (sent + pieceBytes < bytes) {
      this.#headSent = sent + pieceBytes
    } else {
      this.#headSent = -1
      outbox.removeHead()
    }
    return true
  }
}

/**
 * Writes and reads packets. A **packet** is what one node sends to another in one turn of its event
 * loop: request frames (request-frame.ts) and response frames (response-frame.ts) for any buckets
 * and partitions, in one buffer. Between threads, the ring buffer is that buffer, and publishing it
 * ends the packet. Version 10, little-endian:
 *
 *     0 u32 version   4 u32 epoch of the sender
 *     8 u64 when the packet began, in store time
 *    16 i32 the same on the sender's monotonic clock   20 frames, without gaps
 *
 * The version covers the bodies of all kinds of requests, too.
 */

import { putTwoWords, twoWordsAt } from '../../base/bytes.ts'
import { DurabilityNumber, hintBucketId, Limits } from '../../config.ts'
import type { FrameTarget } from '../../env.ts'
import { slotOfKey } from '../../model/slots.ts'
import { isU53 } from '../storage/portable-record.ts'
import { Frame } from './frame.ts'
import { FrameTrait, hasTrait } from './frame-traits.ts'
import { peerFlags, RequestFrame, requestHeaderBytes } from './request-frame.ts'
import { ResponseFrame, responseHeaderBytes } from './response-frame.ts'

const packetVersion = 10
export const packetHeaderBytes = 20

/** Appends frames to a growing buffer. */
export class FrameWriter {
  readonly #buffer = new Frame()
  length = 0
  /**
   * The length before the last `clear`, up to a limit. The next buffer starts at this size, so it
   * seldom has to grow. It is rounded up to a power of two, so that the pool needs few sizes.
   */
  #usualBytes = 0

  /** Returns where to write the next `bytes`. The place is valid until the next call. */
  append(bytes: number): FrameTarget {
    const buffer = this.#buffer
    const end = this.length + bytes
    if (end > buffer.capacity) buffer.allocate(Math.max(end, 2 * buffer.capacity, this.#usualBytes), this.length)
    buffer.start = this.length
    this.length = end
    return buffer
  }

  /** Starts a packet. */
  begin(epoch: number, epochMs: number, monotonicMs: number): void {
    const { i32 } = this.append(packetHeaderBytes)
    i32[0] = packetVersion
    i32[1] = epoch
    i32[putTwoWords(i32, 2, Math.floor(epochMs))] = monotonicMs
  }

  get u8(): Uint8Array {
    return this.#buffer.u8
  }

  get i32(): Int32Array {
    return this.#buffer.i32
  }

  /** A view of the frames. */
  get written(): Uint8Array {
    return this.u8.subarray(0, this.length)
  }

  /** Removes the first `bytes`. */
  removeFirst(bytes: number): void {
    if (bytes === this.length) return this.clear()
    this.u8.copyWithin(0, bytes, this.length)
    this.length -= bytes
  }

  clear(): void {
    this.#usualBytes = 1 << Math.min(32 - Math.clz32(this.length), 16)
    this.length = 0
    this.#buffer.release()
  }
}

/** Iterates over consecutive request and response frames. */
export class FrameReader {
  readonly #frame = new RequestFrame()
  readonly #result = new ResponseFrame()
  #at = 0
  #end = 0

  open({ u8, i32 }: Pick<FrameTarget, 'u8' | 'i32'>, start: number, end: number): this {
    this.#frame.moveTo(u8, i32, start)
    this.#result.moveTo(u8, i32, start)
    this.#at = start
    this.#end = end
    return this
  }

  /** Whether `next` has consumed exactly all bytes. False after a frame with an invalid length. */
  get isAtEnd(): boolean {
    return this.#at === this.#end
  }

  /**
   * Returns the next frame, which is valid until the next call. Returns undefined at the end, or if
   * the frame's length is invalid.
   */
  next(): RequestFrame | ResponseFrame | undefined {
    const left = this.#end - this.#at
    if (left < responseHeaderBytes) return undefined
    const frame = hasTrait(this.#frame.u8[this.#at]!, FrameTrait.response) ? this.#result : this.#frame
    frame.start = this.#at
    if (frame.bodyBytes < 0 || frame.bodyBytes > left || frame.bytes > left) return undefined
    this.#at += frame.bytes
    return frame
  }
}

/** A validated copy of a packet that another node has sent. */
export class ReceivedPacket extends FrameReader {
  readonly #buffer = new Frame()
  #bytes = 0
  hasRequests = false
  hasResults = false

  /** Copies and validates a packet. Returns false if it is malformed, and never throws. */
  load(bytes: Uint8Array, start = 0): boolean {
    this.#bytes = bytes.length - start
    this.hasRequests = this.hasResults = false
    if (this.#bytes < packetHeaderBytes) return false
    const { u8, i32 } = this.#buffer.allocate(this.#bytes)
    u8.set(bytes.subarray(start))
    if (i32[0] !== packetVersion || !isU53(this.beganAtMs)) return false
    this.rewind()
    for (let frame = this.next(); frame !== undefined; frame = this.next()) {
      if (!(frame instanceof RequestFrame ? isPeerRequest(frame) : isResult(frame))) return false
      if (frame instanceof RequestFrame) this.hasRequests = true
      else this.hasResults = true
    }
    if (!this.isAtEnd) return false
    this.rewind()
    return true
  }

  rewind(): void {
    this.open(this.#buffer, packetHeaderBytes, this.#bytes)
  }

  get epoch(): number {
    return this.#buffer.i32[1]! >>> 0
  }

  /** When the sender began the packet, in milliseconds since 1970. */
  get beganAtMs(): number {
    return twoWordsAt(this.#buffer.i32, 2)
  }

  /**
   * Returns the time that a request had left when the packet began. The deadline itself is of no
   * use here, because it refers to the sender's monotonic clock.
   */
  timeoutMsOf(frame: RequestFrame): number {
    return Math.max(1, Math.min((frame.deadline - this.#buffer.i32[4]!) | 0, 2 * Limits.timeoutMsMax))
  }

  release(): void {
    this.#buffer.release()
    this.open(this.#buffer, 0, 0)
  }
}

/** Whether the header of a request frame is one that another node may send. */
function isPeerRequest(frame: RequestFrame): boolean {
  const { kind, keyBytes, keyStart } = frame
  const hasRightSlot = hasTrait(kind, FrameTrait.forKey)
    ? keyBytes > 0 && frame.slot === slotOfKey(frame.u8, keyStart, keyStart + keyBytes)
    : frame.slot < Limits.slots
  return (
    hasTrait(kind, FrameTrait.fromPeer) &&
    hasRightSlot &&
    frame.bytes > requestHeaderBytes &&
    keyBytes <= Limits.keyBytesMax &&
    // Reserved buckets, such as that of the hints, are private to each node.
    frame.bucketId < hintBucketId &&
    frame.flags <= peerFlags &&
    frame.durability <= DurabilityNumber.sync &&
    isU53(frame.term)
  )
}

function isResult(result: ResponseFrame): boolean {
  return hasTrait(result.kind, FrameTrait.fromPeer) && isU53(result.closedMs) && isU53(result.term)
}

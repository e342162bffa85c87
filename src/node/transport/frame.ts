/**
 * Frames between nodes. A frame is written in one piece. Numbers are little-endian.
 *
 *   0  u32 magic "SWn1"
 *   4  u32 crc32 of everything that follows
 *   8  u8  version: that of the welcome; 0 for hello, welcome and refused, whose format is fixed
 *   9  u8  type
 *   10 u16 flags: 0, none are defined
 *   12 u32 length of the payload
 *   16 payload, by type:
 *        hello, welcome, refused   handshake.ts
 *        messages      any number of entries: u32 length, then the bytes; if bit 31 of the length
 *                      is set, the message continues in the next entry
 *        ping, pong    u32 sequence number
 *        response      a short message from the dialed node, in response to one on this connection
 *
 * A frame is used only after its checksum has been verified. No memory is allocated for lengths
 * above the limit. The decoder accepts any bytes, in any pieces, and never throws. It stops at the
 * first error, because it cannot find the next frame.
 */

import { assert } from '../../base/assert.ts'
import { putU32, u32At } from '../../base/bytes.ts'
import { type PooledBuffer, returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import type { ByteBudget } from '../../base/memory/byte-budget.ts'
import { crc32 } from '../../os/native-codecs.ts'

export const frameHeaderBytes = 16
/** Maximum length of a response on the connection of a message. The ack of a probe must fit. */
export const responseBytesMax = 2048

export const FrameType = {
  hello: 1,
  welcome: 2,
  refused: 3,
  messages: 4,
  ping: 5,
  pong: 6,
  response: 7,
} as const
const typeMax = 7
const handshakeTypeMax = 3
const magic = 0x316e5753

/** Errors in the data of a peer. */
export type FrameFault = 'magic' | 'version' | 'type' | 'flags' | 'length' | 'checksum' | 'content' | 'memory'

/**
 * Handles one whole frame. The payload is `bytes[start, end)`, and valid only during the call.
 * Returning a fault stops the decoder.
 */
export type TakeFrame = (type: number, bytes: Uint8Array, start: number, end: number) => FrameFault | undefined

/** Writes the header and checksum of a frame. Its payload must be in `bytes`, from `frameHeaderBytes` to `end`. */
export function sealFrame(bytes: Uint8Array, end: number, version: number, type: number): void {
  assert(end >= frameHeaderBytes && end <= bytes.length, 'A frame must have a header and lie within its buffer')
  putU32(bytes, 0, magic)
  bytes[8] = version
  bytes[9] = type
  bytes[10] = 0
  bytes[11] = 0
  putU32(bytes, 12, end - frameHeaderBytes)
  putU32(bytes, 4, crc32(bytes.subarray(8, end)))
}

export function encodeFrame(version: number, type: number, payload: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(frameHeaderBytes + payload.length)
  bytes.set(payload, frameHeaderBytes)
  sealFrame(bytes, bytes.length, version, type)
  return bytes
}

/** Splits the data of a connection into frames. */
export class FrameDecoder {
  /** Expected version of the next frames. 0 until the handshake is done. */
  version = 0
  /** Maximum payload length. */
  payloadBytesMax: number
  readonly #budget: ByteBudget
  readonly #header = new Uint8Array(frameHeaderBytes)
  /** Holds a partly received frame once its length is known. */
  #frame: PooledBuffer | undefined = undefined
  /** The header or the frame that is arriving, and the number of bytes received. */
  #buffered: Uint8Array = this.#header
  #heldBytes = 0
  #reservedBytes = 0
  #isEnded = false

  constructor(payloadBytesMax: number, budget: ByteBudget) {
    this.payloadBytesMax = payloadBytesMax
    this.#budget = budget
  }

  /** Stops decoding and releases the partly received frame. */
  end(): void {
    this.#isEnded = true
    this.#forget()
  }

  /** Decodes the next bytes. Returns the first error, if any. */
  push(chunk: Uint8Array, take: TakeFrame): FrameFault | undefined {
    let at = 0
    while (at < chunk.length && !this.#isEnded) {
      const left = chunk.length - at
      let fault: FrameFault | undefined
      if (this.#heldBytes === 0 && left >= frameHeaderBytes) {
        fault = this.#headFault(chunk, at)
        const bytes = frameHeaderBytes + u32At(chunk, at + 12)
        if (fault === undefined && left >= bytes) {
          fault = frameFault(chunk, at, at + bytes, take)
          at += bytes
        } else if (fault === undefined) {
          fault = this.#hold(bytes)
          at += this.#gather(chunk, at)
        }
      } else {
        at += this.#gather(chunk, at)
        fault = this.#gathered(take)
      }
      if (fault !== undefined) {
        this.end()
        return fault
      }
    }
    return undefined
  }

  #headFault(bytes: Uint8Array, at: number): FrameFault | undefined {
    if (u32At(bytes, at) !== magic) return 'magic'
    const type = bytes[at + 9]!
    if (type === 0 || type > typeMax) return 'type'
    if (bytes[at + 8] !== (type <= handshakeTypeMax ? 0 : this.version)) return 'version'
    if (bytes[at + 10] !== 0 || bytes[at + 11] !== 0) return 'flags'
    return u32At(bytes, at + 12) > this.payloadBytesMax ? 'length' : undefined
  }

  /** Allocates memory for a whole frame of this size. */
  #hold(bytes: number): FrameFault | undefined {
    if (!this.#budget.tryReserve(bytes, 0)) return 'memory'
    this.#reservedBytes += bytes
    this.#frame = takeBuffer(bytes)
    const buffered = this.#frame.u8.subarray(0, bytes)
    buffered.set(this.#buffered.subarray(0, this.#heldBytes))
    this.#buffered = buffered
    return undefined
  }

  #gather(chunk: Uint8Array, at: number): number {
    const bytes = Math.min(chunk.length - at, this.#buffered.length - this.#heldBytes)
    this.#buffered.set(chunk.subarray(at, at + bytes), this.#heldBytes)
    this.#heldBytes += bytes
    return bytes
  }

  #gathered(take: TakeFrame): FrameFault | undefined {
    if (this.#heldBytes < this.#buffered.length) return undefined
    if (this.#reservedBytes === 0) {
      const fault = this.#headFault(this.#buffered, 0)
      if (fault !== undefined) return fault
      const bytes = frameHeaderBytes + u32At(this.#buffered, 12)
      if (bytes > frameHeaderBytes) return this.#hold(bytes)
    }
    const buffered = this.#buffered
    const frame = this.#frame
    this.#forget()
    const fault = frameFault(buffered, 0, buffered.length, take)
    if (frame !== undefined) returnBuffer(frame)
    return fault
  }

  #forget(): void {
    this.#budget.release(this.#reservedBytes)
    this.#reservedBytes = 0
    this.#frame = undefined
    this.#buffered = this.#header
    this.#heldBytes = 0
  }
}

function frameFault(bytes: Uint8Array, start: number, end: number, take: TakeFrame): FrameFault | undefined {
  if (crc32(bytes.subarray(start + 8, end)) !== u32At(bytes, start + 4)) return 'checksum'
  return take(bytes[start + 9]!, bytes, start + frameHeaderBytes, end)
}

/** Returns the unverified payload of the first frame, or undefined if it is incomplete. */
export function firstPayloadIn(bytes: Uint8Array): Uint8Array | undefined {
  if (bytes.length < frameHeaderBytes) return undefined
  const end = frameHeaderBytes + u32At(bytes, 12)
  return bytes.length < end ? undefined : bytes.subarray(frameHeaderBytes, end)
}

/** Returns the sequence number of a ping or a pong, or undefined if the payload is malformed. */
export const pingSequenceIn = (payload: Uint8Array): number | undefined =>
  payload.length === 4 ? u32At(payload, 0) : undefined

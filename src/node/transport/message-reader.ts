/**
 * Extracts messages from the payloads of frames (frame.ts) and joins the pieces of long ones. Every
 * piece but the last has at least `pieceBytesMin` bytes. So a peer cannot make this node use much
 * more memory than the bytes that it sends.
 */

import { copyBytes, u32At } from '../../base/bytes.ts'
import { type PooledBuffer, returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import type { ByteBudget } from '../../base/memory/byte-budget.ts'
import type { FrameFault } from './frame.ts'

export const pieceBytesMin = 4096
/** Size of the header of each entry. */
export const entryHeaderBytes = 4
export const continuationBit = 0x8000_0000

export class MessageReader {
  readonly #messageBytesMax: number
  readonly #budget: ByteBudget
  #pieces: { readonly buffer: PooledBuffer; readonly bytes: number }[] = []
  #piecesBytes = 0
  #isEnded = false

  constructor(messageBytesMax: number, budget: ByteBudget) {
    this.#messageBytesMax = messageBytesMax
    this.#budget = budget
  }

  /** Stops delivering messages and releases the pieces of an incomplete one. */
  end(): void {
    this.#isEnded = true
    this.#forget()
  }

  /** Delivers the messages that end within a payload, in order. Each is valid only during its call. */
  read(bytes: Uint8Array, start: number, end: number, deliver: (message: Uint8Array) => void): FrameFault | undefined {
    let at = start
    while (at < end && !this.#isEnded) {
      if (end - at < entryHeaderBytes) return 'content'
      const head = u32At(bytes, at)
      const continues = head >= continuationBit
      const length = continues ? head - continuationBit : head
      at += entryHeaderBytes
      if (length > end - at) return 'content'
      const entry = bytes.subarray(at, at + length)
      at += length
      if (!continues && this.#piecesBytes === 0) deliver(entry)
      else {
        if (continues && length < pieceBytesMin) return 'content'
        const fault = this.#keep(entry)
        if (fault !== undefined) return fault
        if (!continues) this.#deliverPieces(deliver)
      }
    }
    return undefined
  }

  #keep(piece: Uint8Array): FrameFault | undefined {
    if (this.#piecesBytes + piece.length > this.#messageBytesMax) return 'length'
    if (!this.#budget.tryReserve(piece.length, this.#piecesBytes)) return 'memory'
    const buffer = takeBuffer(piece.length)
    buffer.u8.set(piece)
    this.#pieces.push({ buffer, bytes: piece.length })
    this.#piecesBytes += piece.length
    return undefined
  }

  #deliverPieces(deliver: (message: Uint8Array) => void): void {
    const message = takeBuffer(this.#piecesBytes)
    let end = 0
    for (const { buffer, bytes } of this.#pieces) {
      copyBytes(buffer.u8, 0, message.u8, end, bytes)
      end += bytes
    }
    this.#forget()
    deliver(message.u8.subarray(0, end))
    returnBuffer(message)
  }

  #forget(): void {
    this.#budget.release(this.#piecesBytes)
    for (const { buffer } of this.#pieces) returnBuffer(buffer)
    this.#pieces = []
    this.#piecesBytes = 0
  }
}

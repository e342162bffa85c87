/**
 * Extracts messages from the payloads of frames (frame.ts) and joins the pieces of long ones. Every
 * piece but the last has at least `pieceBytesMin` bytes. So a peer cannot make this node use much
 * more memory than the bytes that it sends.
 */

import type { ByteBudget } from '../base/byte-budget.ts'
import { copyOf, u32At } from '../base/bytes.ts'
import type { FrameFault } from './frame.ts'

export const pieceBytesMin = 4096
/** Size of the header of each entry. */
export const entryHeaderBytes = 4
export const continuationBit = 0x8000_0000

export class MessageReader {
  readonly #messageBytesMax: number
  readonly #budget: ByteBudget
  #pieces: Uint8Array[] = []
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

  /** Delivers the messages that end within a payload, in order. They may be views of `bytes`. */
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
        if (!continues) deliver(this.#joined())
      }
    }
    return undefined
  }

  #keep(piece: Uint8Array): FrameFault | undefined {
    if (this.#piecesBytes + piece.length > this.#messageBytesMax) return 'length'
    if (!this.#budget.tryReserve(piece.length, this.#piecesBytes)) return 'memory'
    this.#pieces.push(copyOf(piece))
    this.#piecesBytes += piece.length
    return undefined
  }

  #joined(): Uint8Array {
    const message = new Uint8Array(this.#piecesBytes)
    let at = 0
    for (const piece of this.#pieces) {
      message.set(piece, at)
      at += piece.length
    }
    this.#forget()
    return message
  }

  #forget(): void {
    this.#budget.release(this.#piecesBytes)
    this.#pieces = []
    this.#piecesBytes = 0
  }
}

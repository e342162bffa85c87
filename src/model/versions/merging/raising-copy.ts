/**
 * Copies stored bytes, and adds to some of the `uint`s in them (varint.ts). An edit of a set does
 * that for two numbers of every member, so the copy decodes nothing. It moves four bytes at a time,
 * and adds digit by digit.
 */
import { VarintCursor, type VarintWriter } from './varint.ts'

/** Collects short pieces, for which a call of the writer would cost more than the copy. */
const collected = new Uint8Array(8 * 1024)
const collectedView = new DataView(collected.buffer)
/** A longer piece goes straight to the writer. */
const pieceBytesMax = 256
/** Leaves space for a piece, and for the number or the rest of a word that follows it. */
const collectedBytesMax = collected.length - pieceBytesMax - 16
/** The digits of an amount are added as two small integers. This is the size of the lower one. */
const lowBits = 28

/** Everything that the cursor passes is copied. Only one copy can be in progress. */
export class RaisingCopy extends VarintCursor {
  readonly #view: DataView
  readonly #writer: VarintWriter
  /** The bytes before this position are collected or written. */
  #copied: number
  #collectedBytes = 0

  constructor(bytes: Uint8Array, start: number, writer: VarintWriter) {
    super(bytes, start)
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
    this.#writer = writer
    this.#copied = start
  }

  /** Passes a well-formed `uint`, and adds `amount` to its copy. At least two bytes must follow it. */
  raise(amount: number): void {
    let { at } = this
    if (at - this.#copied > pieceBytesMax || this.#collectedBytes > collectedBytesMax) this.finish()
    const view = this.#view
    let from = this.#copied
    let to = this.#collectedBytes
    for (; from < at; from += 4, to += 4) collectedView.setInt32(to, view.getInt32(from, true), true)
    to -= from - at
    let low = amount & (2 ** lowBits - 1)
    let high = (amount / 2 ** lowBits) | 0
    for (let byte = 0x80; ; ) {
      byte = byte < 0x80 ? 0 : view.getUint8(at++)
      const sum = low + (byte & 0x7f)
      low = (sum >>> 7) + ((high & 0x7f) << (lowBits - 7))
      high >>>= 7
      const isLast = byte < 0x80 && (low | high) === 0
      collectedView.setUint8(to++, isLast ? sum & 0x7f : sum | 0x80)
      if (isLast) break
    }
    this.at = this.#copied = at
    this.#collectedBytes = to
  }

  /** Writes all that the cursor has passed. */
  finish(): void {
    this.#writer.raw(collected, 0, this.#collectedBytes)
    this.#writer.raw(this.bytes, this.#copied, this.at - this.#copied)
    this.#collectedBytes = 0
    this.#copied = this.at
  }
}

/**
 * The numbers and texts of this folder's formats. A `uint` is an LEB128 varint below 2^53. An `int`
 * is a zigzag varint of any size up to 128 bits. A `text` or `bytes` is its length as a `uint`, and
 * its bytes.
 */
import { ByteReader, ByteWriter, keyText, noBytes } from '../../../base/bytes.ts'

const smallMax = 2n ** 52n
/** Below it, an `int` has at most seven bytes, and is exact as a number. Each step with a bigint allocates. */
const smallIntMax = 2 ** 48
const intBitsMax = 128n

export class VarintWriter extends ByteWriter {
  uint(value: number): void {
    let rest = value
    for (; rest >= 0x8000_0000; rest = Math.floor(rest / 0x80)) this.u8((rest % 0x80) | 0x80)
    for (; rest >= 0x80; rest >>>= 7) this.u8(rest | 0x80)
    this.u8(rest)
  }

  int(value: bigint): void {
    const small = Number(value)
    if (Math.abs(small) < smallIntMax) return this.uint(small < 0 ? -2 * small - 1 : 2 * small)
    let rest = value < 0n ? -2n * value - 1n : 2n * value
    for (; rest >= smallMax; rest >>= 7n) this.u8(Number(rest & 0x7fn) | 0x80)
    this.uint(Number(rest))
  }

  shortText(text: string): void {
    this.uint(text.length)
    this.rawText(text)
  }

  shortBytes(bytes: Uint8Array): void {
    this.uint(bytes.length)
    this.raw(bytes)
  }
}

export class VarintReader extends ByteReader {
  /** Makes the reader fail, as at the end of its bytes. */
  fail(): void {
    this.skip(this.remaining + 1)
  }

  uint(): number {
    let value = 0
    for (let scale = 1; scale < 2 ** 53; scale *= 0x80) {
      const byte = this.u8()
      value += (byte & 0x7f) * scale
      if (byte >= 0x80) continue
      if (value <= Number.MAX_SAFE_INTEGER) return value
      break
    }
    this.fail()
    return 0
  }

  int(): bigint {
    let low = 0
    for (let scale = 1; scale < 2 * smallIntMax; scale *= 0x80) {
      const byte = this.u8()
      low += (byte & 0x7f) * scale
      if (byte < 0x80) return low === 0 ? 0n : BigInt(low % 2 === 1 ? -(low + 1) / 2 : low / 2)
    }
    let zigzag = BigInt(low)
    for (let shift = 49n; shift < intBitsMax; shift += 7n) {
      const byte = this.u8()
      zigzag |= BigInt(byte & 0x7f) << shift
      if (byte < 0x80) return zigzag & 1n ? -(zigzag + 1n) / 2n : zigzag / 2n
    }
    this.fail()
    return 0n
  }

  shortText(): string {
    const length = this.uint()
    if (length > 8) return keyText(this.view(length))
    let text = ''
    for (let index = 0; index < length; index++) text += String.fromCharCode(this.u8())
    return text
  }

  /** Returns a view. */
  shortBytes(): Uint8Array {
    const length = this.uint()
    return length === 0 ? noBytes : this.view(length)
  }

  /** Reads a count, and then that many items. Each item must take at least one byte. */
  list<Item>(read: () => Item): Item[] {
    const count = this.uint()
    // An array that grows reserves 17 places.
    if (count === 1) return [read()]
    const items: Item[] = []
    for (let left = count; left > 0 && !this.failed; left--) items.push(read())
    return items
  }
}

/**
 * A position in bytes, for loops over thousands of fields. Unlike a reader and a writer, it leaves
 * the bounds to its caller.
 */
export class VarintCursor {
  readonly bytes: Uint8Array
  at: number

  constructor(bytes: Uint8Array, at: number) {
    this.bytes = bytes
    this.at = at
  }

  /** Returns 0xff if the bytes end. */
  u8(): number {
    return this.at < this.bytes.length ? this.bytes[this.at++]! : 0xff
  }

  /** Returns more than the highest safe integer if the number is too large, or if the bytes end. */
  uint(): number {
    const first = this.bytes[this.at++]!
    return first < 0x80 ? first : this.#longUint(first)
  }

  #longUint(first: number): number {
    const { bytes } = this
    let value = first & 0x7f
    let { at } = this
    let byte = 0x80
    // Four bytes fit into a small integer, which is faster.
    for (let shift = 7; byte >= 0x80 && shift < 28 && at < bytes.length; shift += 7) {
      byte = bytes[at++]!
      value |= (byte & 0x7f) << shift
    }
    for (let scale = 2 ** 28; byte >= 0x80; scale *= 0x80) {
      if (scale > 2 ** 53 || at >= bytes.length) return 2 ** 53
      byte = bytes[at++]!
      value += (byte & 0x7f) * scale
    }
    this.at = at
    return value
  }

  /** Returns false, and stays, if fewer bytes remain. */
  skip(bytes: number): boolean {
    if (bytes > this.bytes.length - this.at) return false
    this.at += bytes
    return true
  }

  /** Passes an `int`. Returns false if it is far beyond 64 bits, or if the bytes end. */
  skipInt(): boolean {
    for (let left = 10; left > 0; left--) if (this.bytes[this.at++]! < 0x80) return true
    return false
  }
}

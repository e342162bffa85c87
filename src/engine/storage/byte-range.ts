/** Refers to the bytes of a key, a value or a record where they are, without creating a view. */
import { copyWords, noBytes, noWords } from '../../base/bytes.ts'

/** A range of memory that starts at a multiple of 4, and is padded with zeros to one. */
export class ByteRange {
  u8: Uint8Array = noBytes
  i32: Int32Array = noWords
  start = 0
  length = 0

  set(u8: Uint8Array, i32: Int32Array, start: number, length: number): void {
    this.u8 = u8
    this.i32 = i32
    this.start = start
    this.length = length
  }

  /** Whether the padding has only zeros. */
  get isPadded(): boolean {
    const rest = this.length & 3
    return rest === 0 || this.i32[(this.start + this.length) >>> 2]! >>> (8 * rest) === 0
  }

  /** Copies the bytes and their padding to `word`, and returns the next word. */
  copyTo(i32: Int32Array, word: number): number {
    const words = (this.length + 3) >>> 2
    copyWords(this.i32, this.start >>> 2, i32, word, words)
    return word + words
  }
}

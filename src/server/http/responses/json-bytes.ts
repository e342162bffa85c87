/**
 * Collects the JSON of a response as UTF-8. Stored values are bytes already, and to decode each one,
 * join the strings and encode them again would cost more than reading the value.
 */
import { isUtf8 } from 'node:buffer'
import { isPlainText } from '../../../base/control-characters.ts'
import { freeBuffer } from '../../../os/free-memory.ts'
import { bufferOf } from '../parsing/base64.ts'

const empty = Buffer.alloc(0)
const emptyView = viewOf(empty)
const capacityMin = 1024
/** The thread keeps one buffer of at most this size for the next response. */
const spareBytesMax = 256 * 1024
let spare: Buffer = empty
let spareView = emptyView
/** Up to this length, a loop is faster than a call into Node. */
const loopCharactersMax = 32
/** Bytes that are encoded as base64 at a time, so that no large string arises. A multiple of 3 needs no padding. */
const base64StepBytes = 3 * 2 ** 14
const base64UrlDigits = Buffer.from('ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_')
/** For each 12 bits, their two digits as a big-endian number. */
const base64UrlPairs = Uint16Array.from(
  { length: 4096 },
  (_, bits) => (base64UrlDigits[bits >>> 6]! << 8) | base64UrlDigits[bits & 63]!,
)
/** The same for the decimal digits of 0 to 99. */
const decimalPairs = Uint16Array.from({ length: 100 }, (_, value) => 0x3030 + ((value / 10) << 8) + (value % 10))
const backslash = 0x5c
/** A longer value is checked before it is copied, because it may need more space in another form. */
const copiedFirstBytesMax = 16 * 1024

/** The flags of `byteKinds`. */
const Kind = { escaped: 1, notAscii: 2, notText: 4 } as const
/** For each byte that JSON escapes, the letter after the backslash. Otherwise 0. */
const escapes = Uint8Array.from({ length: 256 }, (_, byte) => {
  const quoted = JSON.stringify(String.fromCharCode(byte))
  return quoted[1] === '\\' ? quoted.charCodeAt(2) : 0
})
const byteKinds = escapes.map((letter, byte) => {
  if (!isPlainText(String.fromCharCode(byte))) return Kind.notText
  if (byte >= 0x80) return Kind.notAscii
  return letter === 0 ? 0 : Kind.escaped
})

function viewOf({ buffer, byteOffset, length }: Buffer): DataView {
  return new DataView(buffer, byteOffset, length)
}

function digitCountOf(value: number): number {
  let count = 1
  for (let limit = 10; limit <= value; limit *= 10) count++
  return count
}

/** Whether one of four bytes has a flag in `byteKinds`: it is below 0x20, above 0x7f, a quote or a backslash. */
function hasKind(word: number): boolean {
  const quotes = (word ^ 0x2222_2222) - 0x0101_0101
  const backslashes = (word ^ 0x5c5c_5c5c) - 0x0101_0101
  return ((word | (word - 0x2020_2020) | quotes | backslashes) & 0x8080_8080) !== 0
}

/** Short JSON text that many responses have. A few words are faster to write than a call of `set`. */
export class JsonFragment {
  readonly length: number
  /** Little-endian, and padded with zeros. */
  readonly words: Int32Array

  constructor(text: string) {
    const bytes = Buffer.from(`${text}\0\0\0`)
    this.length = bytes.length - 3
    this.words = Int32Array.from({ length: Math.ceil(this.length / 4) }, (_, index) => bytes.readInt32LE(4 * index))
  }
}

export class JsonBytes {
  length = 0
  #buffer: Buffer = empty
  #view = emptyView

  /** Appends JSON text. */
  text(text: string): void {
    if (text.length === 0 || (text.length <= loopCharactersMax && this.#ascii(text))) return
    // A UTF-16 unit has at most three bytes. Counting them pays only for a long text.
    const bytesMax = text.length < capacityMin ? 3 * text.length : Buffer.byteLength(text)
    this.length += this.#reserve(bytesMax).write(text, this.length)
  }

  /** Returns false, and appends nothing, unless the text is ASCII. */
  #ascii(text: string): boolean {
    const buffer = this.#reserve(text.length)
    const start = this.length
    for (let at = 0; at < text.length; at++) {
      const code = text.charCodeAt(at)
      if (code >= 0x80) return false
      buffer[start + at] = code
    }
    this.length += text.length
    return true
  }

  /** Appends JSON text that is encoded already. */
  bytes(bytes: Uint8Array): void {
    this.#reserve(bytes.length).set(bytes, this.length)
    this.length += bytes.length
  }

  /** Appends one ASCII character. */
  character(character: string): void {
    this.#reserve(1)[this.length++] = character.charCodeAt(0)
  }

  fragment({ length, words }: JsonFragment): void {
    this.#reserve(length + 3)
    const view = this.#view
    const start = this.length
    for (let index = 0; index < words.length; index++) view.setInt32(start + 4 * index, words[index]!, true)
    this.length = start + length
  }

  number(value: number): void {
    if (!Number.isSafeInteger(value) || value < 0) return this.text(String(value))
    // Division is much faster on 32-bit integers.
    const high = Math.floor(value / 1e9)
    if (high > 0) this.#digits(high | 0, digitCountOf(high))
    this.#digits((value - high * 1e9) | 0, high > 0 ? 9 : digitCountOf(value))
  }

  /** Appends the last `count` digits of a number, with leading zeros. */
  #digits(value: number, count: number): void {
    const buffer = this.#reserve(count)
    const view = this.#view
    const start = this.length
    let at = start + count
    let rest = value
    for (; at - start >= 2; at -= 2) {
      const hundreds = (rest / 100) | 0
      view.setUint16(at - 2, decimalPairs[rest - 100 * hundreds]!)
      rest = hundreds
    }
    if (at > start) buffer[start] = 0x30 + rest
    this.length = start + count
  }

  /**
   * Appends `opening`, and then `value` as the inside of a JSON string. Returns false, and appends
   * nothing, unless the value is valid UTF-8 and `isPlainText`.
   */
  plainText(opening: JsonFragment, value: Uint8Array): boolean {
    const start = this.length
    this.fragment(opening)
    if (value.length <= copiedFirstBytesMax && this.#verbatim(value)) return true
    let kinds = 0
    for (let at = 0; at < value.length && kinds < Kind.notText; at++) kinds |= byteKinds[value[at]!]!
    const isText = kinds < Kind.notText && (!(kinds & Kind.notAscii) || isUtf8(value))
    if (!isText) this.length = start
    else if (kinds & Kind.escaped) this.#escaped(value)
    else this.bytes(value)
    return isText
  }

  /**
   * Returns false, and appends nothing, unless the value is ASCII without escapes. It checks the
   * copy, which unlike the value can be read four bytes at a time.
   */
  #verbatim(value: Uint8Array): boolean {
    const start = this.length
    const end = start + value.length
    this.#reserve(value.length + 4).set(value, start)
    const view = this.#view
    // Spaces fill the last word.
    view.setInt32(end, 0x2020_2020)
    for (let at = start; at < end; at += 4) if (hasKind(view.getInt32(at, true))) return false
    this.length = end
    return true
  }

  #escaped(value: Uint8Array): void {
    const buffer = this.#reserve(2 * value.length)
    let to = this.length
    for (let at = 0; at < value.length; at++) {
      const byte = value[at]!
      const letter = escapes[byte]!
      if (letter !== 0) buffer[to++] = backslash
      buffer[to++] = letter === 0 ? byte : letter
    }
    this.length = to
  }

  /** Appends bytes as padded base64. */
  base64(bytes: Uint8Array): void {
    const buffer = this.#reserve(4 * Math.ceil(bytes.length / 3))
    const source = bufferOf(bytes)
    for (let at = 0; at < source.length; at += base64StepBytes)
      this.length += buffer.write(source.toString('base64', at, at + base64StepBytes), this.length, 'latin1')
  }

  /** Appends a few bytes as base64url, without padding. */
  base64Url(bytes: Uint8Array): void {
    const { length } = bytes
    this.#reserve(4 * Math.ceil(length / 3))
    const view = this.#view
    for (let at = 0, to = this.length; at < length; at += 3, to += 4) {
      const bits =
        (bytes[at]! << 16) | (at + 1 < length ? bytes[at + 1]! << 8 : 0) | (at + 2 < length ? bytes[at + 2]! : 0)
      view.setInt32(to, (base64UrlPairs[bits >>> 12]! << 16) | base64UrlPairs[bits & 0xfff]!)
    }
    this.length += Math.ceil((4 * length) / 3)
  }

  /** Removes the content, and returns it in new memory. */
  take(): Buffer {
    const bytes = Buffer.allocUnsafe(this.length)
    this.#buffer.copy(bytes, 0, 0, this.length)
    this.#clear()
    return bytes
  }

  /** Removes the content, and returns it as a string. */
  takeText(): string {
    const text = this.#buffer.toString('utf8', 0, this.length)
    this.#clear()
    return text
  }

  #clear(): void {
    const buffer = this.#buffer
    if (buffer.length > spare.length && buffer.length <= spareBytesMax) {
      spare = buffer
      spareView = this.#view
    } else freeBuffer(buffer)
    this.#buffer = empty
    this.#view = emptyView
    this.length = 0
  }

  /** Returns the buffer, which has space for `bytes` after `length`. */
  #reserve(bytes: number): Buffer {
    if (this.length + bytes > this.#buffer.length) this.#grow(this.length + bytes)
    return this.#buffer
  }

  #grow(capacity: number): void {
    const full = this.#buffer
    if (capacity <= spare.length) {
      this.#buffer = spare
      this.#view = spareView
      spare = empty
      spareView = emptyView
    } else {
      // A large value is followed by a few members, which must not cause another copy of it.
      this.#buffer = Buffer.allocUnsafeSlow(Math.max(capacity + capacityMin, 2 * full.length))
      this.#view = viewOf(this.#buffer)
    }
    if (this.length > 0) full.copy(this.#buffer, 0, 0, this.length)
    freeBuffer(full)
  }
}

/**
 * Collects the JSON of a response as UTF-8. Stored values are bytes already, and to decode each one,
 * join the strings and encode them again would cost more than reading the value.
 */
import { isUtf8 } from 'node:buffer'
import { isPlainText } from '../../../base/control-characters.ts'
import { freeBuffer } from '../../../os/free-memory.ts'
import { bufferOf } from '../parsing/base64.ts'

const empty = Buffer.alloc(0)
const capacityMin = 1024
/** The thread keeps one buffer of at most this size for the next response. */
const spareBytesMax = 256 * 1024
let spare: Buffer = empty
/** Up to this length, a loop is faster than a call into Node. */
const loopCharactersMax = 32
/** Bytes that are encoded as base64 at a time, so that no large string arises. A multiple of 3 needs no padding. */
const base64StepBytes = 3 * 2 ** 14
const base64UrlDigits = Buffer.from('ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_')
const backslash = 0x5c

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

export class JsonBytes {
  length = 0
  #buffer: Buffer = empty

  /** Appends JSON text. */
  text(text: string): void {
    if (text.length <= loopCharactersMax && this.#ascii(text)) return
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

  number(value: number): void {
    if (!Number.isSafeInteger(value) || value < 0) return this.text(String(value))
    // Division is much faster on 32-bit integers.
    const high = Math.floor(value / 1e9)
    if (high > 0) this.#digits(high | 0, 1)
    this.#digits((value - high * 1e9) | 0, high > 0 ? 9 : 1)
  }

  #digits(value: number, countMin: number): void {
    let count = countMin
    if (count === 1) for (let limit = 10; limit <= value; limit *= 10) count++
    const buffer = this.#reserve(count)
    const start = this.length
    for (let at = start + count - 1, rest = value; at >= start; at--) {
      const tens = (rest / 10) | 0
      buffer[at] = 0x30 + rest - 10 * tens
      rest = tens
    }
    this.length += count
  }

  /**
   * Appends `opening`, and then `value` as the inside of a JSON string. Returns false, and appends
   * nothing, unless the value is valid UTF-8 and `isPlainText`.
   */
  plainText(opening: Uint8Array, value: Uint8Array): boolean {
    let kinds = 0
    for (let at = 0; at < value.length && kinds < Kind.notText; at++) kinds |= byteKinds[value[at]!]!
    if (kinds >= Kind.notText || (kinds & Kind.notAscii && !isUtf8(value))) return false
    this.bytes(opening)
    if (kinds & Kind.escaped) this.#escaped(value)
    else this.bytes(value)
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
    const buffer = this.#reserve(4 * Math.ceil(length / 3))
    for (let at = 0, to = this.length; at < length; at += 3, to += 4) {
      const bits =
        (bytes[at]! << 16) | (at + 1 < length ? bytes[at + 1]! << 8 : 0) | (at + 2 < length ? bytes[at + 2]! : 0)
      buffer[to] = base64UrlDigits[bits >>> 18]!
      buffer[to + 1] = base64UrlDigits[(bits >>> 12) & 63]!
      buffer[to + 2] = base64UrlDigits[(bits >>> 6) & 63]!
      buffer[to + 3] = base64UrlDigits[bits & 63]!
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
    if (buffer.length > spare.length && buffer.length <= spareBytesMax) spare = buffer
    else freeBuffer(buffer)
    this.#buffer = empty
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
      spare = empty
    } else {
      // A large value is followed by a few members, which must not cause another copy of it.
      this.#buffer = Buffer.allocUnsafeSlow(Math.max(capacity + capacityMin, 2 * full.length))
    }
    if (this.length > 0) full.copy(this.#buffer, 0, 0, this.length)
    freeBuffer(full)
  }
}

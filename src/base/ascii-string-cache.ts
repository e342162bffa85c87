/**
 * A fixed-size cache of strings decoded from ASCII bytes, such as node names and content types. A
 * hit allocates nothing. A new string replaces the one in the same slot, so the cache holds at most
 * `slots` strings.
 */
import { assert } from './assert.ts'

export class AsciiStringCache {
  readonly #texts: (string | undefined)[]

  constructor(slots = 256) {
    assert(slots > 0 && (slots & (slots - 1)) === 0, 'The size of AsciiStringCache must be a power of two')
    this.#texts = new Array<string | undefined>(slots).fill(undefined)
  }

  /** Returns the text of `u8[start, end)`, or undefined if a byte is not printable ASCII. */
  textOf(u8: Uint8Array, start: number, end: number): string | undefined {
    // The FNV-1a hash (Fowler, Noll, Vo).
    let hash = 0x811c_9dc5
    for (let at = start; at < end; at++) hash = Math.imul(hash ^ u8[at]!, 0x0100_0193)
    const slot = (hash ^ (hash >>> 16)) & (this.#texts.length - 1)
    const known = this.#texts[slot]
    if (known !== undefined && isSame(known, u8, start, end)) return known
    let text = ''
    for (let at = start; at < end; at++) {
      const byte = u8[at]!
      if (byte < 0x20 || byte >= 0x7f) return undefined
      text += String.fromCharCode(byte)
    }
    this.#texts[slot] = text
    return text
  }
}

function isSame(text: string, u8: Uint8Array, start: number, end: number): boolean {
  if (text.length !== end - start) return false
  for (let index = 0; index < text.length; index++) if (text.charCodeAt(index) !== u8[start + index]) return false
  return true
}

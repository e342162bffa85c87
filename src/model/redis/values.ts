/**
 * How the types of Redis are stored. A hash or a set is one value with its own content type
 * (model/versions/collection-format.ts). Any other value is a string, wherever it was written.
 */
import { hashContentType, setContentType } from '../versions/collection-format.ts'
import type { Content } from '../versions/mutation.ts'
import { Refusal } from './reply.ts'

export type ValueType = 'string' | 'hash' | 'set'

export const wrongType = new Refusal('WRONGTYPE Operation against a key holding the wrong kind of value')

export function typeOf({ contentType }: Pick<Content, 'contentType'>): ValueType {
  if (contentType === hashContentType) return 'hash'
  return contentType === setContentType ? 'set' : 'string'
}

/** Returns the content type of a Redis string. It tells HTTP clients whether the value is text or binary. */
export function stringTypeOf(value: Uint8Array): string {
  return isUtf8(value) ? 'text/plain; charset=utf-8' : 'application/octet-stream'
}

export function stringContent(value: Uint8Array, expiresAtMs: number): Content {
  return { expiresAtMs, contentType: stringTypeOf(value), value }
}

export function isUtf8(bytes: Uint8Array): boolean {
  for (let at = 0; at < bytes.length; ) {
    const length = bytes[at]! < 0x80 ? 1 : utf8LengthAt(bytes, at)
    if (length === 0) return false
    at += length
  }
  return true
}

/** Returns the size of the character at `at`, or 0 if it is not valid UTF-8 (RFC 3629, section 4). */
export function utf8LengthAt(bytes: Uint8Array, at: number): number {
  const first = bytes[at]!
  if (first < 0x80) return 1
  const length = multiByteLength(first)
  if (first < 0xc2 || first > 0xf4 || at + length > bytes.length) return 0
  const second = bytes[at + 1]!
  // These would be a longer form of a smaller character, a surrogate, or above U+10FFFF.
  if ((first === 0xe0 && second < 0xa0) || (first === 0xf0 && second < 0x90)) return 0
  if ((first === 0xed && second > 0x9f) || (first === 0xf4 && second > 0x8f)) return 0
  for (let next = 1; next < length; next++) if ((bytes[at + next]! & 0xc0) !== 0x80) return 0
  return length
}

/** Returns the size of a character that is not ASCII, by its first byte. */
function multiByteLength(first: number): number {
  if (first < 0xe0) return 2
  return first < 0xf0 ? 3 : 4
}

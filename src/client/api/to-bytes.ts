/**
 * Converts the keys and values that an application passes in to bytes. A string is encoded as
 * UTF-8. An ArrayBuffer or a view contributes the bytes that it covers, whatever its element type.
 * Anything else is refused.
 */

import { copyOf } from '../../base/bytes.ts'
import { type ErrorCode, SunwiseError } from '../../base/errors.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import { TextEncoder } from './text-codecs.ts'

/** Any typed array, DataView, Buffer or ArrayBuffer. */
export type BytesLike = ArrayBufferView | ArrayBufferLike

/** A key that the application cannot change any more. */
export type OwnKey = string | Uint8Array

const encoder = new TextEncoder()
/** Strings up to this length are encoded in JavaScript, because calling TextEncoder costs more. */
const shortTextMax = 64
const pooledTextMax = 4096

/** Returns the bytes of a key. Does not check the length. @throws BAD_KEY */
export function keyToBytes(key: string | BytesLike): Uint8Array {
  return toBytes(key, 'key', 'BAD_KEY')
}

/**
 * Like `keyToBytes`, but always returns a copy. Use it if the key is needed after the call returns,
 * because the caller may change its buffer by then.
 */
export function keyToOwnBytes(key: string | BytesLike): Uint8Array {
  const bytes = keyToBytes(key)
  return typeof key === 'string' ? bytes : copyOf(bytes)
}

type Range<Key> = Record<'prefix' | 'gt' | 'gte' | 'lt' | 'lte', Key>

/** Returns the prefix and the bounds in bytes, as `keyToOwnBytes` does. */
export function rangeToOwnBytes(range: Partial<Range<string | BytesLike>>): Range<Uint8Array | undefined> {
  const [prefix, gt, gte, lt, lte] = [range.prefix, range.gt, range.gte, range.lt, range.lte].map((key) =>
    key === undefined ? undefined : keyToOwnBytes(key),
  )
  return { prefix, gt, gte, lt, lte }
}

/** Returns a key that stays the same when the application reuses its buffer. */
export const ownKeyOf = (key: string | BytesLike): string | Uint8Array =>
  typeof key === 'string' ? key : keyToOwnBytes(key)

/**
 * Returns the bytes of a value. They are a view of the caller's memory, or for a string possibly of
 * pooled memory (base/memory/byte-pool.ts). So copy them before the application gets them.
 *
 * @throws BAD_REQUEST
 */
export function valueToBytes(value: string | BytesLike): Uint8Array {
  // V8 keeps only short arrays on its heap. Allocating any other takes longer than the rest of a
  // put.
  if (typeof value === 'string' && value.length > shortTextMax && value.length <= pooledTextMax) {
    const bytes = pooledBytes(value.length)
    // Only ASCII fits.
    if (encoder.encodeInto(value, bytes).read === value.length) return bytes
  }
  return toBytes(value, 'value', 'BAD_REQUEST')
}

/** Returns the error for a string with an unpaired surrogate, which has no UTF-8 form. */
export function malformedText(name: string, code: ErrorCode): SunwiseError {
  return new SunwiseError(code, `The ${name} is not a well-formed string: it has an unpaired surrogate`)
}

function toBytes(data: string | BytesLike, name: string, code: ErrorCode): Uint8Array {
  return typeof data === 'string' ? textToBytes(data, name, code) : bufferToBytes(data, name, code, 'a string or bytes')
}

/**
 * Returns a view of the bytes of `data`. Errors refer to it as `name`.
 *
 * @throws SunwiseError with `code`
 */
export function bufferToBytes(data: BytesLike, name: string, code: ErrorCode, expected = 'bytes'): Uint8Array {
  if (data instanceof Uint8Array && data.length > 0) return data
  // `instanceof` would fail for objects of test runners and vm contexts, which have their own
  // classes.
  const isView = ArrayBuffer.isView(data)
  const buffer: unknown = isView ? data.buffer : data
  if (!isBuffer(buffer)) {
    let type = Array.isArray(data) ? 'an array' : `of type ${typeof data}`
    if (data === null) type = 'null'
    throw new SunwiseError(code, `The ${name} is ${type}; expected ${expected}`)
  }
  if ('detached' in buffer && buffer.detached) {
    throw new SunwiseError(code, `The ${name} is detached: its ArrayBuffer was transferred`)
  }
  return isView ? new Uint8Array(buffer, data.byteOffset, data.byteLength) : new Uint8Array(buffer)
}

/** Whether `valueToBytes` accepts the value. Returns false for strings. */
export function isBytesLike(value: unknown): value is BytesLike {
  return typeof value === 'object' && value !== null && (ArrayBuffer.isView(value) || isBuffer(value))
}

function isBuffer(value: unknown): value is ArrayBufferLike {
  const tag = Object.prototype.toString.call(value)
  return tag === '[object ArrayBuffer]' || tag === '[object SharedArrayBuffer]'
}

function textToBytes(text: string, name: string, code: ErrorCode): Uint8Array {
  const bytes = text.length > shortTextMax ? undefined : new Uint8Array(text.length)
  for (let index = 0; bytes !== undefined && index < text.length; index++) {
    const unit = text.charCodeAt(index)
    if (unit >= 0x80) return encode(text, name, code)
    bytes[index] = unit
  }
  return bytes ?? encode(text, name, code)
}

function encode(text: string, name: string, code: ErrorCode): Uint8Array {
  if (text.isWellFormed()) return encoder.encode(text)
  throw malformedText(name, code)
}

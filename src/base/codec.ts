/**
 * The one encoding of rare messages and records, which declare their shape (shape.ts):
 *
 *   u8 version of the shape   one MessagePack value
 *
 * An object is a map with sorted keys, without undefined fields and without fields that the shape
 * does not declare. So field names are part of the format, but their order in an object or in a
 * declaration is not. A changed shape needs a second codec with a higher version (CONTRIBUTING.md).
 *
 * Each value has exactly one encoding: the decoder encodes its result again and compares. That also
 * refuses unknown, repeated and unsorted fields. So equal values have equal digests.
 */
import { Decoder, Encoder } from '@msgpack/msgpack'
import * as v from 'valibot'
import { ByteReader, isSameBytes } from './bytes.ts'
import { badRow } from './errors.ts'
import type { Infer } from './shape.ts'

/** Maximum number of values and keys in one message: three times those of the largest topology. */
export const valuesMax = 2 ** 17
/** Maximum nesting of arrays and maps. */
export const depthMax = 16
/** Maximum number of fields in one object. A field's name has at most 31 bytes. */
export const fieldsMax = 64
/** Maximum size of one message: four times that of the largest topology. */
export const messageBytesMax = 8 * 1024 * 1024

const encoder = new Encoder({ sortKeys: true, ignoreUndefined: true })
const abortEarly = { abortEarly: true }

/** The type of a codec's values. */
export type Decoded<Of> = Of extends Codec<infer Shape> ? Infer<Shape> : never

export class Codec<Shape extends v.GenericSchema> {
  readonly version: number
  readonly shape: Shape

  constructor(version: number, shape: Shape) {
    this.version = version
    this.shape = shape
  }

  /**
   * Encodes a value even if a number is out of range, and leaves the refusal to the decoder. Such a
   * number may be derived from a peer's message, which must not crash this node.
   */
  encode(value: Infer<Shape>): Uint8Array {
    return this.#encodeValue(v.safeParse(this.shape, value).output)
  }

  /** Returns undefined for bytes of another version or shape. Takes any bytes and never throws. */
  decode(bytes: Uint8Array): Infer<Shape> | undefined {
    const body = bytes.subarray(1)
    if (bytes[0] !== this.version || bytes.length > messageBytesMax || !isBounded(body)) return undefined
    const { success, output } = v.safeParse(this.shape, unpack(body), abortEarly)
    return success && isSameBytes(this.#encodeValue(output), bytes) ? (output as Infer<Shape>) : undefined
  }

  /** Decodes a catalog row. Returns undefined if there is none. @throws CATALOG_CORRUPT */
  decodeRow(key: string, row: Uint8Array | undefined): Infer<Shape> | undefined {
    const value = row && this.decode(row)
    if (row === undefined || value !== undefined) return value
    throw badRow(key)
  }

  #encodeValue(value: unknown): Uint8Array {
    const body = encoder.encodeSharedRef(value)
    const bytes = new Uint8Array(1 + body.length)
    bytes[0] = this.version
    bytes.set(body, 1)
    return bytes
  }
}

function unpack(body: Uint8Array): unknown {
  try {
    // Use a new decoder each time. A reused decoder would keep its last input in memory.
    return new Decoder().decode(body)
  } catch {
    // The library throws if a map has the key `__proto__`.
    return undefined
  }
}

/**
 * Returns whether the bytes are one complete value within the limits above, without extension
 * types. The library allocates each array at its declared length and has no limit for nesting, so a
 * few KiB of array headers could otherwise exhaust the heap. An object with many long keys takes
 * quadratic time to build.
 */
function isBounded(body: Uint8Array): boolean {
  const reader = new ByteReader(body)
  let values = 1
  const readLength = (bytes: number): number => {
    let length = 0
    for (let left = bytes; left > 0; left--) length = length * 256 + reader.u8()
    return length
  }
  const skipValues = (count: number, depth: number): boolean => {
    values += count
    if (values > valuesMax || depth > depthMax) return false
    for (let left = count; left > 0; left--) if (!skipValue(depth)) return false
    return true
  }
  const skipFields = (count: number, depth: number): boolean => {
    values += count
    if (count > fieldsMax) return false
    for (let left = count; left > 0; left--) {
      const nameTag = reader.u8()
      if (nameTag < 0xa0 || nameTag >= 0xc0 || !reader.skip(nameTag - 0xa0) || !skipValues(1, depth)) return false
    }
    return true
  }
  const skipValue = (depth: number): boolean => {
    const tag = reader.u8()
    if (tag < 0x80 || tag >= 0xe0 || tag === 0xc2 || tag === 0xc3) return !reader.failed // small integer, boolean
    if (tag < 0x90) return skipFields(tag - 0x80, depth + 1) // short map
    if (tag < 0xa0) return skipValues(tag - 0x90, depth + 1) // short array
    if (tag < 0xc0) return reader.skip(tag - 0xa0) // short text
    if (tag >= 0xde) return skipFields(readLength(2 << (tag - 0xde)), depth + 1) // map
    if (tag >= 0xdc) return skipValues(readLength(2 << (tag - 0xdc)), depth + 1) // array
    if (tag >= 0xd9) return reader.skip(readLength(1 << (tag - 0xd9))) // text
    if (tag >= 0xc4 && tag <= 0xc6) return reader.skip(readLength(1 << (tag - 0xc4))) // bytes
    return tag >= 0xca && tag <= 0xd3 && reader.skip(1 << (tag & 3)) // number
  }
  return skipValue(0) && !reader.failed && reader.remaining === 0
}

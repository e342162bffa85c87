/**
 * Writes the JSON that clients see of a set or a map, sorted by name. Strings have the form that
 * Redis commands use in other buckets (model/redis/collection-json.ts).
 */
import { copyBytes } from '../../base/bytes.ts'
import { pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { textOf } from '../../model/redis/binary-text.ts'
import { brackets, type CollectionType, encodeString } from '../../model/redis/collection-json.ts'
import { utf8LengthAt } from '../../model/redis/values.ts'
import { WorkMeter } from '../../model/redis/work.ts'
import { PackedFields } from '../../model/versions/merging/packed-fields.ts'
import { type MergingState, unpackedOf } from '../../model/versions/merging/state.ts'
import { type FieldValue, type StateView, valueOfField } from '../../model/versions/merging/view.ts'

/** The work needs no limit of its own, because the size of a value is limited. */
export const unlimited = (): WorkMeter => new WorkMeter(Number.POSITIVE_INFINITY)

const [quote, backslash, comma, colon] = [0x22, 0x5c, 0x2c, 0x3a]
const keptBytesMax = 128 * 1024
/** By byte: 1 if it stands for itself in a JSON string, whatever follows it. */
const isLiteral = Uint8Array.from({ length: 256 }, (_, byte) =>
  Number(byte >= 0x20 && byte < 0x80 && byte !== quote && byte !== backslash),
)

class JsonWriter {
  #bytes = new Uint8Array(256)
  #length = 0

  start(bracket: number): void {
    this.#length = 0
    this.byte(bracket)
  }

  byte(byte: number): void {
    this.#reserve(1)[this.#length++] = byte
  }

  /** Writes binary text that is JSON already. */
  text(text: string): void {
    const target = this.#reserve(text.length)
    for (let index = 0; index < text.length; index++) target[this.#length++] = text.charCodeAt(index)
  }

  /** Writes bytes as a string. Most need no escape, and are only copied. */
  string(bytes: Uint8Array, start: number, end: number): void {
    const target = this.#reserve(end - start + 2)
    let to = this.#length
    target[to++] = quote
    for (let at = start, characterEnd = start; at < end; at++) {
      const byte = bytes[at]!
      if (isLiteral[byte] === 0 && at >= characterEnd) {
        characterEnd = at + (byte < 0x80 ? 0 : utf8LengthAt(bytes, at))
        if (characterEnd === at || characterEnd > end)
          return this.text(encodeString(textOf(bytes.subarray(start, end)), unlimited()))
      }
      target[to++] = byte
    }
    target[to++] = quote
    this.#length = to
  }

  /** Writes what follows the name of a field in a map. */
  value(value: FieldValue, asString: boolean): void {
    this.byte(colon)
    if (typeof value === 'bigint') return this.text(asString ? `"${value}"` : String(value))
    const bytes = value.value
    if (asString || !value.isJson) return this.string(bytes, 0, bytes.length)
    copyBytes(bytes, 0, this.#reserve(bytes.length), this.#length, bytes.length)
    this.#length += bytes.length
  }

  /** Replaces the last comma with the closing bracket. Returns the JSON in pooled memory. */
  finish(bracket: number): Uint8Array {
    this.#bytes[this.#length - 1] = bracket
    const json = pooledCopyOf(this.#bytes, 0, this.#length)
    if (this.#bytes.length > keptBytesMax) this.#bytes = new Uint8Array(keptBytesMax)
    return json
  }

  #reserve(bytes: number): Uint8Array {
    if (this.#length + bytes > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(2 * this.#bytes.length, this.#length + bytes))
      grown.set(this.#bytes)
      this.#bytes = grown
    }
    return this.#bytes
  }
}

const writer = new JsonWriter()

/** Returns the JSON of a state whose view has this type. With `asStrings`, all values of a map are strings. */
export function jsonOf(state: MergingState, view: StateView, type: CollectionType, asStrings: boolean): Uint8Array {
  const { fields } = state
  const unpacked = view.fieldsOf(type, unpackedOf(state))
  const work = unlimited()
  let next = 0
  const writeUnpacked = (): void => {
    const [name, value] = unpacked[next++]!
    writer.text(encodeString(name, work))
    if (type === 'hash') writer.value(value, asStrings)
    writer.byte(comma)
  }
  writer.start(brackets[type].charCodeAt(0))
  if (fields instanceof PackedFields && fields.packed?.type === type) {
    const { index, rows } = fields.packedRows()!
    for (const row of rows) {
      while (next < unpacked.length && index.compareName(unpacked[next]![0], row) < 0) writeUnpacked()
      writer.string(index.bytes, index.keyStarts[row]! + 1, index.keyEnds[row]!)
      if (type === 'hash') writer.value(valueOfField(index.fieldAt(row))!, asStrings)
      writer.byte(comma)
    }
  }
  while (next < unpacked.length) writeUnpacked()
  return writer.finish(brackets[type].charCodeAt(1))
}

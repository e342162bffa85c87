/**
 * Encodes lists and the requests of operators between the threads of a process. It carries any
 * plain data, so a new request or option needs no change here. For a page of a list it is much
 * faster than `v8.serialize`. Both ends run the same release, so there is no version.
 *
 * A value is a u8 tag and a body. Numbers are little-endian:
 *
 *   undefined, null, false, true   no body
 *   integer   u32
 *   number    f64
 *   ascii     u32 length, bytes
 *   text      u32 length, UTF-8
 *   bytes     u32 length, bytes
 *   array     u32 count, values
 *   error     the array [code, message, outcome, extra]
 *   object    for each defined property { u8 index in `names` + 2, or 1 and the name; value }, u8 0
 */
import { AsciiStringCache } from '../base/ascii-string-cache.ts'
import { ByteReader, ByteWriter } from '../base/bytes.ts'
import { type ErrorCode, type Outcome, SunwiseError } from '../base/errors.ts'
import { pooledCopyOf } from '../base/memory/byte-pool.ts'

const Tag = {
  undefined: 0,
  null: 1,
  false: 2,
  true: 3,
  integer: 4,
  number: 5,
  ascii: 6,
  text: 7,
  bytes: 8,
  array: 9,
  error: 10,
  object: 11,
} as const
const Name = { end: 0, spelled: 1, first: 2 } as const

/** Frequent property names. Others work too, but take longer. */
const names = `op bucketId key value options r timeoutMs context contentType response values etag expiresAtMs
  modifiedAtMs siblings receipt acks replicas degraded durable epoch nodes node isFallback isDurable
  linearizable`.split(/\s+/)
const codeOfName = new Map(names.map((name, index) => [name, Name.first + index]))

const asciiCharactersMax = 128
const writerBytesKept = 64 * 1024
const writer = new ByteWriter()
const texts = new AsciiStringCache()
const float = new Float64Array(1)
const floatBytes = new Uint8Array(float.buffer)

/** Returns bytes that are valid until the next call. */
export function encodeMessage(message: unknown): Uint8Array {
  writer.clear(writerBytesKept)
  write(message)
  return writer.written
}

/** The result shares no memory with `u8`. */
export function decodeMessage(u8: Uint8Array, start: number, end: number): unknown {
  return read(new ByteReader(u8, start, end))
}

function write(value: unknown): void {
  if (typeof value === 'boolean') writer.u8(value ? Tag.true : Tag.false)
  else if (typeof value === 'number') writeNumber(value)
  else if (typeof value === 'string') writeText(value)
  else if (typeof value !== 'object') writer.u8(Tag.undefined)
  else if (value === null) writer.u8(Tag.null)
  else if (ArrayBuffer.isView(value)) {
    writer.u8(Tag.bytes)
    writer.bytes(value as Uint8Array)
  } else if (Array.isArray(value)) {
    writer.u8(Tag.array)
    writer.u32(value.length)
    for (const item of value) write(item)
  } else if (value instanceof SunwiseError) {
    writer.u8(Tag.error)
    write([value.code, value.message, value.outcome, value.extra])
  } else writeObject(value as Record<string, unknown>)
}

function writeNumber(value: number): void {
  if (value >>> 0 === value) {
    writer.u8(Tag.integer)
    writer.u32(value)
  } else {
    float[0] = value
    writer.u8(Tag.number)
    writer.raw(floatBytes)
  }
}

function writeText(text: string): void {
  const isAscii = text.length <= asciiCharactersMax && /^[ -~]*$/.test(text)
  writer.u8(isAscii ? Tag.ascii : Tag.text)
  if (isAscii) writer.text(text)
  else writer.bytes(Buffer.from(text))
}

function writeObject(given: Record<string, unknown>): void {
  // The response to a read computes its context and its ETag in getters, which the loop would not see.
  const isLazy = 'context' in given && !Object.hasOwn(given, 'context')
  const object: typeof given = isLazy ? { ...given, etag: given['etag'], context: given['context'] } : given
  writer.u8(Tag.object)
  for (const name in object) {
    const value = object[name]
    if (value === undefined) continue
    const code = codeOfName.get(name)
    writer.u8(code ?? Name.spelled)
    if (code === undefined) writeText(name)
    write(value)
  }
  writer.u8(Name.end)
}

function read(reader: ByteReader): unknown {
  switch (reader.u8()) {
    case Tag.null:
      return null
    case Tag.false:
      return false
    case Tag.true:
      return true
    case Tag.integer:
      return reader.u32()
    case Tag.number:
      floatBytes.set(reader.view(floatBytes.length))
      return float[0]
    case Tag.ascii:
      return reader.text(texts, asciiCharactersMax)
    case Tag.text:
      return Buffer.from(reader.view()).toString()
    case Tag.bytes:
      return pooledCopyOf(reader.view())
    case Tag.array: {
      const items: unknown[] = []
      for (let left = reader.u32(); left > 0; left--) items.push(read(reader))
      return items
    }
    case Tag.error: {
      const [code, message, outcome, extra] = read(reader) as [ErrorCode, string, Outcome, SunwiseError['extra']]
      return new SunwiseError(code, message, { outcome, extra })
    }
    case Tag.object:
      return readObject(reader)
    default:
      return undefined
  }
}

function readObject(reader: ByteReader): object {
  const object: Record<string, unknown> = {}
  for (let code = reader.u8(); code !== Name.end; code = reader.u8()) {
    const name = code === Name.spelled ? (read(reader) as string) : names[code - Name.first]!
    object[name] = read(reader)
  }
  return object
}

/**
 * The parts of MessagePack (https://github.com/msgpack/msgpack/blob/master/spec.md) that msgpack.ts
 * needs. Each token begins with a byte that gives its kind. Numbers and lengths are big-endian.
 */

const [unsigned64, signed64] = [0xcf, 0xd3]
const [highestInteger, lowestInteger] = ['cf7fffffffffffffff', 'd38000000000000000'].map((hex) =>
  Buffer.from(hex, 'hex'),
)
/** The size of each token from 0xca to 0xdf, without the bytes of a string. */
const headBytes = [5, 9, 2, 3, 5, 9, 2, 3, 5, 9, 1, 1, 1, 1, 1, 2, 3, 5, 3, 5, 3, 5]

/** The engine writes the highest or the lowest integer for a whole number beyond 64 bits. */
export const mayHaveCutNumber = (packed: Buffer): boolean =>
  packed.includes(highestInteger!) || packed.includes(lowestInteger!)

export function floatText(number: number): string {
  const isSingle = Math.fround(number) === number
  const bytes = Buffer.alloc(isSingle ? 5 : 9, isSingle ? 0xca : 0xcb)
  if (isSingle) bytes.writeFloatBE(number, 1)
  else bytes.writeDoubleBE(number, 1)
  return bytes.toString('latin1')
}

/** Returns the token that begins an array or a map. */
export function headText(isArray: boolean, count: number): string {
  if (count < 16) return String.fromCharCode((isArray ? 0x90 : 0x80) + count)
  const isShort = count < 2 ** 16
  const bytes = Buffer.alloc(isShort ? 3 : 5, (isArray ? 0xdc : 0xde) + (isShort ? 0 : 1))
  bytes.writeUIntBE(count, 1, bytes.length - 1)
  return bytes.toString('latin1')
}

/** Returns the offsets of the unsigned integers from 2^63 on, in a range of valid tokens. */
export function hugeIntegersIn(data: Buffer, start: number, end: number): number[] {
  const offsets: number[] = []
  for (let at = start; at < end; ) {
    const kind = data[at]!
    if (kind === unsigned64 && data[at + 1]! >= 0x80) offsets.push(at)
    const head = kind >= 0xca && kind <= 0xdf ? headBytes[kind - 0xca]! : 1
    if (kind >= 0xd9 && kind <= 0xdb) at += data.readUIntBE(at + 1, head - 1)
    else if (kind >= 0xa0 && kind <= 0xbf) at += kind - 0xa0
    at += head
  }
  return offsets
}

/** Returns the data with signed integers at these offsets. */
export function withSigned(data: Buffer, offsets: readonly number[]): string {
  const copy = Buffer.from(data)
  for (const at of offsets) copy[at] = signed64
  return copy.toString('latin1')
}

/**
 * The library `struct`. The engine checks the arguments, and handles all fields but the integers,
 * of which it would keep only 32 bits.
 */
import type { Call, CReplacement } from './call.ts'
import { asPosition, convertArguments, fitsInt, unsignedLongOf } from './integers.ts'

type Field = {
  readonly letter: string
  /** 0 if the length depends on the data. */
  readonly size: number
  readonly alignment: number
  readonly isBigEndian: boolean
}

const sizes: Readonly<Record<string, number>> = { b: 1, c: 1, x: 1, h: 2, i: 4, f: 4, d: 8, s: 0 }
/** Matches an integer of more than 4 bytes in a widened format. */
const wideInteger = /i0*(?:[5-9]|[1-9]\d)/i
const isInteger = ({ letter }: Field): boolean => 'bBhHiI'.includes(letter)
/** As Redis does it, also for an alignment that is no power of 2. */
const aligned = (offset: number, { alignment }: Field): number =>
  offset + ((alignment - (offset & (alignment - 1))) & (alignment - 1))

/** Returns the fields of a format that the engine has accepted. */
function* fieldsOf(format: string): Generator<Field> {
  let [isBigEndian, alignmentMax] = [false, 1]
  for (const [, letter = '', digits] of format.matchAll(/(\S)(\d+)?/g)) {
    if (letter === '<' || letter === '>') isBigEndian = letter === '>'
    else if (letter === '!') alignmentMax = Number(digits ?? 8)
    else {
      const size = Number(digits ?? sizes[letter.toLowerCase()])
      yield { letter, size, alignment: letter === 'c' ? 1 : Math.min(size || 1, alignmentMax), isBigEndian }
    }
  }
}

/** Gives `long` and `size_t` their 8 bytes in the format, and returns it. */
function widenFormat(call: Call): string {
  const format = call.cStringAt(1)
  if (!/[lLT]/.test(format)) return format
  const widened = format.replace(/[lLT]/g, (letter) => (letter === 'l' ? 'i8 ' : 'I8 '))
  call.set(1, widened)
  return widened
}

export const size: CReplacement = (call, original) => {
  widenFormat(call)
  return call.run(original)
}

export const pack: CReplacement = (call, original) => {
  const format = widenFormat(call)
  const numbers = Array.from({ length: call.size - 1 }, (_, at) => call.numberAt(at + 2) ?? 0)
  const count = call.run(original)
  if (!wideInteger.test(format) && numbers.every(fitsInt)) return count
  // A copy, because Lua shares equal strings.
  const bytes = Buffer.from(call.heap.bytesOf(call.get(-1)))
  let [index, offset] = [1, 0]
  for (const field of fieldsOf(format)) {
    offset = aligned(offset, field)
    if (field.letter !== 'x') index++
    if (isInteger(field)) writeInteger(bytes.subarray(offset, offset + field.size), field, numbers[index - 2]!)
    offset += 'cs'.includes(field.letter) && field.size === 0 ? call.heap.bytesOf(call.get(index)).length : field.size
    if (field.letter === 's') offset++
  }
  call.set(-1, bytes.toString('latin1'))
  return count
}

export const unpack: CReplacement = (call, original) => {
  const format = widenFormat(call)
  convertArguments(call, asPosition, 3, 3)
  if (!wideInteger.test(format) && !format.includes('c0')) return call.run(original)
  // The engine would find the sign of a wide integer in the wrong bit, and `c0` would then fail.
  call.set(
    1,
    format.replace(new RegExp(wideInteger, 'g'), (option) => option.toUpperCase()),
  )
  let offset = Math.trunc(call.numberAt(3) ?? 1) - 1
  const count = call.run(original)
  const data = call.heap.bytesOf(call.get(2))
  let index = -count - 1
  /** The latest value, which `c0` takes for its length, and replaces. */
  let previous = 0
  for (const field of fieldsOf(format)) {
    offset = aligned(offset, field)
    const isCounted = field.letter === 'c' && field.size === 0
    let length = isCounted ? previous : field.size
    if (field.letter === 's') length = data.indexOf(0, offset) + 1 - offset
    if (!(length >= 0 && offset + length <= data.length)) return failAsTooShort(call, original)
    const bytes = data.subarray(offset, offset + length)
    offset += length
    if (field.letter === 'x') continue
    if (!isCounted) index++
    previous = Math.trunc(numberIn(bytes, field))
    if (isInteger(field) && typeof call.get(index) === 'number') call.set(index, previous)
  }
  return count
}

const failAsTooShort: CReplacement = (call, original) => {
  call.resize(2)
  call.set(1, 'b')
  call.set(2, '')
  return call.run(original)
}

function writeInteger(into: Buffer, { isBigEndian }: Field, number: number): void {
  const long = Buffer.alloc(8)
  long.writeBigUInt64LE(unsignedLongOf(number))
  into.fill(0).set(long.subarray(0, into.length))
  if (isBigEndian) into.reverse()
}

/** Returns the value of a field as a number. Of a wider integer, Redis reads the low 64 bits. */
function numberIn(bytes: Buffer, { letter, isBigEndian }: Field): number {
  if (letter === 'c' || letter === 's') return Number(bytes.toString('latin1').split('\0', 1)[0])
  const long = Buffer.alloc(8)
  long.set((isBigEndian ? bytes.toReversed() : bytes).subarray(0, 8))
  if (letter === 'f' || letter === 'd') return letter === 'f' ? long.readFloatLE() : long.readDoubleLE()
  const integer = long.readBigUInt64LE()
  if (!'bhi'.includes(letter)) return Number(integer)
  const signBits = -1n << BigInt((8 * bytes.length - 1) & 63)
  return Number(BigInt.asIntN(64, (integer & signBits) === 0n ? integer : integer | signBits))
}

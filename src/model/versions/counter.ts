/**
 * The arithmetic of `increment`. A counter is the decimal text of a signed 64-bit integer, without
 * a plus sign, leading zeros or spaces, as in Redis. That is also its JSON.
 *
 * The operand of an increment is ASCII text, whose numbers have the same form:
 *
 *     AMOUNT[,safe]           such as "5" or "5,safe"
 *     AMOUNT[,safe]:MIN:MAX   such as "-1:0:". An empty bound sets no limit
 *
 * With `,safe` the total must also be exact as a JavaScript number. A caller that returns numbers
 * could not report a larger one.
 */
import { keyText } from '../../base/bytes.ts'
import type { ErrorCode } from '../../base/errors.ts'

export const safeSuffix = ',safe'

/** The parts of an operand, as text. */
export type IncrementFields = {
  /** The amount, with or without `safeSuffix`. */
  readonly by: string
  readonly min: string | undefined
  readonly max: string | undefined
}

const integerText = /^(?:0|-?[1-9]\d{0,18})$/
/** Size of the longest operand. */
const bytesMax = 3 * 20 + safeSuffix.length + 2
const safeMax = BigInt(Number.MAX_SAFE_INTEGER)

export const isInRange = (integer: bigint): boolean => BigInt.asIntN(64, integer) === integer

/** Returns undefined if `text` is not a counter. */
export function parseCounter(text: string): bigint | undefined {
  const integer = integerText.test(text) ? BigInt(text) : undefined
  return integer !== undefined && isInRange(integer) ? integer : undefined
}

/** Returns the number in the field `by`, or undefined if it is malformed. */
export function amountOf(by: string): bigint | undefined {
  return parseCounter(by.endsWith(safeSuffix) ? by.slice(0, -safeSuffix.length) : by)
}

/** Returns the operand of an increment. It does not check the fields. */
export function encodeIncrement({ by, min, max }: IncrementFields): Uint8Array {
  return toBytes(min === undefined && max === undefined ? by : `${by}:${min ?? ''}:${max ?? ''}`)
}

/** Splits the operand of an increment. It does not check the fields. */
export function decodeIncrement(operand: Uint8Array): IncrementFields {
  const [by = '', min, max] = textOf(operand).split(':')
  return { by, min: min || undefined, max: max || undefined }
}

export const encodeCounter = (total: bigint): Uint8Array => toBytes(String(total))

function toBytes(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length)
  for (let index = 0; index < text.length; index++) bytes[index] = text.charCodeAt(index)
  return bytes
}

function textOf(bytes: Uint8Array): string {
  return bytes.length <= bytesMax ? keyText(bytes) : ''
}

/** Returns undefined if a value is not a counter. A missing one counts as 0. */
export function counterOf(value: Uint8Array | undefined): bigint | undefined {
  return value === undefined ? 0n : parseCounter(textOf(value))
}

/**
 * Returns the value of a counter after an increment. `min` limits only a negative amount, and `max`
 * only a positive one. So a counter that is already outside its bounds can move back towards them.
 */
export function incremented(value: Uint8Array | undefined, operand: Uint8Array): Uint8Array | ErrorCode {
  const { by, min, max } = decodeIncrement(operand)
  const amount = amountOf(by)
  if (amount === undefined) return 'BAD_REQUEST'
  const before = counterOf(value)
  if (before === undefined) return 'NOT_AN_INTEGER'
  const total = before + amount
  const boundText = amount < 0n ? min : max
  if (amount !== 0n && boundText !== undefined) {
    const bound = parseCounter(boundText)
    if (bound === undefined) return 'BAD_REQUEST'
    if (amount < 0n ? total < bound : total > bound) return 'OUT_OF_BOUNDS'
  }
  const fits = by.endsWith(safeSuffix) ? total >= -safeMax && total <= safeMax : isInRange(total)
  return fits ? encodeCounter(total) : 'INTEGER_OVERFLOW'
}

/** A counter with at most this many digits is small. The sum of two is exact as a number. */
const smallDigitsMax = 15

/** Returns the small counter in `u8[start, end)`, or NaN. */
export function smallCounterAt(u8: Uint8Array, start: number, end: number): number {
  const first = u8[start] === 0x2d ? start + 1 : start
  let at = first
  let number = 0
  for (; at < end && at - first < smallDigitsMax && u8[at]! >= 0x30 && u8[at]! <= 0x39; at++)
    number = 10 * number + u8[at]! - 0x30
  const hasLeadingZero = u8[first] === 0x30 && at - start > 1
  if (at === first || at !== end || hasLeadingZero) return Number.NaN
  return first > start ? -number : number
}

/** Like `smallCounterAt`, for the amount of an increment, which may end with `safeSuffix`. */
export function smallAmountAt(u8: Uint8Array, start: number, end: number): number {
  const suffixAt = end - safeSuffix.length
  let hasSuffix = suffixAt > start
  for (let index = 0; hasSuffix && index < safeSuffix.length; index++)
    hasSuffix = u8[suffixAt + index] === safeSuffix.charCodeAt(index)
  return smallCounterAt(u8, start, hasSuffix ? suffixAt : end)
}

/** Writes a safe integer as a counter at the start of `into`, and returns its size. */
export function writeSmallCounter(into: Uint8Array, number: number): number {
  let length = number < 0 ? 2 : 1
  for (let rest = Math.abs(number); rest >= 10; rest = Math.floor(rest / 10)) length++
  for (let at = length - 1, rest = Math.abs(number); at >= 0; at--, rest = Math.floor(rest / 10))
    into[at] = 0x30 + (rest % 10)
  if (number < 0) into[0] = 0x2d
  return length
}

/** What `parseCounter` and `amountOf` accept, for errors and documents. */
export const integerRule = 'a signed 64-bit integer'
export const amountRule = `${integerRule}, optionally followed by "${safeSuffix}" to limit the total to 53 bits`

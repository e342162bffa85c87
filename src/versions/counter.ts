/**
 * The arithmetic of `increment`. A counter is the decimal text of a signed 64-bit integer, without a
 * plus sign, leading zeros or spaces, as in Redis. That is also its JSON.
 *
 * The operand is the amount in the same form. With the suffix `,safe` the total must also be exact
 * as a JavaScript number. A caller that returns numbers could not report a larger one.
 */
import type { ErrorCode } from '../base/errors.ts'

export const safeSuffix = ',safe'

const integerText = /^(?:0|-?[1-9]\d{0,18})$/
/** Size of the longest operand. */
const bytesMax = 20 + safeSuffix.length
const safeMax = BigInt(Number.MAX_SAFE_INTEGER)

export const isInRange = (integer: bigint): boolean => BigInt.asIntN(64, integer) === integer

/** Returns undefined if `text` is not a counter. */
export function parseCounter(text: string): bigint | undefined {
  const integer = integerText.test(text) ? BigInt(text) : undefined
  return integer !== undefined && isInRange(integer) ? integer : undefined
}

/** Returns the amount of an operand, or undefined if it is malformed. */
export function amountOf(operand: string): bigint | undefined {
  return parseCounter(operand.endsWith(safeSuffix) ? operand.slice(0, -safeSuffix.length) : operand)
}

function textOf(bytes: Uint8Array): string {
  let text = ''
  if (bytes.length <= bytesMax) for (const byte of bytes) text += String.fromCharCode(byte)
  return text
}

/** Returns undefined if a value is not a counter. A missing one counts as 0. */
export function counterOf(value: Uint8Array | undefined): bigint | undefined {
  return value === undefined ? 0n : parseCounter(textOf(value))
}

/** Returns the value of a counter after an increment. */
export function incremented(value: Uint8Array | undefined, operand: Uint8Array): Uint8Array | ErrorCode {
  const operandText = textOf(operand)
  const amount = amountOf(operandText)
  if (amount === undefined) return 'BAD_REQUEST'
  const before = counterOf(value)
  if (before === undefined) return 'NOT_AN_INTEGER'
  const total = before + amount
  const fits = operandText.endsWith(safeSuffix) ? total >= -safeMax && total <= safeMax : isInRange(total)
  if (!fits) return 'INTEGER_OVERFLOW'
  const text = String(total)
  const bytes = new Uint8Array(text.length)
  for (let index = 0; index < text.length; index++) bytes[index] = text.charCodeAt(index)
  return bytes
}

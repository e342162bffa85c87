/** The functions that convert between numbers and text. */
import { isOfType, LuaType } from '../heap-format.ts'
import type { CReplacement } from './call.ts'
import { asInt, convertArguments, fitsInt, longOf, unsignedLongOf } from './integers.ts'

const conversions = /%%|%([-+ #0]{0,5})(\d{0,2})(?:\.(\d{0,2}))?(.?)/gs
const radixes: Readonly<Record<string, number>> = { d: 10, i: 10, u: 10, o: 8, x: 16, X: 16 }

/** Formats the integers that need 64 bits, and passes them on as strings. The engine does all the rest. */
export const format: CReplacement = (call, original) => {
  const value = call.get(1)
  const template = isOfType(value, LuaType.string) ? call.heap.textOf(value) : ''
  let [index, copied, rewritten] = [1, 0, '']
  conversions.lastIndex = 0
  for (let match = conversions.exec(template); match !== null; match = conversions.exec(template)) {
    const [whole, flags = '', width, precision, letter = ''] = match
    if (whole === '%%') continue
    if (++index > call.size) break
    const number = letter === 'c' || letter in radixes ? call.numberAt(index) : undefined
    if (number === undefined || (fitsInt(number) && (number >= 0 || 'cdi'.includes(letter)))) continue
    // Redis converts this number to an `int` directly, which gives the lowest one.
    if (letter === 'c') call.set(index, -(2 ** 31))
    // The engine refuses a sixth flag, which would look like a width here.
    else if (!width!.startsWith('0')) {
      call.set(index, integerText(number, flags, Number(width), precision, letter))
      rewritten += `${template.slice(copied, match.index)}%s`
      copied = match.index + whole.length
    }
  }
  if (copied > 0) call.set(1, rewritten + template.slice(copied))
  return call.run(original)
}

/** Formats an integer like `printf`. */
function integerText(
  number: number,
  flags: string,
  width: number,
  precision: string | undefined,
  letter: string,
): string {
  const isSigned = letter === 'd' || letter === 'i'
  const integer = isSigned ? longOf(number) : unsignedLongOf(number)
  const magnitude = integer === 0n ? '' : (integer < 0n ? -integer : integer).toString(radixes[letter])
  let digits = magnitude.padStart(Number(precision ?? 1), '0')
  let prefix = ''
  if (isSigned) prefix = integer < 0n ? '-' : (['+', ' '].find((sign) => flags.includes(sign)) ?? '')
  else if (flags.includes('#') && letter === 'o') digits = digits.replace(/^0?/, '0')
  else if (flags.includes('#') && letter !== 'u' && integer !== 0n) prefix = '0x'
  const padsWithZeros = flags.includes('0') && !flags.includes('-') && precision === undefined
  const text = prefix + (padsWithZeros ? digits.padStart(width - prefix.length, '0') : digits)
  const padded = flags.includes('-') ? text.padEnd(width) : text.padStart(width)
  return letter === 'X' ? padded.toUpperCase() : padded
}

export const tonumber: CReplacement = (call, original) => {
  convertArguments(call, asInt, 2, 2)
  const base = Math.trunc(call.numberAt(2) ?? 10)
  const count = call.run(original)
  const result = call.get(-1)
  if (typeof result !== 'number') return count
  if (base !== 10) call.set(-1, unsignedLongIn(call.cStringAt(1).trim(), base))
  // The engine's C library takes a bare `0x` for 0.
  else if (result === 0 && /x\s*$/i.test(call.cStringAt(1))) call.set(-1, undefined)
  return count
}

/** Parses a text that the engine has accepted, like `strtoul` with 64 bits. */
function unsignedLongIn(text: string, base: number): number | undefined {
  const digits = text.replace(base === 16 ? /^[-+]?(?:0x)?/i : /^[-+]?/, '')
  if (digits === '') return undefined
  let integer = 0n
  for (const digit of digits.replace(/^0+/, '')) {
    integer = integer * BigInt(base) + BigInt(Number.parseInt(digit, base))
    if (integer >= 2n ** 64n) return 2 ** 64
  }
  return Number(BigInt.asUintN(64, text.startsWith('-') ? -integer : integer))
}

/** Scripts recognize `cjson.null` by its text, which depends on the C library. */
export const tostring: CReplacement = (call, original) => {
  const value = call.get(1)
  const count = call.run(original)
  if (isOfType(value, LuaType.pointer) && value.address === 0) call.set(-1, 'userdata: (nil)')
  return count
}

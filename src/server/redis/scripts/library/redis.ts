/** The arguments of `redis.call` and `redis.pcall`. The engine alone would round their numbers to 14 digits. */
import { LuaType } from '../heap-format.ts'
import type { CReplacement } from './call.ts'

/** Returns no result if an argument is neither a string nor a number. wrapper.ts then returns the error. */
export const pcall: CReplacement = (call, original) => {
  for (let index = call.size; index > 0; index--) {
    const argument = call.get(index)
    if (typeof argument === 'number') call.set(index, numberText(argument))
    else if (argument?.type !== LuaType.string) return 0
  }
  return call.run(original)
}

/** Returns the fewest digits that keep the value of a number, in the notation of Valkey. */
export function numberText(number: number): string {
  if (Number.isSafeInteger(number)) return String(number)
  if (Number.isInteger(number) && Math.abs(number) <= 2 ** 62) return String(BigInt(number))
  if (Number.isNaN(number)) return 'nan'
  if (!Number.isFinite(number)) return number > 0 ? 'inf' : '-inf'
  const [mantissa, exponent] = Math.abs(number).toExponential().split('e') as [string, string]
  const [sign, digits, power] = [number < 0 ? '-' : '', mantissa.replace('.', ''), Number(exponent)]
  const zeros = power - digits.length + 1
  if (zeros >= 0 && zeros < 8) return sign + digits + '0'.repeat(zeros)
  if (zeros >= 0 || (zeros <= -7 && Math.abs(power) >= 4)) return `${sign}${mantissa}e${exponent}`
  if (power < 0) return `${sign}0.${'0'.repeat(-power - 1)}${digits}`
  return `${sign}${digits.slice(0, power + 1)}.${digits.slice(power + 1)}`
}

/**
 * Converts Lua's numbers to the integers of C, as Redis does on x86-64. C leaves the result open
 * for a number that does not fit. WebAssembly takes the nearest one that fits, and x86-64 the lowest.
 */
import type { Call } from './call.ts'

const longMin = -(2n ** 63n)

/** Returns whether the engine converts a number to an `int` or a `long` as Redis does. */
export const fitsInt = (number: number): boolean => number > -(2 ** 31) - 1 && number < 2 ** 31

export const fitsLong = (number: number): boolean => number >= -(2 ** 63) && number < 2 ** 63

export const longOf = (number: number): bigint => (fitsLong(number) ? BigInt(Math.trunc(number)) : longMin)

export function unsignedLongOf(number: number): bigint {
  if (number >= 2 ** 64) return 0n
  return number >= 2 ** 63 ? BigInt(number) : BigInt.asUintN(64, longOf(number))
}

/** For an argument of which Redis keeps the low 32 bits. */
export const asInt = (number: number): number => Number(BigInt.asIntN(32, longOf(number)))

/** For a position in a string, which has 64 bits in Redis. Every string here is far shorter than 2^30. */
export const asPosition = (number: number): number => (longOf(number) < 0n ? -(2 ** 30) : 2 ** 30)

/** Converts the arguments from `first` to `last` that are too large for the engine. */
export function convertArguments(call: Call, convert: (number: number) => number, first: number, last: number): void {
  for (let index = first, end = Math.min(last, call.size); index <= end; index++) {
    const number = call.numberAt(index)
    if (number !== undefined && !fitsInt(number)) call.set(index, convert(number))
  }
}

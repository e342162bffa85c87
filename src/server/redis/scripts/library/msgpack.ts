/** The library `cmsgpack`, which differs from that of Redis for numbers from 2^63 on. */
import { isOfType, LuaType, type LuaValue } from '../heap-format.ts'
import type { Call, CFunction, CReplacement } from './call.ts'
import { asPosition, convertArguments, fitsLong } from './integers.ts'
import { floatText, headText, hugeIntegersIn, mayHaveCutNumber, withSigned } from './msgpack-format.ts'

/** `cmsgpack` writes nil for a table at this depth. */
const depthMax = 16

export const pack: CReplacement = (call, original) => {
  const { size } = call
  const count = call.run(original)
  if (!mayHaveCutNumber(call.heap.bytesOf(call.get(-1)))) return count
  call.set(-1, Array.from({ length: size }, (_, at) => packExactly(call, original, call.get(at + 1), 0)).join(''))
  return count
}

function packExactly(call: Call, original: CFunction, value: LuaValue, depth: number): string {
  if (typeof value === 'number' && Number.isFinite(value) && !fitsLong(value)) return floatText(value)
  if (!isOfType(value, LuaType.table)) return call.heap.textOf(call.invoke(original, value))
  if (depth === depthMax) return packExactly(call, original, undefined, depth)
  const entries = new Map<LuaValue, LuaValue>()
  call.heap.forEach(value, (key, item) => entries.set(key, item))
  const items = Array.from({ length: entries.size }, (_, at) => entries.get(at + 1))
  const isArray = !items.includes(undefined)
  const parts = (isArray ? items : [...entries].flat()).map((item) => packExactly(call, original, item, depth + 1))
  return headText(isArray, entries.size) + parts.join('')
}

/**
 * Redis reads an unsigned integer of 64 bits as a signed one. After the data, the function takes
 * `positions` arguments, of which the last is the offset.
 */
export const unpack =
  (positions: 0 | 1 | 2): CReplacement =>
  (call, original) => {
    convertArguments(call, asPosition, 2, positions + 1)
    const numbers = Array.from({ length: positions }, (_, at) => Math.trunc(call.numberAt(at + 2) ?? 0))
    const count = call.run(original)
    const data = call.heap.bytesOf(call.get(1))
    // Unless all data was wanted, the first result is the next offset, or -1 at the end.
    const next = positions === 1 || numbers.some((number) => number > 0) ? Number(call.get(-count)) : -1
    const found = hugeIntegersIn(data, numbers.at(-1) ?? 0, next < 0 ? data.length : next)
    if (found.length === 0) return count
    call.resize(positions + 1)
    for (const [at, number] of numbers.entries()) call.set(at + 2, number)
    call.set(1, withSigned(data, found))
    return call.run(original)
  }

/** Converts the prefix, cursor and bounds of a list into one range of keys, in byte order. */
import { compareBytes, copyOf } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'

/** Restricts a list under one tag to the keys in [from, to). */
export type ListBounds = { readonly from: Uint8Array; readonly to: Uint8Array; readonly isReverse: boolean }

export type KeySelection = {
  readonly prefix: Uint8Array
  /** Only keys that follow this one in the direction of the list. */
  readonly after: Uint8Array | undefined
  readonly bounds?: ListBounds | undefined
}

/** The keys in [low, high). Without `high`, the range ends with its bucket. */
export type ByteKeyRange = { readonly low: Uint8Array } & (
  | { readonly isReverse: false; readonly high: Uint8Array | undefined }
  | { readonly isReverse: true; readonly high: Uint8Array }
)

export type BucketRange = ByteKeyRange & { readonly bucketId: number }

export function rangeOf({ prefix, after, bounds }: KeySelection): ByteKeyRange {
  const low = greaterKey(prefix, bounds?.from)
  const end = endOfPrefix(prefix)
  if (bounds?.isReverse === true) return { low, high: lesserKey(lesserKey(bounds.to, end), after), isReverse: true }
  const high = bounds === undefined ? end : lesserKey(bounds.to, end)
  return { low: greaterKey(low, after && successorOf(after)), high, isReverse: false }
}

/** Returns where a search of the range starts. A reverse one starts before this key. */
export const startOf = (range: ByteKeyRange): Uint8Array => (range.isReverse ? range.high : range.low)

/** Returns whether the key in `u8[start, end)` is in the range. */
export function isInRange({ low, high }: ByteKeyRange, u8: Uint8Array, start: number, end: number): boolean {
  if (compareBytes(u8, start, end, low, 0, low.length) < 0) return false
  return high === undefined || compareBytes(u8, start, end, high, 0, high.length) < 0
}

/** Returns the least key that is greater than `key`. */
export function successorOf(key: Uint8Array): Uint8Array {
  const next = new Uint8Array(key.length + 1)
  next.set(key)
  return next
}

/** Returns the `after` with which a list begins exactly at `key`. */
export function positionBefore(key: Uint8Array, isReverse = false): Uint8Array | undefined {
  if (isReverse) return key.length < Limits.keyBytesMax ? successorOf(key) : endOfPrefix(key)
  if (key.at(-1) === 0) return key.length === 1 ? undefined : key.slice(0, -1)
  const previous = new Uint8Array(Limits.keyBytesMax).fill(0xff)
  previous.set(key)
  previous[key.length - 1]!--
  return previous
}

/** Returns the least key that is greater than all keys with the prefix, if there is one. */
export function endOfPrefix(prefix: Uint8Array): Uint8Array | undefined {
  let last = prefix.length - 1
  while (last >= 0 && prefix[last] === 0xff) last--
  if (last < 0) return undefined
  const end = copyOf(prefix, 0, last + 1)
  end[last]!++
  return end
}

export const compareKeys = (a: Uint8Array, b: Uint8Array): number => compareBytes(a, 0, a.length, b, 0, b.length)

export const greaterKey = (a: Uint8Array, b: Uint8Array | undefined): Uint8Array =>
  b !== undefined && compareKeys(b, a) > 0 ? b : a

export const lesserKey = (a: Uint8Array, b: Uint8Array | undefined): Uint8Array =>
  b !== undefined && compareKeys(b, a) < 0 ? b : a

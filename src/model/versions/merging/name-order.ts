/** Sorts the packed fields of a set or a map by name, without making a string of each name. */
import { compareBytes } from '../../../base/bytes.ts'

/** By row: where a key begins and ends in `bytes`. */
type Keys = { readonly bytes: Uint8Array; readonly keyStarts: readonly number[]; readonly keyEnds: readonly number[] }

/** Below this number of rows, an insertion sort is cheaper. */
const radixSortMin = 16
/** By digit. The digit 0 is the end of a name, and the others are a byte plus 1. */
const places = new Int32Array(257)

/** Places in the list of rows whose keys are equal in their first `depth` bytes. */
type Range = { readonly first: number; readonly end: number; readonly depth: number }

/** Sorts rows by their keys, with a radix sort that begins at the first byte. */
export function sortByName(keys: Keys, rows: number[]): void {
  let sorted = 1
  while (sorted < rows.length && compare(keys, rows[sorted - 1]!, rows[sorted]!, 0) < 0) sorted++
  if (sorted >= rows.length) return
  const spare = rows.slice()
  const ranges: Range[] = [{ first: 0, end: rows.length, depth: 0 }]
  for (let range = ranges.pop(); range !== undefined; range = ranges.pop()) {
    if (range.end - range.first < radixSortMin) insertionSort(keys, rows, range)
    else distribute(keys, rows, spare, range, ranges)
  }
}

function compare({ bytes, keyStarts, keyEnds }: Keys, a: number, b: number, depth: number): number {
  return compareBytes(bytes, keyStarts[a]! + depth, keyEnds[a]!, bytes, keyStarts[b]! + depth, keyEnds[b]!)
}

function digitOf({ bytes, keyStarts, keyEnds }: Keys, row: number, depth: number): number {
  const at = keyStarts[row]! + depth
  return at < keyEnds[row]! ? bytes[at]! + 1 : 0
}

/** Orders a range by the first byte in which its keys differ, and adds the parts that remain to `ranges`. */
function distribute(keys: Keys, rows: number[], spare: number[], range: Range, ranges: Range[]): void {
  const { first, end } = range
  const depth = sharedBytesOf(keys, rows, range)
  places.fill(0)
  for (let at = first; at < end; at++) {
    spare[at] = rows[at]!
    places[digitOf(keys, rows[at]!, depth)]!++
  }
  for (let digit = 0, next = first; next < end; digit++) {
    const count = places[digit]!
    if (count > 1 && digit > 0) ranges.push({ first: next, end: next + count, depth: depth + 1 })
    places[digit] = next
    next += count
  }
  for (let at = first; at < end; at++) rows[places[digitOf(keys, spare[at]!, depth)]!++] = spare[at]!
}

/** Returns the length of the prefix that the keys of a range share. */
function sharedBytesOf(keys: Keys, rows: readonly number[], { first, end, depth }: Range): number {
  // It advances in all keys together. Key by key, it could read long prefixes again for each part of the range.
  for (let shared = depth; ; shared++) {
    const digit = digitOf(keys, rows[first]!, shared)
    if (digit === 0) return shared
    for (let at = first + 1; at < end; at++) if (digitOf(keys, rows[at]!, shared) !== digit) return shared
  }
}

function insertionSort(keys: Keys, rows: number[], { first, end, depth }: Range): void {
  for (let next = first + 1; next < end; next++) {
    const row = rows[next]!
    let at = next
    for (; at > first && compare(keys, rows[at - 1]!, row, depth) > 0; at--) rows[at] = rows[at - 1]!
    rows[at] = row
  }
}

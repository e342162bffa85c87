/**
 * A blocked Bloom filter: all bits of a key lie in one 512-bit cache line (Putze, Sanders and
 * Singler, 2007), so a lookup costs one cache miss. One half of the key's hash selects the line.
 * The other half selects the bits, multiplied by the golden ratio for each probe (as in RocksDB's
 * FastLocalBloom).
 *
 * This is part of the table format: the bits of a key must never change.
 *
 * The hash is `KeyHash` with `filterSeed`. The seed is not secret. An attacker who aims keys at one
 * line makes reads slower, never wrong.
 */
import type { HashSeed } from '../../../../base/hashing/key-hash.ts'

/** Seed of the filters' hash. Filters are stored on disk, so it must never change. */
export const filterSeed: HashSeed = { low: 0x53554e57, high: 0x49534531 }

export const filterLineBytes = 64
const lineWords = filterLineBytes / 4
const lineBits = filterLineBytes * 8
const goldenRatio = 0x9e3779b9 | 0

/** Returns the size in lines of a filter for `keys` keys, at least 1. */
export function filterLines(keys: number, bitsPerKey: number): number {
  return Math.max(1, Math.ceil((keys * bitsPerKey) / lineBits))
}

/**
 * Returns the number of probes with the fewest false positives. The optimum is ln 2 x `bitsPerKey`,
 * slightly less here because lines fill unevenly.
 */
export function filterProbes(bitsPerKey: number): number {
  return Math.max(1, Math.min(12, Math.round(bitsPerKey * 0.6)))
}

/** Sets the bits of a key in the filter of `lines` lines that starts at `words[base]`. */
export function addToFilter(
  words: Int32Array,
  base: number,
  lines: number,
  probes: number,
  hashLow: number,
  hashHigh: number,
): void {
  const line = base + lineOf(lines, hashLow) * lineWords
  let bits = hashHigh | 0
  for (let probe = 0; probe < probes; probe++) {
    const at = line + (bits >>> 28)
    words[at] = words[at]! | (1 << ((bits >>> 23) & 31))
    bits = Math.imul(bits, goldenRatio)
  }
}

/** Returns false if the key was definitely not added. */
export function mayContain(
  words: Int32Array,
  base: number,
  lines: number,
  probes: number,
  hashLow: number,
  hashHigh: number,
): boolean {
  const line = base + lineOf(lines, hashLow) * lineWords
  let bits = hashHigh | 0
  for (let probe = 0; probe < probes; probe++) {
    if (((words[line + (bits >>> 28)]! >>> ((bits >>> 23) & 31)) & 1) === 0) return false
    bits = Math.imul(bits, goldenRatio)
  }
  return true
}

/** Scales the hash to the number of lines. Needs no division, and every line is equally likely. */
function lineOf(lines: number, hashLow: number): number {
  return Math.floor(((hashLow >>> 0) * lines) / 0x1_0000_0000)
}

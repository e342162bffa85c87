/** LCS: the longest common subsequence of two strings, by dynamic programming. */
import { integerOf, syntaxError } from '../arguments.ts'
import type { Args } from '../command.ts'
import type { Keyspace } from '../keyspace.ts'
import { mapOf, Refusal, type Reply } from '../reply.ts'
import { typeOf } from '../values.ts'
import { WorkCost } from '../work.ts'

/** A run of consecutive bytes that both strings contain. */
type Match = { aStart: number; bStart: number; length: number }

export function lcs(keyspace: Keyspace, args: Args): Reply {
  const a = stringAt(keyspace, args[1]!)
  const b = stringAt(keyspace, args[2]!)
  const flags = new Set<string>()
  let lengthMin = 0
  for (let at = 3; at < args.length; at++) {
    const option = args[at]!.toLowerCase()
    if (option === 'minmatchlen' && at + 1 < args.length) lengthMin = integerOf(args[++at]!)
    else if (option === 'len' || option === 'idx' || option === 'withmatchlen') flags.add(option)
    else throw syntaxError
  }
  if (flags.has('len') && flags.has('idx')) {
    throw new Refusal('ERR If you want both the length and indexes, please just use IDX.')
  }
  keyspace.work.spend(WorkCost.comparison * (a.length + 1) * (b.length + 1))
  const matches = matchesOf(a, b)
  const total = matches.reduce((sum, { length }) => sum + length, 0)
  if (flags.has('len')) return total
  if (!flags.has('idx')) {
    return Uint8Array.from(matches.reverse().flatMap(({ aStart, length }) => [...a.subarray(aStart, aStart + length)]))
  }
  const ranges = matches
    .filter(({ length }) => length >= lengthMin)
    .map(({ aStart, bStart, length }) => [
      [aStart, aStart + length - 1],
      [bStart, bStart + length - 1],
      ...(flags.has('withmatchlen') ? [length] : []),
    ])
  return mapOf(['matches', ranges, 'len', total])
}

function stringAt(keyspace: Keyspace, key: string): Uint8Array {
  const current = keyspace.get(key)
  if (current === undefined) return new Uint8Array(0)
  if (typeOf(current) !== 'string') throw new Refusal('ERR The specified keys must contain string values')
  return current.value
}

/**
 * Returns the matches of the longest common subsequence, last match first. Of several longest
 * subsequences, it chooses the same as Redis.
 */
function matchesOf(a: Uint8Array, b: Uint8Array): Match[] {
  const width = b.length + 1
  // The length of the longest common subsequence for each pair of prefixes. The limit on work keeps
  // it far below 2^16.
  const lengths = new Uint16Array((a.length + 1) * width)
  for (let row = 1; row <= a.length; row++) {
    for (let column = 1, at = row * width + 1; column < width; column++, at++) {
      lengths[at] =
        a[row - 1] === b[column - 1] ? lengths[at - width - 1]! + 1 : Math.max(lengths[at - width]!, lengths[at - 1]!)
    }
  }
  const matches: Match[] = []
  for (let row = a.length, column = b.length; row > 0 && column > 0; ) {
    let length = 0
    for (; row > 0 && column > 0 && a[row - 1] === b[column - 1]; row--, column--) length++
    const at = row * width + column
    if (length > 0) matches.push({ aStart: row, bStart: column, length })
    else if (lengths[at - width]! > lengths[at - 1]!) row--
    else column--
  }
  return matches
}

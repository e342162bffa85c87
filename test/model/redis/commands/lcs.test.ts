import { test } from 'node:test'
import { Database } from '../database.ts'

test('LCS returns the subsequence, its length or its ranges, and refuses long strings', () => {
  new Database().check(
    ['mset a sunrise b sunwise', 'OK'],
    ['lcs a b', 'sunise'],
    ['lcs a missing len', 0],
    [
      'lcs a b idx withmatchlen',
      [
        'matches',
        [
          [[4, 6], [4, 6], 3],
          [[0, 2], [0, 2], 3],
        ],
        'len',
        6,
      ],
    ],
    ['lcs a b idx minmatchlen 4', ['matches', [], 'len', 6]],
    ['setrange a 100000 a', 100_001],
    ['lcs a a', /busy for too long/],
  )
})

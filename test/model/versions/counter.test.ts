import assert from 'node:assert/strict'
import { test } from 'node:test'
import { smallAmountAt, smallCounterAt } from '../../../src/model/versions/counter.ts'
import { toBytes } from '../../support/bytes.ts'

test('smallCounterAt() reads at most 15 digits, and smallAmountAt() also accepts the suffix', () => {
  for (const [text, counter, amount] of [
    ['0', 0, 0],
    ['-12', -12, -12],
    ['999999999999999', 999999999999999, 999999999999999],
    ['-12,safe', NaN, -12],
    ...['', '-', '-0', '01', '1x', '1000000000000000', ',safe', '-,safe', '1,saf', '1,sane', '1,safe,safe', '1:0:'].map(
      (text) => [text, NaN, NaN] as const,
    ),
  ] as const) {
    const u8 = toBytes(`7${text}7`)
    assert.deepEqual(
      [smallCounterAt(u8, 1, u8.length - 1), smallAmountAt(u8, 1, u8.length - 1)],
      [counter, amount],
      text,
    )
  }
})

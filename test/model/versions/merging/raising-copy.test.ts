import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { RaisingCopy } from '../../../../src/model/versions/merging/raising-copy.ts'
import { VarintWriter } from '../../../../src/model/versions/merging/varint.ts'
import { seed } from '../../../tier.ts'

/** Returns a number up to 2^52, often next to a power of two, where its sum carries or grows. */
function numberFrom(random: SeededRandom): number {
  const power = 2 ** random.between(0, 51)
  return random.pick([0, power - 1, power, Math.floor(power * (1 + random.u32() / 2 ** 32))])
}

test('RaisingCopy gives the same bytes as writing the sums', () => {
  const random = new SeededRandom(seed)
  for (const count of [1, 2, 3000]) {
    const [source, expected, actual] = [new VarintWriter(), new VarintWriter(), new VarintWriter()]
    const steps = Array.from({ length: count }, () => {
      const gap = new Uint8Array(random.chance(1, 1000) ? 9000 : random.between(0, 40)).map(() => random.u32())
      const [value, amount] = [numberFrom(random), numberFrom(random)]
      source.raw(gap)
      source.uint(value)
      expected.raw(gap)
      expected.uint(value + amount)
      return { gapBytes: gap.length, amount }
    })
    source.u16(0)
    const copy = new RaisingCopy(source.toBytes(), 0, actual)
    for (const { gapBytes, amount } of steps) {
      copy.skip(gapBytes)
      copy.raise(amount)
    }
    copy.finish()
    assert.deepEqual(actual.written, expected.written)
  }
})

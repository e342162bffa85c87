import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { NumberedValues } from './numbered-values.ts'

test('NumberedValues: writeOf() identifies the write of a value and rejects damaged values', () => {
  const random = new SeededRandom(3)
  const values = new NumberedValues((into) => random.fill(into))
  for (let write = 1; write < 500; write++) {
    const value = values.of(write)
    assert.ok(value.length >= NumberedValues.bytesMin && value.length <= NumberedValues.bytesMax)
    assert.equal(values.writeOf(value), write)
    const damaged = Buffer.from(value)
    damaged[20 + (write % 30)]! ^= 1
    assert.equal(values.writeOf(damaged), -1)
    assert.equal(values.writeOf(value.subarray(1)), -1)
  }
  assert.equal(values.writeOf(Buffer.alloc(0)), -1)
})

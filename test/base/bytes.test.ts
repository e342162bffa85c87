import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyText } from '../../src/base/bytes.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { seed } from '../tier.ts'

test('keyText() returns one character per byte, for any length and also in shared memory', () => {
  const random = new SeededRandom(seed)
  for (const length of [0, 12, 13, 8192, 8193, 20_000]) {
    for (const other of [[], [0x80], [0xff], [0xc3, 0xa9], [0xef, 0xbb, 0xbf]]) {
      const bytes = Uint8Array.from({ length: length + other.length }, () => random.below(0x80))
      const shared = new Uint8Array(new SharedArrayBuffer(bytes.length))
      shared.set(bytes)
      shared.set(other, random.pick([0, length, random.below(length + 1)]))
      assert.equal(keyText(shared), Buffer.from(shared).toString('latin1'))
    }
  }
})

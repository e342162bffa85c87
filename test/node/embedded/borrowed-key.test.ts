import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyToBytes } from '../../../src/client/api/to-bytes.ts'
import { borrowedKeyBytes } from '../../../src/node/embedded/borrowed-key.ts'

test('borrowedKeyBytes() encodes like keyToBytes(), also at and beyond the longest key', () => {
  const long = [2045, 2046, 2047, 2048, 2049].flatMap((length) =>
    ['', 'é', '😀'].map((end) => 'x'.repeat(length) + end),
  )
  for (const key of ['', 'a', 'aé', '😀', ...long]) assert.deepEqual(borrowedKeyBytes(key), keyToBytes(key))
  assert.throws(() => borrowedKeyBytes('a\ud800'), { code: 'BAD_KEY' })
})

test('borrowedKeyBytes() reuses its array', () => {
  assert.equal(borrowedKeyBytes('one'), borrowedKeyBytes('two'))
})

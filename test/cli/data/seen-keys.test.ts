import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeenKeys } from '../../../src/cli/data/seen-keys.ts'

test('SeenKeys detects repeated keys, also after it has grown', () => {
  const seen = new SeenKeys()
  const key = (index: number): Uint8Array => Buffer.from(`key ${index}`)
  for (let index = 0; index < 50_000; index++) assert.equal(seen.note(key(index)), false, `key ${index} is new`)
  for (let index = 0; index < 50_000; index += 7)
    assert.equal(seen.note(key(index)), true, `key ${index} is a duplicate`)
})

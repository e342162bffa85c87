import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KeyMap } from '../../../src/base/collections/key-map.ts'
import { fc } from '../../support/property.ts'

test('KeyMap finds what a Map of texts finds, with few keys and with many', () => {
  const key = fc.uint8Array({ max: 3, maxLength: 3 })
  fc.assert(
    fc.property(fc.array(key, { size: 'medium' }), (keys) => {
      const [map, plain] = [new KeyMap<number>(), new Map<string, number>()]
      for (const [index, key] of keys.entries()) {
        assert.equal(map.get(key), plain.get(key.join()))
        if (plain.has(key.join())) continue
        map.add(key, index)
        plain.set(key.join(), index)
      }
      assert.deepEqual(map.values, [...plain.values()])
    }),
  )
})

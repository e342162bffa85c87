import assert from 'node:assert/strict'
import { test } from 'node:test'
import { copyBytes, copyWords, useNativeCopy } from '../../src/base/bytes.ts'
import { nativeCopy } from '../../src/os/native-codecs.ts'
import { fc } from '../support/property.ts'

test('copyWords() with the native copy does what `set` does, between any views', () => {
  assert.ok(nativeCopy !== undefined, 'This Node copies between views of words')
  useNativeCopy(nativeCopy)
  const viewOf = (isShared: boolean, offset: number) =>
    new Int32Array(isShared ? new SharedArrayBuffer(4096) : new ArrayBuffer(4096), 4 * offset, 1000)
  const side = fc.record({ isShared: fc.boolean(), offset: fc.nat(24), at: fc.nat(500) })
  fc.assert(
    fc.property(side, side, fc.nat(500), (from, to, words) => {
      const source = viewOf(from.isShared, from.offset)
      for (let at = 0; at < source.length; at++) source[at] = Math.imul(at + 1, 0x9e3779b1)
      const [target, expected] = [viewOf(to.isShared, to.offset), new Int32Array(1000)]
      copyWords(source, from.at, target, to.at, words)
      expected.set(source.subarray(from.at, from.at + words), to.at)
      assert.deepEqual(target, expected)
    }),
  )
})

test('copyBytes() with the native copy does what `set` does, even if the ranges overlap', () => {
  useNativeCopy(nativeCopy!)
  fc.assert(
    fc.property(fc.nat(200), fc.nat(200), fc.integer({ min: 65, max: 300 }), (from, to, bytes) => {
      const expected = Uint8Array.from({ length: 500 }, (_, at) => at % 251)
      const shared = new Uint8Array(new SharedArrayBuffer(503), 3)
      shared.set(expected)
      copyBytes(shared, from, shared, to, bytes)
      assert.deepEqual(shared, expected.copyWithin(to, from, from + bytes))
    }),
  )
})

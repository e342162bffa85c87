import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AsciiStringCache } from '../../src/base/ascii-string-cache.ts'
import { fc } from '../support/property.ts'

test('AsciiStringCache returns the text of printable ASCII only, even when cache slots collide', () => {
  const texts = new AsciiStringCache(2)
  fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 6 }), { maxLength: 20 }), fc.nat(5), (all, before) => {
      for (const bytes of [...all, ...all]) {
        const isText = bytes.every((byte) => byte >= 0x20 && byte < 0x7f)
        const within = Buffer.concat([Buffer.alloc(before, 0x61), bytes, Buffer.from('behind')])
        const text = texts.textOf(within, before, before + bytes.length)
        assert.equal(text, isText ? Buffer.from(bytes).toString('latin1') : undefined)
      }
    }),
  )
})

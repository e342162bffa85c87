import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeBase64, decodeBase64Url, encodeBase64Url } from '../../../../src/server/http/parsing/base64.ts'
import { fc } from '../../../support/property.ts'

test('Base64 and base64url round-trip any bytes', () => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 50 }), (bytes) => {
      assert.deepEqual(new Uint8Array(decodeBase64(Buffer.from(bytes).toString('base64'))!), bytes)
      assert.deepEqual(new Uint8Array(decodeBase64Url(encodeBase64Url(bytes))!), bytes)
    }),
  )
})

test('Encoding a view ignores the rest of its buffer', () => {
  const bytes = new Uint8Array([1, 2, 3, 255, 4]).subarray(3, 4)
  assert.equal(encodeBase64Url(bytes), '_w')
})

test('Decoding refuses non-canonical base64 and base64url', () => {
  for (const text of ['/w', '_w==', '/x==', '/w= =', '/w==\n', 'A', '====', '/w==/w==']) {
    assert.equal(decodeBase64(text), undefined, text)
  }
  for (const text of ['/w', '_w==', '_x', '_w ', 'A', '=', '\u00e9', '_w.'])
    assert.equal(decodeBase64Url(text), undefined, text)
})

import assert from 'node:assert/strict'
import { isUtf8 as isUtf8InNode } from 'node:buffer'
import { test } from 'node:test'
import { isUtf8 } from '../../../src/model/redis/values.ts'
import { hashContentType, setContentType } from '../../../src/model/versions/collection-format.ts'
import { contentTypeCodeOf } from '../../../src/model/versions/content-types.ts'
import { fc } from '../../support/property.ts'

test('isUtf8() agrees with Node at the edges of every range', () => {
  const edges = [0, 0x7f, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xdf, 0xe0, 0xed, 0xef, 0xf0, 0xf4, 0xf5]
  const bytes = fc.array(fc.constantFrom(...edges), { maxLength: 4 }).map((items) => Uint8Array.from(items))
  fc.assert(
    fc.property(bytes, (each) => assert.equal(isUtf8(each), isUtf8InNode(each))),
    { numRuns: 10_000 },
  )
})

test('The content types of hashes and sets keep their codes, because they are stored on disk', () => {
  assert.deepEqual([hashContentType, setContentType].map(contentTypeCodeOf), [22, 23])
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isPlainValue } from '../../../../src/engine/storage/memory/memtable-reader.ts'
import { RecordFlag } from '../../../../src/engine/storage/record.ts'
import { contentTypeCodeOf, mergingContentType } from '../../../../src/model/versions/content-types.ts'

test('isPlainValue() holds only for a simple record whose value needs no further check', () => {
  const { simple, paddingMask, tombstone, expiry, stamp } = RecordFlag
  const cases = [
    ['a value', simple | paddingMask, 'text/plain', true],
    ['siblings', 0, 'text/plain', false],
    ['a tombstone', simple | tombstone, 'text/plain', false],
    ['an expiry', simple | expiry, 'text/plain', false],
    ['a whole stamp', simple | stamp, 'text/plain', false],
    ['a merging state', simple, mergingContentType, false],
  ] as const
  for (const [name, flags, type, expected] of cases)
    assert.equal(isPlainValue(flags, contentTypeCodeOf(type)), expected, name)
})

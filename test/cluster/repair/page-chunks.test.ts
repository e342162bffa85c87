import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { chunksOf } from '../../../src/cluster/repair/page-chunks.ts'
import { writeEntry } from '../../../src/engine/storage/page-entries.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { nativeCrc32 as crc32 } from '../../../src/os/native-codecs.ts'
import { toBytes } from '../../support/bytes.ts'

const partitions = ['{a}', '{b}', '{c}', '{d}'].map((tag) => partitionOfKey(toBytes(tag)))

function entriesOf(...keys: string[]): { entries: Uint8Array; checksum: number } {
  const writer = new ByteWriter()
  for (const key of keys) writeEntry(writer, toBytes(key), 0, key.length, Uint8Array.of(1))
  const entries = writer.toBytes()
  return { entries, checksum: crc32(entries, 0, entries.length) }
}

const pageOf = (covered: number, ...keys: string[]) => ({
  ...entriesOf(...keys),
  covered,
  end: undefined,
  isDurable: true,
})

test('chunksOf() splits a page by partition, and skips those without keys', () => {
  assert.deepEqual(chunksOf(pageOf(4, '{a}1', '{a}2', '{c}1'), partitions, crc32), [
    { partition: partitions[0], ...entriesOf('{a}1', '{a}2') },
    { partition: partitions[2], ...entriesOf('{c}1') },
  ])
  for (const covered of [1, 4]) assert.deepEqual(chunksOf(pageOf(covered), partitions, crc32), [])
})

test('chunksOf() refuses a damaged page', () => {
  const page = pageOf(2, '{a}1', '{b}1')
  for (const damaged of [
    { ...page, entries: page.entries.with(-1, 2) },
    { ...page, checksum: undefined },
    { ...page, covered: 0 },
    { ...page, covered: 5 },
    pageOf(2, '{b}1', '{a}1'),
    pageOf(2, '{a}1', '{c}1'),
  ])
    assert.equal(chunksOf(damaged, partitions, crc32), undefined)
})

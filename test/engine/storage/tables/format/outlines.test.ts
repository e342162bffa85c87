/** The outlines of large records in tables of format 9. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../../src/base/seeded-random.ts'
import { firstVersionWith } from '../../../../../src/cluster/cluster-version.ts'
import { checkTable } from '../../../../../src/engine/storage/tables/checks/table-check.ts'
import { tableFormatIn, tableHeadBytes } from '../../../../../src/engine/storage/tables/format/sstable.ts'
import { TableIterator } from '../../../../../src/engine/storage/tables/format/sstable-iterator.ts'
import { readTableMeta } from '../../../../../src/engine/storage/tables/format/sstable-meta.ts'
import { fetchBlocks } from '../../../../../src/engine/storage/tables/reads/fetched-blocks.ts'
import { PageReads } from '../../../../../src/engine/storage/tables/reads/page-reads.ts'
import type { DiskFile } from '../../../../../src/env.ts'
import { mergingContentType } from '../../../../../src/model/versions/content-types.ts'
import type { Version, VersionSet } from '../../../../../src/model/versions/version-set.ts'
import { nativeCrc32 as crc32 } from '../../../../../src/os/native-codecs.ts'
import { setOf, versionOf } from '../../../../model/versions/sets.ts'
import { toBytes } from '../../../../support/bytes.ts'
import { type Entry, entryAt, lookUp, readAll, type Table, tableId, writeTable, zstd } from '../table-fixture.ts'

const random = new SeededRandom('outlines')

function randomBytes(bytes: number): Uint8Array {
  const value = new Uint8Array(bytes)
  random.fill(value)
  return value
}

/** Returns a set with `count` siblings of `bytes` each. */
function siblings(count: number, bytes: number, change: Partial<Version> = {}): VersionSet {
  const versions = Array.from({ length: count }, (_, at) =>
    versionOf(1, at + 1, { value: randomBytes(bytes), ...change }),
  )
  return setOf(versions, [{ actor: 1, counter: count }])
}

const stamp = { timeUs: 1_800_000_000_000_001, id: 7 }
const merging = { contentType: mergingContentType }
const strong = { ...siblings(1, 30_000, { stamp, isBlind: true }), lastBlindStamp: stamp, metadata: randomBytes(300) }

/** Each set, with the bytes of each value that a reader of outlines gets. */
const shapes: readonly (readonly [set: VersionSet, keptBytes: number, keyBytes?: number])[] = [
  [siblings(1, 100), 100],
  [siblings(1, 9001), 0],
  [siblings(1, 200_000, { expiresAtMs: 5, contentType: 'image/x-rare' }), 0],
  [siblings(1, 5000), 5000],
  [siblings(1, 0, { tombstone: true }), 0],
  [siblings(1, 50_000, { value: new Uint8Array(50_000) }), 0],
  [siblings(1, 20_000), 0, 2048],
  [siblings(3, 4000), 0],
  [siblings(100, 500, { stamp, expiresAtMs: 9 }), 0],
  [strong, 0],
  [siblings(1, 20_000, merging), 4],
  [siblings(2, 20_000, merging), 20_000],
  [siblings(1, 10_000), 0],
]

const entries = shapes.map(([set, , keyBytes = 8], index): Entry => {
  return { partition: 3, bucketId: 1, key: toBytes(`${100 + index}`.padEnd(keyBytes, '.')), set }
})

const outlines = entries.map((entry, index): Entry => {
  const versions = entry.set.versions.map((each) => ({ ...each, value: each.value.slice(0, shapes[index]![1]) }))
  return { ...entry, set: { ...entry.set, versions } }
})

function open({ disk, path }: Table): { file: DiskFile; meta: Int32Array } {
  const file = disk.openNow(path)
  return { file, meta: readTableMeta(file, tableId, crc32) }
}

function readOutlines(file: Pick<DiskFile, 'path' | 'readNow'>, meta: Int32Array, isReverse = false): Entry[] {
  const range = { firstPartition: 3, endPartition: 4, portionBytes: isReverse ? 2048 : 16_384 }
  const iterator = new TableIterator({ file, meta, crc32, codec: zstd, ...range, outlines: true, throttle() {} })
  const found: Entry[] = []
  let isThere = isReverse ? iterator.seekBefore(3, 2, toBytes('')) : iterator.next()
  for (; isThere; isThere = isReverse ? iterator.previous() : iterator.next()) found.push(entryAt(iterator))
  return found
}

test('Outlines: a table has them from the cluster version that names them', () => {
  assert.deepEqual([firstVersionWith.outlines - 1, firstVersionWith.outlines].map(tableFormatIn), [8, 9])
})

test('Outlines: a reader gets all of a large record but its values, and other readers get the record', () => {
  for (const options of [{}, { codec: zstd }]) {
    const table = writeTable(entries, { format: 9, ...options })
    const { file, meta } = open(table)
    assert.deepEqual(readOutlines(file, meta), outlines)
    assert.deepEqual(readOutlines(file, meta, true), outlines.toReversed())
    assert.deepEqual(readAll(table, zstd), entries)
    for (const { key, set } of entries) assert.deepEqual(lookUp(file, meta, 3, 1, key, zstd), set)
    assert.deepEqual(checkTable({ file, tableId, crc32, codec: zstd, throttle() {} }).findings, [])
  }
})

test('Outlines: a reader gets whole records from a table of format 8', () => {
  const { file, meta } = open(writeTable(entries, { format: 8 }))
  assert.deepEqual(readOutlines(file, meta), entries)
})

test('Outlines: a reader reads at most 8 KiB of each record that has one', () => {
  for (const entry of entries.filter((_, index) => shapes[index]![1] <= 4)) {
    const { file, meta } = open(writeTable([entry], { format: 9 }))
    let bytes = 0
    const readNow: DiskFile['readNow'] = (buffer, start, end, at) => {
      bytes += end - start
      return file.readNow(buffer, start, end, at)
    }
    assert.equal(readOutlines({ path: file.path, readNow }, meta).length, 1)
    assert.ok(bytes <= 8192, `${bytes} bytes`)
  }
})

test('Outlines: a fetch gets all that the reader needs, also long outlines and blocks without one', () => {
  const table = writeTable(entries, { format: 9 })
  const { file, meta } = open(table)
  const range = { firstBlock: 0, endBlock: 12 }
  const noFile = { ...file, readNow: () => assert.fail('The read would block') }
  let found: Entry[] = []
  fetchBlocks(file, meta, range, { outlines: true }, (fetched) => {
    found = readOutlines(new PageReads(undefined, () => {}, new Map([['id', fetched]])).fileOf('id', noFile), meta)
  })
  table.disk.drain(random)
  assert.deepEqual(found, outlines)
})

test('Outlines: a flipped bit fails the check of the table, and the reader of outlines if it reads that bit', () => {
  const table = writeTable([entries[1]!], { format: 9 })
  const { file, meta } = open(table)
  // The header, an outline of 32 bytes, and its checksum.
  const outlineEnd = tableHeadBytes + 24 + 32 + 4
  for (let offset = tableHeadBytes; offset < outlineEnd + 8; offset++) {
    for (const bit of [0, 3, 7]) {
      table.disk.flipBit(table.path, offset, bit)
      const isRead = offset >= tableHeadBytes + 4 && offset < outlineEnd
      if (isRead) assert.throws(() => readOutlines(file, meta), { code: 'TABLE_CORRUPT' }, `byte ${offset}`)
      else assert.deepEqual(readOutlines(file, meta), [outlines[1]])
      assert.equal(checkTable({ file, tableId, crc32, codec: zstd, throttle() {} }).findings.length, 1)
      table.disk.flipBit(table.path, offset, bit)
    }
  }
})

test('Outlines: a truncated file fails the reader', () => {
  for (const bytes of [10, 100, 3000]) {
    const table = writeTable([entries[8]!], { format: 9 })
    const { file, meta } = open(table)
    table.disk.truncate(table.path, tableHeadBytes + bytes)
    assert.throws(() => readOutlines(file, meta), { code: 'TABLE_CORRUPT' })
  }
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../../src/base/seeded-random.ts'
import { hintBucketId } from '../../../../../src/config.ts'
import { withFile } from '../../../../../src/engine/storage/files.ts'
import { checkTable } from '../../../../../src/engine/storage/tables/checks/table-check.ts'
import { entryEnd, LeafEntry } from '../../../../../src/engine/storage/tables/format/leaf-entry.ts'
import { LeafIndex, leafBlockHeaderWords } from '../../../../../src/engine/storage/tables/format/leaf-index.ts'
import { readTableMeta } from '../../../../../src/engine/storage/tables/format/sstable-meta.ts'
import { TableWriter } from '../../../../../src/engine/storage/tables/format/sstable-writer.ts'
import { indexBytesOf } from '../../../../../src/engine/storage/tables/table-memory.ts'
import { emptyVersionSet } from '../../../../../src/model/versions/version-set.ts'
import { nativeCrc32 as crc32 } from '../../../../../src/os/native-codecs.ts'
import { SimDisk } from '../../../../sim/sim-disk.ts'
import { toBytes } from '../../../../support/bytes.ts'
import { seed } from '../../../../tier.ts'
import {
  actors,
  compareEntries,
  type Entry,
  recordOf,
  type Table,
  tableId,
  valueSet,
  writeTable,
} from '../table-fixture.ts'

const actorTable = { lowOf: (index: number) => actors[index]!.low, highOf: (index: number) => actors[index]!.high }
const noValue = new Uint8Array(0)

const metaOf = ({ disk, path }: Table): Int32Array =>
  withFile(disk, path, (file) => readTableMeta(file, tableId, crc32))

const findingsOf = ({ disk, path }: Table) =>
  withFile(disk, path, (file) => checkTable({ file, tableId, crc32, codec: undefined, throttle: () => {} })).findings

function describe({ leaf, bucketId, u8, keyStart, keyEnd, digest, condition }: LeafEntry): string {
  const key = Buffer.from(u8.subarray(keyStart, keyEnd)).toString()
  return `${String(leaf).padStart(4)} ${bucketId} ${key} ${digest.low} ${digest.high} ${JSON.stringify(condition)}`
}

/** Describes the entries in the leaf blocks of a partition, in their order. */
function indexed(table: Table, partition: number): string[] {
  const u8 = new Uint8Array(table.disk.contentsOf(table.path))
  const i32 = new Int32Array(u8.buffer)
  const index = new LeafIndex(metaOf(table), partition)
  const entry = new LeafEntry()
  const lines: string[] = []
  for (let block = index.firstBlock; block < index.endBlock; block++) {
    const end = index.offsetOf(block + 1) / 4
    for (let word = index.offsetOf(block) / 4 + leafBlockHeaderWords; word < end; word = entryEnd(i32, word)) {
      assert.equal(index.blockOf(entry.decode(u8, i32, word, undefined).leaf), block)
      lines.push(describe(entry))
    }
  }
  assert.equal(index.entries, lines.length)
  return lines
}

/** Returns records of all kinds, with a count for each partition. */
function entriesOf(counts: readonly number[], keyBytesMax: number): Entry[] {
  const random = new SeededRandom(seed)
  const anySet = () => {
    const [first, second] = [0, 1].map(() =>
      valueSet(noValue, {
        counter: 1 + random.below(2 ** 20) * 2 ** 20,
        ...random.pick([{}, { tombstone: true }, { expiresAtMs: 2 ** 41 + random.below(1000) }]),
      }),
    )
    const sibling = { ...second!.versions[0]!, actor: 2 }
    const vector = [...first!.vector, { actor: 2, counter: sibling.counter }]
    return random.pick([
      first!,
      first!,
      { ...first!, versions: [...first!.versions, sibling], vector },
      emptyVersionSet,
    ])
  }
  const entries = counts.flatMap((count, partition) =>
    Array.from({ length: count }, (_, index) => ({
      partition,
      bucketId: random.pick([1, 1, 2, hintBucketId]),
      key: toBytes(`${index}`.padEnd(random.below(keyBytesMax), '.')),
      set: anySet(),
    })),
  )
  return entries.sort(compareEntries)
}

for (const [name, counts, keyBytesMax] of [
  ['small partitions', [1, 0, 40, 1500, 0, 3], 20],
  ['partitions that are sorted in a scratch file (slow)', [900, 5000, 20], 2000],
] as const) {
  test(`Leaf index: has the entry of every record but hints, ordered by leaf, for ${name}`, () => {
    const entries = entriesOf(counts, keyBytesMax)
    const table = writeTable(entries, { hasLeafIndex: true })
    const entry = new LeafEntry()
    for (const partition of counts.keys()) {
      const own = entries.filter((each) => each.partition === partition && each.bucketId !== hintBucketId)
      const expected = own.map(recordOf).map(({ u8, i32 }) => describe(entry.setRecord(u8, i32, 0, actorTable)))
      assert.deepEqual(indexed(table, partition), expected.sort())
    }
    assert.deepEqual(findingsOf(table), [])
    assert.deepEqual(table.disk.paths(), [table.path])
  })
}

test('Leaf index: a scratch file that is damaged fails the table, and is removed (slow)', () => {
  const disk = new SimDisk()
  const file = disk.createNow('table')
  const writer = new TableWriter({ file, tableId, crc32, bitsPerKey: 10, actors, leafIndex: { disk }, throttle() {} })
  for (const { u8, i32 } of entriesOf([5000], 2000).map(recordOf)) writer.add(0, u8, i32, 0)
  const scratch = disk.paths().find((path) => path !== 'table')!
  assert.match(scratch, /\.sst$/, 'The next start would remove it')
  disk.flipBit(scratch, 10, 3)
  assert.throws(() => writer.finish(), { code: 'DISK_FAILED' })
  writer.abandon()
  assert.deepEqual(disk.paths(), ['table'])
})

test('Leaf index: adds at most 6 % to a table with values of 1 KB, and a tenth of a byte per key in memory (slow)', () => {
  const value = new Uint8Array(1000)
  for (const expiresAtMs of [0, 2 ** 41]) {
    const entries = Array.from({ length: 3000 }, (_, index) => ({
      partition: 7,
      bucketId: 1,
      key: toBytes(`session:${String(index).padStart(16, '0')}`),
      set: valueSet(value, { expiresAtMs }),
    }))
    const [without, withIndex] = [false, true].map((hasLeafIndex) => writeTable(entries, { hasLeafIndex }).written)
    assert.ok(withIndex!.fileBytes <= 1.06 * without!.fileBytes, `${withIndex!.fileBytes / without!.fileBytes}`)
    assert.ok(indexBytesOf(withIndex!) - indexBytesOf(without!) <= entries.length / 10)
  }
})

test('checkTable() finds a flipped bit in any byte of a leaf block, and names its partition', () => {
  const table = writeTable(entriesOf([5, 8, 5], 10), { hasLeafIndex: true })
  const index = new LeafIndex(metaOf(table), 1)
  assert.ok(index.entries > 0)
  for (let offset = index.offsetOf(index.firstBlock); offset < index.offsetOf(index.endBlock); offset++) {
    table.disk.flipBit(table.path, offset, offset % 8)
    assert.deepEqual(findingsOf(table), [
      { detail: index.damageOf(index.firstBlock), firstPartition: 1, endPartition: 2 },
    ])
    table.disk.flipBit(table.path, offset, offset % 8)
  }
})

test('checkTable() finds a leaf index that has valid checksums, but differs from the records', () => {
  const tableWith = (options: Parameters<typeof valueSet>[1]): Table =>
    writeTable([{ partition: 3, bucketId: 1, key: toBytes('key'), set: valueSet(noValue, options) }], {
      hasLeafIndex: true,
    })
  for (const other of [{ counter: 2, expiresAtMs: 5 }, { expiresAtMs: 6 }]) {
    const table = tableWith({ expiresAtMs: 5 })
    const index = new LeafIndex(metaOf(table), 3)
    const [start, end] = [index.offsetOf(0), index.offsetOf(1)]
    const bytes = tableWith(other).disk.contentsOf(table.path)
    withFile(table.disk, table.path, (file) => file.writeNow(bytes, start, end, start))
    assert.match(findingsOf(table)[0]!.detail, /does not match its records/)
  }
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  checkTable,
  countProblems,
  type TableCheck,
} from '../../../../../src/engine/storage/tables/checks/table-check.ts'
import { MetaWord } from '../../../../../src/engine/storage/tables/format/sstable.ts'
import {
  blockOffset,
  readTableFoot,
  readTableMeta,
} from '../../../../../src/engine/storage/tables/format/sstable-meta.ts'
import { nativeCrc32 as crc32 } from '../../../../../src/os/native-codecs.ts'
import { scale } from '../../../../tier.ts'
import { type Entry, type Table, tableId, valueSet, writeTable, zstd } from '../table-fixture.ts'

/** Partitions 0 to 4, with several blocks each. */
const entries: readonly Entry[] = Array.from({ length: 60 }, (_, index) => ({
  partition: Math.floor(index / 12),
  bucketId: 1 + (index % 12 > 7 ? 1 : 0),
  key: Buffer.from(`key ${100 + index}`),
  set: valueSet(Buffer.alloc(300, index), { tombstone: index % 9 === 4 }),
}))

function check(table: Table): TableCheck {
  const file = table.disk.openNow(table.path)
  try {
    return checkTable({ file, tableId, crc32, codec: zstd, throttle: () => {} })
  } finally {
    file.close()
  }
}

test('checkTable() reports no findings for an intact table, compressed or not', () => {
  for (const codec of [undefined, zstd]) {
    const options = codec === undefined ? {} : { codec }
    assert.deepEqual(check(writeTable(entries, options)), { records: entries.length, findings: [] })
  }
})

test('checkTable() finds every flipped bit, names its partition and checks the other partitions (nightly)', () => {
  const table = writeTable(entries)
  const file = table.disk.openNow(table.path)
  const meta = readTableMeta(file, tableId, crc32)
  file.close()
  const blocksEnd = meta[MetaWord.blocksEndLow]!
  const { fileBytes } = table.written
  for (let offset = 0; offset < fileBytes; offset += scale > 1 ? 1 : 7) {
    table.disk.flipBit(table.path, offset, offset % 8)
    const { records, findings } = check(table)
    table.disk.flipBit(table.path, offset, offset % 8)
    assert.equal(findings.length, 1, `byte ${offset}`)
    const { detail, firstPartition, endPartition } = findings[0]!
    assert.match(detail, /damaged|it has|it is|inconsistent/)
    if (offset < 32 || offset >= blocksEnd) {
      assert.deepEqual([firstPartition, endPartition, records], [0, Number.POSITIVE_INFINITY, 0])
      continue
    }
    assert.equal(endPartition, firstPartition + 1)
    // Each partition has 12 records. Those before the damage are still counted.
    assert.ok(records >= 48 && records < 60, `byte ${offset}: ${records} records`)
  }
})

test('checkTable() names every damaged partition', () => {
  const table = writeTable(entries)
  // Each partition has its own blocks. The fill byte of a value locates its partition.
  const bytes = Buffer.from(table.disk.contentsOf(table.path))
  const wanted = [1, 4]
  for (const partition of wanted) {
    const at = bytes.indexOf(Buffer.alloc(300, partition * 12 + 11))
    assert.ok(at > 0)
    table.disk.flipBit(table.path, at + 100, 3)
  }
  assert.deepEqual(
    check(table).findings.map(({ firstPartition, endPartition }) => [firstPartition, endPartition]),
    wanted.map((partition) => [partition, partition + 1]),
  )
})

test('checkTable() stops after 100 damaged blocks and reports all later partitions as damaged', () => {
  const entries = Array.from({ length: 300 }, (_, index) => ({
    partition: index,
    bucketId: 1,
    key: Buffer.from(`key ${index}`),
    set: valueSet(new Uint8Array(50)),
  }))
  const table = writeTable(entries)
  const meta = readTableMeta(table.disk.openNow(table.path), tableId, crc32)
  for (let block = 0; block < 200; block++) table.disk.flipBit(table.path, blockOffset(meta, 0, block) + 30, 1)
  const { findings } = check(table)
  assert.equal(findings.length, 101)
  assert.deepEqual([findings[100]!.firstPartition, findings[100]!.endPartition], [100, 300])
})

test('checkTable() rethrows disk errors and errors from throttle()', () => {
  const table = writeTable(entries)
  table.disk.fail({ kind: 'read', error: 'EIO', nth: 4, times: 1 })
  assert.throws(() => check(table), { code: 'DISK_FAILED' })
  table.disk.heal()
  const file = table.disk.openNow(table.path)
  const throttle = (): void => {
    throw new Error('no more')
  }
  assert.throws(() => checkTable({ file, tableId, crc32, codec: undefined, throttle }), /no more/)
})

test('checkTable() finds a wrong filter or record count even if all checksums match', () => {
  const table = writeTable(entries)
  const whole = Buffer.from(table.disk.contentsOf(table.path))
  const { metaOffset, metaBytes } = footOf(table)
  const forged = (change: (words: Int32Array) => void): TableCheck => {
    const meta = Uint8Array.from(whole.subarray(metaOffset, metaOffset + metaBytes))
    const words = new Int32Array(meta.buffer)
    change(words)
    words[MetaWord.crc] = crc32(meta, 8, metaBytes)
    const file = table.disk.openNow(table.path)
    file.writeNow(meta, 0, metaBytes, metaOffset)
    file.close()
    return check(table)
  }
  assert.deepEqual(forged(() => {}).findings, [])
  const denied = forged((words) => words.fill(0, words[MetaWord.filter]!, words[MetaWord.filter]! + 16))
  assert.ok(denied.findings.length > 0)
  for (const { detail } of denied.findings) assert.match(detail, /filter is missing a key/)
  for (const word of ['records', 'tombstones'] as const) {
    const { findings } = forged((words) => {
      words[MetaWord[word]]! += 1
    })
    assert.deepEqual(
      findings.map(({ detail }) => detail),
      [`it has ${word === 'records' ? '60 records, and its index says 61' : '7 tombstones, and its index says 8'}`],
    )
  }
})

function footOf(table: Table): { readonly metaOffset: number; readonly metaBytes: number } {
  const file = table.disk.openNow(table.path)
  const foot = readTableFoot(file, tableId, crc32)
  file.close()
  return foot
}

test('checkTable() meets a read error behind a damaged block of the same partition', () => {
  const value = Buffer.alloc(100_000)
  const table = writeTable(entries.slice(0, 6).map((entry) => ({ ...entry, set: valueSet(value) })))
  table.disk.flipBit(table.path, 100, 0)
  table.disk.breakSector(table.path, 450_000)
  assert.throws(() => check(table), { code: 'DISK_FAILED' })
})

test('countProblems() names each count in which a table differs from its meta', () => {
  const meta = new Int32Array(64)
  meta[MetaWord.records] = 9
  meta[MetaWord.tombstones] = 2
  const cases = [
    [{ records: 9, tombstones: 2 }, []],
    [{ records: 8, tombstones: 2 }, ['it has 8 records, and its index says 9']],
    [{ records: 9, tombstones: 3 }, ['it has 3 tombstones, and its index says 2']],
  ] as const
  for (const [found, problems] of cases) assert.deepEqual(countProblems(meta, found), problems)
})

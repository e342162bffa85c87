import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import type { SunwiseError } from '../../../../../src/base/errors.ts'
import { PoolingAllocator } from '../../../../../src/base/memory/buffer-allocator.ts'
import { SeededRandom } from '../../../../../src/base/seeded-random.ts'
import { MetaWord, tableIdOf, tableIdText } from '../../../../../src/engine/storage/tables/format/sstable.ts'
import { TableIterator } from '../../../../../src/engine/storage/tables/format/sstable-iterator.ts'
import {
  blockOffset,
  findBlock,
  firstBlockOf,
  readTableIndex,
  readTableMeta,
  separatorOf,
} from '../../../../../src/engine/storage/tables/format/sstable-meta.ts'
import { indexBytesOf } from '../../../../../src/engine/storage/tables/table-memory.ts'
import { nativeCrc32 as crc32 } from '../../../../../src/os/native-codecs.ts'
import { SimDisk } from '../../../../sim/sim-disk.ts'
import { hasCode } from '../../../../support/errors.ts'
import { fc } from '../../../../support/property.ts'
import { scale } from '../../../../tier.ts'
import {
  compareEntries,
  type Entry,
  entryAt,
  iterate,
  lookUp,
  readAll,
  recordOf,
  type Table,
  tableId,
  valueSet,
  writeTable,
  zstd,
} from '../table-fixture.ts'

const textBytes = (text: string): Uint8Array => new TextEncoder().encode(text)

/** Keys that stress separators: prefixes of each other, zeros, 0xff and long common prefixes. */
const hardKey = fc.oneof(
  { weight: 3, arbitrary: fc.uint8Array({ minLength: 1, maxLength: 12 }) },
  {
    weight: 3,
    arbitrary: fc
      .array(fc.constantFrom(0, 1, 255), { minLength: 1, maxLength: 14 })
      .map((bytes) => Uint8Array.from(bytes)),
  },
  {
    weight: 2,
    arbitrary: fc
      .tuple(fc.constantFrom('user:profile:000', 'a', ''), fc.nat(500))
      .map(([start, number]) => textBytes(`${start}${number}`)),
  },
  {
    weight: 1,
    arbitrary: fc
      .tuple(fc.nat(40), fc.constantFrom(0, 7))
      .map(([length, byte]) => new Uint8Array(1 + length).fill(byte)),
  },
)

const hardEntry = fc.record(
  {
    partition: fc.oneof(fc.constantFrom(3, 4, 900), fc.nat(1023)),
    bucketId: fc.constantFrom(1, 2, 255, 256, 0x8000_0000, 0xffff_ffff),
    key: hardKey,
    set: fc.nat(700).map((bytes) => valueSet(new Uint8Array(bytes).fill(bytes), { counter: bytes + 1 })),
  },
  { noNullPrototype: true },
)

function sorted(entries: readonly Entry[]): Entry[] {
  const unique = new Map(
    entries.map((entry) => [`${entry.partition} ${entry.bucketId} ${Buffer.from(entry.key).toString('hex')}`, entry]),
  )
  return [...unique.values()].sort(compareEntries)
}

const hardEntries = fc.array(hardEntry, { minLength: 1, maxLength: 300, size: 'max' }).map(sorted)

test('SSTable: the iterator and lookups return all written records, plain and compressed (slow)', () => {
  fc.assert(
    fc.property(
      hardEntries,
      fc.boolean(),
      fc.array(hardEntry, { maxLength: 50, size: 'max' }),
      (entries, isCompressed, others) => {
        const codec = isCompressed ? zstd : undefined
        const table = writeTable(entries, { codec: codec! })
        assert.deepEqual(readAll(table, codec), entries)
        const file = table.disk.openNow(table.path)
        const meta = readTableMeta(file, tableId, crc32)
        for (const entry of entries) {
          assert.deepEqual(lookUp(file, meta, entry.partition, entry.bucketId, entry.key, codec), entry.set)
        }
        for (const other of others) {
          const wanted = entries.find((entry) => compareEntries(entry, other) === 0)
          assert.deepEqual(lookUp(file, meta, other.partition, other.bucketId, other.key, codec), wanted?.set)
        }
      },
    ),
    { numRuns: 150 * scale },
  )
})

test('SSTable: the separator of a block is the least key that leads to it', () => {
  fc.assert(
    fc.property(hardEntries, (entries) => {
      const table = writeTable(entries)
      const meta = readTableMeta(table.disk.openNow(table.path), tableId, crc32)
      const u8 = new Uint8Array(meta.buffer)
      for (const partition of new Set(entries.map((entry) => entry.partition))) {
        for (let block = firstBlockOf(meta, 0, partition) + 1; block < firstBlockOf(meta, 0, partition + 1); block++) {
          const { bucketId, key } = separatorOf(meta, partition, block)
          assert.equal(findBlock(u8, meta, 0, partition, bucketId, key, 0, key.length), block)
          if (key.length > 0) assert.ok(findBlock(u8, meta, 0, partition, bucketId, key, 0, key.length - 1) < block)
        }
      }
    }),
    { numRuns: 30 * scale },
  )
})

test('SSTable: an iterator seeks to any key within its partitions, with or without a loaded filter (slow)', () => {
  const memory = new PoolingAllocator(1 << 20)
  fc.assert(
    fc.property(
      hardEntries,
      fc.nat(1023),
      fc.nat(1023),
      fc.array(hardEntry, { minLength: 1, maxLength: 30, size: 'max' }),
      fc.boolean(),
      (entries, a, b, starts, isComplete) => {
        const [first, end] = [Math.min(a, b), Math.max(a, b) + 1]
        const table = writeTable(entries)
        const file = table.disk.openNow(table.path)
        const whole = readTableMeta(file, tableId, crc32)
        const meta = isComplete ? whole : readTableIndex(file, tableId, crc32, memory)
        assert.ok(isComplete || meta.length < whole.length)
        const inRange = entries.filter(({ partition }) => partition >= first && partition < end)
        const iterator = iterate(file, meta, first, end, undefined, 4096)
        const seen: Entry[] = []
        while (iterator.next()) seen.push(entryAt(iterator))
        assert.deepEqual(seen, inRange)
        for (const start of [...starts, ...entries.slice(0, 20)]) {
          const rest: Entry[] = []
          for (
            let more = iterator.seek(start.partition, start.bucketId, start.key);
            more && rest.length < 5;
            more = iterator.next()
          ) {
            rest.push(entryAt(iterator))
          }
          const wanted = inRange.filter((entry) => compareEntries(entry, start) >= 0).slice(0, 5)
          assert.deepEqual(rest, wanted)
        }
        memory.end()
      },
    ),
    { numRuns: 100 * scale },
  )
})

test('SSTable: an iterator over a partition range reads only that part of the file (slow)', () => {
  const entries = sorted(
    Array.from({ length: 20_000 }, (_, index) => ({
      partition: index % 256,
      bucketId: 1,
      key: textBytes(`key ${index}`),
      set: valueSet(new Uint8Array(100)),
    })),
  )
  const table = writeTable(entries)
  const file = table.disk.openNow(table.path)
  const meta = readTableMeta(file, tableId, crc32)
  let bytesRead = 0
  const counted = Object.create(file, {
    readNow: {
      value: (u8: Uint8Array, start: number, end: number, at: number) => {
        bytesRead += end - start
        return file.readNow(u8, start, end, at)
      },
    },
  })
  const iterator = iterate(counted, meta, 10, 12, undefined, 65536)
  let records = 0
  while (iterator.next()) records++
  assert.equal(records, entries.filter(({ partition }) => partition === 10 || partition === 11).length)
  assert.ok(bytesRead < ((table.written.fileBytes * 2) / 256) * 1.1, `${bytesRead} of ${table.written.fileBytes}`)
})

test('SSTable: records larger than a block are written and read back', () => {
  const sizes = [10, 5000, 100, 300_000, 2_000_000, 0, 4096]
  const entries = sizes.map((bytes, index) => ({
    partition: index >>> 1,
    bucketId: 1,
    key: textBytes(`${index}`.padEnd(index === 3 ? 2048 : 3, 'x')),
    set: valueSet(new Uint8Array(bytes).fill(index)),
  }))
  for (const codec of [undefined, zstd]) {
    const table = writeTable(entries, { codec: codec! })
    assert.deepEqual(readAll(table, codec), entries)
    const file = table.disk.openNow(table.path)
    const meta = readTableMeta(file, tableId, crc32)
    for (const { partition, bucketId, key, set } of entries) {
      assert.deepEqual(lookUp(file, meta, partition, bucketId, key, codec), set)
    }
  }
})

test('SSTable: stats count records, tombstones, expiry and bytes', () => {
  const entries = [
    { partition: 5, bucketId: 1, key: textBytes('a'), set: valueSet(textBytes('v')) },
    { partition: 5, bucketId: 1, key: textBytes('b'), set: valueSet(new Uint8Array(0), { tombstone: true }) },
    {
      partition: 8,
      bucketId: 1,
      key: textBytes('c'),
      set: valueSet(textBytes('v'), { expiresAtMs: 1_900_000_000_123 }),
    },
    {
      partition: 8,
      bucketId: 1,
      key: textBytes('d'),
      set: valueSet(textBytes('v'), { expiresAtMs: 1_800_000_000_456 }),
    },
  ]
  const { written } = writeTable(entries)
  assert.equal(written.firstPartition, 5)
  assert.equal(written.endPartition, 9)
  assert.equal(written.records, 4)
  assert.equal(written.tombstones, 1)
  assert.deepEqual([...new Set(written.purgeTimes.timesMs)], [0, 1_800_000_000_456, 1_900_000_000_123])
  assert.deepEqual(written.emptyBitmap, [0b0110])
  assert.equal(written.bandBytes.length, 4)
  assert.deepEqual(
    written.bandBytes.map((bytes) => bytes > 0),
    [true, false, false, true],
  )
})

test('SSTable: a record of 1 KB takes less than 7 bytes of memory, and 16 more than its size on disk', () => {
  const entries = Array.from({ length: 2000 }, (_, index) => ({
    partition: 1,
    bucketId: 1,
    key: textBytes(`user:${1_000_000 + index}`),
    set: valueSet(new Uint8Array(1024)),
  }))
  const { written } = writeTable(entries, { bitsPerKey: 12 })
  assert.ok(indexBytesOf(written) < 7 * entries.length, `${indexBytesOf(written)}`)
  assert.ok(written.fileBytes < (recordOf(entries[0]!).u8.length + 16) * entries.length, `${written.fileBytes}`)
})

function smallTable(): Table {
  const random = new SeededRandom('small table')
  const entries = sorted(
    Array.from({ length: 60 }, (_, index) => ({
      partition: random.pick([1, 2, 9]),
      bucketId: random.pick([1, 2]),
      key: textBytes(`key ${index}`),
      set: valueSet(new Uint8Array(random.below(200)).fill(index), { counter: index + 1, tombstone: index % 9 === 0 }),
    })),
  )
  return writeTable(entries)
}

test('SSTable: every flipped bit in a small table is detected (slow)', () => {
  const table = smallTable()
  const wanted = readAll(table)
  const bytes = table.disk.contentsOf(table.path).length
  let detected = 0
  for (let offset = 0; offset < bytes; offset++) {
    for (let flipped = 0; flipped < 8; flipped++) {
      table.disk.flipBit(table.path, offset, flipped)
      assert.throws(() => readAll(table), hasCode('TABLE_CORRUPT'), `byte ${offset}, bit ${flipped} of ${bytes}`)
      detected++
      table.disk.flipBit(table.path, offset, flipped)
    }
  }
  assert.equal(detected, 8 * bytes)
  assert.deepEqual(readAll(table), wanted)
})

test('SSTable: a truncated file is detected (slow)', () => {
  const table = smallTable()
  const whole = table.disk.contentsOf(table.path)
  for (let bytes = whole.length - 1; bytes >= 0; bytes -= bytes > 300 ? 13 : 1) {
    table.disk.truncate(table.path, bytes)
    assert.throws(() => readAll(table), hasCode('TABLE_CORRUPT'), `${bytes} bytes`)
  }
})

test('SSTable: an iterator that skips damage returns every block before the end of a truncated file', () => {
  const partitions = [0, 1, 2, 3]
  const entries = partitions.map((partition) => ({
    partition,
    bucketId: 1,
    key: textBytes('key'),
    set: valueSet(new Uint8Array(100)),
  }))
  const table = writeTable(entries)
  const file = table.disk.openNow(table.path)
  const meta = readTableMeta(file, tableId, crc32)
  table.disk.truncate(table.path, blockOffset(meta, 0, firstBlockOf(meta, 0, 3)) + 1)
  const range = { firstPartition: 0, endPartition: 4, portionBytes: 65536, skipsDamageIn: partitions }
  const iterator = new TableIterator({ file, meta, crc32, codec: undefined, throttle: () => {}, ...range })
  const found: Entry[] = []
  while (iterator.next()) found.push(entryAt(iterator))
  assert.deepEqual(found, entries.slice(0, 3))
})

test('SSTable: swapped blocks and a wrong table id are detected', () => {
  const entry = (index: number): Entry => ({
    partition: 1,
    bucketId: 1,
    key: textBytes(`key ${1000 + index}`),
    set: valueSet(new Uint8Array(1000)),
  })
  const entries = Array.from({ length: 16 }, (_, index) => entry(index))
  const table = writeTable(entries)
  const meta = readTableMeta(table.disk.openNow(table.path), tableId, crc32)
  assert.ok(meta[MetaWord.blocks]! >= 4)
  const file = table.disk.openNow(table.path)
  const index = meta[MetaWord.index]!
  const offsetOf = (block: number): number => meta[index + block * 4]! * 4
  const bytes = offsetOf(1) - offsetOf(0)
  assert.equal(offsetOf(2) - offsetOf(1), bytes)
  const first = new Uint8Array(bytes)
  const second = new Uint8Array(bytes)
  file.readNow(first, 0, bytes, offsetOf(0))
  file.readNow(second, 0, bytes, offsetOf(1))
  file.writeNow(second, 0, bytes, offsetOf(0))
  file.writeNow(first, 0, bytes, offsetOf(1))
  assert.throws(() => readAll(table), /block 0 .* is damaged/)
  assert.throws(() => readTableMeta(file, { low: 1, high: 1 }, crc32), /it is table 0123456789abcdef and not/)
})

test('SSTable: any failed write or sync is reported (slow)', () => {
  const entries = Array.from({ length: 3 }, (_, index) => ({
    partition: 1,
    bucketId: 1,
    key: textBytes(`${index}`),
    set: valueSet(new Uint8Array(900_000)),
  }))
  let failures = 0
  for (const kind of ['write', 'sync'] as const) {
    for (let nth = 1; nth <= 10; nth++) {
      const disk = new SimDisk()
      disk.fail({ kind, error: kind === 'write' ? 'ENOSPC' : 'EIO', nth })
      try {
        writeTable(entries, { disk })
      } catch (error) {
        failures++
        assert.equal((error as SunwiseError).code, kind === 'write' ? 'DISK_FULL' : 'DISK_FAILED')
      }
    }
  }
  assert.ok(failures >= 5, `${failures}`)
})

test('SSTable: a table id converts to 16 hexadecimal characters and back', () => {
  assert.equal(tableIdText(tableId), '0123456789abcdef')
  assert.deepEqual(tableIdOf('0123456789abcdef'), tableId)
  assert.equal(tableIdText({ low: 0, high: 0xffff_ffff }), 'ffffffff00000000')
  for (const text of ['', '0123456789abcde', '0123456789ABCDEF', '0123456789abcdef0', '../3456789abcdef']) {
    assert.equal(tableIdOf(text), undefined, text)
  }
})

test('SSTable: the file format does not change', () => {
  const entries = [
    { partition: 2, bucketId: 1, key: textBytes('alpha'), set: valueSet(textBytes('one')) },
    {
      partition: 2,
      bucketId: 1,
      key: textBytes('beta'),
      set: valueSet(new Uint8Array(0), { tombstone: true, counter: 7 }),
    },
    {
      partition: 4,
      bucketId: 2,
      key: textBytes('gamma'),
      set: valueSet(textBytes('three'), { expiresAtMs: 1_800_000_000_000 }),
    },
  ]
  const { disk, path } = writeTable(entries, { hasLeafIndex: true })
  assert.equal(
    Buffer.from(disk.contentsOf(path)).toString('base64'),
    'U1dUMQgAAADvzauJZ0UjAQAAAAAAAAAAAAAAAAAAAAB/iFAIXAAAAAAAAAACAAIA782riQAAAAAkAAAAIAAFAAEAAAARAAAAAQAAAAAAAABhbH' +
      'BoYQAAAG9uZQAcAAAAIAAEAAEAAAADAAAABwAAAAAAAABiZXRhAAAJALDKSvNMAAAAAAAAAAEABADvzauJAQAAADAAAABAAAUAAgAAADUAAAAB' +
      'AAAAAAAAAGdhbW1hAAAAAFBcGKMBAAB0aHJlZQAAAAAAAACJz3lX782riQAAAAAwiQQAAQAAAMpzC9iBj1qiYmV0YQEAAAAAAAAAAAAAAAcAAA' +
      'ClDAUAAQAAALnUAfq6DAoCYWxwaGEAAACF4wXx782riQEAAADogQUAAgAAALnUAfq6DAoCZ2FtbWEAAAABAKMBAFBcGAAAAAABAAAAU1dNMc1P' +
      'nMcAAgAAXAAAAO/Nq4lnRSMBAgAAAAMAAAACAAAAAQAAAAYAAAADAAAAMAAAADwAAABkAAAAbAAAACAAAABIAAAATgAAAAMAAAADAAAAAQAAAF' +
      'EAAAAAAAAACwAAAAgAAADIAAAAAAAAAAkAAAAJAAAAAAAAAAAAAAAAAEIUASBFCgBACAACkBAAAAgAAIAQAAAEAAACJAAgAAAKAAAACABAAASA' +
      'ACAKAAAABIAAIFAQIAAAICAIAQwjAAAAAAAAAAAAAAAAAQAAAAAAAAAAAAAAAQAAAAAAAAAAAAAAAgAAAAAAAAAAAAAACAAAAAAAAAAAAAAAAA' +
      'AAAB8AAAAAAAAAAAAAAAAAAAAyAAAAAAAAAAAAAAAAAAAAAQAAAAEAAIACAAAAAgAAgAMAAAADAACApAAAAAAAAACAAAAAAAAAAAIAAAABAAAA' +
      'AAAAAAEAAAABAAAAAgAAAAAAAAAyAAAARAAAAFEAAAAEAAAABgAAAAYAAAAIAAAAAAAAAAEAAAAAAAAAAQAAAAIAAAABAAAAAQAAACQAAAAAAA' +
      'AAAQAwAAAAAgAAAAEAAAAwAAAAAAAAAAEARQAAAAIAJAAAAAAAAAAAAAAABQBhbHBoYQQAMAAAAABQXBijAQAABQBnYW1tYQAAAAFhbHBoYQAA' +
      'AAJnYW1tYQAAAABTV0YxX777+EQBAAAAAAAAAAIAAAgAAADvzauJZ0UjAQ==',
  )
})

test('SSTable: format 9 has a fixed encoding of outlines, shared prefixes and shared tails', () => {
  const paths = ['a/', 'b/long-directory-that-all-keys-share/1', 'b/long-directory-that-all-keys-share/2']
  const large = valueSet(new Uint8Array(8200).fill(7), { expiresAtMs: 1_800_000_000_000 })
  const entries = [2, 3].flatMap((partition) =>
    paths.map((key) => ({ partition, bucketId: 1, key: textBytes(key), set: large })),
  )
  const { disk, path } = writeTable(entries, { format: 9, hasLeafIndex: true })
  const file = Buffer.from(disk.contentsOf(path))
  // The head of the file, and the first block up to its payload.
  assert.equal(
    file.toString('base64', 0, 96),
    'U1dUMQkAAADvzauJZ0UjAQAAAAAAAAAAAAAAAAAAAABnGTpdcCAAAAAAAAABgAIA782riQAAAAAkAAAAIAACAAEAAAAFAAAAAQAAAAAAAABhLwAAAFBcGKMBAABaQsml',
  )
  assert.equal(createHash('sha256').update(file).digest('base64'), 'Lq2ps8SmSZFmSa0IEQAVrw8XaiW7lfLSgddyHzRfA28=')
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { ByteWriter } from '../../../../../src/base/bytes.ts'
import {
  compareTail,
  copyTail,
  SharingTailWriter,
  tailBytesAt,
} from '../../../../../src/engine/storage/tables/format/separator-tails.ts'
import {
  findBlock,
  firstBlockOf,
  readTableMeta,
  separatorOf,
} from '../../../../../src/engine/storage/tables/format/sstable-meta.ts'
import { nativeCrc32 as crc32 } from '../../../../../src/os/native-codecs.ts'
import { toBytes } from '../../../../support/bytes.ts'
import { scale } from '../../../../tier.ts'
import { compareEntries, lookUp, tableId, valueSet, writeTable } from '../table-fixture.ts'

/** Paths that share beginnings of any length, and that may be prefixes of each other. */
const path = fc
  .array(fc.constantFrom('a', 'b', '\0', 'c'.repeat(7), 'd'.repeat(16), 'd'.repeat(45)), { minLength: 1, maxLength: 8 })
  .map((parts) => toBytes(parts.join('')))
const paths = fc.array(path, { minLength: 1, maxLength: 120, size: 'max' })

test('Separator tails: shared tails keep their bytes and their order, and take no more space than whole ones', () => {
  fc.assert(
    fc.property(paths, (all) => {
      const heap = new ByteWriter()
      const writer = new SharingTailWriter(heap)
      const tails = all.map((bytes) => writer.add(bytes, 0, bytes.length))
      assert.ok(heap.length <= all.reduce((sum, { length }) => sum + 2 + length, 0))
      for (const [index, tail] of tails.entries()) {
        const copy = new Uint8Array(tailBytesAt(heap.written, 0, tail))
        copyTail(heap.written, 0, tail, copy.length, copy, 0)
        assert.deepEqual(copy, all[index])
        for (const key of all.slice(0, 20)) {
          const order = compareTail(heap.written, 0, tail, copy.length, key, 0, key.length)
          assert.equal(order > 0, Buffer.compare(copy, key) > 0)
        }
      }
    }),
    { numRuns: 50 * scale },
  )
})

test('Separator tails: a table that shares tails and prefixes leads each key to the block of format 8 (slow)', () => {
  const set = valueSet(new Uint8Array(4200))
  fc.assert(
    fc.property(paths, paths, fc.constantFrom(1, 4, 40), fc.constantFrom(0, 30), (keys, others, partitions, common) => {
      const keyOf = (end: Uint8Array): Uint8Array => Uint8Array.from([...new Uint8Array(common).fill(9), ...end])
      const entries = keys
        .map((key, index) => ({ partition: index % partitions, bucketId: index % 7 ? 1 : 2, key: keyOf(key), set }))
        .sort(compareEntries)
        .filter((entry, index, all) => index === 0 || compareEntries(all[index - 1]!, entry) < 0)
      const [plain, shared] = ([8, 9] as const).map((format) => {
        const table = writeTable(entries, { format })
        const file = table.disk.openNow(table.path)
        const meta = readTableMeta(file, tableId, crc32)
        for (const { partition, bucketId, key } of entries) assert.ok(lookUp(file, meta, partition, bucketId, key))
        return entries.map(({ partition, bucketId }, block) => {
          const key = keyOf(others[block % others.length]!)
          const found = findBlock(new Uint8Array(meta.buffer), meta, 0, partition, bucketId, key, 0, key.length)
          return [found, block > firstBlockOf(meta, 0, partition) && separatorOf(meta, partition, block)]
        })
      })
      assert.deepEqual(shared, plain)
    }),
    { numRuns: 200 * scale },
  )
})

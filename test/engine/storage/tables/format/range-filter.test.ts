import assert from 'node:assert/strict'
import { test } from 'node:test'
import { endOfPrefix, successorOf } from '../../../../../src/engine/shard/key-range.ts'
import { RangeProbe } from '../../../../../src/engine/storage/tables/format/range-filter.ts'
import { readTableMeta } from '../../../../../src/engine/storage/tables/format/sstable-meta.ts'
import { nativeCrc32 } from '../../../../../src/os/native-codecs.ts'
import { fc } from '../../../../support/property.ts'
import { scale } from '../../../../tier.ts'
import { compareEntries, tableId, valueSet, writeTable } from '../table-fixture.ts'

/** Both delimiters, their neighbours, and the least and the greatest byte. */
const anyKey = fc
  .array(fc.constantFrom(0, 0x2f, 0x30, 0x39, 0x3a, 0x3a, 0x3b, 0xff), { minLength: 1, maxLength: 8 })
  .map((bytes) => Uint8Array.from(bytes))
const anyEntry = fc.record({ partition: fc.nat(2), bucketId: fc.constantFrom(1, 0xffff_fff0), key: anyKey })

test('RangeProbe: mayBeIn() is true for every range that contains a key of the table (slow)', () => {
  const set = valueSet(new Uint8Array(0), { tombstone: true })
  fc.assert(
    fc.property(fc.array(anyEntry, { minLength: 1, maxLength: 30, size: 'max' }), fc.array(anyKey), (drawn, others) => {
      const sorted = drawn.map((entry) => ({ ...entry, set })).sort(compareEntries)
      const entries = sorted.filter((entry, at) => at === 0 || compareEntries(sorted[at - 1]!, entry) < 0)
      const { disk, path } = writeTable(entries, { bitsPerKey: 32 })
      const meta = readTableMeta(disk.openNow(path), tableId, nativeCrc32)
      for (const { partition, bucketId, key } of entries) {
        const prefixes = Array.from({ length: key.length + 1 }, (_, bytes) => key.subarray(0, bytes))
        const lows = [...prefixes, ...others.filter((other) => Buffer.compare(other, key) <= 0)]
        const highs = [
          successorOf(key),
          ...prefixes.map(endOfPrefix),
          ...others.filter((other) => Buffer.compare(other, key) > 0),
        ]
        for (const low of lows)
          for (const high of highs) assert.ok(new RangeProbe(bucketId, { low, high }).mayBeIn(meta, partition))
      }
    }),
    { numRuns: 150 * scale },
  )
})

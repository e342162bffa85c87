import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AssertionError } from '../../../../src/base/assert.ts'
import { clip } from '../../../../src/engine/storage/tables/partition-range.ts'
import {
  decodeRow,
  encodeRow,
  entryBeyond,
  type ManifestEntry,
  rowEdits,
  rowKey,
  rowKeyPrefix,
  type TableEdit,
  TableManifest,
} from '../../../../src/engine/storage/tables/table-manifest.ts'
import {
  bandCountOf,
  decodeStats,
  encodeStats,
  isTableId,
  partitionBytes,
  rangeBytes,
  statsKey,
  type TableStats,
} from '../../../../src/engine/storage/tables/table-stats.ts'
import { hex, toHex } from '../../../support/bytes.ts'
import { hasCode } from '../../../support/errors.ts'
import { fc } from '../../../support/property.ts'
import { scale } from '../../../tier.ts'
import { tablesWithoutEntries } from './tables-without-entries.ts'

const idOf = (name: number): string => name.toString(16).padStart(16, '0')
const shardRange = { firstPartition: 0, endPartition: 8 }

/** An entry of table `name` over [firstPartition, endPartition). */
function entryOf(
  name: number,
  sequence: number,
  firstPartition: number,
  endPartition: number,
  level = 0,
): ManifestEntry {
  return { tableId: idOf(name), sequence, level, firstPartition, endPartition }
}

function statsOf(entry: ManifestEntry, changes: Partial<TableStats> = {}): TableStats {
  const { tableId, firstPartition, endPartition } = entry
  const bands = bandCountOf(endPartition - firstPartition)
  return {
    tableId,
    firstPartition,
    endPartition,
    fileBytes: 10 * bands + 2,
    records: 10,
    tombstones: 2,
    retainedTombstones: 1,
    emptyBitmap: [],
    purgeTimes: { share: 0, timesMs: [] },
    deadBytes: 3,
    bandBytes: new Array<number>(bands).fill(10),
    buckets: [],
    ...changes,
  }
}

const added = (entry: ManifestEntry, changes?: Partial<TableStats>): TableEdit['add'][number] => ({
  entry,
  stats: statsOf(entry, changes),
})
const flushOf = (entry: ManifestEntry): TableEdit => ({ remove: [], add: [added(entry)] })
/** Returns the table names of a partition, newest first. */
const names = (manifest: TableManifest, partition: number): number[] =>
  manifest.stackOf(partition).map((entry) => Number.parseInt(entry.tableId, 16))

/** The entries of three flushes over all eight partitions. */
function threeFlushes(): TableManifest {
  let manifest = TableManifest.empty(shardRange)
  for (const name of [1, 2, 3]) manifest = manifest.apply(flushOf(entryOf(name, name, 0, 8)))
  return manifest
}

test('TableManifest: a flush adds the newest row to its partitions and leaves older snapshots as is', () => {
  const empty = TableManifest.empty(shardRange)
  const one = empty.apply(flushOf(entryOf(1, 1, 0, 8)))
  const two = one.apply(flushOf(entryOf(2, 2, 3, 5)))
  assert.deepEqual([names(two, 2), names(two, 3), names(two, 4), names(two, 5)], [[1], [2, 1], [2, 1], [1]])
  assert.deepEqual([empty.runs, one.runs, two.runs], [0, 1, 2])
  assert.deepEqual([empty.newestSequence, two.newestSequence], [0, 2])
  assert.equal(two.stackOf(3), two.stackOf(4), 'Neighbours with the same rows share one array')
  assert.deepEqual([...two.tableIds()], [idOf(1), idOf(2)])
})

test('TableManifest: a compaction replaces only its partition range and keeps the rest of its inputs', () => {
  const before = threeFlushes()
  const output = entryOf(9, 2, 3, 5, 1)
  const inputs = clip([entryOf(2, 2, 0, 8), entryOf(1, 1, 0, 8)], { firstPartition: 3, endPartition: 5 })
  const after = before.apply({ remove: inputs, add: [added(output)] })
  assert.deepEqual(
    [names(after, 2), names(after, 3), names(after, 4), names(after, 5)],
    [
      [3, 2, 1],
      [3, 9],
      [3, 9],
      [3, 2, 1],
    ],
  )
  assert.deepEqual(
    after.entries.filter((entry) => entry.tableId === idOf(1)),
    [entryOf(1, 1, 0, 3), entryOf(1, 1, 5, 8)],
  )
  assert.deepEqual(tablesWithoutEntries([idOf(1), idOf(4)], [after]), [idOf(4)])
  // Removes the other two parts of table 1 in one edit without an output.
  const emptied = after.apply({ remove: [entryOf(1, 1, 0, 3), entryOf(1, 1, 5, 8)], add: [] })
  assert.deepEqual(
    [names(emptied, 0), names(emptied, 4)],
    [
      [3, 2],
      [3, 9],
    ],
  )
  assert.deepEqual(tablesWithoutEntries([idOf(1), idOf(2)], [emptied, TableManifest.empty(shardRange)]), [idOf(1)])
})

test('TableManifest: rejects edits that break the age order or name missing rows', () => {
  const manifest = threeFlushes()
  const cases: [string, TableEdit, RegExp][] = [
    ['a flush below another', flushOf(entryOf(9, 2, 0, 8)), /out of sequence with table/],
    [
      'a compaction around a row that stays',
      { remove: [entryOf(1, 1, 0, 8), entryOf(3, 3, 0, 8)], add: [added(entryOf(9, 3, 0, 8))] },
      /out of sequence with table/,
    ],
    [
      'the same in one partition only',
      { remove: [entryOf(1, 1, 0, 8), entryOf(3, 3, 0, 8), entryOf(2, 2, 0, 7)], add: [added(entryOf(9, 3, 0, 8))] },
      /in partition 7/,
    ],
    [
      'an output older than an input',
      { remove: [entryOf(2, 2, 0, 8), entryOf(1, 1, 0, 8)], add: [added(entryOf(9, 1, 0, 8))] },
      /is older than/,
    ],
    [
      'an output newer than what lies above',
      { remove: [entryOf(2, 2, 0, 8), entryOf(1, 1, 0, 8)], add: [added(entryOf(9, 4, 0, 8))] },
      /out of sequence with table/,
    ],
    [
      'an output outside of its inputs',
      {
        remove: clip([entryOf(3, 3, 0, 8)], { firstPartition: 0, endPartition: 2 }),
        add: [added(entryOf(9, 3, 0, 3))],
      },
      /from which no table was removed/,
    ],
    ['a part that is not there', { remove: [entryOf(4, 1, 0, 8)], add: [] }, /has no rows/],
    ['a part twice', { remove: [entryOf(1, 1, 0, 4), entryOf(1, 1, 3, 5)], add: [] }, /has no rows/],
    ['an empty part', { remove: [entryOf(1, 1, 3, 3)], add: [] }, /covers no partitions/],
    [
      'a row outside of its table',
      { remove: [], add: [{ entry: entryOf(9, 9, 0, 8), stats: statsOf(entryOf(9, 9, 0, 7)) }] },
      /does not match its stats/,
    ],
    [
      'stats of another table',
      { remove: [], add: [{ entry: entryOf(9, 9, 0, 8), stats: statsOf(entryOf(8, 9, 0, 8)) }] },
      /does not match its stats/,
    ],
    ['a row of another shard', flushOf(entryOf(9, 9, 0, 9)), /of another shard/],
    [
      'two outputs in one place',
      { remove: [entryOf(3, 3, 0, 8)], add: [added(entryOf(8, 3, 0, 4)), added(entryOf(9, 3, 3, 8))] },
      /same sequence number in partition 3/,
    ],
    ['a row that is none', flushOf({ ...entryOf(9, 9, 0, 8), level: 256 }), /its level/],
    ['stats that are none', { remove: [], add: [added(entryOf(9, 9, 0, 8), { tombstones: 11 })] }, /its tombstones/],
  ]
  for (const [name, edit, reason] of cases) {
    assert.match(manifest.problemOf(edit) ?? 'no problem', reason, name)
    assert.throws(() => manifest.apply(edit), AssertionError, name)
  }
  assert.equal(manifest.problemOf(flushOf(entryOf(9, 4, 0, 8))), undefined)
})

test('TableManifest: from() keeps only the rows of partitions that the shard still owns', () => {
  const manifest = threeFlushes().apply(flushOf(entryOf(4, 4, 0, 2)))
  const trimmed = TableManifest.from({ firstPartition: 2, endPartition: 6 }, manifest.entries)
  assert.deepEqual(trimmed.entries, [entryOf(3, 3, 2, 6), entryOf(2, 2, 2, 6), entryOf(1, 1, 2, 6)])
  assert.deepEqual([trimmed.firstPartition, trimmed.endPartition], [2, 6])
  assert.deepEqual(tablesWithoutEntries(manifest.tableIds(), [trimmed]), [idOf(4)])
  assert.throws(() => trimmed.stackOf(1), AssertionError)
  // A compaction from before the trim no longer finds its inputs.
  const late = { remove: clip(manifest.entries, { firstPartition: 1, endPartition: 3 }), add: [] }
  assert.equal(manifest.problemOf(late), undefined)
  assert.match(trimmed.problemOf(late) ?? '', /has no rows/)
  // Partitions that the shard gains have no entries yet.
  assert.deepEqual(names(TableManifest.from(shardRange, trimmed.entries), 0), [])
})

test('TableManifest.from() clips rows to the partitions of the shard and rejects contradictory rows', () => {
  const manifest = TableManifest.from({ firstPartition: 2, endPartition: 8 }, [
    entryOf(1, 1, 0, 3),
    entryOf(2, 7, 1, 2),
    entryOf(3, 5, 2, 9),
  ])
  assert.deepEqual(manifest.entries, [entryOf(3, 5, 2, 8), entryOf(1, 1, 2, 3)])
  const wrong: [ManifestEntry[], RegExp][] = [
    [[entryOf(1, 1, 0, 4), entryOf(2, 1, 3, 8)], /same sequence number in partition 3/],
    [[entryOf(1, 1, 0, 4), entryOf(1, 1, 3, 8)], /same sequence number in partition 3/],
    [[entryOf(1, 1, 0, 4), entryOf(1, 2, 4, 8)], /two sequence numbers/],
    [[entryOf(1, 1, 0, 4), entryOf(1, 1, 4, 8, 1)], /two sequence numbers/],
    [[entryOf(1, 1, 4, 4)], /covers no partitions/],
    [[{ ...entryOf(1, 1, 0, 4), tableId: 'ABCDEF0123456789' }], /its id/],
    [[entryOf(1, 2 ** 48, 0, 4)], /its sequence/],
  ]
  for (const [some, reason] of wrong) {
    assert.throws(() => TableManifest.from(shardRange, some), hasCode('CATALOG_CORRUPT', reason))
  }
})

test('TableManifest: range sizes follow the bands of the table and add up to the file size', () => {
  // 100 partitions in 64 bands: a band has one or two partitions. Only the first band has data.
  const entry = entryOf(1, 1, 10, 110)
  const skewed = statsOf(entry, { fileBytes: 1200, bandBytes: [1000, ...new Array<number>(63).fill(0)] })
  assert.deepEqual(
    [9, 10, 11, 12, 110].map((partition) => partitionBytes(skewed, partition)),
    [0, 500, 500, 0, 0],
  )
  assert.equal(rangeBytes(skewed, 10, 11), 600)
  assert.equal(rangeBytes(skewed, 0, 1000), 1200)
  assert.equal(rangeBytes(skewed, 12, 110), 0)
  fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 300 }),
      fc.array(fc.integer({ min: 0, max: 1e6 }), { minLength: 64, maxLength: 64 }),
      fc.array(fc.integer({ min: 0, max: 300 }), { maxLength: 5 }),
      (partitions, bytes, cuts) => {
        const bandBytes = bytes.slice(0, bandCountOf(partitions))
        bandBytes[0]! += 1
        const all = bandBytes.reduce((sum, band) => sum + band, 0)
        const stats = statsOf(entryOf(1, 1, 5, 5 + partitions), { bandBytes, fileBytes: all + 777 })
        const borders = [0, ...cuts, 400].sort((a, b) => a - b)
        let sum = 0
        for (let index = 1; index < borders.length; index++)
          sum += rangeBytes(stats, borders[index - 1]!, borders[index]!)
        assert.ok(Math.abs(sum - stats.fileBytes) < 1e-3, `${sum} of ${stats.fileBytes}`)
        // The size of a band is the sum of its partitions.
        let single = 0
        for (let partition = 0; partition < 400; partition++) single += partitionBytes(stats, partition)
        assert.ok(Math.abs(single - all) < 1e-3)
        const band = Math.floor((bandBytes.length * (partitions - 1)) / partitions)
        assert.ok(bandBytes[band]! >= partitionBytes(stats, 5 + partitions - 1))
      },
    ),
    { numRuns: 100 * scale },
  )
})

test('TableManifest: rowEdits() updates the catalog from one snapshot to the next', () => {
  const before = threeFlushes()
  const inputs = clip(before.entries, { firstPartition: 0, endPartition: 3 })
  const after = before.apply({ remove: inputs, add: [added(entryOf(9, 3, 0, 3, 1))] })
  const edits = rowEdits(2, before, after)
  assert.equal(edits.filter(({ op }) => op === 'put').length, 4)
  const catalog = new Map(before.entries.map((entry) => [rowKey(2, entry), encodeRow(entry)]))
  for (const edit of edits) {
    if (edit.op === 'put') catalog.set(edit.key, edit.value)
    else catalog.delete(edit.key)
  }
  const read = [...catalog].map(([key, bytes]) => decodeRow(key, bytes)!)
  assert.ok(read.every(({ shard }) => shard === 2))
  assert.deepEqual(
    TableManifest.from(
      shardRange,
      read.map(({ entry }) => entry),
    ).entries,
    after.entries,
  )
  assert.deepEqual(rowEdits(2, after, after), [])
})

test('TableManifest: the key and bytes of a catalog row do not change', () => {
  const entry = { ...entryOf(0xabc, 0x0102_0304_0506, 7, 0x4000, 5) }
  assert.equal(rowKeyPrefix(63), 'row/63/')
  assert.equal(rowKey(63, entry), 'row/63/0000000000000abc/00007')
  assert.equal(toHex(encodeRow(entry)), hex('01 05 0040', '060504030201'))
  assert.deepEqual(decodeRow('row/63/0000000000000abc/00007', encodeRow(entry)), { shard: 63, entry })
})

test('TableManifest: the key and bytes of table stats do not change', () => {
  const stats: TableStats = {
    tableId: '0123456789abcdef',
    firstPartition: 1,
    endPartition: 4,
    fileBytes: 0x0a_0000_0001,
    records: 0x1000,
    tombstones: 0x20,
    retainedTombstones: 0x10,
    deadBytes: 0xff,
    purgeTimes: { share: 0x102, timesMs: [0, 0x0190_0000_0002] },
    bandBytes: [1, 0x09_0000_0000, 3],
    emptyBitmap: [0b010],
    buckets: [
      { bucketId: 7, records: 0x0fff },
      { bucketId: 0x0102_0304, records: 1 },
    ],
  }
  assert.equal(statsKey(stats.tableId), 'table/0123456789abcdef')
  const bytes = encodeStats(stats)
  assert.equal(
    toHex(bytes),
    hex(
      '06 00 0100 0400 0300',
      '010000000a00', // file bytes
      'ff0000000000', // dead bytes
      '00100000 20000000 10000000', // records, tombstones, retained
      '010000000000 000000000900 030000000000', // bands
      '0100 02', // empty partitions
      '02 07000000 ff0f0000 04030201 01000000', // buckets
      '0201 02 000000000000 020000009001', // purge times
    ),
  )
  assert.deepEqual(decodeStats(statsKey(stats.tableId), bytes), stats)
  for (const version of [5, 7]) {
    assert.equal(decodeStats(statsKey(stats.tableId), Uint8Array.of(version, ...bytes.subarray(1))), undefined)
  }
  assert.equal(isTableId(stats.tableId), true)
  assert.equal(isTableId('0123456789abcdeF'), false)
})

test('TableManifest: decoding rejects malformed keys and bytes', () => {
  const entry = entryOf(1, 5, 7, 9)
  const bytes = encodeRow(entry)
  const key = rowKey(0, entry)
  for (const wrong of ['row/00/0000000000000001/00007', 'row/0/1/00007', `${key}0`, `x${key}`, key.slice(0, -1), '']) {
    assert.equal(decodeRow(wrong, bytes), undefined, wrong)
  }
  assert.equal(decodeRow(key, new Uint8Array([...bytes, 0])), undefined)
  for (let end = 0; end < bytes.length; end++) assert.equal(decodeRow(key, bytes.subarray(0, end)), undefined)
  assert.equal(decodeRow(key, bytes.with(0, 2)), undefined, 'another version')
  assert.equal(decodeRow(key, bytes.with(2, 7)), undefined, 'no partitions')
  assert.equal(decodeRow(key, bytes.with(3, 0x41)), undefined, 'too many partitions')

  const stats = statsOf(entry, {
    buckets: [{ bucketId: 1, records: 3 }],
  })
  const whole = encodeStats(stats)
  const statsAt = statsKey(stats.tableId)
  assert.deepEqual(decodeStats(statsAt, whole), stats)
  for (const wrong of ['table/1', `${statsAt}0`, 'table/', ''])
    assert.equal(decodeStats(wrong, whole), undefined, wrong)
  for (let end = 0; end < whole.length; end++) assert.equal(decodeStats(statsAt, whole.subarray(0, end)), undefined)
  assert.equal(decodeStats(statsAt, new Uint8Array([...whole, 0])), undefined)
  const changes: [string, number, number][] = [
    ['version', 0, 3],
    ['version', 0, 0],
    ['buckets', whole.length - 12, 2],
    ['records of a bucket', whole.length - 7, 11],
    ['share of transient records', whole.length - 2, 0xff],
    ['flags', 1, 2],
    ['range', 4, 7],
    ['bands', 6, 3],
    ['file bytes', 8, 0],
    ['records', 20, 0],
    ['tombstones', 24, 11],
    ['retained tombstones', 28, 3],
    ['bands beyond the file', 32, 0xff],
  ]
  for (const [name, at, value] of changes) assert.equal(decodeStats(statsAt, whole.with(at, value)), undefined, name)
})

test('TableManifest: decoding never throws, and accepted bytes re-encode to themselves', () => {
  const key = rowKey(0, entryOf(1, 5, 7, 9))
  const statsAt = statsKey(idOf(1))
  const base = encodeStats(statsOf(entryOf(1, 1, 7, 9)))
  fc.assert(
    fc.property(
      fc.uint8Array({ maxLength: 12 }),
      fc.array(fc.tuple(fc.nat(base.length - 1), fc.nat(255)), { maxLength: 4 }),
      (bytes, changes) => {
        const found = decodeRow(key, bytes)
        if (found !== undefined) assert.deepEqual(encodeRow(found.entry), bytes)
        const changed = changes.reduce((all, [at, value]) => all.with(at, value), base)
        const stats = decodeStats(statsAt, changed)
        if (stats !== undefined) assert.deepEqual(encodeStats(stats), changed)
      },
    ),
    { numRuns: 1000 * scale },
  )
})

test('entryBeyond() finds an added row outside the span of the removed ones', () => {
  const remove = [entryOf(1, 1, 2, 3), entryOf(2, 2, 5, 6)]
  const cases = [
    [entryOf(3, 2, 2, 6), false],
    [entryOf(3, 2, 1, 6), true],
    [entryOf(3, 2, 2, 7), true],
  ] as const
  for (const [entry, isBeyond] of cases) assert.equal(entryBeyond(remove, [entry]), isBeyond ? entry : undefined)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Compaction } from '../../../../../src/engine/storage/tables/compaction/compaction-policy.ts'
import { compactionSpaceBytes } from '../../../../../src/engine/storage/tables/compaction/compaction-space.ts'
import { type ManifestEntry, TableManifest } from '../../../../../src/engine/storage/tables/table-manifest.ts'
import type { TableStats } from '../../../../../src/engine/storage/tables/table-stats.ts'
import { defaultStats } from '../default-stats.ts'

const all = { firstPartition: 0, endPartition: 1024 }
const youngId = '00000000000000aa'
const oldId = '00000000000000bb'

function statsOf(tableId: string, fileBytes: number, records: number, tombstones: number): TableStats {
  return {
    ...defaultStats,
    ...all,
    tableId,
    fileBytes,
    records,
    tombstones,
    bandBytes: [fileBytes],
  }
}

/**
 * Returns the space that a compaction of partitions [0, endPartition) needs. It compacts a young
 * table and an old one of 100,000 bytes in 100 records.
 */
function spaceBytes(young: TableStats, endPartition: number, isLast = true, hiddenBytes = 0): number {
  const old = statsOf(oldId, 100_000, 100, 0)
  const entries: ManifestEntry[] = [
    { ...all, tableId: youngId, sequence: 2, level: 0 },
    { ...all, tableId: oldId, sequence: 1, level: 1 },
  ]
  const inputs = entries.map((entry) => ({ ...entry, endPartition }))
  const compaction: Compaction = {
    firstPartition: 0,
    endPartition,
    reason: 'dead',
    inputs,
    inputBytes: ((young.fileBytes + old.fileBytes) * endPartition) / 1024,
    hiddenBytes,
    outputLevel: 1,
    outputSequence: 2,
    isLast,
  }
  const stats = new Map([young, old].map((table) => [table.tableId, table]))
  return compactionSpaceBytes(compaction, TableManifest.from(all, entries), stats)
}

test('compactionSpaceBytes(): a compaction of whole tables needs at most the size of its inputs', () => {
  assert.equal(spaceBytes(statsOf(youngId, 20_000, 20, 0), 1024), 120_000)
})

test('compactionSpaceBytes(): a slice needs space for its output and that of the slices after it', () => {
  // A quarter is written now. The rest stays until the last slice.
  assert.equal(spaceBytes(statsOf(youngId, 20_000, 20, 0), 256), 120_000)
})

test('compactionSpaceBytes(): subtracts the records that tombstones are expected to remove', () => {
  // 20 of 40 tombstones remove a record of 1000 bytes each. With the oldest table, all 40 are
  // dropped.
  assert.equal(spaceBytes(statsOf(youngId, 4_000, 40, 40), 1024), 80_000)
  assert.equal(spaceBytes(statsOf(youngId, 4_000, 40, 40), 1024, false), 84_000 - 800)
})

test('compactionSpaceBytes(): never grows with more tombstones, and is never negative', () => {
  const sizes = [0, 20, 40, 100, 1000].map((tombstones) => spaceBytes(statsOf(youngId, 10_000, 1000, tombstones), 256))
  for (const [index, bytes] of sizes.entries()) {
    assert.ok(bytes >= 0, String(sizes))
    if (index > 0) assert.ok(bytes <= sizes[index - 1]!, String(sizes))
  }
  assert.equal(sizes.at(-1), 0)
})

test('compactionSpaceBytes(): subtracts records that are deleted in memory', () => {
  const young = statsOf(youngId, 20_000, 20, 0)
  assert.equal(spaceBytes(young, 1024, true, 90_000), 30_000)
  assert.equal(spaceBytes(young, 256, true, 15_000), 60_000, 'Half of a quarter, and half of the rest')
  assert.equal(spaceBytes(young, 256, true, 30_000), 0)
})

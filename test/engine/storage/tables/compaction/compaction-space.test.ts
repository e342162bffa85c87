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

function statsOf(tableId: string, fileBytes: number, records: number): TableStats {
  return {
    ...defaultStats,
    ...all,
    tableId,
    fileBytes,
    records,
    bandBytes: [fileBytes],
  }
}

/**
 * Returns the space that a compaction of partitions [0, endPartition) needs. It compacts a young
 * table and an old one of 100,000 bytes in 100 records.
 */
function spaceBytes(young: TableStats, endPartition: number, droppedBytes = 0): number {
  const old = statsOf(oldId, 100_000, 100)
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
    droppedBytes,
    outputLevel: 1,
    outputSequence: 2,
    isLast: true,
  }
  const stats = new Map([young, old].map((table) => [table.tableId, table]))
  return compactionSpaceBytes(compaction, TableManifest.from(all, entries), stats)
}

test('compactionSpaceBytes(): a compaction of whole tables needs at most the size of its inputs', () => {
  assert.equal(spaceBytes(statsOf(youngId, 20_000, 20), 1024), 120_000)
})

test('compactionSpaceBytes(): a slice needs space for its output and that of the slices after it', () => {
  // A quarter is written now. The rest stays until the last slice.
  assert.equal(spaceBytes(statsOf(youngId, 20_000, 20), 256), 120_000)
})

test('compactionSpaceBytes(): subtracts the dead records', () => {
  const young = statsOf(youngId, 20_000, 20)
  assert.equal(spaceBytes(young, 1024, 90_000), 30_000)
  assert.equal(spaceBytes(young, 256, 15_000), 60_000, 'Half of a quarter, and half of the rest')
  assert.equal(spaceBytes(young, 256, 30_000), 0)
})

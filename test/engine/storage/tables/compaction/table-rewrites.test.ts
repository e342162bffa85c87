import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  TableRewrites,
  type TableRewritesOptions,
} from '../../../../../src/engine/storage/tables/compaction/table-rewrites.ts'
import { TableManifest } from '../../../../../src/engine/storage/tables/table-manifest.ts'
import { defaultStats } from '../default-stats.ts'

test('TableRewrites: a partition that is too large for the free space does not keep others from their leaf index', () => {
  const tables = [1_000_000, 1000].map((fileBytes, partition) => ({
    ...defaultStats,
    tableId: `000000000000000${partition + 1}`,
    firstPartition: partition,
    endPartition: partition + 1,
    sequence: 1,
    level: 1,
    fileBytes,
    records: 10,
    bandBytes: [fileBytes],
  }))
  const manifest = TableManifest.from({ firstPartition: 0, endPartition: 2 }, tables)
  const rewrites = new TableRewrites({
    manifest: () => manifest,
    stats: new Map(tables.map((table) => [table.tableId, table])),
    open: { get: () => ({ meta: new Int32Array(64) }) },
    health: { damagedRanges: () => [] },
    partitions: { salvageable: new Set(), dotSets: { isAnyTracked: true }, dropped: { inTables: [] } },
  } as unknown as TableRewritesOptions)
  const picked = [0, 100].map((nowMs) => rewrites.next(nowMs, 10_000, 0)?.firstPartition)
  assert.deepEqual(picked, [undefined, 1])
})

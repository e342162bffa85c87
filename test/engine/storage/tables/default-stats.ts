import type { TableStats } from '../../../../src/engine/storage/tables/table-stats.ts'

/** Stats of a complete table without deletions, expiry or dead data. Tests override what they need. */
export const defaultStats = {
  tombstones: 0,
  retainedTombstones: 0,
  deadBytes: 0,
  purgeTimes: { share: 0, timesMs: [] },
  emptyBitmap: [],
  buckets: [],
} satisfies Partial<TableStats>

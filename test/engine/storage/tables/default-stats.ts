import type { DeadShares, TableStats } from '../../../../src/engine/storage/tables/table-stats.ts'

/** Stats of a complete table without deletions, expiry or dead data. Tests override what they need. */
export const defaultStats = {
  tombstones: 0,
  retainedTombstones: 0,
  deadBytes: 0,
  purgeTimes: { share: 0, timesMs: [] },
  emptyBitmap: [],
  buckets: [],
} satisfies Partial<TableStats>

/** Returns the part of a table's stats that a measurement of these shares adds. */
export function measured(shares: Partial<DeadShares>): { readonly deadShares: DeadShares } {
  return {
    deadShares: { waste: 0, obsolete: 0, replaced: 0, hidden: 0, purgeTimes: defaultStats.purgeTimes, ...shares },
  }
}

import type { TableManifest } from '../../../../src/engine/storage/tables/table-manifest.ts'

/**
 * Returns those of `tableIds` that no shard names. Their files and stats may be removed once the
 * catalog has committed the rows.
 */
export function tablesWithoutRows(tableIds: Iterable<string>, shards: Iterable<TableManifest>): string[] {
  const named = new Set<string>()
  for (const shard of shards) for (const row of shard.rows) named.add(row.tableId)
  return [...tableIds].filter((tableId) => !named.has(tableId))
}

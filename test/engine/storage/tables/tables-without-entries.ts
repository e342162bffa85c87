import type { TableManifest } from '../../../../src/engine/storage/tables/table-manifest.ts'

/**
 * Returns those of `tableIds` that no shard names. Their files and stats may be removed once the
 * catalog has committed the entries.
 */
export function tablesWithoutEntries(tableIds: Iterable<string>, shards: Iterable<TableManifest>): string[] {
  const named = new Set<string>()
  for (const shard of shards) for (const entry of shard.entries) named.add(entry.tableId)
  return [...tableIds].filter((tableId) => !named.has(tableId))
}

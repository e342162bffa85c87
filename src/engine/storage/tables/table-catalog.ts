/**
 * Reads and writes the tables of a node in its catalog: what a shard loads at its start, what its
 * commits change, and which files no entry names. Only the thread that owns the `Catalog` may use
 * it.
 */
import { u32At, u32Bytes } from '../../../base/bytes.ts'
import { badRow, SunwiseError } from '../../../base/errors.ts'
import type { Catalog, CatalogEdit, Disk } from '../../../env.ts'
import { journalPathOf } from './format/table-journal.ts'
import { clip, type PartitionRange } from './partition-range.ts'
import { type Damage, type DamageById, damageEdit, damageKey, damageOf, damagePrefix } from './table-health.ts'
import { decodeRow, type ManifestEntry, rowEdits, rowKey, rowKeyPrefix, TableManifest } from './table-manifest.ts'
import { indexBytesOf } from './table-memory.ts'
import { decodeStats, statsKey, type TableStats } from './table-stats.ts'

/** What the catalog holds for one shard. */
export type CatalogTables = {
  readonly manifest: TableManifest
  readonly stats: ReadonlyMap<string, TableStats>
  /** Tables hold the content of log segments up to this sequence. */
  readonly flushedThrough: number
  readonly damaged: DamageById
}

/** Loads entries and stats of a shard that owns the partitions of `range`. @throws CATALOG_CORRUPT, DISK_FAILED */
export function loadTables(catalog: Catalog, shard: number, range: PartitionRange): CatalogTables {
  const found = storedEntriesOf(catalog, shard)
  const stats = new Map<string, TableStats>()
  const damaged = new Map<string, readonly Damage[]>()
  for (const entry of found) {
    if (stats.has(entry.tableId)) continue
    stats.set(entry.tableId, statsOf(catalog, entry.tableId))
    const damage = catalog.get(damageKey(shard, entry.tableId))
    if (damage !== undefined) damaged.set(entry.tableId, damageOf(damageKey(shard, entry.tableId), damage))
  }
  return {
    manifest: TableManifest.from(range, found),
    stats,
    flushedThrough: flushedOf(catalog.get(flushedKey(shard))),
    damaged,
  }
}

/**
 * Returns the memory that table filters and indexes need in each shard, if the shards own `ranges`.
 * `before` is the number of shards that wrote the catalog. A shard loads the whole filter and index
 * of a table, even if it owns only a part of it.
 *
 * @throws CATALOG_CORRUPT, DISK_FAILED
 */
export function indexBytesByRange(catalog: Catalog, before: number, ranges: readonly PartitionRange[]): number[] {
  const entries = Array.from({ length: before }, (_, shard) => storedEntriesOf(catalog, shard)).flat()
  return ranges.map((range) => {
    const tableIds = new Set(clip(entries, range).map(({ tableId }) => tableId))
    return [...tableIds].reduce((sum, tableId) => sum + indexBytesOf(statsOf(catalog, tableId)), 0)
  })
}

function storedEntriesOf(catalog: Catalog, shard: number): ManifestEntry[] {
  return catalog.scan(rowKeyPrefix(shard)).map(([key, value]) => {
    const entry = decodeRow(key, value)?.entry
    if (entry === undefined) throw badRow(key)
    return entry
  })
}

function statsOf(catalog: Catalog, tableId: string): TableStats {
  const key = statsKey(tableId)
  const value = catalog.get(key)
  const stats = value === undefined ? undefined : decodeStats(key, value)
  if (stats === undefined) throw badRow(key)
  return stats
}

/**
 * Commits entries of one shard. `unnamed` lists the tables that it no longer names. The same commit
 * deletes the stats of those that no shard names, and `done` receives their ids. Allow one call at
 * a time per catalog: otherwise two calls could each rely on an entry that the other deletes.
 */
export function commitTables(
  catalog: Catalog,
  shards: number,
  shard: number,
  edits: readonly CatalogEdit[],
  unnamed: readonly string[],
  done: (error: SunwiseError | undefined, orphans: readonly string[]) => void,
): void {
  const isNamed = (tableId: string): boolean => {
    for (let other = 0; other < shards; other++) {
      if (other !== shard && catalog.scan(`${rowKeyPrefix(other)}${tableId}/`).length > 0) return true
    }
    return false
  }
  const orphans = unnamed.filter((tableId) => !isNamed(tableId))
  const gone = orphans.map((tableId): CatalogEdit => ({ op: 'delete', key: statsKey(tableId) }))
  const healed = unnamed.map((tableId) => damageEdit(shard, tableId, []))
  catalog.commit([...edits, ...gone, ...healed], (error) => done(error, error === undefined ? orphans : []))
}

/**
 * Returns the edits for a new number of shards, which own the partitions in `after`. Each shard
 * gets the entries of its partitions. The tables do not change. The shards start new logs, so their
 * flush positions are cleared.
 *
 * @throws CATALOG_CORRUPT, DISK_FAILED
 */
export function reshardTables(catalog: Catalog, before: number, after: readonly PartitionRange[]): CatalogEdit[] {
  const edits: CatalogEdit[] = []
  const entries: ManifestEntry[] = []
  const damaged = new Map<string, Damage[]>()
  for (let shard = 0; shard < before; shard++) {
    edits.push({ op: 'delete', key: flushedKey(shard) })
    for (const [key, value] of catalog.scan(damageKey(shard, ''))) {
      const tableId = key.slice(damageKey(shard, '').length)
      damaged.set(tableId, [...(damaged.get(tableId) ?? []), ...damageOf(key, value)])
      edits.push({ op: 'delete', key })
    }
    for (const entry of storedEntriesOf(catalog, shard)) {
      entries.push(entry)
      edits.push({ op: 'delete', key: rowKey(shard, entry) })
    }
  }
  for (const [shard, range] of after.entries()) {
    const own = TableManifest.from(range, entries)
    edits.push(...rowEdits(shard, TableManifest.empty(range), own))
    // Each shard checks again which damage is in its own partitions.
    for (const tableId of own.tableIds()) {
      const damage = damaged.get(tableId)
      if (damage !== undefined) edits.push(damageEdit(shard, tableId, damage))
    }
  }
  return edits
}

/** Returns one line for each known damage of a table. @throws CATALOG_CORRUPT, DISK_FAILED */
export function recordedDamage(catalog: Catalog): string[] {
  const lines = catalog.scan(damagePrefix).flatMap(([key, value]) => {
    const name = tableFileName(key.slice(key.lastIndexOf('/') + 1))
    return damageOf(key, value).map(({ detail }) => `${name}: ${detail}`)
  })
  // Several shards may have recorded the same damage.
  return [...new Set(lines)]
}

/** Returns the table files that the catalog does not name. Interrupted flushes and compactions leave them. */
export function strayFiles(catalog: Catalog, disk: Disk, directory: string): string[] {
  const named = new Set(namedFiles(catalog))
  return disk.listNow(directory).filter((name) => name.endsWith('.sst') && !named.has(name))
}

/** Returns the table files that the catalog names and the directory lacks. */
export function missingTables(catalog: Catalog, disk: Disk, directory: string): string[] {
  const present = new Set(disk.listNow(directory))
  return namedFiles(catalog).filter((name) => !present.has(name))
}

function namedFiles(catalog: Catalog): string[] {
  return catalog.scan('table/').flatMap(([key, value]) => {
    const name = tableFileName(key.slice('table/'.length))
    return decodeStats(key, value)?.isGrowing ? [name, journalPathOf(name)] : [name]
  })
}

/** Returns the file name of a table. */
export function tableFileName(tableId: string): string {
  return `${tableId}.sst`
}

/** Returns the key of the catalog row that says up to which segment a shard's log is flushed to tables. */
function flushedKey(shard: number): string {
  return `flushed/${shard}`
}

/** Returns the edit that writes that catalog row: the sequence of the last flushed segment, u32 little-endian. */
export function flushedEdit(shard: number, through: number): CatalogEdit {
  return { op: 'put', key: flushedKey(shard), value: u32Bytes(through) }
}

/** Decodes that catalog row. Returns 0 without one. @throws CATALOG_CORRUPT */
function flushedOf(value: Uint8Array | undefined): number {
  if (value === undefined) return 0
  if (value.length !== 4) {
    throw new SunwiseError('CATALOG_CORRUPT', 'Cannot read the flush position in the catalog; restore a backup')
  }
  return u32At(value, 0)
}

/**
 * Removes damaged partitions of tables from the catalog, so that the rest can be served. Every
 * table is read completely. A table with nothing left is renamed. Old values and deleted keys in
 * older tables may then reappear. That is why a salvage takes a new actor and logs what it removed.
 */

import { SunwiseError } from '../../base/errors.ts'
import { plainAllocator } from '../../base/memory/buffer-allocator.ts'
import { Limits } from '../../config.ts'
import { checkTableFile, type TableCheck } from '../../engine/storage/tables/checks/table-check.ts'
import { tableIdOf } from '../../engine/storage/tables/format/sstable.ts'
import { journalBytesOf } from '../../engine/storage/tables/format/table-journal.ts'
import { clip } from '../../engine/storage/tables/partition-range.ts'
import { loadTables, tableFileName } from '../../engine/storage/tables/table-catalog.ts'
import { damageEdit } from '../../engine/storage/tables/table-health.ts'
import { type EntryPart, rowEdits } from '../../engine/storage/tables/table-manifest.ts'
import { statsKey, type TableStats } from '../../engine/storage/tables/table-stats.ts'
import type { CatalogEdit, Logger } from '../../env.ts'
import type { HostCatalog } from '../../os/catalog.ts'
import type { DeviceDisk } from '../../os/disk/device-disk.ts'
import { nativeCrc32, zstd } from '../../os/native-codecs.ts'
import { settled } from '../../os/settled.ts'
import { partitionsOf, tablePathOf, tablesDirectory } from './reshard.ts'

/** Suffix of an abandoned table's file. The program ignores such files. */
export const asideSuffix = '.damaged'

/**
 * Removes damaged data from the catalog. No shard may be running. Rejects with the error of the
 * catalog or the disk.
 */
export async function salvageTables(
  catalog: HostCatalog,
  disk: DeviceDisk,
  shards: number,
  logger: Logger,
): Promise<void> {
  const checks = new Map<string, TableCheck>()
  const edits: CatalogEdit[] = []
  const named = new Set<string>()
  for (let shard = 0; shard < shards; shard++) {
    const { manifest: before, stats } = loadTables(catalog, shard, partitionsOf(shard, shards))
    const remove: EntryPart[] = []
    for (const entry of before.entries) {
      const check = checks.get(entry.tableId) ?? checkFile(disk, stats.get(entry.tableId)!)
      checks.set(entry.tableId, check)
      for (const finding of check.findings) {
        const [part] = clip([entry], finding)
        if (part === undefined) continue
        remove.push(part)
        const { records } = stats.get(entry.tableId)!
        const all =
          finding.endPartition >= Limits.partitions
            ? `all of its ${records} records`
            : `its records in partition ${part.firstPartition}`
        const lost = `${finding.detail}; ${all} of shard ${shard} are lost`
        logger.emit('salvage.skipped', { path: tablePathOf(entry.tableId), lost })
      }
    }
    const after = before.apply({ remove, add: [] })
    edits.push(...rowEdits(shard, before, after))
    for (const tableId of after.tableIds()) named.add(tableId)
    for (const tableId of before.tableIds()) edits.push(damageEdit(shard, tableId, []))
  }
  const lost = [...checks.keys()].filter((tableId) => !named.has(tableId))
  for (const tableId of lost) edits.push({ op: 'delete', key: statsKey(tableId) })
  if (edits.length === 0) return
  await settled((done) => catalog.commit(edits, done))
  const present = new Set(disk.listNow(tablesDirectory))
  for (const tableId of lost) {
    if (!present.has(tableFileName(tableId))) continue
    const path = tablePathOf(tableId)
    await settled((done) => disk.rename(path, `${path}${asideSuffix}`, done))
    logger.emit('salvage.renamed', { path, to: `${path}${asideSuffix}` })
  }
}

function checkFile(disk: DeviceDisk, stats: TableStats): TableCheck {
  try {
    return checkStoredTable(disk, stats, () => {})
  } catch (error) {
    if (!(error instanceof SunwiseError)) throw error
    // Salvage removes unreadable tables too.
    return { records: 0, findings: [{ detail: error.message, firstPartition: 0, endPartition: Limits.partitions }] }
  }
}

/** Reads and checks a whole table. @throws DISK_FAILED, and the errors of `throttle` */
export function checkStoredTable(disk: DeviceDisk, stats: TableStats, throttle: (bytes: number) => void): TableCheck {
  const { tableId } = stats
  const input = { path: tablePathOf(tableId), tableId: tableIdOf(tableId)!, journalBytes: journalBytesOf(stats) }
  const world = { disk, throttle, isCancelled: false, memory: plainAllocator }
  return checkTableFile(input, world, { crc32: nativeCrc32, codec: zstd })
}

/**
 * Checks all data in a data directory, read from its device: the catalog, every block of every
 * table, and the logs if no node runs on it. A running node pins its tables during the check. Its
 * logs change too fast to be checked from outside.
 */

import { join } from 'node:path'
import { reasonOf, SunwiseError } from '../../base/errors.ts'
import { StorageLimits } from '../../config.ts'
import { withFile } from '../../engine/storage/files.ts'
import { checkWithin } from '../../engine/storage/tables/checks/table-check.ts'
import { tableIdOf } from '../../engine/storage/tables/format/sstable.ts'
import { readTableMeta } from '../../engine/storage/tables/format/sstable-meta.ts'
import { filesOf, journalBytesOf, readPieces } from '../../engine/storage/tables/format/table-journal.ts'
import type { ManifestEntry } from '../../engine/storage/tables/table-manifest.ts'
import type { TableStats } from '../../engine/storage/tables/table-stats.ts'
import { catalogDamageOf } from '../../os/catalog-check.ts'
import { DeviceDisk } from '../../os/disk/device-disk.ts'
import { nativeCrc32 } from '../../os/native-codecs.ts'
import { checkLogsOf, type LogFinding } from './log-check.ts'
import { type FileProgress, type PinnedFiles, pinFiles, tablesOf } from './pinned-files.ts'
import { tablePathOf } from './reshard.ts'
import { checkStoredTable } from './table-salvage.ts'

export type DirectoryCheck = {
  readonly tables: number
  readonly records: number
  readonly bytes: number
  /** Results for the log of each shard. Undefined if a node is running. */
  readonly logs: readonly LogFinding[] | undefined
  /** One line for each problem found, with its file. Empty if there is none. */
  readonly findings: readonly string[]
}

/** Reads all of a data directory. Rejects if there is none, or if its node cannot pin its files. */
export async function checkDirectory(
  dataDirectory: string,
  onProgress: (progress: FileProgress) => void,
  signal?: AbortSignal,
): Promise<DirectoryCheck> {
  await using opened = await pinFiles(dataDirectory)
  const { source, isOffline, missingLogs } = opened
  const ends = source.shards.map(({ syncedEnd }) => syncedEnd)
  const inTables = await checkTables(source, onProgress, signal)
  const inCatalog = catalogDamageOf(join(source.directory, 'catalog'))
  const findings = [...(inCatalog === undefined ? [] : [`catalog: ${inCatalog.message}`]), ...inTables.findings]
  const logs = isOffline ? await checkLogsOf(source.directory, source.log, ends, missingLogs) : undefined
  for (const { shard, error } of logs ?? [])
    if (error !== undefined) findings.push(`log of shard ${shard}: ${error.message}`)
  return { ...inTables, logs, findings }
}

/**
 * Reads every pinned table. Regularly checks that the node still pins them. Without these checks
 * the node would release them after a timeout. A table that it then removed would look damaged.
 */
export async function checkTables(
  source: PinnedFiles,
  onProgress: (progress: FileProgress) => void,
  signal?: AbortSignal,
  checkIntervalMs: number = StorageLimits.pinSilenceMs / 10,
): Promise<Omit<DirectoryCheck, 'logs'>> {
  await source.releaseLogs()
  const disk = new DeviceDisk(source.directory)
  const tables = tablesOf(source.shards)
  const entries = source.shards.flatMap((shard) => shard.rows)
  const bytesTotal = tables.reduce((sum, { fileBytes }) => sum + fileBytes, 0)
  const findings: string[] = []
  let [records, bytes, files] = [0, 0, 0]
  let checkedMs = performance.now()
  for (const stats of tables) {
    let read = 0
    const own = entries.filter(({ tableId }) => tableId === stats.tableId)
    const check = checkOne(disk, stats, own, (portion) => {
      if (signal?.aborted === true) throw new SunwiseError('ABORTED', 'The check was aborted', { outcome: 'none' })
      read += portion
      onProgress({ bytes: bytes + read, bytesTotal, files })
    })
    findings.push(...check.findings)
    records += check.records
    bytes += stats.fileBytes
    files++
    onProgress({ bytes, bytesTotal, files })
    await new Promise((resolve) => setImmediate(resolve))
    if (performance.now() - checkedMs < checkIntervalMs) continue
    await source.check()
    checkedMs = performance.now()
  }
  await source.check()
  return { tables: files, records, bytes, findings }
}

/**
 * Checks the size and metadata of every table, which is quick. Adds the damage that the catalog
 * knows of. No node may run on `directory`.
 */
export async function checkTablesQuickly(directory: string): Promise<{ tables: number; findings: readonly string[] }> {
  await using opened = await pinFiles(directory)
  const disk = new DeviceDisk(opened.source.directory)
  const tables = tablesOf(opened.source.shards)
  const findings = tables.flatMap((stats) => {
    const path = tablePathOf(stats.tableId)
    try {
      return withFile(disk, path, (file) => {
        const size = file.sizeNow()
        const { bytes } = filesOf(path, stats)[0]!
        if (stats.isGrowing ? size < bytes : size !== bytes)
          return [`${path}: it has ${size} bytes instead of ${bytes}`]
        const tableId = tableIdOf(stats.tableId)!
        if (stats.isGrowing) readPieces(disk, { path, tableId, journalBytes: journalBytesOf(stats) }, 0, nativeCrc32)
        else readTableMeta(file, tableId, nativeCrc32)
        return []
      })
    } catch (error) {
      return [`${path}: ${reasonOf(error)}`]
    }
  })
  return { tables: tables.length, findings: [...new Set([...findings, ...opened.recorded])] }
}

function checkOne(
  disk: DeviceDisk,
  stats: TableStats,
  entries: readonly ManifestEntry[],
  throttle: (bytes: number) => void,
): { readonly records: number; readonly findings: readonly string[] } {
  const path = tablePathOf(stats.tableId)
  try {
    const check = checkStoredTable(disk, stats, throttle)
    const { records, findings } = checkWithin(check, entries)
    const lines = findings.map(({ detail }) => `${path}: ${detail}`)
    if (check.findings.length === 0 && records !== stats.records) {
      lines.push(`${path}: it has ${records} records, and the catalog says ${stats.records}`)
    }
    return { records, findings: lines }
  } catch (error) {
    if (error instanceof SunwiseError && error.code === 'ABORTED') throw error
    return { records: 0, findings: [`${path}: ${reasonOf(error)}`] }
  }
}

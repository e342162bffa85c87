/**
 * Opens the source of a backup. A running node is asked over its control socket to pin its files.
 * If no node is running, this process takes the directory lock instead.
 */
import { statSync } from 'node:fs'
import { join } from 'node:path'
import { SunwiseError } from '../base/errors.ts'
import { HostCatalog } from '../os/catalog.ts'
import { HostDisk } from '../os/disk.ts'
import { checkPinned, realPathOf } from '../os/pinned-directory.ts'
import type { PinnedSegment, PinnedShard } from '../storage/file-pin.ts'
import { segmentFileName } from '../storage/log/commit-log.ts'
import type { LogPosition } from '../storage/log/log-group.ts'
import { listSegments } from '../storage/log/log-recovery.ts'
import { loadTables, notedDamage } from '../storage/tables/table-catalog.ts'
import { type BackupProgress, type BackupSource, type BackupSummary, writeBackup } from './backup.ts'
import { refuseBackups } from './backup-manifest.ts'
import { ControlClient } from './control-socket.ts'
import { missingLogParts, refuseLostCatalog } from './data-directory.ts'
import { checkAccess } from './directory-access.ts'
import { acquireDirectoryLock, holderOf } from './directory-lock.ts'
import { missingLog } from './log-files.ts'
import { isOwnRow, NodeRecord } from './node-record.ts'
import { logDirectoryOf, partitionsOf } from './reshard.ts'

export type CreateBackupOptions = {
  readonly dataDirectory: string
  /** Directory for backups. Created if it does not exist. */
  readonly directory: string
  /** Number of backups to keep, including the new one. */
  readonly keep: number
  readonly onProgress: (progress: BackupProgress) => void
  readonly signal?: AbortSignal | undefined
}

/**
 * Adds a backup of a data directory, whether or not a node runs on it. Rejects with NOT_READY or
 * OVERLOADED if the node cannot pin its files, with TABLE_CORRUPT if a table is damaged, and with
 * DISK_FULL or DISK_FAILED. Earlier backups are unchanged after an error.
 */
export async function createBackup(options: CreateBackupOptions): Promise<BackupSummary> {
  const { dataDirectory, keep, onProgress, signal } = options
  const directory = realPathOf(options.directory)
  const pinned = await openSource(dataDirectory)
  try {
    if (pinned.missingLogs.length > 0) throw missingLog(dataDirectory, pinned.missingLogs)
    return await writeBackup(pinned.source, directory, { keep, onProgress, signal })
  } finally {
    await pinned.close()
  }
}

export type OpenSource = {
  readonly source: BackupSource
  /**
   * Positions up to which the logs were synced at the last clean stop. Undefined if a node is
   * running.
   */
  readonly cleanEnds: readonly LogPosition[] | undefined
  /** Missing files and directories of the log. A running node refuses to pin such a log. */
  readonly missingLogs: readonly string[]
  /** Known damage, one line each. Empty if a node is running. */
  readonly noted: readonly string[]
  /** Whether no node runs on the directory. */
  readonly isOffline: boolean
  close(): Promise<void>
}

/** Keeps the files of a data directory unchanged until `close`. Rejects as `createBackup` does. */
export async function openSource(path: string): Promise<OpenSource> {
  const dataDirectory = realPathOf(path)
  const found = statSync(dataDirectory, { throwIfNoEntry: false })
  if (found === undefined) throw noData(dataDirectory, 'it does not exist')
  if (!found.isDirectory()) throw noData(dataDirectory, 'it is not a directory')
  checkAccess(dataDirectory)
  refuseBackups(dataDirectory)
  const holder = await holderOf(dataDirectory)
  return holder === undefined ? openOffline(dataDirectory) : openRunning(dataDirectory, holder)
}

async function openRunning(dataDirectory: string, holder: string): Promise<OpenSource> {
  const client = await ControlClient.connect(dataDirectory)
  if (client === undefined) {
    const message = `Cannot read "${dataDirectory}": process ${holder} uses it and does not respond; try again when it is ready`
    throw new SunwiseError('NOT_READY', message)
  }
  try {
    const pinned = await client.pin()
    const source: BackupSource = {
      ...pinned,
      directory: dataDirectory,
      releaseLogs: () => client.releaseLogs(),
      check: () => client.check(),
    }
    return {
      source,
      isOffline: false,
      cleanEnds: undefined,
      missingLogs: [],
      noted: [],
      close: async () => client.close(),
    }
  } catch (error) {
    client.close()
    throw error
  }
}

async function openOffline(dataDirectory: string): Promise<OpenSource> {
  const disk = new HostDisk(dataDirectory)
  if (!disk.listNow('').includes('catalog')) {
    refuseLostCatalog(disk, dataDirectory, true)
    throw noData(dataDirectory, 'there is no catalog in it')
  }
  const lock = await acquireDirectoryLock(dataDirectory)
  let catalog: HostCatalog | undefined
  try {
    catalog = await HostCatalog.open(join(dataDirectory, 'catalog'))
    const record = NodeRecord.open(catalog, dataDirectory)
    const { identity, log, isMember } = record
    if (identity === undefined || log === undefined) {
      throw noData(dataDirectory, 'no server has finished its first start in it')
    }
    const shards = Array.from({ length: log.shards }, (_, shard) => {
      const { rows, stats, flushedThrough } = loadTables(catalog!, shard, partitionsOf(shard, log.shards))
      const segments = offlineSegments(disk, logDirectoryOf(log.generation, shard))
      return { segments, rows: rows.rows, stats: [...stats.values()], flushedThrough } satisfies PinnedShard
    })
    const source: BackupSource = {
      directory: dataDirectory,
      nodeId: identity.nodeId,
      log,
      isMember,
      rows: catalog.scan('').filter(([key]) => isOwnRow(key)),
      shards,
      releaseLogs: async () => {},
      check: async () => {
        const moved = checkPinned(lock.directory)
        if (moved !== undefined) throw moved
      },
    }
    const opened = catalog
    return {
      source,
      isOffline: true,
      cleanEnds: record.cleanEnds(log.generation),
      missingLogs: missingLogParts(opened, disk, log),
      noted: notedDamage(opened),
      close: async () => {
        await opened.close()
        await lock.release()
      },
    }
  } catch (error) {
    await catalog?.close()
    await lock.release()
    throw error
  }
}

function noData(directory: string, why: string): SunwiseError {
  const message = `Cannot read the data directory "${directory}": ${why}; name one that a server has used, with --data-dir`
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}

function offlineSegments(disk: HostDisk, directory: string): PinnedSegment[] {
  return listSegments(disk, directory).map((segment) => {
    const file = disk.openNow(`${directory}/${segmentFileName(segment)}`)
    const bytes = file.sizeNow()
    file.close()
    return { segment, bytes, head: undefined }
  })
}

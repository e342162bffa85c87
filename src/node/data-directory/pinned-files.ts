/**
 * Keeps the files of a data directory unchanged while a checkpoint or a check reads them. A running
 * node is asked over its control socket to pin its files. If no node is running, this process takes
 * the directory lock instead.
 */

import { statSync } from 'node:fs'
import { join } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import type { PinnedSegment, PinnedShard } from '../../engine/storage/file-pin.ts'
import { fileSizeOf } from '../../engine/storage/files.ts'
import { segmentFileName } from '../../engine/storage/log/commit-log.ts'
import { listSegments } from '../../engine/storage/log/log-recovery.ts'
import { loadTables, recordedDamage } from '../../engine/storage/tables/table-catalog.ts'
import type { TableStats } from '../../engine/storage/tables/table-stats.ts'
import { HostCatalog } from '../../os/catalog.ts'
import { HostDisk } from '../../os/disk/disk.ts'
import { checkPinned, realPathOf } from '../../os/disk/pinned-directory.ts'
import { ControlClient, type PinnedNode } from './control-socket.ts'
import { missingLogParts, refuseLostCatalog } from './data-directory.ts'
import { checkAccess } from './directory-access.ts'
import { acquireDirectoryLock, holderOf } from './directory-lock.ts'
import { isCopiedRow, NodeRecord } from './node-record.ts'
import { logDirectoryOf, partitionsOf } from './reshard.ts'

export type PinnedFiles = PinnedNode & {
  /** The data directory. */
  readonly directory: string
  /** Lets the node reuse its log files. Rejects if the files are no longer pinned. */
  releaseLogs(): Promise<void>
  /** Rejects if the files are no longer pinned. */
  check(): Promise<void>
}

/** How much of a data directory has been copied or checked. */
export type FileProgress = { readonly bytes: number; readonly bytesTotal: number; readonly files: number }

export type DirectoryPin = AsyncDisposable & {
  readonly source: PinnedFiles
  /** Missing files and directories of the log. A running node refuses to pin such a log. */
  readonly missingLogs: readonly string[]
  /** Known damage, one line each. Empty if a node is running. */
  readonly recorded: readonly string[]
  /** Whether no node runs on the directory. */
  readonly isOffline: boolean
  /** The rows of the catalog, if no node runs on the directory. */
  readonly record?: NodeRecord
}

/** Returns each table once. Several shards may use parts of the same table. */
export function tablesOf(shards: readonly PinnedShard[]): TableStats[] {
  return [...new Map(shards.flatMap(({ stats }) => stats.map((each) => [each.tableId, each] as const))).values()]
}

/**
 * Pins the files until disposal. Rejects with DIRECTORY_UNUSABLE if `path` is not a data directory,
 * and with NOT_READY or OVERLOADED if its node cannot pin them now.
 */
export async function pinFiles(path: string): Promise<DirectoryPin> {
  const dataDirectory = realPathOf(path)
  const found = statSync(dataDirectory, { throwIfNoEntry: false })
  if (found === undefined) throw noData(dataDirectory, 'it does not exist')
  if (!found.isDirectory()) throw noData(dataDirectory, 'it is not a directory')
  checkAccess(dataDirectory)
  const holder = await holderOf(dataDirectory)
  return holder === undefined ? openOffline(dataDirectory) : openRunning(dataDirectory, holder)
}

async function openRunning(dataDirectory: string, holder: string): Promise<DirectoryPin> {
  const client = await ControlClient.connect(dataDirectory)
  if (client === undefined) {
    const message = `Cannot read "${dataDirectory}": process ${holder} uses it and does not respond; try again when it is ready`
    throw new SunwiseError('NOT_READY', message)
  }
  try {
    const pinned = await client.pin()
    const source: PinnedFiles = {
      ...pinned,
      directory: dataDirectory,
      releaseLogs: () => client.releaseLogs(),
      check: () => client.check(),
    }
    return {
      source,
      isOffline: false,
      missingLogs: [],
      recorded: [],
      [Symbol.asyncDispose]: async () => client.close(),
    }
  } catch (error) {
    client.close()
    throw error
  }
}

async function openOffline(dataDirectory: string): Promise<DirectoryPin> {
  const disk = new HostDisk(dataDirectory)
  if (!disk.listNow('').includes('catalog')) {
    refuseLostCatalog(disk, dataDirectory, 'missing')
    throw noData(dataDirectory, 'there is no catalog in it')
  }
  await using cleanup = new AsyncDisposableStack()
  const lock = cleanup.adopt(await acquireDirectoryLock(dataDirectory), (held) => held.release())
  const catalog = cleanup.use(await HostCatalog.open(join(dataDirectory, 'catalog')))
  const record = NodeRecord.open(catalog, dataDirectory)
  const { identity, log } = record
  if (identity === undefined || log === undefined) {
    throw noData(dataDirectory, 'no server has finished its first start in it')
  }
  const shards = Array.from({ length: log.shards }, (_, shard) => {
    const { manifest, stats, flushedThrough } = loadTables(catalog, shard, partitionsOf(shard, log.shards))
    const segments = offlineSegments(disk, logDirectoryOf(log.generation, shard))
    const syncedEnd = record.syncedEnds(log.generation)?.[shard] ?? { sequence: 0, bytes: 0 }
    return {
      segments,
      syncedEnd,
      rows: manifest.entries,
      stats: [...stats.values()],
      flushedThrough,
    } satisfies PinnedShard
  })
  const source: PinnedFiles = {
    directory: dataDirectory,
    identity,
    log,
    isMember: record.isMember || record.isJoining,
    rows: catalog.scan('').filter(([key]) => isCopiedRow(key)),
    shards,
    releaseLogs: async () => {},
    check: async () => {
      const moved = checkPinned(lock.directory)
      if (moved !== undefined) throw moved
    },
  }
  const damage = { missingLogs: missingLogParts(catalog, disk, log), recorded: recordedDamage(catalog) }
  const held = cleanup.move()
  return { source, isOffline: true, record, ...damage, [Symbol.asyncDispose]: () => held.disposeAsync() }
}

function noData(directory: string, why: string): SunwiseError {
  const message = `Cannot read the data directory "${directory}": ${why}; name one that a server has used, with --data-dir`
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}

function offlineSegments(disk: HostDisk, directory: string): PinnedSegment[] {
  return listSegments(disk, directory).map((segment) => {
    const bytes = fileSizeOf(disk, `${directory}/${segmentFileName(segment)}`)
    return { segment, bytes, head: undefined }
  })
}

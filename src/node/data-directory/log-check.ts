/**
 * Checks the commit logs of a data directory that no process holds, for `verify` and `doctor`. Reads
 * everything from the device, and changes nothing.
 */
import { join } from 'node:path'
import type { SunwiseError } from '../../base/errors.ts'
import type { LogPosition } from '../../engine/storage/log/log-group.ts'
import { readLog } from '../../engine/storage/log/log-recovery.ts'
import { HostCatalog } from '../../os/catalog.ts'
import { DeviceDisk } from '../../os/disk/device-disk.ts'
import { HostDisk } from '../../os/disk/disk.ts'
import { nativeCrc32 } from '../../os/native-codecs.ts'
import { missingLogParts } from './data-directory.ts'
import { missingLog } from './log-files.ts'
import { type LogRow, NodeRecord } from './node-record.ts'
import { logDirectoryOf } from './reshard.ts'

/** The content of a shard's log, or the reason why it cannot be read. */
export type LogFinding = {
  readonly shard: number
  readonly records: number
  readonly bytes: number
  /** Bytes of a torn tail after the end of the log. The next start drops them. */
  readonly droppedBytes: number
  readonly error: SunwiseError | undefined
}

/** Reads the logs of all shards. Rejects with CATALOG_CORRUPT if the catalog cannot be read. */
export async function checkLogs(directory: string): Promise<readonly LogFinding[]> {
  await using catalog = await HostCatalog.open(join(directory, 'catalog'))
  const record = NodeRecord.open(catalog, directory)
  const { log } = record
  if (log === undefined) return []
  const missing = missingLogParts(catalog, new HostDisk(directory), log)
  return await checkLogsOf(directory, log, record.syncedEnds(log.generation), missing)
}

/**
 * Reads the logs of all shards that the catalog describes. `ends`: positions up to which they were
 * synced, if the catalog records them. `missing`: see `missingLogParts`.
 */
export async function checkLogsOf(
  directory: string,
  log: LogRow,
  ends: readonly LogPosition[] | undefined,
  missing: readonly string[],
): Promise<readonly LogFinding[]> {
  const findings: LogFinding[] = []
  for (let shard = 0; shard < log.shards; shard++) {
    const own = missing.filter((path) => `${path}/`.startsWith(`${logDirectoryOf(log.generation, shard)}/`))
    if (own.length === 0) findings.push(await checkLog(directory, log, shard, ends?.[shard]))
    else findings.push({ shard, records: 0, bytes: 0, droppedBytes: 0, error: missingLog(directory, own) })
  }
  return findings
}

function checkLog(
  root: string,
  { generation, segmentBytes, secret }: LogRow,
  shard: number,
  syncedEnd: LogPosition | undefined,
): Promise<LogFinding> {
  const directory = logDirectoryOf(generation, shard)
  const options = { disk: new DeviceDisk(root), directory, seal: { crc32: nativeCrc32, ...secret }, syncedEnd }
  return new Promise((resolve) => {
    readLog({ ...options, salvage: false, visit: () => {} }, segmentBytes, (error, log) => {
      const { records = 0, bytes = 0, droppedBytes = 0 } = log ?? {}
      resolve({ shard, records, bytes, droppedBytes, error })
    })
  })
}

/**
 * Writes, verifies and restores backups of a data directory. A backup is the state that a crash at
 * one moment would leave (storage/file-pin.ts), so the normal recovery can read it. Logs are copied
 * whole. Tables never change, so only tables that earlier backups in the directory lack are copied.
 * The manifest gets its final name last, when all files that it lists are on stable storage. An
 * interrupted backup therefore leaves the earlier ones intact.
 *
 * A restored directory gets the catalog rows but no actor. The start creates a new actor, because
 * writes after the backup are lost.
 */
import { copyFile, open, readdir, rename, rm, stat, unlink } from 'node:fs/promises'
import { dirname, join, resolve, sep } from 'node:path'
import { SunwiseError } from '../base/errors.ts'
import { decodeTopology } from '../cluster/topology/topology-codec.ts'
import { forcedEpochStep } from '../cluster/topology/topology-log.ts'
import { HostCatalog } from '../os/catalog.ts'
import { diskError, HostDisk } from '../os/disk.ts'
import { inheritOwner } from '../os/file-owner.ts'
import { makeDirectories } from '../os/make-directory.ts'
import { crc32 } from '../os/native-codecs.ts'
import { realPathOf } from '../os/pinned-directory.ts'
import { type PinnedShard, pinnedRows } from '../storage/file-pin.ts'
import { segmentFileName } from '../storage/log/commit-log.ts'
import { tableIdOf } from '../storage/tables/sstable.ts'
import { tableFileName } from '../storage/tables/table-catalog.ts'
import { checkWithin, type TableCheck, type TableCheckInput } from '../storage/tables/table-check.ts'
import { JobPool } from '../threads/job-pool.ts'
import {
  type BackupFile,
  type BackupManifest,
  backupLogs,
  eachBackup,
  encodeManifest,
  isOfBackups,
  manifestName,
  partSuffix,
  readManifest,
  restoringName,
} from './backup-manifest.ts'
import { newClusterId } from './data-directory.ts'
import { acquireDirectoryLock } from './directory-lock.ts'
import { relistLogFiles } from './log-files.ts'
import { type LogRow, NodeRecord, topologyRowKey } from './node-record.ts'
import { logDirectoryOf, partitionsOf, tablesDirectory } from './reshard.ts'

/** The files to back up, pinned by a running node or in an unused directory (backup-source.ts). */
export type BackupSource = {
  /** The data directory. */
  readonly directory: string
  readonly nodeId: string
  readonly log: LogRow
  /** The node is a cluster member, so it may hold only part of the cluster's data. */
  readonly isMember: boolean
  /** Catalog rows that describe the node, its buckets and its users. */
  readonly rows: readonly (readonly [string, Uint8Array])[]
  readonly shards: readonly PinnedShard[]
  /** Releases the logs once they are copied. */
  releaseLogs(): Promise<void>
  /** Rejects if the files are no longer pinned. */
  check(): Promise<void>
}

export type BackupProgress = { readonly bytes: number; readonly bytesTotal: number; readonly files: number }

export type BackupSummary = {
  readonly number: number
  readonly files: number
  readonly bytes: number
  /** Bytes copied by this backup. Earlier backups had the rest. */
  readonly bytesCopied: number
  /**
   * The node is a cluster member. The backup lacks data that this node does not replicate or has
   * missed.
   */
  readonly isMember: boolean
  /**
   * Problems of earlier backups with unusable manifests. While such a backup exists, no table is
   * removed.
   */
  readonly damaged: readonly string[]
}

export type WriteBackupOptions = {
  /** Number of backups to keep, including this one. At least 1. */
  readonly keep: number
  readonly onProgress: (progress: BackupProgress) => void
  /** Aborts the backup. The next attempt removes what was copied. */
  readonly signal?: AbortSignal | undefined
}

const portionBytes = 1024 * 1024
/**
 * Interval between checks of the pin. It must stay below `Limits.backupSilenceMs`, after which the
 * node releases its files (backup-lease.ts).
 */
const checkMs = 10_000
const directoryMode = 0o700

/**
 * Writes another backup into a directory and removes the oldest ones beyond `keep`. Checks every
 * block of each copied table on another thread. Rejects with TABLE_CORRUPT if a block is damaged,
 * or with DISK_FULL or DISK_FAILED. Earlier backups stay intact.
 */
export async function writeBackup(
  source: BackupSource,
  directory: string,
  options: WriteBackupOptions,
): Promise<BackupSummary> {
  const jobs = new JobPool(resolve(directory))
  try {
    return await new BackupWriter(source, directory, options, jobs).write()
  } catch (error) {
    throw error instanceof SunwiseError ? error : diskError('write the backup', directory, error)
  } finally {
    await jobs.close()
  }
}

class BackupWriter {
  readonly #source: BackupSource
  readonly #directory: string
  readonly #options: WriteBackupOptions
  readonly #jobs: JobPool
  readonly #files: BackupFile[] = []
  #bytes = 0
  #bytesTotal = 0
  #bytesCopied = 0
  #checkedMs = performance.now()

  constructor(source: BackupSource, directory: string, options: WriteBackupOptions, jobs: JobPool) {
    this.#source = source
    this.#directory = directory
    this.#options = options
    this.#jobs = jobs
  }

  async write(): Promise<BackupSummary> {
    const { keep } = this.#options
    const directory = this.#directory
    if (directory === '') throw new SunwiseError('DIRECTORY_UNUSABLE', 'Cannot back up to "": name a directory')
    const earlier = [...eachBackup(directory)]
    const number = (earlier.at(-1)?.number ?? 0) + 1
    const { shards, log, nodeId, isMember } = this.#source
    const known = new Map<string, BackupFile>()
    const damaged: string[] = []
    for (const backup of earlier) {
      if ('error' in backup) {
        // A backup of another format is intact, so it must not be pruned as a damaged one.
        if (backup.error.code === 'DIRECTORY_UNUSABLE') throw backup.error
        damaged.push(backup.error.message)
        continue
      }
      const { manifest } = backup
      if (manifest.nodeId !== nodeId) throw foreign(directory, manifest.nodeId)
      for (const file of manifest.files) known.set(file[0], file)
    }
    await refuseOthers(directory)
    refuseInside(directory, this.#source.directory, 'back up to')
    makeTarget(join(directory, 'tables'))
    await this.#removeLeftovers(number)
    const tables = new Map(shards.flatMap(({ stats }) => stats.map((each) => [each.tableId, each.fileBytes] as const)))
    for (const { segments } of shards) for (const { bytes } of segments) this.#bytesTotal += bytes
    for (const bytes of tables.values()) this.#bytesTotal += bytes
    for (const [shard, pinned] of shards.entries()) await this.#copyLog(number, shard, pinned)
    await this.#source.check()
    await this.#source.releaseLogs()
    for (const [tableId, bytes] of tables) await this.#copyTable(tableFileName(tableId), bytes, known)
    await this.#source.check()
    for (const path of ['tables', 'logs', '']) await syncDirectory(join(directory, path))
    const manifest: BackupManifest = {
      createdMs: Date.now(),
      nodeId,
      generation: log.generation,
      shards: log.shards,
      segmentBytes: log.segmentBytes,
      rows: this.#rows(),
      files: this.#files,
    }
    const path = join(directory, manifestName(number))
    await writeWhole(`${path}${partSuffix}`, encodeManifest(manifest))
    await rename(`${path}${partSuffix}`, path)
    await syncDirectory(directory)
    await prune(directory, keep)
    const [files, bytes, bytesCopied] = [this.#files.length, this.#bytes, this.#bytesCopied]
    return { number, files, bytes, bytesCopied, isMember, damaged }
  }

  /**
   * Removes the leftovers of interrupted attempts. Complete tables that no manifest lists stay for
   * now: they are overwritten if needed, and otherwise removed by `prune`.
   */
  async #removeLeftovers(number: number): Promise<void> {
    await rm(join(this.#directory, backupLogs(number)), { recursive: true, force: true })
    for (const folder of ['', 'tables'] as const) {
      for (const name of await readdir(join(this.#directory, folder))) {
        if (!name.endsWith(partSuffix) || !isOfBackups(folder, name)) continue
        await unlink(join(this.#directory, folder, name))
      }
    }
  }

  async #copyLog(number: number, shard: number, { segments }: PinnedShard): Promise<void> {
    const folder = `${backupLogs(number)}/${shard}`
    makeDirectories(join(this.#directory, folder), directoryMode)
    const from = join(this.#source.directory, logDirectoryOf(this.#source.log.generation, shard))
    if (segments.length === 0) throw unusable(from, 'it is missing')
    for (const { segment, bytes, head } of segments) {
      const path = `${folder}/${segmentFileName(segment)}`
      const to = join(this.#directory, path)
      const crc =
        head === undefined
          ? await this.#copy(join(from, segmentFileName(segment)), to, bytes)
          : await this.#writeHead(to, head)
      this.#note([path, bytes, crc], true)
    }
    await syncDirectory(join(this.#directory, folder))
    await syncDirectory(join(this.#directory, backupLogs(number)))
  }

  async #writeHead(path: string, head: Uint8Array): Promise<number> {
    await writeWhole(path, head)
    return crc32(head)
  }

  async #copyTable(name: string, bytes: number, known: ReadonlyMap<string, BackupFile>): Promise<void> {
    const path = `tables/${name}`
    const to = join(this.#directory, path)
    const present = known.get(path)
    if (present?.[1] === bytes && (await sizeOf(to)) === bytes) return this.#note(present, false)
    const crc = await this.#copy(join(this.#source.directory, tablesDirectory, name), `${to}${partSuffix}`, bytes)
    await this.#checkTable(name)
    await rename(`${to}${partSuffix}`, to)
    this.#note([path, bytes, crc], true)
  }

  /**
   * Verifies a copied table, so that a damaged source cannot replace an intact backup. Rejects with
   * TABLE_CORRUPT.
   */
  async #checkTable(name: string): Promise<void> {
    const text = name.slice(0, 16)
    const input: TableCheckInput = { path: `tables/${name}${partSuffix}`, tableId: tableIdOf(text)! }
    const check = await new Promise<TableCheck>((resolve, reject) => {
      this.#jobs.run('check', input, (error, output) =>
        error === undefined ? resolve(output as TableCheck) : reject(error),
      )
    })
    // Damage outside these ranges does not matter: no shard reads the table there.
    const ranges = this.#source.shards.flatMap(({ rows }) => rows.filter(({ tableId }) => tableId === text))
    const [finding] = checkWithin(check, ranges).findings
    if (finding !== undefined) throw unusable(join(this.#source.directory, tablesDirectory, name), finding.detail)
  }

  #note(file: BackupFile, isCopied: boolean): void {
    this.#files.push(file)
    if (!isCopied) this.#bytes += file[1]
    this.#report()
  }

  #report(): void {
    this.#options.onProgress({ bytes: this.#bytes, bytesTotal: this.#bytesTotal, files: this.#files.length })
  }

  /**
   * Copies the first `bytes` of a file and syncs the copy. Resolves to the checksum of these bytes.
   */
  async #copy(from: string, to: string, bytes: number): Promise<number> {
    const buffer = Buffer.allocUnsafe(portionBytes)
    const source = await open(from, 'r').catch((error: unknown) => {
      throw isMissing(error) ? unusable(from, 'it is missing') : error
    })
    try {
      const target = await open(to, 'w', 0o600)
      inheritOwner(to)
      try {
        let crc = 0
        for (let at = 0; at < bytes; ) {
          if (this.#options.signal?.aborted === true) throw aborted(this.#directory)
          if (performance.now() - this.#checkedMs > checkMs) {
            await this.#source.check()
            this.#checkedMs = performance.now()
          }
          const { bytesRead } = await source.read(buffer, 0, Math.min(portionBytes, bytes - at), at)
          if (bytesRead === 0) throw unusable(from, `it ends after ${at} of ${bytes} bytes`)
          await writeFully(target, buffer, bytesRead, at)
          crc = crc32(buffer.subarray(0, bytesRead), crc)
          at += bytesRead
          this.#bytes += bytesRead
          this.#bytesCopied += bytesRead
          this.#report()
        }
        await target.sync()
        return crc
      } finally {
        await target.close()
      }
    } finally {
      await source.close()
    }
  }

  #rows(): [string, string][] {
    const { rows, shards } = this.#source
    const all = new Map(rows)
    for (const [shard, pinned] of shards.entries()) {
      for (const [key, value] of pinnedRows(pinned, shard, partitionsOf(shard, shards.length))) all.set(key, value)
    }
    return [...all].map(([key, value]) => [key, Buffer.from(value).toString('base64')])
  }
}

/**
 * Refuses a directory with other files, such as a data directory. They would be removed as
 * leftovers.
 */
async function refuseOthers(directory: string): Promise<void> {
  for (const folder of ['', 'tables', 'logs'] as const) {
    const other = (await namesIn(join(directory, folder))).find((name) => !isOfBackups(folder, name))
    if (other === undefined) continue
    const message =
      `Cannot back up to "${directory}": it contains "${join(folder, other)}", which is not part of a backup; ` +
      'use a new or empty directory'
    throw new SunwiseError('DIRECTORY_UNUSABLE', message)
  }
}

/**
 * Refuses a destination inside the source directory. The copy would be lost with the source, or
 * mistaken for a part of it.
 */
function refuseInside(directory: string, outer: string, action: string): void {
  const whole = realPathOf(outer)
  const inner = realPathOf(directory)
  if (inner !== whole && !inner.startsWith(whole.endsWith(sep) ? whole : whole + sep)) return
  const message = `Cannot ${action} "${directory}": it is inside "${outer}"; use a directory outside it`
  throw new SunwiseError('DIRECTORY_UNUSABLE', message)
}

/** @throws DIRECTORY_UNUSABLE, DISK_FULL */
function makeTarget(directory: string): void {
  try {
    makeDirectories(directory, directoryMode)
  } catch (cause) {
    const error = diskError('make', directory, cause)
    throw error.code === 'DISK_FULL' ? error : new SunwiseError('DIRECTORY_UNUSABLE', error.message, { cause })
  }
}

async function namesIn(directory: string): Promise<string[]> {
  try {
    return await readdir(directory)
  } catch (error) {
    if (isMissing(error)) return []
    if (error instanceof Error && 'code' in error && error.code === 'ENOTDIR') {
      throw new SunwiseError('DIRECTORY_UNUSABLE', `Cannot use "${directory}": it is not a directory`, { cause: error })
    }
    throw error
  }
}

/**
 * Removes all backups older than the last `keep` intact ones, and tables that no remaining manifest
 * lists. A damaged manifest may list any table, so all tables stay while there is one.
 */
async function prune(directory: string, keep: number): Promise<void> {
  const backups = [...eachBackup(directory)]
  const oldest = backups.filter((backup) => 'manifest' in backup).at(-keep)?.number ?? 0
  const named = new Set<string>()
  let isAllKnown = true
  for (const backup of backups) {
    const { number } = backup
    if (number < oldest) {
      await unlink(join(directory, manifestName(number)))
      await syncDirectory(directory)
      await rm(join(directory, backupLogs(number)), { recursive: true, force: true })
    } else if ('error' in backup) isAllKnown = false
    else for (const [path] of backup.manifest.files) named.add(path)
  }
  if (!isAllKnown) return
  for (const name of await readdir(join(directory, 'tables'))) {
    if (isOfBackups('tables', name) && !named.has(`tables/${name}`)) await unlink(join(directory, 'tables', name))
  }
}

/**
 * Checks all files of a backup. Returns one line for each file that differs from what was written.
 */
export async function verifyBackup(
  directory: string,
  number: number,
  onProgress: (progress: BackupProgress) => void,
): Promise<readonly string[]> {
  const { files } = readManifest(directory, number)
  const bytesTotal = files.reduce((sum, [, bytes]) => sum + bytes, 0)
  const findings: string[] = []
  const buffer = Buffer.allocUnsafe(portionBytes)
  let bytesDone = 0
  for (const [index, [path, bytes, crc]] of files.entries()) {
    const finding = await checkFile(join(directory, path), bytes, crc, buffer)
    if (finding !== undefined) findings.push(`${path}: ${finding}`)
    bytesDone += bytes
    onProgress({ bytes: bytesDone, bytesTotal, files: index + 1 })
  }
  return findings
}

async function checkFile(path: string, bytes: number, crc: number, buffer: Buffer): Promise<string | undefined> {
  const size = await sizeOf(path)
  if (size === undefined) return 'it is missing'
  if (size !== bytes) return `it has ${size} bytes instead of ${bytes}`
  try {
    const file = await open(path, 'r')
    try {
      let found = 0
      for (let at = 0; at < bytes; ) {
        const { bytesRead } = await file.read(buffer, 0, Math.min(buffer.length, bytes - at), at)
        if (bytesRead === 0) return `it ends after ${at} bytes`
        found = crc32(buffer.subarray(0, bytesRead), found)
        at += bytesRead
      }
      return found === crc ? undefined : 'its checksum does not match'
    } finally {
      await file.close()
    }
  } catch (error) {
    return `it cannot be read: ${String(error)}`
  }
}

/**
 * Restores a backup to a data directory, which must be new, empty, or left by an interrupted
 * restore. No node starts on it until the restore is complete. Rejects with BACKUP_CORRUPT, naming
 * the first damaged file, before anything is changed.
 */
export async function restoreBackup(
  from: string,
  number: number,
  to: string,
  onProgress: (progress: BackupProgress) => void,
): Promise<BackupManifest> {
  const [directory, dataDirectory] = [realPathOf(from), realPathOf(to)]
  const manifest = readManifest(directory, number)
  // All files are read twice: first to verify them before anything is changed, then to copy them.
  const readTwice = (isFirst: boolean) => (progress: BackupProgress) => {
    const { bytes, bytesTotal } = progress
    const done = isFirst ? { bytes, files: 0 } : { bytes: bytesTotal + bytes }
    onProgress({ ...progress, ...done, bytesTotal: 2 * bytesTotal })
  }
  const findings = await verifyBackup(directory, number, readTwice(true))
  if (findings.length > 0) {
    const more = findings.length > 1 ? `, and ${findings.length - 1} more` : ''
    throw new SunwiseError('BACKUP_CORRUPT', `Cannot restore "${directory}": ${findings[0]}${more}; use another backup`)
  }
  try {
    // Check first: taking the lock creates a file, which must not happen in a foreign directory.
    await refuseData(dataDirectory)
    refuseInside(dataDirectory, directory, 'restore to')
    makeTarget(dataDirectory)
    const lock = await acquireDirectoryLock(dataDirectory)
    try {
      await fill(directory, manifest, dataDirectory, readTwice(false))
    } finally {
      await lock.release()
    }
  } catch (error) {
    throw error instanceof SunwiseError ? error : diskError('restore to', dataDirectory, error)
  }
  return manifest
}

/**
 * Refuses a directory with data. Lock files and the leftovers of an interrupted restore are
 * allowed.
 */
async function refuseData(directory: string): Promise<void> {
  const names = (await namesIn(directory)).filter((name) => !name.startsWith('lock.'))
  if (names.length === 0 || names.includes(restoringName)) return
  const message = `Cannot restore to "${directory}": it already contains data; use a new or empty directory`
  throw new SunwiseError('DIRECTORY_UNUSABLE', message)
}

async function fill(
  directory: string,
  manifest: BackupManifest,
  dataDirectory: string,
  onProgress: (progress: BackupProgress) => void,
): Promise<void> {
  const marker = join(dataDirectory, restoringName)
  await refuseData(dataDirectory)
  await writeWhole(marker, 'This directory is being restored from a backup.\n')
  await syncDirectory(dataDirectory)
  for (const name of ['log', 'catalog', 'catalog.new', tablesDirectory]) {
    await rm(join(dataDirectory, name), { recursive: true, force: true })
  }
  const bytesTotal = manifest.files.reduce((sum, [, bytes]) => sum + bytes, 0)
  let bytesDone = 0
  const folders = new Set<string>()
  for (const [index, [path, bytes]] of manifest.files.entries()) {
    const to = join(dataDirectory, restoredPath(path, manifest.generation))
    for (let folder = dirname(to); folder.length > dataDirectory.length; folder = dirname(folder)) folders.add(folder)
    makeDirectories(dirname(to), directoryMode)
    await copyFile(join(directory, path), to)
    inheritOwner(to)
    const file = await open(to, 'r+')
    await file.sync().finally(() => file.close())
    bytesDone += bytes
    onProgress({ bytes: bytesDone, bytesTotal, files: index + 1 })
  }
  for (const folder of folders) await syncDirectory(folder)
  const catalog = await HostCatalog.open(join(dataDirectory, 'catalog'))
  try {
    const logs = Array.from({ length: manifest.shards }, (_, shard) => logDirectoryOf(manifest.generation, shard))
    const edits = [
      ...manifest.rows
        .filter(([key]) => key !== topologyRowKey)
        .map(([key, value]) => ({ op: 'put', key, value: Buffer.from(value, 'base64') }) as const),
      ...relistLogFiles(catalog, new HostDisk(dataDirectory), logs),
    ]
    await new Promise<void>((resolve, reject) => {
      catalog.commit(edits, (error) => (error === undefined ? resolve() : reject(error)))
    })
    // The restored node gets a new cluster id. With the old one, the members of the original
    // cluster would accept it as a member, although its data is outdated.
    const record = new NodeRecord(catalog)
    await record.putIdentity({ ...record.identity!, clusterId: newClusterId() })
    const epoch = memberEpochOf(manifest)
    // Repair may have brought records of later epochs than the member knew, even of a forced one.
    if (epoch !== undefined) await record.putRestored({ firstEpoch: epoch + 2 * forcedEpochStep, mayHaveIntents: true })
  } finally {
    await catalog.close()
  }
  await syncDirectory(dataDirectory)
  await unlink(marker)
  await syncDirectory(dataDirectory)
}

/** Returns the epoch of a member's backup, or undefined for a node outside a cluster. */
export function memberEpochOf({ rows }: BackupManifest): number | undefined {
  const row = rows.find(([key]) => key === topologyRowKey)
  if (row === undefined) return undefined
  const topology = decodeTopology(Buffer.from(row[1], 'base64'))
  if (topology !== undefined) return topology.epoch
  throw new SunwiseError('BACKUP_CORRUPT', 'Cannot read the topology in the backup; use another backup')
}

function restoredPath(path: string, generation: number): string {
  const [, , shard, name] = path.split('/')
  return path.startsWith('tables/')
    ? path.replace('tables', tablesDirectory)
    : `${logDirectoryOf(generation, Number(shard))}/${name}`
}

/**
 * Returns the error for a file that is damaged at its source. A backup without this file would show
 * older values of its keys, or none.
 */
function unusable(path: string, why: string): SunwiseError {
  const advice =
    'In a cluster, restart the node to repair it. On a single node, restore a backup or start with --salvage'
  const message = `Cannot back up "${path}": ${why}. Earlier backups are unchanged. ${advice}`
  return new SunwiseError('TABLE_CORRUPT', message)
}

function isMissing(error: unknown): boolean {
  return error instanceof Error && 'code' in error && error.code === 'ENOENT'
}

function aborted(directory: string): SunwiseError {
  return new SunwiseError('ABORTED', `The backup to "${directory}" was aborted`, { outcome: 'none' })
}

function foreign(directory: string, nodeId: string): SunwiseError {
  return new SunwiseError(
    'BACKUP_CORRUPT',
    `Cannot back up to "${directory}": the backups in it belong to another node (${nodeId}); use another directory`,
  )
}

async function sizeOf(path: string): Promise<number | undefined> {
  try {
    return (await stat(path)).size
  } catch (error) {
    if (isMissing(error)) return undefined
    throw error
  }
}

type Writable = Awaited<ReturnType<typeof open>>

async function writeFully(file: Writable, buffer: Uint8Array, bytes: number, at: number): Promise<void> {
  for (let done = 0; done < bytes; ) {
    const { bytesWritten } = await file.write(buffer, done, bytes - done, at + done)
    done += bytesWritten
  }
}

/** Writes and syncs a small file. */
async function writeWhole(path: string, content: string | Uint8Array): Promise<void> {
  const bytes = typeof content === 'string' ? Buffer.from(content) : content
  const file = await open(path, 'w', 0o600)
  inheritOwner(path)
  try {
    await writeFully(file, bytes, bytes.length, 0)
    await file.sync()
  } finally {
    await file.close()
  }
}

async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r')
  await directory.sync().finally(() => directory.close())
}

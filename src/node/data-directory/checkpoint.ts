/**
 * Copies the files of a store into a new data directory. Each shard is copied in the state that a
 * crash at one moment would leave (engine/storage/file-pin.ts), so a normal start can recover it.
 *
 * The calling process writes the copy, with its own rights. The node only pins its files, and never
 * receives a path.
 *
 * The copy is built in a directory that ends in `.part`, and renamed once it is on stable storage.
 * The catalog is written last, in one commit. A node refuses logs and tables without their catalog,
 * so it cannot serve a partial copy even under the temporary name.
 */

import { randomBytes } from 'node:crypto'
import { lstatSync } from 'node:fs'
import { open, rename, rm } from 'node:fs/promises'
import { dirname, join, sep } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { StorageLimits } from '../../config.ts'
import { type PinnedShard, pinnedRows } from '../../engine/storage/file-pin.ts'
import { segmentFileName } from '../../engine/storage/log/commit-log.ts'
import { checkWithin, type TableCheck, type TableCheckInput } from '../../engine/storage/tables/checks/table-check.ts'
import { tableIdOf } from '../../engine/storage/tables/format/sstable.ts'
import { filesOf, journalBytesOf } from '../../engine/storage/tables/format/table-journal.ts'
import type { TableStats } from '../../engine/storage/tables/table-stats.ts'
import { HostCatalog } from '../../os/catalog.ts'
import { diskError, HostDisk } from '../../os/disk/disk.ts'
import { inheritOwner } from '../../os/disk/file-owner.ts'
import { existingParent, makeDirectories, syncDirectory } from '../../os/disk/make-directory.ts'
import { realPathOf } from '../../os/disk/pinned-directory.ts'
import { performance } from '../../os/real-time.ts'
import { settled } from '../../os/settled.ts'
import { JobPool } from '../../threads/job-pool.ts'
import { newClusterId } from './data-directory.ts'
import { missingLog, relistLogFiles } from './log-files.ts'
import { NodeRecord } from './node-record.ts'
import { type FileProgress, type PinnedFiles, pinFiles, tablesOf } from './pinned-files.ts'
import { logDirectoryOf, partitionsOf, tablePathOf, tablesDirectory } from './reshard.ts'

/** The options of `checkpoint`. */
export type CheckpointOptions = {
  readonly onProgress?: (progress: FileProgress) => void
  /** Aborts the checkpoint, and removes what was copied. */
  readonly signal?: AbortSignal
}

/** The number and the size of the logs and tables in a checkpoint. */
export type CheckpointSummary = { readonly files: number; readonly bytes: number }

const chunkBytes = 1024 * 1024
/** The node releases its files unless the pin is checked regularly (pin-lease.ts). */
const checkIntervalMs = StorageLimits.pinSilenceMs / 30
const directoryMode = 0o700

/**
 * Creates the data directory `path` as a copy of `dataDirectory`, whether or not a node runs there.
 * Rejects with DIRECTORY_UNUSABLE if `path` exists or the node is in a cluster, with NOT_READY or
 * OVERLOADED if the node cannot pin its files, with TABLE_CORRUPT or LOG_CORRUPT if a file is
 * damaged or missing, and with ABORTED, DISK_FULL or DISK_FAILED.
 */
export async function createCheckpoint(
  dataDirectory: string,
  path: string,
  options: CheckpointOptions = {},
): Promise<CheckpointSummary> {
  const target = realPathOf(path)
  await using pin = await pinFiles(dataDirectory)
  const { source, missingLogs } = pin
  if (source.isMember) throw memberError(source.directory)
  if (missingLogs.length > 0) throw missingLog(source.directory, missingLogs)
  const existing = existingParent(target)
  const partial = makePartialDirectory(target, source.directory)
  try {
    const summary = await new CheckpointWriter(source, partial, options).write()
    // Fails if another process has put files at the target meanwhile.
    await rename(partial, target)
    for (let created = target; created !== existing; created = dirname(created)) await syncDirectory(dirname(created))
    return summary
  } catch (error) {
    await rm(partial, { recursive: true, force: true }).catch(() => {})
    throw error instanceof SunwiseError ? error : diskError('write the checkpoint', target, error)
  }
}

/**
 * Returns the error for a checkpoint of a cluster member. A member holds only some partitions, and
 * may have missed writes, even parts of transactions. Its copy could neither serve alone nor run
 * beside the original under the same id.
 */
function memberError(directory: string): SunwiseError {
  const message = `Cannot make a checkpoint of "${directory}": it belongs to a member of a cluster; use "sunwise backup create"`
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}

/** Creates the directory that will be renamed to `target`. @throws DIRECTORY_UNUSABLE, DISK_FULL */
function makePartialDirectory(target: string, source: string): string {
  const refusal = (why: string): SunwiseError =>
    new SunwiseError('DIRECTORY_UNUSABLE', `Cannot make a checkpoint in "${target}": ${why}`)
  if (target === '') throw refusal('name a new directory')
  // The copy would be lost with the source, or mistaken for a part of it.
  if (target.startsWith(join(source, sep))) throw refusal(`it is inside "${source}"; use a directory outside it`)
  try {
    if (lstatSync(target, { throwIfNoEntry: false }) === undefined) {
      const partial = `${target}.${randomBytes(8).toString('hex')}.part`
      makeDirectories(partial, directoryMode)
      return partial
    }
  } catch (cause) {
    const error = diskError('make', target, cause)
    throw error.code === 'DISK_FULL' ? error : new SunwiseError('DIRECTORY_UNUSABLE', error.message, { cause })
  }
  throw refusal('it exists already; name a new directory')
}

/** Fills an empty directory. Paths are relative, and the same in the source and in the copy. */
class CheckpointWriter {
  readonly #source: PinnedFiles
  readonly #directory: string
  readonly #options: CheckpointOptions
  readonly #progress = { files: 0, bytes: 0, bytesTotal: 0 }
  #checkedMs = performance.now()

  constructor(source: PinnedFiles, directory: string, options: CheckpointOptions) {
    this.#source = source
    this.#directory = directory
    this.#options = options
  }

  async write(): Promise<CheckpointSummary> {
    const { shards, log } = this.#source
    const progress = this.#progress
    const tables = tablesOf(shards)
    for (const { segments } of shards) for (const { bytes } of segments) progress.bytesTotal += bytes
    for (const stats of tables)
      for (const { bytes } of filesOf(tablePathOf(stats.tableId), stats)) progress.bytesTotal += bytes
    const logs = shards.map((_, shard) => logDirectoryOf(log.generation, shard))
    const folders = ['log', dirname(logs[0]!), ...logs, tablesDirectory]
    for (const folder of folders) makeDirectories(join(this.#directory, folder), directoryMode)

    for (const [shard, pinned] of shards.entries()) await this.#copyLog(logs[shard]!, pinned)
    await this.#source.releaseLogs()
    const jobs = new JobPool(this.#directory)
    try {
      for (const table of tables) await this.#copyTable(table, jobs)
    } finally {
      await jobs.close()
    }
    // If the pin has ended early, the files may have changed while they were copied.
    await this.#source.check()

    for (const folder of folders) await syncDirectory(join(this.#directory, folder))
    await this.#writeCatalog(logs)
    for (const folder of ['catalog', '']) await syncDirectory(join(this.#directory, folder))
    return { files: progress.files, bytes: progress.bytes }
  }

  async #copyLog(folder: string, { segments }: PinnedShard): Promise<void> {
    if (segments.length === 0) throw missingLog(this.#source.directory, [folder])
    for (const { segment, bytes, head } of segments) {
      const path = `${folder}/${segmentFileName(segment)}`
      await this.#writeFile(path, head === undefined ? this.#read(path, bytes) : [head])
    }
  }

  /** Copies a table, and checks every block of the copy on another thread. */
  async #copyTable(stats: TableStats, jobs: JobPool): Promise<void> {
    const { tableId } = stats
    const path = tablePathOf(tableId)
    for (const file of filesOf(path, stats)) await this.#writeFile(file.path, this.#read(file.path, file.bytes))
    const input: TableCheckInput = { path, tableId: tableIdOf(tableId)!, journalBytes: journalBytesOf(stats) }
    const check = (await settled<unknown>((done) => jobs.run('check', input, done))) as TableCheck
    // Damage outside these ranges does not matter: no shard reads the table there.
    const ranges = this.#source.shards.flatMap(({ rows }) => rows.filter((row) => row.tableId === tableId))
    const [finding] = checkWithin(check, ranges).findings
    if (finding !== undefined) throw this.#damaged(path, finding.detail)
  }

  /** Yields the first `bytes` of a file of the source. Each chunk overwrites the one before. */
  async *#read(path: string, bytes: number): AsyncGenerator<Uint8Array> {
    const buffer = Buffer.allocUnsafe(Math.min(chunkBytes, bytes))
    await using file = await open(join(this.#source.directory, path), 'r').catch(
      async (error: NodeJS.ErrnoException) => {
        // A node may remove files once the pin has ended, which is not damage.
        await this.#source.check()
        throw error.code === 'ENOENT' ? this.#damaged(path, 'it is missing') : error
      },
    )
    for (let at = 0; at < bytes; ) {
      if (performance.now() - this.#checkedMs > checkIntervalMs) {
        await this.#source.check()
        this.#checkedMs = performance.now()
      }
      const { bytesRead } = await file.read(buffer, 0, Math.min(chunkBytes, bytes - at), at)
      if (bytesRead === 0) throw this.#damaged(path, `it ends after ${at} of ${bytes} bytes`)
      yield buffer.subarray(0, bytesRead)
      at += bytesRead
    }
  }

  /** Writes and syncs a file of the copy. */
  async #writeFile(path: string, chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<void> {
    const file = await open(join(this.#directory, path), 'wx', 0o600)
    try {
      inheritOwner(join(this.#directory, path))
      for await (const chunk of chunks) {
        for (let at = 0; at < chunk.length; ) at += (await file.write(chunk, at)).bytesWritten
        this.#advance('bytes', chunk.length)
      }
      await file.sync()
    } finally {
      await file.close()
    }
    this.#advance('files', 1)
  }

  /** Reports progress. @throws ABORTED */
  #advance(unit: 'bytes' | 'files', count: number): void {
    const { onProgress, signal } = this.#options
    this.#progress[unit] += count
    onProgress?.({ ...this.#progress })
    if (signal?.aborted === true) throw new SunwiseError('ABORTED', 'The checkpoint was aborted', { outcome: 'none' })
  }

  /**
   * Writes a catalog without an actor, so that the first start creates a new one. The original goes
   * on assigning dots with its own actor, and no dot may stand for two writes. That start also raises
   * the ETag base, because the original goes on issuing fencing tokens too.
   */
  async #writeCatalog(logs: readonly string[]): Promise<void> {
    const { identity, log, rows, shards } = this.#source
    const tableRows = shards.flatMap((pinned, shard) => pinnedRows(pinned, shard, partitionsOf(shard, shards.length)))
    await using catalog = await HostCatalog.open(join(this.#directory, 'catalog'), { isBlocking: true })
    await new NodeRecord(catalog).putCheckpoint(
      // If the copy and the original each found a cluster, their members must refuse each other.
      { ...identity, clusterId: newClusterId() },
      log,
      shards.map(({ syncedEnd }) => syncedEnd),
      [
        ...[...new Map([...rows, ...tableRows])].map(([key, value]) => ({ op: 'put', key, value }) as const),
        ...relistLogFiles(catalog, new HostDisk(this.#directory), logs),
      ],
    )
  }

  /**
   * Returns the error for a damaged file. Leaving the file out is not an option: the checkpoint
   * would then show older values of its keys, or none.
   */
  #damaged(path: string, why: string): SunwiseError {
    const message = `Cannot copy "${join(this.#source.directory, path)}": ${why}. Restore a backup, or run "sunwise start --salvage"`
    return new SunwiseError(path.startsWith(tablesDirectory) ? 'TABLE_CORRUPT' : 'LOG_CORRUPT', message)
  }
}

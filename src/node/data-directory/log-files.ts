/**
 * The catalog's list of log files. After a crash, a log that lacks its newest files looks like one
 * that was never written further. So the catalog names each file, in a row `file/PATH`.
 *
 * A file is listed after it is on stable storage and not empty, and before the log writes to it. It
 * is never truncated, and it is removed only after its row is. Therefore no crash can leave a
 * listed file missing or empty, and no acknowledged write is in a file that is not listed.
 */

import { SunwiseError } from '../../base/errors.ts'
import { fileSizeOf } from '../../engine/storage/files.ts'
import { segmentFileName } from '../../engine/storage/log/commit-log.ts'
import { listSegments } from '../../engine/storage/log/log-recovery.ts'
import type { Catalog, CatalogEdit, Disk, Done } from '../../env.ts'
import { HostDisk, type HostDiskOptions } from '../../os/disk/disk.ts'
import type { PinnedDirectory } from '../../os/disk/pinned-directory.ts'

const prefix = 'file/'
const newFileBytesMin = 512

const listing = (path: string): CatalogEdit => ({ op: 'put', key: prefix + path, value: new Uint8Array(0) })

/** Returns the listed files of one log directory, or of all. */
export function listedLogFiles(catalog: Catalog, directory = 'log'): string[] {
  return catalog.scan(`${prefix}${directory}/`).map(([key]) => key.slice(prefix.length))
}

/** Returns the edits that replace the list by the files in `directories`, which must be synced. */
export function relistLogFiles(catalog: Catalog, disk: Disk, directories: readonly string[]): CatalogEdit[] {
  const present = directories.flatMap((directory) =>
    listSegments(disk, directory).map((segment) => `${directory}/${segmentFileName(segment)}`),
  )
  return [
    ...listedLogFiles(catalog).map((path): CatalogEdit => ({ op: 'delete', key: prefix + path })),
    ...present.filter((path) => !isEmpty(disk, path)).map(listing),
  ]
}

/** Returns the listed files that are missing or empty, of one log directory or of all. */
export function missingLogFiles(catalog: Catalog, disk: Disk, directory = 'log'): string[] {
  return listedLogFiles(catalog, directory).filter((path) => isEmpty(disk, path))
}

/** Returns the error for missing parts of the commit log of the data directory `root`. */
export function missingLog(root: string, [path, ...others]: readonly string[]): SunwiseError {
  const more =
    others.length === 0 ? '' : `, and so ${others.length === 1 ? 'is 1 more file' : `are ${others.length} more files`}`
  const message =
    `Cannot find the commit log: "${path}" in "${root}" is missing or empty${more}. Copy it back, restore a ` +
    'backup, or continue without its writes with "sunwise start --salvage". In a cluster, ' +
    'start a node with an empty directory, --join and --replaces'
  return new SunwiseError('LOG_CORRUPT', message, { extra: { path } })
}

/** Whether a file is missing or has no bytes. */
function isEmpty(disk: Disk, path: string): boolean {
  try {
    return fileSizeOf(disk, path) === 0
  } catch (error) {
    if (((error as Error).cause as NodeJS.ErrnoException | undefined)?.code === 'ENOENT') return true
    throw error
  }
}

/** The disk of a shard. It lists each new log file before the log gets it. */
export class ShardDisk extends HostDisk {
  readonly #listed: Set<string>
  readonly #commit: (edits: readonly CatalogEdit[], done: Done) => void

  constructor(
    root: PinnedDirectory,
    listed: readonly string[],
    commit: (edits: readonly CatalogEdit[], done: Done) => void,
    options?: HostDiskOptions,
  ) {
    super(root, options)
    this.#listed = new Set(listed)
    this.#commit = commit
  }

  override create(path: string, bytes: number, done: Parameters<Disk['create']>[2]): void {
    if (!path.startsWith('log/')) return super.create(path, bytes, done)
    super.create(path, Math.max(bytes, newFileBytesMin), (error, file) => {
      if (file === undefined || this.#listed.has(path)) return done(error, file)
      this.#commit([listing(path)], (failed) => {
        if (failed === undefined) this.#listed.add(path)
        else file.close()
        done(failed, failed === undefined ? file : undefined)
      })
    })
  }

  override remove(path: string, done: Done): void {
    if (!path.startsWith('log/')) return super.remove(path, done)
    this.#listed.delete(path)
    this.#commit([{ op: 'delete', key: prefix + path }], (failed) => {
      if (failed !== undefined) return done(failed)
      try {
        // Remove synchronously, so that the file cannot vanish while this thread lists the files to
        // pin.
        this.removeNow(path)
      } catch (error) {
        return done(error as SunwiseError)
      }
      done(undefined)
    })
  }
}

/** Directories for the data of the measured systems. */
import { execFileSync } from 'node:child_process'
import {
  closeSync,
  existsSync,
  fdatasyncSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  rmSync,
  statSync,
} from 'node:fs'
import { join } from 'node:path'

/** Git ignores this folder. */
export const resultsFolder = join(import.meta.dirname, '..', 'results')

/**
 * Calls `use` with an empty directory, and removes it afterwards. It is not in the system's
 * temporary directory: that may be in memory, where a sync costs nothing.
 */
export async function withDataDirectory<Result>(use: (directory: string) => Promise<Result>): Promise<Result> {
  mkdirSync(resultsFolder, { recursive: true })
  const directory = mkdtempSync(join(resultsFolder, 'data-'))
  const remove = (): void => rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  process.once('exit', remove)
  try {
    return await use(directory)
  } finally {
    process.off('exit', remove)
    remove()
  }
}

/** Returns the size of all files below a directory, even if a compaction deletes some meanwhile. */
export function bytesIn(directory: string): number {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' })
  return names.reduce((sum, name) => sum + (statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0), 0)
}

/**
 * Evicts a directory's files from the page cache, without privileges. Node cannot call
 * posix_fadvise, so `dd` does. The kernel evicts only clean pages, so each file is synced first.
 */
export function dropPageCache(directory: string): void {
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile()) continue
    const path = join(entry.parentPath, entry.name)
    try {
      const file = openSync(path, 'r')
      fdatasyncSync(file)
      closeSync(file)
      execFileSync('dd', [`if=${path}`, 'iflag=nocache', 'count=0', 'status=none'], { stdio: 'ignore' })
    } catch (error) {
      // A compaction may have deleted the file.
      if (existsSync(path)) throw error
    }
  }
}

/** Directories for the data of the measured systems. */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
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

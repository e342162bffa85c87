/**
 * Creates directories. Node's own recursive mkdir loops forever on file systems that report ENOENT
 * below an existing directory, as /proc does.
 */

import { existsSync, mkdirSync, statSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { inheritOwner } from './file-owner.ts'

/** Creates a directory and its missing parents. @throws the system's error */
export function makeDirectories(path: string, mode: number): void {
  if (isDirectory(path)) return
  const parent = dirname(path)
  if (parent !== path) makeDirectories(parent, mode)
  try {
    mkdirSync(path, { mode })
    inheritOwner(path)
  } catch (error) {
    // Another process may have created it meanwhile.
    if (!isDirectory(path)) throw error
  }
}

/** Returns the closest existing directory above `path`, among those that this process can see. */
export function existingParent(path: string): string {
  const parent = dirname(resolve(path))
  return existsSync(parent) || parent === dirname(parent) ? parent : existingParent(parent)
}

export async function syncDirectory(path: string): Promise<void> {
  await using directory = await open(path)
  await directory.sync()
}

function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() ?? false
}

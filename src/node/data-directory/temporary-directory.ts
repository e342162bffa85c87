/**
 * The directory of a temporary store. It is removed when the store closes, or else when the thread
 * exits. A process that is killed can do neither, so the next temporary store removes what it left.
 */
import { lstatSync, mkdtempSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { reasonOf, SunwiseError } from '../../base/errors.ts'
import { realPathOf } from '../../os/disk/pinned-directory.ts'
import { holderOf } from './directory-lock.ts'

const prefix = 'sunwise-temporary-'
/** `mkdtemp` adds six characters, and `remove` the suffix. */
const namePattern = new RegExp(`^${prefix}[A-Za-z0-9]{6}(\\.removed)?$`)
/** A directory without a lock belongs to a store that is starting, unless it is older than this. */
const startMsMax = 600_000

/** The directories that this thread has not removed yet. */
const existing = new Set<string>()

function removeAll(): void {
  for (const path of existing) removeTemporaryDirectory(path)
}

/** Creates an empty directory that only this user can enter. @throws DIRECTORY_UNUSABLE */
export function createTemporaryDirectory(): string {
  let path: string
  try {
    path = realPathOf(mkdtempSync(join(tmpdir(), prefix)))
  } catch (cause) {
    const message = `Cannot create a temporary store: ${reasonOf(cause)}. Set TMPDIR to a directory that you can write to`
    throw new SunwiseError('DIRECTORY_UNUSABLE', message, { cause })
  }
  if (existing.size === 0) process.on('exit', removeAll)
  existing.add(path)
  return path
}

/** Removes a directory, even if its store still runs. Never throws: a later store tries again. */
export function removeTemporaryDirectory(path: string): void {
  if (existing.delete(path) && existing.size === 0) process.off('exit', removeAll)
  try {
    // The threads of a running store cannot create further files under the new name.
    const removed = path.endsWith('.removed') ? path : `${path}.removed`
    renameSync(path, removed)
    rmSync(removed, { recursive: true, force: true })
  } catch {
    // Another process may be removing it, too.
  }
}

/** Removes this user's temporary directories beside `own` whose stores have ended. Never rejects. */
export async function removeAbandonedDirectories(own: string): Promise<void> {
  const parent = dirname(own)
  for (const name of await readdir(parent).catch(() => [])) {
    const path = join(parent, name)
    if (!namePattern.test(name) || path === own) continue
    try {
      const stats = lstatSync(path)
      if (!stats.isDirectory() || stats.uid !== process.getuid?.()) continue
      const wasLocked = readdirSync(path).some((file) => /^lock\.\d/.test(file))
      const hasEnded = wasLocked ? (await holderOf(path)) === undefined : Date.now() - stats.mtimeMs > startMsMax
      if (hasEnded) removeTemporaryDirectory(path)
    } catch {
      // Its store has removed it meanwhile.
    }
  }
}

/**
 * Keeps a store in the directory in which it was opened. A path can lead elsewhere later: the
 * process changes its working directory, a deployment re-points a symbolic link, or an operator
 * renames a directory. `realPathOf` rules out the first two. `checkPinned` detects the third,
 * because Node has no `openat`.
 */
import { lstatSync, realpathSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'

/**
 * A locked directory, in a form that can be posted to any thread. The lock's socket identifies it:
 * while a process listens on the socket, no other file gets its inode.
 */
export type PinnedDirectory = {
  readonly path: string
  readonly lockName: string
  readonly lockIdentity: string
}

/** Returns an absolute path without symbolic links. Its last parts need not exist. */
export function realPathOf(path: string): string {
  try {
    return realpathSync.native(path)
  } catch {
    const parent = dirname(path)
    return path === '' || parent === path ? path : join(realPathOf(parent), basename(path))
  }
}

export function pinDirectory(path: string, lockName: string): PinnedDirectory {
  return { path, lockName, lockIdentity: identityOf(join(path, lockName)) ?? '' }
}

/** Whether the path still leads to the locked directory. @throws the system's error */
export function isPinned({ path, lockName, lockIdentity }: PinnedDirectory): boolean {
  return identityOf(join(path, lockName)) === lockIdentity
}

/** Returns DIRECTORY_UNUSABLE if the path no longer leads to the locked directory. */
export function checkPinned(directory: PinnedDirectory): SunwiseError | undefined {
  try {
    if (isPinned(directory)) return undefined
  } catch {
    // A failed check does not mean that the lock is gone. The caller's next access fails, too.
    return undefined
  }
  const message =
    `The data directory "${directory.path}" was moved or replaced, or its lock was removed while it was in use, ` +
    'so the node is stopping. Start it again. Stop a node before you move its directory, and keep the lock.* files'
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}

function identityOf(path: string): string | undefined {
  const stats = lstatSync(path, { throwIfNoEntry: false, bigint: true })
  return stats && `${stats.dev} ${stats.ino}`
}

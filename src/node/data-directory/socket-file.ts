/** The Unix sockets on which a node listens in its data directory. */
import { chmodSync, lstatSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { inheritOwner } from '../../os/disk/file-owner.ts'
import { newSocketName, shortPathOf } from './directory-lock.ts'

/** `control` is described in control-socket.ts. `api` serves HTTP, once a command has asked for it. */
export const socketNames = { control: 'control', api: 'api' } as const

/**
 * Calls `listen` with a path, and then names that socket `name`. This replaces a socket left by a
 * dead node, so the process must hold the directory's lock. Rejects with DIRECTORY_UNUSABLE.
 */
export async function listenAtName(
  directory: string,
  name: string,
  listen: (path: string) => Promise<unknown>,
): Promise<void> {
  using short = shortPathOf(directory)
  try {
    // Closing a server removes the path that it was bound to, even if another store is there now.
    const path = join(short.directory, newSocketName())
    await listen(path)
    // Write access to the socket grants admin rights, and other users may be able to enter the
    // directory. chmod follows symbolic links, so check the file type first.
    const stats = lstatSync(path)
    if (stats.isSocket() && (stats.mode & 0o022) !== 0) chmodSync(path, 0o600)
    inheritOwner(path)
    renameSync(path, join(short.directory, name))
  } catch (cause) {
    throw new SunwiseError('DIRECTORY_UNUSABLE', `Cannot listen in "${directory}": ${String(cause)}`, { cause })
  }
}

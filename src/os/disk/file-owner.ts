/** Keeps a process that runs as root from creating files that the directory's owner cannot use. */
import { lchownSync, lstatSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'

/**
 * Gives a file that root has created to the owner of its directory. Does nothing for other users.
 *
 * A data directory may be a mount point that belongs to root, so the owner of its `catalog` takes
 * precedence. That does not apply if `path` is a directory: its parent may be a place like /tmp,
 * where anyone can create a `catalog`.
 */
export function inheritOwner(path: string): void {
  if (process.geteuid?.() !== 0) return
  const parent = dirname(path)
  try {
    const isDirectory = lstatSync(path).isDirectory()
    const catalog = isDirectory ? undefined : statSync(join(parent, 'catalog'), { throwIfNoEntry: false })
    const { uid, gid } = catalog !== undefined && catalog.uid !== 0 ? catalog : statSync(parent)
    if (uid !== 0) lchownSync(path, uid, gid)
  } catch {
    // Some containers and file systems forbid changing the owner. The owner's next start then
    // reports the file that it cannot use.
  }
}

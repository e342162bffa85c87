/** Keeps a process of root from locking the owner out of a directory. */
import { lchownSync, lstatSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'

/**
 * Gives a file that root has created to the owner of its directory. Does nothing for other users.
 * The catalog tells the owner of a data directory, which itself may be a mount point of root. That
 * does not apply to a new directory: in a place like /tmp, anyone can create a `catalog`.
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
    // Some containers and file systems forbid it. The owner's next start then names the file.
  }
}

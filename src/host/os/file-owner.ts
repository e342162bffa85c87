/** Keeps a process of root from locking the owner out of a directory. */
import { lchownSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'

/**
 * Gives a file that root has created to the owner of its directory. Does nothing for other users.
 * The catalog tells the owner of a data directory, which itself may be a mount point of root.
 */
export function inheritOwner(path: string): void {
  if (process.geteuid?.() !== 0) return
  const parent = dirname(path)
  try {
    const catalog = statSync(join(parent, 'catalog'), { throwIfNoEntry: false })
    const { uid, gid } = catalog !== undefined && catalog.uid !== 0 ? catalog : statSync(parent)
    if (uid !== 0) lchownSync(path, uid, gid)
  } catch {
    // Some containers and file systems forbid it. The owner's next start then names the file.
  }
}

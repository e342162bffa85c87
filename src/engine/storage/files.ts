/** Short uses of a file. */

import { SunwiseError } from '../../base/errors.ts'
import type { Disk, DiskFile } from '../../env.ts'

/** Opens an existing file for the duration of `use`. */
export function withFile<Result>(disk: Disk, path: string, use: (file: DiskFile) => Result): Result {
  const file = disk.openNow(path)
  try {
    return use(file)
  } finally {
    file.close()
  }
}

export const fileSizeOf = (disk: Disk, path: string): number => withFile(disk, path, (file) => file.sizeNow())

/** Closes and removes an unfinished file. If that fails, the next start removes it. */
export function abandon(disk: Disk, file: DiskFile | undefined, path: string): void {
  try {
    file?.close()
    disk.removeNow(path)
  } catch (error) {
    if (!(error instanceof SunwiseError)) throw error
  }
}

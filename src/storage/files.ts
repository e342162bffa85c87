/** Short uses of a file. */

import type { Disk, DiskFile } from '../env.ts'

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

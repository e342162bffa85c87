/** Checks a catalog by reading its device. LMDB itself sees only the page cache. */
import { join } from 'node:path'
import { SunwiseError } from '../base/errors.ts'
import { unseal } from './catalog.ts'
import { catalogFileName, checkCatalogBytes } from './catalog-file.ts'
import { DeviceDisk } from './disk/device-disk.ts'

const readsMax = 20

/**
 * Returns the first damage of the catalog in `directory`, or undefined if it is intact.
 *
 * A node may commit while the file is read, and the pages then do not fit together. So damage
 * counts only once the next read has returned the same bytes.
 * @throws NOT_READY if the file keeps changing and no read is intact
 */
export function catalogDamageOf(directory: string): SunwiseError | undefined {
  const path = join(directory, catalogFileName)
  let previous: Buffer | undefined
  for (let reads = 0; reads < readsMax; reads++) {
    let bytes: Buffer | undefined
    try {
      bytes = readDevice(directory)
      checkCatalogBytes(bytes, path, (key, row) => unseal(directory, key.toString('latin1'), row))
      return undefined
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      if (bytes === undefined || previous?.equals(bytes)) return error
      previous = bytes
    }
  }
  throw new SunwiseError('NOT_READY', `Cannot check the catalog "${path}": it changes too often; try again`)
}

function readDevice(directory: string): Buffer {
  const file = new DeviceDisk(directory).openNow(catalogFileName)
  try {
    const bytes = Buffer.allocUnsafe(file.sizeNow())
    return bytes.subarray(0, file.readNow(bytes, 0, bytes.length, 0))
  } finally {
    file.close()
  }
}

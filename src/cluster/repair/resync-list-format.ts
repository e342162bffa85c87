/**
 * Stores the partitions that need a resync (resync-list.ts).
 *
 *   catalog row `lost`: u8 version (1) | one bit per partition, lowest bit of the first byte first
 *   No row: the list is empty.
 */
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Catalog, CatalogEdit } from '../../env.ts'

const rowKey = 'lost'
const version = 1
const rowBytes = 1 + Limits.partitions / 8

/** Returns the partitions in the catalog's row. @throws CATALOG_CORRUPT */
export function readResyncList(catalog: Catalog): number[] {
  const row = catalog.get(rowKey)
  if (row === undefined) return []
  if (row.length !== rowBytes || row[0] !== version) {
    throw new SunwiseError('CATALOG_CORRUPT', `Cannot read row "${rowKey}" of the catalog; restore a backup`)
  }
  const partitions: number[] = []
  for (let partition = 0; partition < Limits.partitions; partition++) {
    if ((row[1 + (partition >>> 3)]! & (1 << (partition & 7))) !== 0) partitions.push(partition)
  }
  return partitions
}

/** Returns the edit that stores these partitions in the row. */
export function resyncListEdit(partitions: ReadonlySet<number>): CatalogEdit {
  if (partitions.size === 0) return { op: 'delete', key: rowKey }
  const value = new Uint8Array(rowBytes)
  value[0] = version
  for (const partition of partitions) value[1 + (partition >>> 3)]! |= 1 << (partition & 7)
  return { op: 'put', key: rowKey, value }
}

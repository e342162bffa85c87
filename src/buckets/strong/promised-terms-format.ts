/**
 * Stores the terms that a node has promised (promised-terms.ts).
 *
 *   catalog row `promises`: u8 version (2) | u64 term for each partition, little-endian
 *   No row: nothing was promised.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Catalog, CatalogEdit } from '../../env.ts'

const rowKey = 'promises'
const version = 2

export function promisedTermsEdit(terms: Float64Array): CatalogEdit {
  const writer = new ByteWriter(1 + terms.byteLength)
  writer.u8(version)
  for (const term of terms) writer.u64(term)
  return { op: 'put', key: rowKey, value: writer.written }
}

/** @throws CATALOG_CORRUPT */
export function readPromisedTerms(catalog: Pick<Catalog, 'get'>): Float64Array {
  const row = catalog.get(rowKey)
  if (row === undefined) return new Float64Array(Limits.partitions)
  const reader = new ByteReader(row, 1)
  const terms = Float64Array.from({ length: Limits.partitions }, () => reader.u64())
  if (row[0] === version && !reader.failed && reader.remaining === 0) return terms
  throw new SunwiseError('CATALOG_CORRUPT', `Cannot read row "${rowKey}" of the catalog; restore a backup`)
}

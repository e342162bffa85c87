/** Stores how far each transfer (transfers.ts) has come, in the catalog row `transfers`. No row means no transfers. */

import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { bytes, type Infer, integer, list, maybe, u32 } from '../../base/shape.ts'
import { Limits } from '../../config.ts'
import type { Catalog, CatalogEdit } from '../../env.ts'

const rowKey = 'transfers'

/** A position after a key of a bucket, or at the beginning of the bucket. Buckets with lower ids are complete. */
const cursorShape = v.object({ bucketId: u32, after: maybe(bytes(1, Limits.keyBytesMax)) })
export type TransferCursor = Infer<typeof cursorShape>

const storedShape = v.object({
  partition: integer(0, Limits.partitions - 1),
  /**
   * The epoch in which the partition entered its **stage**, the current step of its move to other
   * nodes. An entry of another epoch is ignored, because the partition may have been dropped in
   * between.
   */
  since: u32,
  /** Undefined: the transfer is complete. */
  cursor: maybe(cursorShape),
})
export type StoredTransfer = Infer<typeof storedShape>

export const transfersCodec = new Codec(2, list(storedShape, Limits.partitions))

/**
 * Returns the transfers in the catalog's row. Returns none if the row cannot be decoded, so that all
 * of them start again.
 *
 * @throws CATALOG_CORRUPT, DISK_FAILED
 */
export function readTransfers(catalog: Pick<Catalog, 'get'>): readonly StoredTransfer[] {
  const row = catalog.get(rowKey)
  return (row && transfersCodec.decode(row)) ?? []
}

/** Returns the edit that stores these transfers in the row. */
export function transfersEdit(transfers: readonly StoredTransfer[]): CatalogEdit {
  if (transfers.length === 0) return { op: 'delete', key: rowKey }
  return { op: 'put', key: rowKey, value: transfersCodec.encode(transfers) }
}

/** Hashes pages as a node does, and applies changes as their consumer does. */
import { noBytes } from '../../src/base/bytes.ts'
import { visitRows } from '../../src/cluster/bulk/rows.ts'
import { hashRows } from '../../src/server/http/routes/row-hashing.ts'

/** Maps each key to the values of its row. Both are bytes in Latin-1. */
export type RowMap = Map<string, string>

const latin1Of = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1')

export function hashedRowsOf(rows: Uint8Array, knownHashes: Uint8Array = noBytes): Uint8Array {
  const slices = hashRows(rows, knownHashes)
  for (let slice = slices.next(); ; slice = slices.next()) if (slice.done) return slice.value
}

/** Returns the number of rows, with the deletions. */
export function applyRows(map: RowMap, rows: Uint8Array): number {
  let count = 0
  visitRows(rows, ({ key, set }, values) => {
    if (values.length === 0) map.delete(latin1Of(key))
    else map.set(latin1Of(key), latin1Of(set))
    count++
  })
  return count
}

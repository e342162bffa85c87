/** Builds and reads the requests and pages of scans, and applies changes as their consumer does. */
import { ByteWriter, noBytes } from '../../src/base/bytes.ts'
import type { ScanRequest } from '../../src/buckets/router/scan.ts'
import { visitRows, writeRow } from '../../src/cluster/bulk/rows.ts'
import { partitionsOfPrefix, scanWindowMax } from '../../src/cluster/bulk/scan-cursor.ts'
import { hashRows } from '../../src/server/http/routes/row-hashing.ts'
import { textOf, toBytes } from './bytes.ts'

/** Returns the request for the first page of a prefix, unless `options` has a cursor. */
export function scanRequestOf(text: string, options: Partial<ScanRequest> = {}): ScanRequest {
  const prefix = toBytes(text)
  const cursor = { partitions: partitionsOfPrefix(prefix), window: scanWindowMax }
  return { cursor, prefix, r: 'quorum', localFallback: false, timeoutMs: 5000, into: new ByteWriter(), ...options }
}

export function rowsOfKeys(keys: readonly string[], value: Uint8Array = toBytes('v')): Uint8Array {
  const rows = new ByteWriter()
  for (const key of keys) writeRow(rows, toBytes(key), [{ value, contentType: 'a/b', expiresAtMs: undefined }])
  return rows.written
}

/** Returns each key with its values, comma-separated. */
export function textsOfRows(rows: Uint8Array): [string, string][] {
  const texts: [string, string][] = []
  visitRows(rows, ({ key }, values) => texts.push([textOf(key), values.map(({ value }) => textOf(value)).join()]))
  return texts
}

/** Maps each key to the values of its row. Both are bytes in Latin-1. */
export type RowMap = Map<string, string>

const latin1Of = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1')

/** Hashes a page as a node does. */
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

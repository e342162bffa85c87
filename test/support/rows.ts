/** Builds and reads the requests and pages of scans. */
import { ByteWriter } from '../../src/base/bytes.ts'
import type { ScanRequest } from '../../src/buckets/router/scan.ts'
import { visitRows, writeRow } from '../../src/cluster/bulk/rows.ts'
import { partitionsOfPrefix, scanWindowMax } from '../../src/cluster/bulk/scan-cursor.ts'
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

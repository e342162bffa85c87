/**
 * The scans of fake-server.ts. The segment with partition 0 gets all keys of a bucket, so that a
 * test sees one sequence of requests.
 */
import type { ServerResponse } from 'node:http'
import { ByteWriter } from '../../src/base/bytes.ts'
import { rowsContentType, writeRow } from '../../src/cluster/bulk/rows.ts'
import { decodeScanCursor, encodeScanCursor, type ScanPosition } from '../../src/cluster/bulk/scan-cursor.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import type { FakeValue } from './fake-server.ts'

const pageKeys = 1000
const cursorIn = (query: URLSearchParams) => decodeScanCursor(Buffer.from(query.get('cursor') ?? '', 'base64url'))

export const isLaterPage = (query: URLSearchParams): boolean => cursorIn(query)?.after !== undefined

/** Whether the request is the first of a segment that gets no keys. */
export function isOtherSegment(query: URLSearchParams): boolean {
  const partitions = cursorIn(query)?.partitions ?? []
  return partitions.length > 1 && partitions[0] !== 0
}

export function respondWithRows(response: ServerResponse, rows: Uint8Array, next?: ScanPosition): ServerResponse {
  if (next)
    response.setHeader('sunwise-cursor', Buffer.from(encodeScanCursor({ ...next, window: 1 })).toString('base64url'))
  return response.setHeader('content-type', rowsContentType).end(rows)
}

export function respondToScan(
  query: URLSearchParams,
  response: ServerResponse,
  bucket: Map<string, FakeValue[]>,
): ServerResponse {
  const prefix = Buffer.from(query.get('prefix64') ?? '', 'base64url').toString('latin1')
  const { after } = cursorIn(query)!
  const compare = (a: Uint8Array, b: Uint8Array): number =>
    partitionOfKey(a) - partitionOfKey(b) || Buffer.compare(a, b)
  const keys = [...bucket.keys()]
    .flatMap((key) => (key.startsWith(prefix) ? [Buffer.from(key, 'latin1')] : []))
    .filter((key) => after === undefined || compare(key, after) > 0)
    .sort(compare)
  const rows = new ByteWriter()
  for (const key of keys.slice(0, pageKeys)) {
    const values = bucket.get(key.toString('latin1'))!.map((value) => ({ expiresAtMs: undefined, ...value }))
    writeRow(rows, key, values)
  }
  return respondWithRows(
    response,
    rows.written,
    keys.length > pageKeys ? { partitions: [0], after: keys[pageKeys - 1] } : undefined,
  )
}

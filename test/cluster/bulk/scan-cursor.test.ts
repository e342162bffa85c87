import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeScanCursor, encodeScanCursor } from '../../../src/cluster/bulk/scan-cursor.ts'

const cursor = { window: 16, partitions: [3, 1023], after: Uint8Array.of(0x6b), token: Uint8Array.of(7) }
const golden = Buffer.from('011002000300ff03010000006b0100000007', 'hex')

test('The cursor of a scan has the bytes of its golden vector', () => {
  assert.deepEqual(Buffer.from(encodeScanCursor(cursor)), golden)
  assert.deepEqual(decodeScanCursor(golden), cursor)
})

test('The cursor of a scan is refused if it is cut, of another version, or beyond a limit', () => {
  const wrong = [
    { window: 0 },
    { window: 65 },
    { partitions: [] },
    { partitions: [3, 3] },
    { partitions: [1024] },
    { after: new Uint8Array(70_000) },
    { token: new Uint8Array(65) },
  ]
  const cuts = [...golden.keys()].map((end) => golden.subarray(0, end))
  for (const bytes of [...cuts, golden.with(0, 2), ...wrong.map((part) => encodeScanCursor({ ...cursor, ...part }))])
    assert.equal(decodeScanCursor(bytes), undefined)
})

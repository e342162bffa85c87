/** Builds pages of rows. */
import { ByteWriter } from '../../../src/base/bytes.ts'
import { compareRows, writeRow } from '../../../src/cluster/bulk/rows.ts'
import type { RowValue } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'

export type TestRow = readonly [key: string | Uint8Array, ...values: (string | Partial<RowValue>)[]]

const plain: RowValue = { value: Buffer.from('v'), contentType: 'text/plain', expiresAtMs: undefined }

export function pageOf(rows: readonly TestRow[]): Uint8Array {
  const page = new ByteWriter()
  for (const [key, ...given] of rows) {
    const values = given.map((each) => ({
      ...plain,
      ...(typeof each === 'string' ? { value: Buffer.from(each) } : each),
    }))
    writeRow(page, Buffer.from(key), values)
  }
  return page.written
}

export function sortedPageOf(rows: readonly TestRow[]): Uint8Array {
  const placed = rows.map((row) => ({ row, key: Buffer.from(row[0]), partition: partitionOfKey(Buffer.from(row[0])) }))
  return pageOf(placed.sort(compareRows).map(({ row }) => row))
}

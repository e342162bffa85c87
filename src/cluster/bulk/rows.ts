/**
 * A **row** is a key with its live values, as a client reads them. Scans return rows, a backup
 * stores them untouched, and a restore sends them back. They name no node, actor or hash seed, so
 * they suit any store. A row is framed like an entry of engine/storage/page-entries.ts.
 * Little-endian, without gaps:
 *
 *   page    row*, ascending by partition, and within it by key
 *   row     | size of the key u16 | size of all its values u32 | key | value*, the winner first |
 *   value   | expiry in wall time u64, or 0 | type | size u32 | bytes |
 *   type    | code u8 (model/versions/content-types.ts) |  or  | 1 u8 | size u32 | ASCII |
 *
 * Only a row of an available bucket can have several values, its siblings. A row of a merging
 * bucket has the counter, set or map that a get returns, and not its state. A row of a strong
 * bucket has no ETag. A row without values is a **deletion** of its key. Scans return none, but
 * incremental backups and exports of changes have them.
 *
 * After any change, raise the version in `rowsContentType` and that of backups. rows.test.ts has
 * the golden vector.
 */

import { AsciiStringCache } from '../../base/ascii-string-cache.ts'
import { ByteReader, type ByteWriter, noBytes, plainBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { compareKeys } from '../../engine/shard/key-range.ts'
import { EntryReader, writeEntry } from '../../engine/storage/page-entries.ts'
import type { RowValue } from '../../model/requests.ts'
import { ContentTypes, contentTypeCodeOf, contentTypeSpelledOut } from '../../model/versions/content-types.ts'

/** The type of a page in HTTP, with the version of this format. */
export const rowsContentType = 'application/vnd.sunwise.rows.v1'

/** Only large rows make a page exceed this size. */
export const rowsPageBytes = 4 * 1024 * 1024

/** The most rows that one request may write. */
export const rowsWrittenMax = 8192

type RowPosition = { readonly partition: number; readonly key: Uint8Array }

/** The order of the rows in a page. */
export const compareRows = (a: RowPosition, b: RowPosition): number =>
  a.partition - b.partition || compareKeys(a.key, b.key)

const valueHeadBytes = 13
const texts = new AsciiStringCache()

/** Appends a row. A key without values has none. */
export function writeRow(writer: ByteWriter, key: Uint8Array, values: readonly RowValue[]): void {
  if (values.length === 0) return
  let bytes = 0
  for (const { contentType, value } of values) {
    const isSpelledOut = contentTypeCodeOf(contentType) === contentTypeSpelledOut
    bytes += valueHeadBytes + (isSpelledOut ? 4 + contentType.length : 0) + value.length
  }
  writer.u16(key.length)
  writer.u32(bytes)
  writer.raw(key)
  for (const { expiresAtMs = 0, contentType, value } of values) {
    writer.u64(Math.floor(expiresAtMs))
    const code = contentTypeCodeOf(contentType)
    writer.u8(code)
    if (code === contentTypeSpelledOut) writer.text(contentType)
    writer.bytes(value)
  }
}

/** Appends the row that deletes a key. */
export function writeDeletion(writer: ByteWriter, key: Uint8Array): void {
  writeEntry(writer, key, 0, key.length, noBytes)
}

/** Returns views of the values of the current row, or undefined if it is malformed. */
function valuesOfRow(rows: Uint8Array, { keyEnd, end }: EntryReader): RowValue[] | undefined {
  const reader = new ByteReader(rows, keyEnd, end)
  const values: RowValue[] = []
  while (reader.remaining > 0 && !reader.failed) {
    const expiresAtMs = reader.u64() || undefined
    const code = reader.u8()
    const contentType =
      code === contentTypeSpelledOut ? reader.text(texts, Limits.contentTypeBytesMax) : ContentTypes[code]
    if (contentType === undefined) return undefined
    values.push({ value: reader.view(), contentType, expiresAtMs })
  }
  return reader.failed ? undefined : values
}

/** Calls `visit` for each row of a page. Does not check their order. @throws UNPROCESSABLE */
export function visitRows(page: Uint8Array, visit: (row: EntryReader, values: RowValue[]) => void): void {
  const rows = plainBytes(page)
  const row = new EntryReader(rows)
  while (row.next()) visit(row, valuesOfRow(rows, row) ?? throwMalformed(row.start))
  if (row.failed) throwMalformed(row.end)
}

function throwMalformed(at: number): never {
  throw new SunwiseError('UNPROCESSABLE', `The row at byte ${at} of its page is malformed`)
}

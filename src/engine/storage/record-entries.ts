/** Encodes a stored record as an entry of a page (page-entries.ts), which names its actors by their ids. */
import type { ByteWriter } from '../../base/bytes.ts'
import type { ActorTable } from '../../model/versions/version-set.ts'
import { writeEntry } from './page-entries.ts'
import { encodeSet } from './portable-record.ts'
import { decodeRecord, keyBytesAt, keyStartAt } from './record.ts'
import { RecordCursor } from './record-cursor.ts'
import { decodeOutline, outlineValueBytes } from './record-outline.ts'

/** What an entry has of the values of its record: all, what record-outline.ts keeps, or nothing. */
export type EntryValues = 'whole' | 'outline' | 'none'

type StoredRecord = { readonly u8: Uint8Array; readonly i32: Int32Array; readonly at: number }

// Single-version records up to this size are converted without decoding them. For larger ones the
// copy takes most of the time anyway.
const cursor = new RecordCursor()
const portable = new Uint8Array(16 * 1024)
const portableWords = new Int32Array(portable.buffer)

export function writeRecordEntry(
  entries: ByteWriter,
  record: StoredRecord,
  actors: ActorTable,
  values: EntryValues,
): void {
  const { u8, i32, at } = record
  const keyStart = keyStartAt(at)
  const keyBytes = keyBytesAt(u8, at)
  const hasOneVersion = cursor.load(u8, i32, at, actors)
  if (values !== 'whole')
    cursor.value.length = Math.min(cursor.value.length, values === 'outline' ? outlineValueBytes(cursor.typeCode) : 0)
  const portableBytes = hasOneVersion ? cursor.portableBytes : Number.POSITIVE_INFINITY
  if (portableBytes <= portable.length) {
    cursor.storePortable(portable, portableWords, 0)
    return writeEntry(entries, u8, keyStart, keyBytes, portable, portableBytes)
  }
  const set =
    values === 'outline' ? decodeOutline(u8, i32, at) : decodeRecord(u8, i32, at, values === 'whole' ? 'views' : 'none')
  writeEntry(entries, u8, keyStart, keyBytes, encodeSet(set, actors))
}

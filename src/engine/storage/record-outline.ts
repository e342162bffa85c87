/**
 * The **outline** of a record is the record without its values. It has all that a list of keys or a
 * count needs: the key, the vector, the dots, the expiries and the key metadata. So it also has the
 * same digest and ETag. Tables store the outline of a large record, and replicas send outlines.
 *
 * In a merging bucket, the value decides whether a key exists. So the outline keeps the head of a
 * single state, which tells. It keeps siblings whole, because they may remove each other.
 */
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import { contentTypeCodeOf, mergingContentType } from '../../model/versions/content-types.ts'
import { stateHeadBytes } from '../../model/versions/merging/state-codec.ts'
import type { VersionSet } from '../../model/versions/version-set.ts'
import {
  bucketIdAt,
  decodeRecord,
  encodeRecord,
  keyBytesAt,
  keyStartAt,
  sizeOfRecord,
  slotAt,
  versionCountAt,
} from './record.ts'
import { RecordVersions } from './record-versions.ts'

const mergingCode = contentTypeCodeOf(mergingContentType)
const versions = new RecordVersions()

/** Returns how many bytes of a value with this content type an outline keeps. */
export const outlineValueBytes = (typeCode: number): number => (typeCode === mergingCode ? stateHeadBytes : 0)

/** Whether the outline of the record at `at` is the whole record. */
export function hasSiblingStates(u8: Uint8Array, i32: Int32Array, at: number): boolean {
  if (versionCountAt(u8, at) < 2) return false
  for (versions.start(u8, at); versions.next(i32); ) if (versions.typeCode === mergingCode) return true
  return false
}

/** Decodes the outline of the record at `at`. It refers to the record's memory. */
export function decodeOutline(u8: Uint8Array, i32: Int32Array, at: number): VersionSet {
  const set = decodeRecord(u8, i32, at, 'views')
  if (hasSiblingStates(u8, i32, at)) return set
  const shortened = set.versions.map((version) => ({
    ...version,
    value: version.value.subarray(0, outlineValueBytes(contentTypeCodeOf(version.contentType))),
  }))
  return { ...set, versions: shortened }
}

/** Returns the outline of the record at `at` as a record, or undefined if it would exceed `bytesMax`. */
export function encodeOutline(u8: Uint8Array, i32: Int32Array, at: number, bytesMax: number): Uint8Array | undefined {
  const set = decodeOutline(u8, i32, at)
  const keyBytes = keyBytesAt(u8, at)
  const bytes = sizeOfRecord(set, keyBytes)
  if (bytes > bytesMax) return undefined
  const outline = pooledBytes(bytes)
  const words = new Int32Array(outline.buffer, outline.byteOffset, bytes >>> 2)
  encodeRecord(outline, words, 0, slotAt(u8, at), bucketIdAt(i32, at), u8, keyStartAt(at), keyBytes, set)
  return outline
}

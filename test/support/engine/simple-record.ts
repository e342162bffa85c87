import { copyBytes, pad4 } from '../../../src/base/bytes.ts'
import { encodeHead, encodeSimpleFields, simpleRecordBytes } from '../../../src/engine/storage/record.ts'
import type { Stamp } from '../../../src/model/versions/stamp.ts'

/**
 * Encodes a simple record at `at` without allocating.
 * `flags` needs only `tombstone`, `expiry`, `blind`, and `stamp` or `stampFlagOf`: the padding bits
 * and `simple` are added here. Returns the record's size in bytes.
 */
export function encodeSimple(
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  slot: number,
  bucketId: number,
  flags: number,
  contentTypeCode: number,
  actor: number,
  counter: number,
  expiresAtMs: number,
  stamp: Stamp | undefined,
  key: Uint8Array,
  keyStart: number,
  keyBytes: number,
  type: Uint8Array,
  typeStart: number,
  typeBytes: number,
  value: Uint8Array,
  valueStart: number,
  valueBytes: number,
): number {
  const recordBytes = simpleRecordBytes(flags, keyBytes, typeBytes, valueBytes)
  encodeHead(u8, i32, at, recordBytes, slot, bucketId, key, keyStart, keyBytes)
  let next =
    4 *
    encodeSimpleFields(u8, i32, at, flags, contentTypeCode, actor, counter, expiresAtMs, stamp, typeBytes, valueBytes)
  if (typeBytes > 0) {
    i32[(next + pad4(typeBytes) - 4) >>> 2] = 0
    copyBytes(type, typeStart, u8, next, typeBytes)
    next += pad4(typeBytes)
  }
  if (valueBytes > 0) {
    i32[(next + pad4(valueBytes) - 4) >>> 2] = 0
    copyBytes(value, valueStart, u8, next, valueBytes)
  }
  return recordBytes
}

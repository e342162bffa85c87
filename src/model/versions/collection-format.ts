/**
 * The stored form of a Redis hash or set: an index, followed by the JSON that clients of the other
 * protocols see (model/redis/collection-json.ts). Little-endian:
 *
 *   u8 version, 1 | u32 count | count x u32 offset | JSON
 *
 * Each offset points at the opening quote of a field or member, counted from the start of the JSON.
 * The offsets are sorted by the bytes of these JSON strings, so no choice of names slows a search.
 * The JSON keeps the order in which the fields were added.
 *
 * A value without this header is all JSON, and has no index. Neither has one with a count of 0.
 * Limits on the size of a value apply to its JSON, so whatever was exported can be imported.
 */

import { putU32, u32At } from '../../base/bytes.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import { contentTypeCodeOf, mergingContentType } from './content-types.ts'

export const hashContentType = 'application/vnd.sunwise.hash+json'
export const setContentType = 'application/vnd.sunwise.set+json'
const hashCode = /* @__PURE__ */ contentTypeCodeOf(hashContentType)
const setCode = /* @__PURE__ */ contentTypeCodeOf(setContentType)
const mergingCode = /* @__PURE__ */ contentTypeCodeOf(mergingContentType)

const version = 1
const headerBytes = 5

export const isCollectionType = (type: string | undefined): boolean =>
  type === hashContentType || type === setContentType
/** Whether the values of a content type are stored in another form than clients see. */
export const hasStoredForm = (code: number): boolean => code === hashCode || code === setCode || code === mergingCode

/** Returns the position of an offset in the stored form. The JSON starts after the last offset. */
export const offsetPosition = (rank: number): number => headerBytes + 4 * rank

/** Returns where the JSON starts. 0 if the value has no valid header. */
export function jsonStartOf(stored: Uint8Array): number {
  const start = stored[0] === version ? offsetPosition(u32At(stored, 1)) : 0
  return start <= stored.length ? start : 0
}

export function indexedCountOf(stored: Uint8Array): number {
  return jsonStartOf(stored) === 0 ? 0 : u32At(stored, 1)
}

/** Returns a stored form with its header. The caller fills in the offsets and the JSON. */
export function allocateCollection(count: number, jsonBytes: number): Uint8Array {
  const stored = pooledBytes(offsetPosition(count) + jsonBytes)
  stored[0] = version
  putU32(stored, 1, count)
  return stored
}

/** Returns a stored value of any type as clients see it: a view without the index, if it has one. */
export function withoutIndex(contentType: string | undefined, stored: Uint8Array): Uint8Array {
  return isCollectionType(contentType) ? stored.subarray(jsonStartOf(stored)) : stored
}

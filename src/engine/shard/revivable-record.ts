/** Recognizes the records of merging buckets whose expiry alone does not tell a list what to do. */

import { contentTypeCodeOf, mergingContentType } from '../../model/versions/content-types.ts'
import { isEmptyAt, isRevivable } from '../../model/versions/merging/state-codec.ts'
import {
  firstVersionAt,
  flagsAt,
  RecordFlag,
  simpleTypeCode,
  simpleValueStart,
  versionCountAt,
  versionEnd,
  versionTypeCode,
  versionValueBytes,
  versionValueStart,
} from '../storage/record.ts'

const mergingCode = contentTypeCodeOf(mergingContentType)

/** Whether the record at `at` has a state that `isRevivable`. A replica must not skip it, although it is dead. */
export const isRevivableRecord = (u8: Uint8Array, i32: Int32Array, at: number): boolean =>
  hasState(u8, i32, at, isRevivable)

/**
 * Whether the record at `at` has a state without a value. Such a record expires at the time of its
 * delete, so it seems live to a node whose clock is behind.
 */
export const isEmptyRecord = (u8: Uint8Array, i32: Int32Array, at: number): boolean => hasState(u8, i32, at, isEmptyAt)

/** Whether the record at `at` has a state of a merging bucket that `matches`. Allocates nothing. */
function hasState(
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
  matches: (u8: Uint8Array, start: number) => boolean,
): boolean {
  const flags = flagsAt(u8, at)
  if (flags & RecordFlag.tombstone) return false
  if (flags & RecordFlag.simple) return simpleTypeCode(u8, at) === mergingCode && matches(u8, simpleValueStart(u8, at))
  for (let left = versionCountAt(u8, at), field = firstVersionAt(u8, at); left > 0; left--) {
    const isState = versionTypeCode(u8, field) === mergingCode && versionValueBytes(i32, field) > 0
    if (isState && matches(u8, versionValueStart(i32, field))) return true
    field = versionEnd(i32, field)
  }
  return false
}

/** Recognizes the few dead records that a replica must not skip in a list (key-page.ts). */

import { contentTypeCodeOf, mergingContentType } from '../../model/versions/content-types.ts'
import { isRevivable } from '../../model/versions/merging/state-codec.ts'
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

/** Whether the record at `at` has a state of a merging bucket that `isRevivable`. Allocates nothing. */
export function isRevivableRecord(u8: Uint8Array, i32: Int32Array, at: number): boolean {
  const flags = flagsAt(u8, at)
  if (flags & RecordFlag.tombstone) return false
  if (flags & RecordFlag.simple)
    return simpleTypeCode(u8, at) === mergingCode && isRevivable(u8, simpleValueStart(u8, at))
  for (let left = versionCountAt(u8, at), field = firstVersionAt(u8, at); left > 0; left--) {
    const isState = versionTypeCode(u8, field) === mergingCode && versionValueBytes(i32, field) > 0
    if (isState && isRevivable(u8, versionValueStart(i32, field))) return true
    field = versionEnd(i32, field)
  }
  return false
}

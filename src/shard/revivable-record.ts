/** Recognizes the few dead records that a replica must not skip in a list (key-lister.ts). */
import { pad4 } from '../base/bytes.ts'
import {
  firstVersionAt,
  RecordFlag,
  recordFlags,
  recordVersionCount,
  simpleValueStart,
  versionEnd,
} from '../storage/record.ts'
import { contentTypeCodeOf, mergingContentType } from '../versions/content-types.ts'
import { isRevivable } from '../versions/merging/state-codec.ts'

const mergingCode = contentTypeCodeOf(mergingContentType)

/** Whether the record at `at` has a state of a merging bucket that `isRevivable`. Allocates nothing. */
export function isRevivableRecord(u8: Uint8Array, i32: Int32Array, at: number): boolean {
  const flags = recordFlags(u8, at)
  if (flags & RecordFlag.tombstone) return false
  if (flags & RecordFlag.simple) return u8[at + 13] === mergingCode && isRevivable(u8, simpleValueStart(u8, at))
  for (let left = recordVersionCount(u8, at), field = firstVersionAt(u8, at); left > 0; left--) {
    const end = versionEnd(i32, field)
    const valueBytes = i32[(field >>> 2) + 3]!
    if (u8[field + 9] === mergingCode && valueBytes > 0 && isRevivable(u8, end - pad4(valueBytes))) return true
    field = end
  }
  return false
}

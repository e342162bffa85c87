/** Visits the versions of any record in place, without allocating. record.ts has the layout. */
import { contentTypeCodeOf, mergingContentType } from '../../model/versions/content-types.ts'
import {
  firstVersionAt,
  flagsAt,
  isAlteredRecord,
  keyEndPadded,
  RecordFlag,
  versionCountAt,
  versionEnd,
} from './record.ts'

export class RecordVersions {
  // The current version. They are fields, because a function that returns a time would allocate.
  actor = 0
  counter = 0
  isTombstone = false
  typeCode = 0
  /** 0: never. */
  expiresAtMs = 0
  /** Where the next version starts. After the last one, the key metadata starts there. */
  field = 0
  #left = 0
  /** Where the record starts if it is simple. Otherwise -1. */
  #simpleAt = -1

  /** Starts before the first version of the record at `at`. */
  start(u8: Uint8Array, at: number): void {
    const isSimple = (u8[at + 12]! & RecordFlag.simple) !== 0
    this.#simpleAt = isSimple ? at : -1
    this.#left = versionCountAt(u8, at)
    this.field = isSimple ? at + keyEndPadded(u8, at) : firstVersionAt(u8, at)
  }

  /** Moves to the next version. Returns false if there is none. */
  next(i32: Int32Array): boolean {
    if (this.#left-- <= 0) return false
    let word = this.field >>> 2
    let flags: number
    if (this.#simpleAt >= 0) {
      const head = this.#simpleAt >>> 2
      flags = i32[head + 3]!
      this.actor = flags >>> 16
      this.counter = (i32[head + 5]! & 0xffff) * 0x1_0000_0000 + (i32[head + 4]! >>> 0)
    } else {
      flags = i32[word + 2]!
      this.actor = i32[word]! & 0xffff
      this.counter = (i32[word]! >>> 16) * 0x1_0000_0000 + (i32[word + 1]! >>> 0)
      this.field = versionEnd(i32, this.field)
      word += 4
    }
    this.isTombstone = (flags & RecordFlag.tombstone) !== 0
    this.typeCode = (flags >>> 8) & 0xff
    this.expiresAtMs = flags & RecordFlag.expiry ? i32[word + 1]! * 0x1_0000_0000 + (i32[word]! >>> 0) : 0
    return true
  }
}

const versions = new RecordVersions()
const mergingCode = contentTypeCodeOf(mergingContentType)

/**
 * Whether the dots of a record identify it, so that it may be compared by them
 * (model/versions/dot-bounds.ts). They do not if it can differ from the record of a replica that
 * has seen the same dots:
 *
 * - A tombstone may be a value that has expired only here.
 * - An altered record may know of a replaced version that the other replica never got.
 * - A sibling may have been removed there by a write that left no dot. Merging buckets have no such
 *   writes.
 */
export function isKnownByDots(u8: Uint8Array, i32: Int32Array, at: number): boolean {
  if (flagsAt(u8, at) & RecordFlag.tombstone) return false
  if (versionCountAt(u8, at) === 1) return !isAlteredRecord(u8, at)
  for (versions.start(u8, at); versions.next(i32); )
    if (versions.typeCode !== mergingCode || versions.expiresAtMs !== 0) return false
  return true
}

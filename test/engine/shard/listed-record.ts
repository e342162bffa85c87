/** Builds the records of a page, for tests of the rules of lists. */
import type { ListedRecord } from '../../../src/engine/shard/key-page.ts'
import { encodeRecord, sizeOfRecord } from '../../../src/engine/storage/record.ts'
import { setOf, versionOf } from '../../model/versions/sets.ts'
import { toBytes } from '../../support/bytes.ts'

/**
 * Returns a record of bucket 1. With a key of up to four bytes it has 28 bytes, and 32 with its
 * value.
 */
export function listedRecord(key: string): ListedRecord {
  const set = setOf([versionOf(0, 1)], [{ actor: 0, counter: 1 }])
  const u8 = new Uint8Array(sizeOfRecord(set, key.length))
  const i32 = new Int32Array(u8.buffer)
  encodeRecord(u8, i32, 0, 0, 1, toBytes(key), 0, key.length, set)
  return { u8, i32, at: 0 }
}

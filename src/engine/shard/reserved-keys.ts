/**
 * Builds and recognizes the keys of the internal records of a strong bucket. They begin with bytes
 * that no client may use. A tag follows, which is the lowest decimal number that puts the key into
 * its partition.
 *
 *     FF FF 00 { number }               the intent of the partition (buckets/strong/leader.ts)
 *     FF FF 00 { number } 16 bytes      an idempotency record (model/versions/strong/responses.ts)
 */
import { partitionOfKey } from '../../model/slots.ts'
import { reservedKeyPrefix } from '../../model/versions/strong/key-metadata.ts'

const reserved = reservedKeyPrefix
const digestBytes = 16
const intentKeys: Uint8Array[] = []
let nextNumber = 0

export function intentKeyOf(partition: number): Uint8Array {
  while (intentKeys[partition] === undefined) {
    const tag = Array.from(`{${nextNumber++}}`, (character) => character.charCodeAt(0))
    const key = Uint8Array.of(...reserved, ...tag)
    intentKeys[partitionOfKey(key)] ??= key
  }
  return intentKeys[partition]
}

/** Returns the key of an idempotency record. `digest` is the hash of the idempotency key and its scope. */
export function idempotencyRecordKeyOf(partition: number, digest: Uint8Array): Uint8Array {
  const prefix = intentKeyOf(partition)
  const key = new Uint8Array(prefix.length + digest.length)
  key.set(prefix)
  key.set(digest, prefix.length)
  return key
}

/**
 * Returns a key that sorts after all idempotency records of a partition, but before any client's
 * key that follows them. A list continues there to skip these records.
 */
export function endOfIdempotencyRecords(partition: number): Uint8Array {
  return idempotencyRecordKeyOf(partition, new Uint8Array(digestBytes + 1).fill(0xff))
}

/** Whether the key in `u8[start, end)` of a strong bucket is that of an idempotency record. */
export function isIdempotencyRecordKey(u8: Uint8Array, start: number, end: number): boolean {
  return end - start > digestBytes && isReservedKey(u8, start)
}

/** Whether a key of a strong bucket belongs to the store itself. */
export function isReservedKey(key: Uint8Array, start = 0): boolean {
  return key[start] === reserved[0] && key[start + 1] === reserved[1] && key[start + 2] === reserved[2]
}

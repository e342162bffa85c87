/**
 * The keys of the records that a strong bucket keeps for itself. They begin with bytes that no client
 * may use. A tag follows, which is the lowest decimal number that puts the key into its partition.
 *
 *     FF FF 00 { number }               the intent of the partition (replication/strong/leader.ts)
 *     FF FF 00 { number } 16 bytes      an idempotency record (versions/strong/responses.ts)
 */
import { partitionOfKey } from '../cluster/slots.ts'

const reserved = [0xff, 0xff, 0x00]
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

/** Whether a key of a strong bucket belongs to the store itself. */
export function isReservedKey(key: Uint8Array): boolean {
  return key[0] === reserved[0] && key[1] === reserved[1] && key[2] === reserved[2]
}

/**
 * The key under which a strong bucket stores the intent of a partition's transaction
 * (replication/strong/leader.ts). It begins with bytes that no client may use, and ends with a
 * number that puts it into its partition.
 */
import { partitionOfKey } from '../cluster/slots.ts'

const reserved = [0xff, 0xff, 0x00]
const keys: Uint8Array[] = []

export function intentKeyOf(partition: number): Uint8Array {
  for (let number = 0; keys[partition] === undefined; number++) {
    const key = Uint8Array.of(...reserved, number >>> 8, number)
    keys[partitionOfKey(key)] ??= key
  }
  return keys[partition]
}

/** Whether a key of a strong bucket belongs to the store itself. */
export function isReservedKey(key: Uint8Array): boolean {
  return key[0] === reserved[0] && key[1] === reserved[1] && key[2] === reserved[2]
}

/** Decides which records of a strong bucket a full disk refuses, on the leader and on replicas. */
import type { Content } from '../versions/mutation.ts'
import { decodeIntent } from '../versions/strong/request-codec.ts'
import { contentOf } from '../versions/strong/step.ts'
import type { VersionSet } from '../versions/version-set.ts'
import { isReservedKey } from './reserved-keys.ts'

/**
 * Whether a key's next value needs more space. A full disk refuses only such writes, although other
 * writes may grow the key metadata. An intent that only deletes keys counts as a delete.
 */
export function needsMoreSpace(key: Uint8Array, set: VersionSet, next: Content | undefined): boolean {
  if (next === undefined || next.value.length <= (contentOf(set)?.value.length ?? -1)) return false
  // Of the reserved keys, only the intent has a value.
  const writes = isReservedKey(key) ? decodeIntent(next.value) : undefined
  // A reserved key within the intent is an idempotency record, which adds data.
  return writes === undefined || writes.some((write) => write.content !== undefined || isReservedKey(write.key))
}

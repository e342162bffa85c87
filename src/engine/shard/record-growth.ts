/** Decides which records of a strong bucket a full disk refuses, on the leader and on replicas. */
import type { Content } from '../../model/versions/mutation.ts'
import { decodeIntent } from '../../model/versions/strong/request-codec.ts'
import { contentOf } from '../../model/versions/strong/step.ts'
import type { VersionSet } from '../../model/versions/version-set.ts'
import { isReservedKey } from './reserved-keys.ts'

/**
 * Whether a key's next value needs more space. A full disk refuses only such writes, although other
 * writes may grow the key metadata. An intent that only deletes keys counts as a delete.
 */
export function needsMoreSpace(key: Uint8Array, set: VersionSet, next: Content | undefined): boolean {
  // A key without a value counts as -1, so that creating it needs space even if the new value is
  // empty.
  if (next === undefined || next.value.length <= (contentOf(set)?.value.length ?? -1)) return false
  // Reserved keys hold the store's internal records. Of these, only the intent has a value.
  const writes = isReservedKey(key) ? decodeIntent(next.value) : undefined
  // A reserved key within the intent is an idempotency record, which adds data.
  return writes === undefined || writes.some((write) => write.content !== undefined || isReservedKey(write.key))
}

/**
 * Stores a hint as a record, so that it survives a restart. A hint reminds a node that a replica,
 * the **target**, has missed a write to a key.
 *
 * Hints have a bucket of their own (`hintBucketId`), under the slot of the key that they are about.
 * They are therefore in the same shard and partition, and can share the group commit of that write.
 * The key is big-endian, so that all hints for one target are adjacent:
 *
 *      0 u8 targetBytes   1 target (printable ASCII)   then u32 bucketId | key
 *
 * The value is empty if this node is a replica of the key too. Its current versions are then sent
 * when the hint is delivered. Otherwise the value is a version set
 * (engine/storage/portable-record.ts). The stamp has the time when the hint was stored.
 *
 * Hints are local and are not versions of the partition. Their records have the node's current
 * actor with the counter 0, which no write has. So they use up no dot, and dot sets
 * (engine/storage/log/partition-dot-sets.ts) and hash trees ignore them. Requests from other nodes
 * cannot address the bucket. A delivered hint gets a tombstone of the same kind, which is removed
 * like one in an unreplicated partition: with its segment, or by a compaction that includes all
 * older tables. The shard merges hints for the same key and target, because only the shard sees all
 * of them.
 */
import { isSameBytes, keyText } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import { ActorRegistry } from '../../model/versions/actor-registry.ts'
import { join } from '../../model/versions/version-set.ts'
import { decodeSet, encodeSet } from '../storage/portable-record.ts'

/** The key that a hint is about, and the node that missed it. */
export type HintKey = { readonly target: string; readonly bucketId: number; readonly key: Uint8Array }

/** Encodes the key of a hint's record. `target` is ASCII with 1 to `RepairLimits.hintTargetBytesMax` characters. */
export function encodeHintKey({ target, bucketId, key }: HintKey): Uint8Array {
  const bytes = new Uint8Array(1 + target.length + 4 + key.length)
  bytes[0] = target.length
  for (let index = 0; index < target.length; index++) bytes[1 + index] = target.charCodeAt(index)
  const at = 1 + target.length
  bytes[at] = bucketId >>> 24
  bytes[at + 1] = bucketId >>> 16
  bytes[at + 2] = bucketId >>> 8
  bytes[at + 3] = bucketId
  bytes.set(key, at + 4)
  return bytes
}

/** Decodes the output of `encodeHintKey`. Returns undefined for other bytes. `key` is a copy. */
export function decodeHintKey(bytes: Uint8Array): HintKey | undefined {
  const targetBytes = bytes[0] ?? 0
  const at = 1 + targetBytes
  const keyBytes = bytes.length - at - 4
  if (targetBytes === 0 || keyBytes < 1 || keyBytes > Limits.keyBytesMax) return undefined
  const target = keyText(bytes.subarray(1, at))
  const bucketId = ((bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!) >>> 0
  return { target, bucketId, key: bytes.slice(at + 4) }
}

/** Whether the bytes are a valid value of a hint. */
export function isHintValue(value: Uint8Array): boolean {
  return value.length === 0 || typeof decodeSet(value, 0, value.length, new ActorRegistry().indexOf) !== 'string'
}

/** Merges two values of a hint. Returns `existing` itself if `incoming` adds nothing. */
export function mergeHintValues(existing: Uint8Array, incoming: Uint8Array): Uint8Array {
  // An empty value carries no versions, so it must not replace a value that does.
  if (incoming.length === 0) return existing
  if (existing.length === 0) return incoming
  // A hint stores the full ids of its actors. So a temporary registry is enough, and the shard's
  // table of actors does not grow.
  const actors = new ActorRegistry()
  const a = decodeSet(existing, 0, existing.length, actors.indexOf)
  const b = decodeSet(incoming, 0, incoming.length, actors.indexOf)
  // A string says why a value could not be decoded. Keep the other value then.
  if (typeof b === 'string') return existing
  if (typeof a === 'string') return incoming
  const merged = encodeSet(join(a, b), actors)
  return isSameBytes(merged, existing) ? existing : merged
}

/**
 * The rules by which a shard stores another replica's record (record-merges.ts): when the fast path
 * may be taken, and which records a full store must still accept.
 */
import { isEmptyState } from '../../model/versions/merging/state-codec.ts'
import { compareStamps } from '../../model/versions/stamp.ts'
import { isInTransactionAt } from '../../model/versions/strong/key-metadata.ts'
import { contentOf } from '../../model/versions/strong/step.ts'
import type { VersionSet } from '../../model/versions/version-set.ts'
import type { FoundRecord } from '../storage/found-record.ts'
import type { RecordCursor } from '../storage/record-cursor.ts'
import { needsMoreSpace } from './record-growth.ts'

/**
 * Whether `next` may replace `old` without a full join, provided that its vector covers that of
 * `old`. For an absent key, `old` has an empty vector.
 */
export function mayReplaceInPlace(next: RecordCursor, old: RecordCursor): boolean {
  const exists = old.count > 0
  // Stamps order only blind writes. If just one of the two is blind, the full join must decide what
  // remains.
  if (exists && next.isBlind !== old.isBlind) return false
  if (next.isBlind) return !exists || compareStamps(next.stamp, old.stamp) > 0
  // A version that expires may be a delete in a merging bucket, which a full disk must accept. Only
  // the decoded version shows that (`isDeletedMergingValue`).
  return next.expiresAtMs === 0 && next.metadata.length === 0 && old.metadata.length === 0
}

/** Whether `next` creates a value, or has a longer one than `old`. */
export function growsValue(next: RecordCursor, old: RecordCursor): boolean {
  if (next.isTombstone) return false
  return old.count === 0 || old.isTombstone || next.value.length > old.value.length
}

/**
 * Whether a key of a merging bucket is deleted. Such a delete leaves an empty state instead of a
 * tombstone.
 */
export function isDeletedMergingValue({ versions }: VersionSet): boolean {
  return versions.length > 0 && versions.every(isEmptyState)
}

/**
 * Whether even a full disk must accept `next`, the record of a strong bucket that replaces `local`.
 * It must if the record belongs to a transaction, or if its value does not grow, because reads and
 * deletes cannot finish until such records are replicated.
 */
export function isNeededStrongRecord(key: Uint8Array, local: VersionSet, next: VersionSet): boolean {
  return isInTransactionAt(next.metadata!, 0) || !needsMoreSpace(key, local, contentOf(next))
}

/**
 * Whether a record of `bytes` may use the memory that is reserved for deletes. It may if it
 * replaces a record in memory, and either is no larger or `isNeeded`. Replacing a record in a table
 * frees no memory, so only a delete qualifies there.
 */
export function mayUseDeleteReserve(
  old: Pick<FoundRecord, 'bytes' | 'isInTable'>,
  bytes: number,
  isDelete: boolean,
  isNeeded: boolean,
): boolean {
  if (old.isInTable) return isDelete
  return old.bytes > 0 && (bytes <= old.bytes || isNeeded)
}

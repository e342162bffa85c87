/**
 * The rules by which a shard decides on a put or a delete in an available bucket (apply.ts).
 *
 * **What does a write without a context replace?** Say a key has the value x, and a client puts y.
 *
 * **On a single node, y always replaces x**, and all siblings of x. One shard applies all writes of
 * the key, so the order of their arrival decides, and no clock does.
 *
 * **In a cluster**, replicas may receive x and y in different orders. So y gets a stamp from the
 * node that receives it, and becomes a **blind** version. This **first pass** of the write ends in
 * one of these ways on the replica that assigns the dot:
 *
 *     the key has                            the replica          the coordinator (writes.ts)
 *     nothing                                stores y             replicates y
 *     a blind x with an earlier stamp        replaces x with y    replicates y
 *     a blind x with a later stamp           keeps x              starts a second pass
 *     an x that is not blind                 keeps x              starts a second pass
 *
 * A version is not blind if its client gave a context, or a single node wrote it. A second pass
 * also follows if another replica reports a version that the first has not seen. The **second
 * pass** is blind too. It has a later stamp, and a context that covers x, so it replaces x in each
 * case. If a stamp is too old (`isClosed`), the replica changes nothing, and y gets a new one.
 *
 * So once y is acknowledged, it has replaced every version that its W replicas held at its first
 * pass, whatever the clocks say. Any other x, such as one behind a network partition, is concurrent
 * with y. If that x is blind, the later stamp wins when they meet. Otherwise both stay.
 *
 * `apply` in model/versions/mutation.ts has the replica's rules for any key. The functions here
 * whose names end in `InPlace` pick the common cases, in which the new version simply overwrites
 * the record.
 */
import type { ErrorCode } from '../../base/errors.ts'
import { BucketLimits } from '../../config.ts'
import type { RecordCursor } from '../../engine/storage/record-cursor.ts'
import { hasApplied, type Mutation } from '../../model/versions/mutation.ts'
import { isDeleted, type VersionSet } from '../../model/versions/version-set.ts'

/** A record with one version. An absent key has a `count` of 0, and its other fields mean nothing. */
export type OldRecord = Pick<RecordCursor, 'count' | 'isBlind' | 'isTombstone' | 'stamp'>

// A single node.

/**
 * Whether a put without a context can overwrite the record. A blind version is replaced too, but
 * not in place, because the key must remember its stamp. Only a former member of a cluster has one.
 */
export function putsInPlace(old: OldRecord): boolean {
  return old.count === 0 || !old.isBlind
}

/**
 * Like `putsInPlace`, for a delete. A key that is absent or deleted may need no new record
 * (`staysDeleted`). But a key that only seems absent, because its table block `isDamaged`, does.
 */
export function deletesInPlace(old: OldRecord, isDamaged: boolean): boolean {
  return old.count === 0 ? isDamaged : !old.isBlind && !old.isTombstone
}

/**
 * Whether a write that turns `set` into `next` need not be stored, because the key has no value
 * before or after it. Expired versions count as values here, because they would reappear if the
 * clock were set back. A key that `isStored` still records what a context has replaced.
 *
 * This does not hold in a cluster. Other replicas may have a value, so a delete leaves a tombstone.
 */
export function staysDeleted(set: VersionSet, next: VersionSet, { context }: Mutation, isStored: boolean): boolean {
  return isDeleted(set) && isDeleted(next) && (!isStored || context === undefined)
}

// A cluster.

/**
 * Whether a first pass with the stamp (`timeUs`, `id`) replaces the record: the key is absent, or
 * its version is blind and has an earlier stamp. An equal stamp is a duplicate of the same write.
 */
export function firstPassReplacesInPlace(old: OldRecord, timeUs: number, id: number): boolean {
  if (old.count === 0) return true
  const { isBlind, stamp } = old
  return isBlind && (timeUs - stamp.timeUs || id - stamp.id) > 0
}

/**
 * Whether a stamp is too old for a replica with the closed timestamp `closedMs`. Say a put is
 * delayed by an hour. Meanwhile the key was deleted, and its tombstone was purged, so the put would
 * bring the key back. The replica does not apply such a write, and responds with `closedMs`.
 */
export function isClosed(timeUs: number, closedMs: number): boolean {
  return timeUs < 1000 * closedMs
}

/**
 * Whether a key must refuse a new write with a context. If the coordinator hedges such a write, it
 * adds a dedup id to the key. A key that has the maximum number of ids cannot drop one, because a
 * late duplicate of that write would then apply again.
 */
export function lacksSpaceForId(set: VersionSet, mutation: Mutation): boolean {
  return set.dedupIds.length >= BucketLimits.dedupIdsMax && !mutation.isBlind && !hasApplied(set, mutation)
}

// Both.

/**
 * Returns the limit that a write exceeds, if it turns `set` into `next`, a record of `bytes`.
 * `siblingBytesMax` applies only to a record with siblings, and `recordBytesMax` to any.
 */
export function limitExceeded(
  set: VersionSet,
  next: VersionSet,
  bytes: number,
  siblingBytesMax: number,
  recordBytesMax: number,
): ErrorCode | undefined {
  // Tombstones and expired versions count too. A client that repeats a delete with an old context
  // adds one each time. A key that merges have taken beyond the limit still accepts writes that
  // do not increase the count, so that a client can resolve its siblings.
  if (next.versions.length > Math.max(BucketLimits.siblingsMax, set.versions.length)) return 'TOO_MANY_SIBLINGS'
  if (next.versions.length > 1 && bytes > Math.min(siblingBytesMax, recordBytesMax)) return 'VERSION_SET_TOO_LARGE'
  // The coordinator has checked the value, but it may have a higher --value-max than this node.
  return bytes > recordBytesMax ? 'VALUE_TOO_LARGE' : undefined
}

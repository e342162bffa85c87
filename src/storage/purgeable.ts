/**
 * Decides which records may be purged. Such a record has only tombstones, and versions that have
 * expired on all clocks. Every replica has them and everything that they replaced
 * (versions/stability.ts), and no late write needs the record's last blind stamp, dedup ids or key
 * metadata. The decision depends only on the record and on what is stable. Replicas that agree on
 * what is stable therefore purge the same records.
 */
import { hintBucketId } from '../config.ts'
import type { Stable } from '../versions/stability.ts'
import { keptUntilMsOf, metadataPurgeTimeMs } from '../versions/strong/key-metadata.ts'
import { counterOf, descends, joinVectors, type Vector, type VersionSet } from '../versions/version-set.ts'
import {
  decodeRecord,
  purgeTimeMs,
  RecordFlag,
  recordBucket,
  recordDedupIdCount,
  recordFlags,
  recordHasMetadata,
  simpleActor,
  simpleCounter,
  simpleExpiry,
  withoutValues,
} from './record.ts'

/** What must be stable before hash trees omit a record: the dots of its versions. */
export type PurgeCondition = {
  readonly vector: Vector
  /**
   * When the last value expires, and the key metadata is no longer needed. 0: there are only
   * tombstones.
   */
  readonly expiresAtMs: number
}

/** Whether the horizon has passed a record's `purgeTimeMs`. The time 0 needs no horizon. */
export function isDue(timeMs: number, horizonMs: number): boolean {
  return timeMs === 0 || timeMs < horizonMs
}

/** Whether a record may be purged, given what is stable. */
export function isPurgeable(u8: Uint8Array, i32: Int32Array, at: number, stable: Stable): boolean {
  if (!isDue(purgeTimeMs(u8, i32, at), stable.horizonMs)) return false
  if (recordFlags(u8, at) & RecordFlag.simple) return isLeftOut(u8, i32, at, stable)
  return stable.vector.length > 0 && descends(stable.vector, decodeRecord(u8, i32, at, withoutValues).vector)
}

/** Whether a record of a partition without other replicas may be purged at `nowMs`. */
export function isPurgeableAlone(u8: Uint8Array, i32: Int32Array, at: number, nowMs: number): boolean {
  if ((recordFlags(u8, at) & RecordFlag.tombstone) === 0) return false
  if (recordDedupIdCount(u8, at) === 0 && !recordHasMetadata(u8, at)) return true
  const { dedupIds, metadata } = decodeRecord(u8, i32, at, withoutValues)
  return (
    dedupIds.every(({ expiresAtUs }) => expiresAtUs < 1000 * nowMs) &&
    (metadata === undefined || keptUntilMsOf(metadata) <= nowMs)
  )
}

/**
 * Whether hash trees omit a record, given what is stable. This depends only on the dots of its
 * versions, not on what they replaced. One replica may remember more replaced dots than another. A
 * replaced dot that never reached any replica never becomes stable. The trees would then differ
 * forever.
 */
export function isLeftOut(u8: Uint8Array, i32: Int32Array, at: number, stable: Stable): boolean {
  const flags = recordFlags(u8, at)
  if ((flags & (RecordFlag.tombstone | RecordFlag.expiry)) === 0) return false
  const isDeleted = (flags & RecordFlag.tombstone) !== 0
  // Hints exist only on this node.
  if (recordBucket(i32, at) === hintBucketId) return isDeleted
  if (stable.vector.length === 0) return false
  if ((flags & RecordFlag.simple) === 0) return isMet(purgeConditionOf(u8, i32, at), stable)
  if (!isDeleted && simpleExpiry(u8, i32, at) >= stable.horizonMs) return false
  return counterOf(stable.vector, simpleActor(u8, at)) >= simpleCounter(u8, i32, at)
}

function isMet(condition: PurgeCondition | undefined, { vector, horizonMs }: Stable): boolean {
  if (condition === undefined || !descends(vector, condition.vector)) return false
  return condition.expiresAtMs === 0 || condition.expiresAtMs < horizonMs
}

/**
 * Returns what must be stable before trees omit a record. Undefined if they keep it until it is
 * replaced.
 */
export function purgeConditionOf(u8: Uint8Array, i32: Int32Array, at: number): PurgeCondition | undefined {
  const flags = recordFlags(u8, at)
  if ((flags & (RecordFlag.tombstone | RecordFlag.expiry)) === 0) return undefined
  if (flags & RecordFlag.simple) {
    const vector = [{ actor: simpleActor(u8, at), counter: simpleCounter(u8, i32, at) }]
    return { vector, expiresAtMs: (flags & RecordFlag.tombstone) !== 0 ? 0 : simpleExpiry(u8, i32, at) }
  }
  return purgeConditionOfSet(decodeRecord(u8, i32, at, withoutValues))
}

function purgeConditionOfSet({ versions, metadata }: VersionSet): PurgeCondition | undefined {
  const values = versions.filter(({ tombstone }) => !tombstone)
  if (values.some(({ expiresAtMs }) => expiresAtMs === 0)) return undefined
  const vector = versions.reduce<Vector>((dots, { actor, counter }) => joinVectors(dots, [{ actor, counter }]), [])
  const keptUntilMs = metadata === undefined ? 0 : metadataPurgeTimeMs(metadata)
  return { vector, expiresAtMs: values.reduce((latest, { expiresAtMs }) => Math.max(latest, expiresAtMs), keptUntilMs) }
}

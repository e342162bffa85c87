/**
 * Decides which records may be purged. Such a record has only tombstones, and versions that have
 * expired on all clocks. Every replica has them and everything that they replaced
 * (model/versions/stability.ts), and no late write needs the record's last blind stamp, dedup ids
 * or key metadata. The decision depends only on the record and on what is stable. Replicas that
 * agree on what is stable therefore purge the same records.
 */
import { hintBucketId } from '../../config.ts'
import type { Stable } from '../../model/versions/stability.ts'
import { keptUntilMsOf, metadataPurgeTimeMs } from '../../model/versions/strong/key-metadata.ts'
import { counterOf, descends, joinVectors, type Vector } from '../../model/versions/version-set.ts'
import {
  bucketIdAt,
  dedupIdCountAt,
  dedupIdExpiresAtUs,
  flagsAt,
  hasMetadataAt,
  purgeTimeMs,
  RecordFlag,
  vectorActor,
  vectorCountAt,
  vectorCounter,
  vectorEntryAt,
} from './record.ts'
import { RecordVersions } from './record-versions.ts'

/** What must be stable before hash trees omit a record: the dots of its versions. */
export type PurgeCondition = {
  readonly vector: Vector
  /** When the last value expires, and the key metadata is no longer needed. 0: there are only tombstones. */
  readonly expiresAtMs: number
}

// Reused, so that a record with one version needs no allocation.
const versions = new RecordVersions()
const firstDot = { actor: 0, counter: 0 }
const firstDotOnly: Vector = [firstDot]
const noDots: Vector = []
const condition = { vector: noDots, expiresAtMs: 0 }

/** Whether the horizon has passed a record's `purgeTimeMs`. The time 0 needs no horizon. */
export function isDue(timeMs: number, horizonMs: number): boolean {
  return timeMs === 0 || timeMs < horizonMs
}

/** Whether a record may be purged, given what is stable. */
export function isPurgeable(u8: Uint8Array, i32: Int32Array, at: number, stable: Stable): boolean {
  if (!isDue(purgeTimeMs(u8, i32, at), stable.horizonMs)) return false
  if (flagsAt(u8, at) & RecordFlag.simple) return isLeftOut(u8, i32, at, stable)
  for (let index = 0; index < vectorCountAt(u8, at); index++) {
    const field = vectorEntryAt(u8, at, index)
    if (counterOf(stable.vector, vectorActor(u8, field)) < vectorCounter(u8, field)) return false
  }
  return stable.vector.length > 0
}

/** Whether a record of a partition without other replicas may be purged at `nowMs`. */
export function isPurgeableAlone(u8: Uint8Array, i32: Int32Array, at: number, nowMs: number): boolean {
  if ((flagsAt(u8, at) & RecordFlag.tombstone) === 0) return false
  for (let id = dedupIdCountAt(u8, at); id > 0; id--) {
    if (dedupIdExpiresAtUs(u8, at, id) >= 1000 * nowMs) return false
  }
  if (!hasMetadataAt(u8, at)) return true
  for (versions.start(u8, at); versions.next(i32); );
  return keptUntilMsOf(u8, versions.field) <= nowMs
}

/**
 * Whether hash trees omit a record, given what is stable. This depends only on the dots of its
 * versions, not on what they replaced. One replica may remember more replaced dots than another. A
 * replaced dot that never reached any replica never becomes stable. The trees would then differ
 * forever.
 */
export function isLeftOut(u8: Uint8Array, i32: Int32Array, at: number, stable: Stable): boolean {
  const flags = flagsAt(u8, at)
  if ((flags & (RecordFlag.tombstone | RecordFlag.expiry)) === 0) return false
  const isDeleted = (flags & RecordFlag.tombstone) !== 0
  // Hints exist only on this node.
  if (bucketIdAt(i32, at) === hintBucketId) return isDeleted
  if (stable.vector.length === 0 || purgeConditionOf(u8, i32, at) === undefined) return false
  const { vector, expiresAtMs } = condition
  return (expiresAtMs === 0 || expiresAtMs < stable.horizonMs) && descends(stable.vector, vector)
}

/**
 * Returns what must be stable before trees omit a record. Undefined if they keep it until it is
 * replaced. The next call reuses the result.
 */
export function purgeConditionOf(u8: Uint8Array, i32: Int32Array, at: number): PurgeCondition | undefined {
  const flags = flagsAt(u8, at)
  if ((flags & (RecordFlag.tombstone | RecordFlag.expiry)) === 0) return undefined
  condition.vector = noDots
  condition.expiresAtMs = 0
  for (versions.start(u8, at); versions.next(i32); ) {
    const { actor, counter, isTombstone, expiresAtMs } = versions
    if (!isTombstone && expiresAtMs === 0) return undefined
    if (!isTombstone && expiresAtMs > condition.expiresAtMs) condition.expiresAtMs = expiresAtMs
    if (condition.vector === noDots) {
      firstDot.actor = actor
      firstDot.counter = counter
      condition.vector = firstDotOnly
    } else condition.vector = joinVectors(condition.vector, [{ actor, counter }])
  }
  if (hasMetadataAt(u8, at)) {
    condition.expiresAtMs = Math.max(condition.expiresAtMs, metadataPurgeTimeMs(u8, versions.field))
  }
  return condition
}

/**
 * Causal stability: which writes of a partition have reached every replica of it. A tombstone can
 * be dropped once all replicas have it and everything that it replaced. If a copy of the deleted
 * version arrives late, every dot set covers it, so it is ignored. Age does not matter: tombstones
 * are kept as long as a replica is down.
 *
 * The **horizon** does the same for times. A version that expired before it has expired by every
 * replica's clock. And no write with a stamp before it can still appear: the replicas refuse such
 * stamps (`Limits.stampAgeMsMax`), and the dots that they assigned earlier are stable. A tombstone
 * stays until the horizon has passed its last blind stamp and its dedup ids, because they defeat
 * late writes.
 *
 * The set of stable writes only grows, and is valid for all replicas. So two replicas merge their
 * stable sets before they compare their data. Then both count the same versions in their hash
 * trees.
 *
 *   stable    u64 horizonMs  a dot set with bases only (dot-set.ts)
 *   attested  u64 nowMs      a dot set with bases only
 *
 * Numbers are little-endian.
 */
import { ByteReader, ByteWriter } from '../base/bytes.ts'
import { Limits } from '../config.ts'
import { type ActorIndexer, DotSet, type DotSetFault } from './dot-set.ts'
import { type ActorTable, counterOf, descends, joinVectors, type Vector } from './version-set.ts'

export type Stable = {
  /** Every replica has all writes up to here. */
  readonly vector: Vector
  /** Every replica's clock has passed this time by a grace period. Milliseconds since 1970. */
  readonly horizonMs: number
}

export const nothingStable: Stable = Object.freeze({ vector: Object.freeze([]), horizonMs: 0 })

/** One replica's report of its own state. */
export type Attested = {
  /** The replica has all writes up to here on stable storage. */
  readonly vector: Vector
  /** The replica's clock. `vector` covers all dots that the replica assigned before this time. */
  readonly nowMs: number
}

/**
 * Computes the stable writes. `replicas` must include every replica of the partition. The horizon is
 * rounded down to a multiple of `horizonStepMs`.
 *
 * A time becomes the horizon once all dots that the replicas had at that time are stable. Under
 * load some are always still on their way. The result's `pending` then has the time and these dots:
 * pass it to the next call.
 */
export function stableOf(
  replicas: readonly Attested[],
  horizonStepMs: number,
  pending?: Stable,
): { readonly stable: Stable; readonly pending: Stable | undefined } {
  if (replicas.length === 0) return { stable: nothingStable, pending: undefined }
  const bases = replicas.map(({ vector }) => vector)
  const anywhere = bases.reduce<Vector>(joinVectors, [])
  const vector = anywhere
    .map(({ actor }) => ({ actor, counter: Math.min(...bases.map((each) => counterOf(each, actor))) }))
    .filter(({ counter }) => counter > 0)
  const earliestMs = Math.min(...replicas.map(({ nowMs }) => nowMs)) - Limits.expiryGraceMs
  const horizonMs = Math.max(0, Math.floor(earliestMs / horizonStepMs) * horizonStepMs)
  if (descends(vector, anywhere)) return { stable: { vector, horizonMs }, pending: undefined }
  // A dot that no replica has any longer was lost with a disk, and must not hold the horizon back.
  const isThrough = pending?.vector.every(
    ({ actor, counter }) => counterOf(vector, actor) >= Math.min(counter, counterOf(anywhere, actor)),
  )
  if (isThrough === false) return { stable: { vector, horizonMs: 0 }, pending }
  return { stable: { vector, horizonMs: pending?.horizonMs ?? 0 }, pending: { vector: anywhere, horizonMs } }
}

/** Returns the union of both, or `a` itself if `b` adds nothing. */
export function joinStable(a: Stable, b: Stable): Stable {
  if (a.horizonMs >= b.horizonMs && descends(a.vector, b.vector)) return a
  return {
    vector: joinVectors(a.vector, b.vector),
    horizonMs: Math.max(a.horizonMs, b.horizonMs),
  }
}

export function encodeStable({ vector, horizonMs }: Stable, actors: ActorTable): Uint8Array {
  const dotSet = new DotSet()
  for (const { actor, counter } of vector) dotSet.raiseBase(actor, counter)
  const writer = new ByteWriter(64)
  writer.u64(horizonMs)
  writer.raw(dotSet.encode(actors))
  return writer.toBytes()
}

/** Returns what `encodeStable` wrote, or why there is none. Never throws. */
export function decodeStable(bytes: Uint8Array, actorIndex: ActorIndexer): Stable | DotSetFault {
  const reader = new ByteReader(bytes)
  const horizonMs = reader.u64()
  if (reader.failed) return 'length'
  const dotSet = DotSet.decode(bytes, 8, bytes.length, actorIndex)
  return typeof dotSet === 'string' ? dotSet : { vector: dotSet.bases(), horizonMs }
}

export function encodeAttested({ vector, nowMs }: Attested, actors: ActorTable): Uint8Array {
  return encodeStable({ vector, horizonMs: nowMs }, actors)
}

/** Returns what `encodeAttested` wrote, or why there is none. Never throws. */
export function decodeAttested(bytes: Uint8Array, actorIndex: ActorIndexer): Attested | DotSetFault {
  const decoded = decodeStable(bytes, actorIndex)
  return typeof decoded === 'string' ? decoded : { vector: decoded.vector, nowMs: decoded.horizonMs }
}

/**
 * Causal stability: which writes of a partition have reached every replica of it. A tombstone can
 * be dropped once all replicas have it and everything that it replaced. If a copy of the deleted
 * version arrives late, every dot set covers it, so it is ignored. Age does not matter: tombstones
 * are kept as long as a replica is down.
 *
 * The **horizon** does the same for times. A version that expired before it has expired by every
 * replica's clock. And no write with a stamp before it can still appear: the replicas refuse such
 * stamps (`BucketLimits.stampAgeMsMax`), and the dots that they assigned earlier are stable. A
 * tombstone stays until the horizon has passed its last blind stamp and its dedup ids, because they
 * defeat late writes. The writes that were concurrent with those before the horizon are stable,
 * too. A merging bucket needs that to forget what was removed (merging/editor.ts).
 *
 * The set of stable writes only grows, and is valid for all replicas. So two replicas merge their
 * stable sets before they compare their data. Then both count the same versions in their hash
 * trees.
 *
 *   stable    u64 horizonMs | for each actor { u32 low, u32 high, u64 counter }, ascending by id
 *   attested  u8 1 if the replica has a gap, else 0 | the same, with nowMs
 *
 * Numbers are little-endian. The cluster version covers both.
 */

import { putU32, putU64, u32At, u64At } from '../../base/bytes.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import { Limits } from '../../config.ts'
import type { ActorIndexer, DotSetFault } from './dot-set.ts'
import {
  type ActorTable,
  counterMax,
  counterOf,
  descends,
  inIdOrder,
  joinVectors,
  type Vector,
  type VectorEntry,
} from './version-set.ts'

const headBytes = 8
const entryBytes = 16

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
  /** Whether the replica has also seen dots that `vector` does not cover. */
  readonly hasGap: boolean
}

/** The attested dots that all replicas have, and those that at least one has. */
export type Spread = { readonly everywhere: Vector; readonly anywhere: Vector }

export function spreadOf(replicas: readonly Pick<Attested, 'vector'>[]): Spread {
  const bases = replicas.map(({ vector }) => vector)
  const anywhere = bases.reduce<Vector>(joinVectors, [])
  const everywhere = anywhere
    .map(({ actor }) => ({ actor, counter: Math.min(...bases.map((each) => counterOf(each, actor))) }))
    .filter(({ counter }) => counter > 0)
  return { everywhere, anywhere }
}

/** Times that wait to become the horizon, until the dots of `vector` are stable. */
export type PendingHorizon = {
  readonly vector: Vector
  /** The replicas had these dots at `nextMs`, and already knew of all dots before `horizonMs`. */
  readonly horizonMs: number
  readonly nextMs: number
}

/**
 * Computes the stable writes. `replicas` must include every replica of the partition. The horizon
 * is rounded down to a multiple of `horizonStepMs`.
 *
 * A time becomes the horizon in two steps. First all dots that the replicas had at that time become
 * stable. Then the dots that they had by then do, which include all concurrent writes. Under load
 * some dots are always on their way. The result then has a `pending`: pass it to the next call.
 */
export function stableOf(
  replicas: readonly Pick<Attested, 'vector' | 'nowMs'>[],
  horizonStepMs: number,
  pending?: PendingHorizon,
): { readonly stable: Stable; readonly pending: PendingHorizon | undefined } {
  if (replicas.length === 0) return { stable: nothingStable, pending: undefined }
  const { everywhere: vector, anywhere } = spreadOf(replicas)
  const earliestMs = Math.min(...replicas.map(({ nowMs }) => nowMs)) - Limits.expiryGraceMs
  const horizonMs = Math.max(0, Math.floor(earliestMs / horizonStepMs) * horizonStepMs)
  if (descends(vector, anywhere)) return { stable: { vector, horizonMs }, pending: undefined }
  // A dot that no replica has any longer was lost with a disk, and must not hold the horizon back.
  const isThrough = pending?.vector.every(
    ({ actor, counter }) => counterOf(vector, actor) >= Math.min(counter, counterOf(anywhere, actor)),
  )
  if (isThrough === false) return { stable: { vector, horizonMs: 0 }, pending }
  return {
    stable: { vector, horizonMs: pending?.horizonMs ?? 0 },
    pending: { vector: anywhere, horizonMs: pending?.nextMs ?? 0, nextMs: horizonMs },
  }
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
  const bytes = pooledBytes(headBytes + entryBytes * vector.length)
  putU64(bytes, 0, horizonMs)
  let at = headBytes
  for (const { actor, counter } of inIdOrder(vector, actors)) {
    putU32(bytes, at, actors.lowOf(actor))
    putU32(bytes, at + 4, actors.highOf(actor))
    putU64(bytes, at + 8, counter)
    at += entryBytes
  }
  return bytes
}

/** Returns what `encodeStable` wrote, or why there is none. Never throws. */
export function decodeStable(bytes: Uint8Array, actorIndex: ActorIndexer): Stable | DotSetFault {
  if (bytes.length < headBytes || (bytes.length - headBytes) % entryBytes !== 0) return 'length'
  const horizonMs = u64At(bytes, 0)
  if (horizonMs > Number.MAX_SAFE_INTEGER) return 'form'
  for (let at = headBytes; at < bytes.length; at += entryBytes) {
    if (u64At(bytes, at + 8) === 0 || u64At(bytes, at + 8) > counterMax) return 'form'
    const before = at - entryBytes
    if (
      at > headBytes &&
      (u32At(bytes, at + 4) - u32At(bytes, before + 4) || u32At(bytes, at) - u32At(bytes, before)) <= 0
    )
      return 'order'
  }
  // Assign indices to actors only now: invalid bytes must leave no trace in the actor table.
  const vector = new Array<VectorEntry>((bytes.length - headBytes) / entryBytes)
  for (let count = 0, at = headBytes; at < bytes.length; count++, at += entryBytes) {
    const actor = actorIndex(u32At(bytes, at), u32At(bytes, at + 4))
    if (actor < 0) return 'actor'
    let to = count
    for (; to > 0 && vector[to - 1]!.actor > actor; to--) vector[to] = vector[to - 1]!
    vector[to] = { actor, counter: u64At(bytes, at + 8) }
  }
  return { vector, horizonMs }
}

export function encodeAttested({ vector, nowMs, hasGap }: Attested, actors: ActorTable): Uint8Array {
  const stable = encodeStable({ vector, horizonMs: nowMs }, actors)
  const bytes = pooledBytes(1 + stable.length)
  bytes[0] = Number(hasGap)
  bytes.set(stable, 1)
  return bytes
}

/** Returns what `encodeAttested` wrote, or why there is none. Never throws. */
export function decodeAttested(bytes: Uint8Array, actorIndex: ActorIndexer): Attested | DotSetFault {
  if (bytes[0]! > 1) return 'form'
  const decoded = decodeStable(bytes.subarray(1), actorIndex)
  return typeof decoded === 'string'
    ? decoded
    : { vector: decoded.vector, nowMs: decoded.horizonMs, hasGap: bytes[0] === 1 }
}

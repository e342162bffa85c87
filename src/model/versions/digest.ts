/**
 * The digest of a version set (version-set.ts): 64 bits by which two replicas compare a key without
 * sending its values. It is also the ETag of a key in an available bucket.
 *
 * A digest is the sum of the hashes of the set's dots. For the versions (a,3) and (b,7) it is
 * hash(a,3) + hash(b,7). A sum does not depend on the order of the versions, which differs between
 * nodes. Digests travel between nodes, so the hash must never change.
 */
import type { ActorTable, VersionSet } from './version-set.ts'

/** A 64-bit digest as two u32 halves. Only the empty set has 0, 0. */
export type Digest = { readonly low: number; readonly high: number }

/** A digest under construction. Start with 0, 0. Reusing the object avoids allocations. */
export type MutableDigest = { low: number; high: number }

/** A digest that hot paths reuse. Unlike a literal it has a shape of its own, so V8 stores its numbers in place. */
export class DigestSum implements MutableDigest {
  low = 0
  high = 0
}

/**
 * Returns a 64-bit digest of the dots and tombstone flags of a set. Equal sets have equal digests
 * on every node, whatever the indices of their actors are there. Different sets have equal digests
 * with a probability of 2^-64. Clients do not choose dots, so they cannot force a collision.
 *
 * The digest does not include the values, because a dot names one write. Nor does it include the
 * vector, the last blind stamp and the dedup ids, which no read returns. The digest is a sum over
 * the dots.
 */
export function digest(set: Pick<VersionSet, 'versions'>, actors: ActorTable): Digest {
  const sum = { low: 0, high: 0 }
  for (const { actor, counter, tombstone } of set.versions) {
    addDotDigest(sum, actors.lowOf(actor), actors.highOf(actor), counter, tombstone)
  }
  if (set.versions.length > 0) keepFromZero(sum)
  return sum
}

/**
 * Returns the digest that quorum reads compare. It includes the vector, which may be a replica's
 * only trace that a version was replaced. A read in a term needs no such trace: terms order its
 * versions.
 */
export function readDigest(set: VersionSet, actors: ActorTable, isInTerm: boolean): Digest {
  const sum: MutableDigest = digest(set, actors)
  // A replica need not store a set without versions, so a repair could not make such vectors equal.
  if (isInTerm || set.versions.length === 0) return sum
  // The halves of the actor are swapped, so that an entry differs from a dot.
  const isTombstone = false
  for (const { actor, counter } of set.vector)
    addDotDigest(sum, actors.highOf(actor), actors.lowOf(actor), counter, isTombstone)
  keepFromZero(sum)
  return sum
}

export function isSameDigest(a: Digest, b: Digest): boolean {
  return a.low === b.low && a.high === b.high
}

/**
 * Adds one dot to a digest, both halves modulo 2^32. The dot passes through a Feistel network over
 * (low, high), which is invertible. So two dots of one actor never have the same digest, nor do a
 * value and its tombstone. Feistel rounds need only 32-bit arithmetic.
 */
export function addDotDigest(
  into: MutableDigest,
  actorLow: number,
  actorHigh: number,
  counter: number,
  isTombstone: boolean,
): void {
  let low = actorLow | 0
  let high = actorHigh | 0
  high ^= scramble(low + 0x9e3779b9)
  low ^= scramble(high + 0x3c6ef372)
  high ^= scramble(low + 0xdaa66d2b)
  low ^= counter | 0
  high ^= Math.floor(counter / 0x1_0000_0000) | (isTombstone ? 0x8000_0000 : 0)
  low ^= scramble(high + 0x78dde6e4)
  high ^= scramble(low + 0x1715609d)
  low ^= scramble(high + 0xb54cda56)
  high ^= scramble(low + 0x5384540f)
  into.low = (into.low + low) >>> 0
  into.high = (into.high + high) >>> 0
}

/** Scrambles 32 bits invertibly (the finaliser of MurmurHash3, Appleby, public domain). */
function scramble(value: number): number {
  let mixed = value | 0
  mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85ebca6b)
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35)
  return mixed ^ (mixed >>> 16)
}

/** Changes a sum of 0, 0, because that digest is reserved for the empty set. */
export function keepFromZero(sum: MutableDigest): void {
  if (sum.low === 0 && sum.high === 0) sum.low = 1
}

/** Character codes of the hexadecimal digits. */
const digits = Uint8Array.from('0123456789abcdef', (digit) => digit.charCodeAt(0))

/**
 * Returns a digest as 16 lower-case hexadecimal digits, the form of an ETag. Every response has
 * one. This takes a twentieth of the time of `toString(16)` with padding.
 */
export function digestText(value: Digest): string {
  const { high, low } = value
  return String.fromCharCode(
    digits[high >>> 28]!,
    digits[(high >>> 24) & 15]!,
    digits[(high >>> 20) & 15]!,
    digits[(high >>> 16) & 15]!,
    digits[(high >>> 12) & 15]!,
    digits[(high >>> 8) & 15]!,
    digits[(high >>> 4) & 15]!,
    digits[high & 15]!,
    digits[low >>> 28]!,
    digits[(low >>> 24) & 15]!,
    digits[(low >>> 20) & 15]!,
    digits[(low >>> 16) & 15]!,
    digits[(low >>> 12) & 15]!,
    digits[(low >>> 8) & 15]!,
    digits[(low >>> 4) & 15]!,
    digits[low & 15]!,
  )
}

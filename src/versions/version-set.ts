/**
 * The version set of a key: its concurrent versions (siblings), and a version vector of all writes
 * that the set has seen. Each version is named by the dot of the write that made it. This is the
 * dotted causal container of Goncalves, Almeida, Baquero and Fonte ("DottedDB: Anti-Entropy without
 * Merkle Trees, Deletes without Tombstones", 2017).
 *
 *     { versions: { (a,3): 'x', (b,7): tombstone },  vector: { a: 3, b: 7, c: 2 } }
 *
 * The vector is the past, the dots are the present. A dot that the vector covers, but that is not
 * among the versions, was replaced. So a write replaces exactly what its context covers, and
 * merging two sets needs no clock and no coordination.
 *
 * Invariants:
 *
 * - The vector covers every dot of the versions.
 * - Versions are sorted by (actor, counter) and vectors by actor, each once.
 * - A counter is 1 to 2^48 - 1.
 * - A dot names one write forever. Only its tombstone flag may change, from false to true (expiry).
 *
 * All functions are pure. Their results may share parts of the arguments. If nothing would change
 * they return the argument itself, so that a caller can tell by `===` that there is nothing to
 * store.
 *
 * Actors are indices into this node's actor table. Functions whose order or digest must be equal on
 * every node take the table as an argument, and use the 64-bit ids.
 *
 * This file does not issue counters, and does not know which dots other keys hold: see
 * dot-set.ts.
 */
import { assert } from '../base/assert.ts'

/** Index of an actor in this node's actor table, a u16. An actor is one incarnation of one node. */
export type ActorIndex = number

/** Maps actor indices to their 64-bit ids, as u32 halves. */
export type ActorTable = {
  highOf(index: ActorIndex): number
  lowOf(index: ActorIndex): number
}

/**
 * Largest counter of a dot: formats have 48 bits for it. At a million writes a second it lasts nine
 * years.
 */
export const counterMax = 2 ** 48 - 1

/** Covers every write of `actor` up to `counter`. */
export type VectorEntry = { readonly actor: ActorIndex; readonly counter: number }

/** A version vector, sorted by actor, each actor once. */
export type Vector = readonly VectorEntry[]

/** One write of a key. `(actor, counter)` is its dot. */
export type Version = {
  readonly actor: ActorIndex
  readonly counter: number
  /** The write deleted the key, or its value has expired. `value` is then empty. */
  readonly tombstone: boolean
  /** Milliseconds since 1970; 0: never. */
  readonly expiresAtMs: number
  /**
   * The time of the write by the hybrid logical clock, in a bucket where the last write wins; 0:
   * none.
   */
  readonly timestamp: number
  readonly contentType: string
  readonly value: Uint8Array
}

/** What is stored for a key. */
export type VersionSet = {
  /** Sorted by (actor, counter). */
  readonly versions: readonly Version[]
  readonly vector: Vector
}

/** Anything that knows which dots it covers, such as a partition's dot set. */
export type DotCover = { covers(actor: ActorIndex, counter: number): boolean }

/** A 64-bit digest as two u32 halves. Only the empty set has 0, 0. */
export type Digest = { readonly low: number; readonly high: number }

/** A key that was never written. */
export const emptyVersionSet: VersionSet = Object.freeze({ versions: Object.freeze([]), vector: Object.freeze([]) })

/** Content type of a version whose value has expired. */
const tombstoneContentType = 'application/octet-stream'
const noBytes = new Uint8Array(0)

// Vectors.

/** Returns the counter up to which `vector` covers `actor`, or 0 for an unknown actor. */
export function counterOf(vector: Vector, actor: ActorIndex): number {
  for (const entry of vector) if (entry.actor >= actor) return entry.actor === actor ? entry.counter : 0
  return 0
}

/** Whether `vector` covers the write (actor, counter). */
export function covers(vector: Vector, actor: ActorIndex, counter: number): boolean {
  return counterOf(vector, actor) >= counter
}

/** Whether `a` covers all that `b` covers; equal vectors descend each other. */
export function descends(a: Vector, b: Vector): boolean {
  let at = 0
  for (const entry of b) {
    while (at < a.length && a[at]!.actor < entry.actor) at++
    if (at === a.length || a[at]!.actor !== entry.actor || a[at]!.counter < entry.counter) return false
  }
  return true
}

/** Returns the least vector that covers both: the greater counter of each actor. */
export function joinVectors(a: Vector, b: Vector): Vector {
  if (descends(a, b)) return a
  if (descends(b, a)) return b
  const joined: VectorEntry[] = []
  let inA = 0
  let inB = 0
  while (inA < a.length && inB < b.length) {
    const first = a[inA]!
    const second = b[inB]!
    if (first.actor === second.actor) {
      joined.push(first.counter >= second.counter ? first : second)
      inA++
      inB++
    } else if (first.actor < second.actor) {
      joined.push(first)
      inA++
    } else {
      joined.push(second)
      inB++
    }
  }
  while (inA < a.length) joined.push(a[inA++]!)
  while (inB < b.length) joined.push(b[inB++]!)
  return joined
}

// Version sets.

/** The order of versions in a set. */
function compareDots(a: VectorEntry, b: VectorEntry): number {
  return a.actor !== b.actor ? a.actor - b.actor : a.counter - b.counter
}

/**
 * Returns the set after a write at its coordinator. `version` replaces what `context` covers. The
 * other versions stay as its siblings. Without a context the write replaces everything that the
 * coordinator sees, as if it had just read it.
 *
 * `dot` is a write that the context covers in addition to its vector. Its version is replaced if
 * `set` has it. Otherwise the dot is ignored: the vector of a set cannot name it without all
 * earlier writes of its actor.
 *
 * The dot of `version` must be new. The caller has checked that its counter is above what `set` and
 * `context` know of its actor.
 */
export function update(set: VersionSet, context: Vector | undefined, version: Version, dot?: VectorEntry): VersionSet {
  const { actor, counter } = version
  assert(Number.isInteger(counter) && counter > 0 && counter <= counterMax, 'A counter must be 1 to 2^48 - 1')
  const past = context === undefined ? set.vector : joinVectors(set.vector, context)
  assert(!covers(past, actor, counter), 'A new write must have an unseen dot')
  const replaced = context ?? set.vector
  const versions: Version[] = []
  let isPlaced = false
  for (const held of set.versions) {
    if (covers(replaced, held.actor, held.counter) || (dot !== undefined && compareDots(dot, held) === 0)) continue
    if (!isPlaced && compareDots(version, held) < 0) {
      versions.push(version)
      isPlaced = true
    }
    versions.push(held)
  }
  if (!isPlaced) versions.push(version)
  return { versions, vector: joinVectors(past, [{ actor, counter }]) }
}

/**
 * The part of a set that a response reveals: the dots that its context covers, and the versions
 * that its ETag names.
 */
export type ShownSet = VersionSet & {
  /** Kept outside the vector, where it would also cover earlier writes of the same actor. */
  readonly dot?: VectorEntry | undefined
}

/**
 * Returns the part of the resulting set that the response to a write reveals. If there are no other
 * values, that is the whole set. Otherwise the other values are left out, because the writer may
 * not have seen them. A write with the context of this response must not replace them, and a write
 * with its ETag must fail.
 *
 * `written` is the dot of the write. If it is unknown, all values are left out.
 */
export function shownToWriter(set: VersionSet, written: VectorEntry | undefined): ShownSet {
  // This is usually the written version. Where the last write wins it may be another one, which the
  // next write replaces in any case.
  if (set.versions.length <= 1) return set
  const own = set.versions.filter((version) => written !== undefined && compareDots(version, written) === 0)
  const others = set.versions.filter((version) => !version.tombstone && !own.includes(version))
  if (others.length === 0) return set
  const vector: VectorEntry[] = []
  for (const { actor, counter } of set.vector) {
    const unseen = others.find((version) => version.actor === actor)?.counter ?? counter + 1
    if (unseen > 1) vector.push({ actor, counter: Math.min(counter, unseen - 1) })
  }
  const isBeside = written !== undefined && !covers(vector, written.actor, written.counter)
  return { versions: own, vector, dot: isBeside ? written : undefined }
}

/**
 * Merges the sets that two replicas hold for one key. Keeps the versions that both hold, and those
 * of each that the other has not seen. Commutative, associative and idempotent, so sets may arrive
 * late, twice and in any order.
 */
export function sync(a: VersionSet, b: VersionSet): VersionSet {
  return merge(a, b, undefined)
}

/**
 * Merges `incoming` into what this replica holds, using the dot set of the key's partition. If the
 * dot set covers the dot of an incoming version that is not held, the version was here and has been
 * replaced or deleted since. This holds even if nothing else is left of the key. Such a version is
 * dropped, so that late hints, replays and restored backups cannot bring it back.
 *
 * `dotSet` must not contain the dots of `incoming` yet. The result may have no versions at all. If
 * `local` had none either, there is nothing to store.
 */
export function syncWithDotSet(local: VersionSet, incoming: VersionSet, dotSet: DotCover): VersionSet {
  return merge(local, incoming, dotSet)
}

/**
 * Like `syncWithDotSet`, but also uses the dot set that the other replica had before it sent
 * `incoming`. A dot that this dot set covers and `incoming` lacks was replaced or deleted there. So
 * it is dropped here, too, even if the other replica has nothing left of the key.
 */
export function syncWithDotSets(
  local: VersionSet,
  incoming: VersionSet,
  dotSet: DotCover,
  theirDotSet: DotCover,
): VersionSet {
  return merge(local, incoming, dotSet, theirDotSet)
}

function merge(a: VersionSet, b: VersionSet, dotSet: DotCover | undefined, theirDotSet?: DotCover): VersionSet {
  if (a === b) return a
  const versions: Version[] = []
  let isUnchanged = true
  let inA = 0
  let inB = 0
  while (inA < a.versions.length || inB < b.versions.length) {
    const first = a.versions[inA]
    const second = b.versions[inB]
    const order = first === undefined ? 1 : second === undefined ? -1 : compareDots(first, second)
    if (order === 0) {
      // Both are the same write. If one side has turned it into a tombstone by expiry, that is
      // final.
      const kept = second!.tombstone && !first!.tombstone ? second! : first!
      if (kept !== first) isUnchanged = false
      versions.push(kept)
      inA++
      inB++
    } else if (order < 0) {
      const { actor, counter } = first!
      if (covers(b.vector, actor, counter) || theirDotSet?.covers(actor, counter)) isUnchanged = false
      else versions.push(first!)
      inA++
    } else {
      const { actor, counter } = second!
      if (!covers(a.vector, actor, counter) && !dotSet?.covers(actor, counter)) {
        versions.push(second!)
        isUnchanged = false
      }
      inB++
    }
  }
  const vector = joinVectors(a.vector, b.vector)
  return isUnchanged && vector === a.vector ? a : { versions, vector }
}

/** Whether a version has a value to show at `nowMs`. At `expiresAtMs` itself it has expired. */
export function isLive(version: Version, nowMs: number): boolean {
  return !version.tombstone && (version.expiresAtMs === 0 || version.expiresAtMs > nowMs)
}

/** Returns the versions that are neither tombstones nor expired, in the order of the set. */
export function liveVersions(set: VersionSet, nowMs: number): readonly Version[] {
  return set.versions.every((version) => isLive(version, nowMs))
    ? set.versions
    : set.versions.filter((version) => isLive(version, nowMs))
}

/**
 * Whether `merged` contains a version of `written` and also a live value that is not in `written`.
 */
export function hasLiveOthers(merged: VersionSet, written: VersionSet, nowMs: number): boolean {
  if (merged.versions.length < 2) return false
  let isThere = false
  let areOthers = false
  for (const version of merged.versions) {
    if (written.versions.some((each) => compareDots(each, version) === 0)) isThere = true
    else if (isLive(version, nowMs)) areOthers = true
  }
  return isThere && areOthers
}

/**
 * Turns each version that expired at least `graceMs` ago into a tombstone with the same dot. The
 * grace period allows for clocks that differ: a replica that is ahead must not destroy what another
 * one still shows.
 */
export function expire(set: VersionSet, nowMs: number, graceMs: number): VersionSet {
  const isOver = (version: Version): boolean =>
    !version.tombstone && version.expiresAtMs !== 0 && version.expiresAtMs + graceMs <= nowMs
  if (!set.versions.some(isOver)) return set
  const versions = set.versions.map((version) =>
    isOver(version)
      ? { ...version, tombstone: true, expiresAtMs: 0, contentType: tombstoneContentType, value: noBytes }
      : version,
  )
  return { versions, vector: set.vector }
}

/**
 * Negative if `a` wins over `b`. The later timestamp wins, then the greater counter, then the
 * greater actor id. A total order over distinct dots.
 */
function compareForWin(a: Version, b: Version, actors: ActorTable): number {
  if (a.timestamp !== b.timestamp) return b.timestamp - a.timestamp
  if (a.counter !== b.counter) return b.counter - a.counter
  const high = (actors.highOf(b.actor) >>> 0) - (actors.highOf(a.actor) >>> 0)
  return high !== 0 ? high : (actors.lowOf(b.actor) >>> 0) - (actors.lowOf(a.actor) >>> 0)
}

/**
 * Returns a copy in the order in which siblings are shown, which is the same on every node. A
 * client that takes only one gets the first.
 */
export function winnerFirst(versions: readonly Version[], actors: ActorTable): Version[] {
  return [...versions].sort((a, b) => compareForWin(a, b, actors))
}

/** Returns the time of the latest version, or 0 outside last-write-wins buckets. */
export function latestOf({ versions }: VersionSet): number {
  let latest = 0
  for (const { timestamp } of versions) if (timestamp > latest) latest = timestamp
  return latest
}

/**
 * Keeps only the winning value or tombstone, for last-write-wins buckets. The vector is unchanged,
 * so the losers do not come back.
 */
export function resolveLastWriteWins(set: VersionSet, actors: ActorTable): VersionSet {
  if (set.versions.length <= 1) return set
  let winner = set.versions[0]!
  for (const version of set.versions) if (compareForWin(version, winner, actors) < 0) winner = version
  return { versions: [winner], vector: set.vector }
}

// Digests.

/** A digest under construction. Start with 0, 0. Reusing the object avoids allocations. */
export type MutableDigest = { low: number; high: number }

/** Scrambles 32 bits invertibly (the finaliser of MurmurHash3, Appleby, public domain). */
function scramble(value: number): number {
  let mixed = value | 0
  mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85ebca6b)
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35)
  return mixed ^ (mixed >>> 16)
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

/**
 * Returns a 64-bit digest of the dots and tombstone flags of a set. Equal sets have equal digests
 * on every node, whatever the indices of their actors are there. Different sets have equal digests
 * with a probability of 2^-64. Clients do not choose dots, so they cannot force a collision.
 *
 * The digest does not include the values, because a dot names one write. Nor does it include the
 * vector: without `resolveLastWriteWins` the vector follows from the dots. The digest is a sum over
 * the dots.
 */
export function digest(set: VersionSet, actors: ActorTable): Digest {
  const sum = { low: 0, high: 0 }
  for (const { actor, counter, tombstone } of set.versions) {
    addDotDigest(sum, actors.lowOf(actor), actors.highOf(actor), counter, tombstone)
  }
  if (set.versions.length > 0) keepFromZero(sum)
  return sum
}

/** Returns the digest of a set with this single version, without building the set. */
export function digestOfDot(actorLow: number, actorHigh: number, counter: number, isTombstone: boolean): Digest {
  const sum = { low: 0, high: 0 }
  addDotDigest(sum, actorLow, actorHigh, counter, isTombstone)
  keepFromZero(sum)
  return sum
}

/** Only the empty set has the digest 0, 0. */
function keepFromZero(sum: MutableDigest): void {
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

/** Returns the digest that `digestText` wrote, or undefined for any other text. */
export function digestOfText(text: string): Digest | undefined {
  if (!/^[0-9a-f]{16}$/.test(text)) return undefined
  return { high: Number.parseInt(text.slice(0, 8), 16), low: Number.parseInt(text.slice(8), 16) }
}

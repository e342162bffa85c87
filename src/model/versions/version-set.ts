/**
 * The version set of a key: its concurrent versions (siblings), and a version vector of all writes
 * that the set has seen. Each version is named by the dot of the write that made it. This is the
 * dotted causal container of Goncalves, Almeida, Baquero and Fonte ("DottedDB: Anti-Entropy without
 * Merkle Trees, Deletes without Tombstones", 2017).
 *
 *     { versions: { (a,3): 'x', (b,7): tombstone },  vector: { a: 3, b: 7, c: 2 } }
 *
 * This set has seen the write (c,2), but no longer holds it. A dot that the vector covers, but that
 * is not among the versions, was replaced. So a write replaces exactly what its context covers, and
 * merging two sets needs no clock and no coordination.
 *
 * **Blind versions.** A write without a context cannot name what it replaces. Such writes are
 * ordered by their stamps instead (stamp.ts). The `lastBlindStamp` of a set is the latest stamp of
 * a blind write that it has seen, and blind versions before it are dropped. A stamp never removes a
 * version that was written with a context. Only dots do that.
 *
 * **Duplicates.** If a replica is slow, or a client repeats a write, two replicas may each give the
 * same write a dot. These duplicates are returned once and replaced together. A duplicate may also
 * arrive after the others were replaced. The set recognizes it by its last blind stamp or, if the
 * write had a context, by `dedupIds`. If no replica kept the id, the order of merges decides
 * whether such a duplicate stays as a sibling. Replicas still converge, because a dot that one of
 * them dropped is dropped by all.
 *
 * Invariants:
 *
 * - The stamp of every blind version is the last blind stamp.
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
 * digest.ts hashes a set. dot-set.ts knows which dots the other keys of a partition hold.
 */

import { assert } from '../../base/assert.ts'
import { noBytes } from '../../base/bytes.ts'
import { sorted } from '../../base/collections/sorted.ts'
import { DefaultType } from './content-types.ts'
import { compareStamps, laterStamp, noId, type Stamp, stampBefore } from './stamp.ts'

/** The 64-bit id of an actor, in two words. */
export type ActorId = { readonly low: number; readonly high: number }

/** Index of an actor in this node's actor table, a u16. An actor is one incarnation of one node. */
export type ActorIndex = number

/** Maps actor indices to their 64-bit ids, as u32 halves. */
export type ActorTable = {
  highOf(index: ActorIndex): number
  lowOf(index: ActorIndex): number
}

/** Largest counter of a dot: formats have 48 bits for it. At a million writes a second it lasts nine years. */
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
  /** Undefined for most deletes of a sole replica, which orders writes itself. */
  readonly stamp: Stamp | undefined
  /** The write had no context, so a blind write with a later stamp replaces it. */
  readonly isBlind: boolean
  readonly contentType: string
  readonly value: Uint8Array
}

/** The id of a write that may arrive again. A set that has the id recognizes the duplicate. */
export type DedupId = {
  /** The id in the write's stamp. */
  readonly id: number
  /** The set keeps the id until the horizon has passed this time. Microseconds since 1970. */
  readonly expiresAtUs: number
}

/** What is stored for a key. */
export type VersionSet = {
  /** Sorted by (actor, counter). */
  readonly versions: readonly Version[]
  readonly vector: Vector
  /** The latest stamp of a blind write that the set has seen. */
  readonly lastBlindStamp: Stamp | undefined
  /** Ids of writes that may arrive again, sorted by id. Each is kept at least until its `expiresAtUs`. */
  readonly dedupIds: readonly DedupId[]
  /**
   * The encoded key metadata (strong/key-metadata.ts), only in strong buckets. It belongs to the
   * write with the last blind stamp, outlives that write's value, and is replaced by the next blind
   * write.
   */
  readonly metadata?: Uint8Array
  /**
   * The set has one version, but is no longer the set that its write made: a sibling has gone, or
   * the vector has grown. Another replica may then have the same dot with another vector
   * (dot-bounds.ts).
   */
  readonly isAltered?: true
}

/** The writes of a key that a client or replica has seen. A write with this context replaces them. */
export type Seen = {
  readonly vector: Vector
  readonly lastBlindStamp: Stamp | undefined
  /**
   * One more write that was seen. It is kept outside the vector, where it would also cover earlier
   * writes of the same actor.
   */
  readonly dot?: VectorEntry | undefined
}

/** Anything that knows which dots it covers, such as a partition's dot set. */
export type DotCover = { covers(actor: ActorIndex, counter: number): boolean }

/** The encoded size of key metadata with an empty reply cache. */
export const metadataHeadBytes = 41

export const noDedupIds: readonly DedupId[] = Object.freeze([])

/** A key that was never written. */
export const emptyVersionSet: VersionSet = Object.freeze({
  versions: Object.freeze([]),
  vector: Object.freeze([]),
  lastBlindStamp: undefined,
  dedupIds: noDedupIds,
})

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
  for (let at = 0, index = 0; index < b.length; index++) {
    const entry = b[index]!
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

// Dots and duplicates.

/** The order of versions in a set. */
export function compareDots(a: VectorEntry, b: VectorEntry): number {
  return a.actor !== b.actor ? a.actor - b.actor : a.counter - b.counter
}

/** Returns a set in which `rename` has replaced each actor index. */
export function renameActors(set: VersionSet, rename: (actor: ActorIndex) => ActorIndex): VersionSet {
  if (set.vector.every(({ actor }) => rename(actor) === actor)) return set
  const versions = set.versions.map((version) => ({ ...version, actor: rename(version.actor) }))
  const vector = set.vector.map(({ actor, counter }) => ({ actor: rename(actor), counter }))
  return { ...set, versions: sorted(versions, compareDots), vector: sorted(vector, compareDots) }
}

/** Returns items in the order of their actors' 64-bit ids, which is the same on every node. */
export function inIdOrder<Item extends { readonly actor: ActorIndex }>(
  items: readonly Item[],
  actors: ActorTable,
): Item[] {
  const compare = ({ actor: a }: Item, { actor: b }: Item): number =>
    (actors.highOf(a) >>> 0) - (actors.highOf(b) >>> 0) || (actors.lowOf(a) >>> 0) - (actors.lowOf(b) >>> 0)
  return sorted(items, compare)
}

/**
 * Whether two versions come from the same write. Their times may differ, because different nodes
 * may have stamped them.
 */
function areDuplicates(a: Version, b: Version): boolean {
  if (a.stamp === undefined || b.stamp === undefined) return a === b
  if (a.stamp.id !== b.stamp.id || a.isBlind !== b.isBlind) return false
  // A blind write may be stamped again. The later stamp then replaces the earlier one.
  if (a.isBlind) return a.stamp.timeUs === b.stamp.timeUs
  return a.stamp.id !== noId || a === b
}

/** Whether the id of a write is among the set's dedup ids. */
export function hasDedupId({ dedupIds }: VersionSet, id: number): boolean {
  return dedupIds.some((kept) => kept.id === id)
}

/** Whether the set has replaced the write that made `version`, under any dot. */
function hasReplaced(set: VersionSet, version: Version): boolean {
  const { stamp } = version
  if (stamp === undefined) return false
  const isKnown = version.isBlind ? compareStamps(set.lastBlindStamp, stamp) >= 0 : hasDedupId(set, stamp.id)
  return isKnown && !set.versions.some((current) => areDuplicates(current, version))
}

// Write to a set.

/**
 * Returns the set without the writes that a context covers. The set's vector then covers them, even
 * those that it never held. The exception is `seen.dot`: a vector cannot name it without all
 * earlier writes of its actor.
 */
export function replace(set: VersionSet, { vector, lastBlindStamp, dot }: Seen): VersionSet {
  const seen = set.versions.filter(
    (current) =>
      covers(vector, current.actor, current.counter) ||
      (dot !== undefined && compareDots(dot, current) === 0) ||
      (current.isBlind && compareStamps(current.stamp, lastBlindStamp) <= 0),
  )
  const next = {
    versions: set.versions.filter((current) => !seen.some((other) => areDuplicates(other, current))),
    vector: joinVectors(set.vector, vector),
    lastBlindStamp: laterStamp(set.lastBlindStamp, lastBlindStamp),
    dedupIds: set.dedupIds,
  }
  const isUnchanged = seen.length === 0 && next.vector === set.vector && next.lastBlindStamp === set.lastBlindStamp
  return isUnchanged ? set : markIfAltered(next, set, set)
}

/** Returns a set that was made of `a` and `b` without a new dot, with `isAltered` if that applies. */
function markIfAltered(set: VersionSet, a: VersionSet, b: VersionSet): VersionSet {
  const { versions, vector } = set
  // If the dot is the whole vector, no replica can have a shorter one. One with a longer vector has the mark.
  if (versions.length !== 1 || (vector.length === 1 && vector[0]!.counter === versions[0]!.counter)) return set
  const isOriginal = (source: VersionSet): boolean =>
    source.isAltered === undefined &&
    source.versions.length === 1 &&
    compareDots(source.versions[0]!, versions[0]!) === 0 &&
    descends(source.vector, vector)
  return isOriginal(a) || isOriginal(b) ? set : { ...set, isAltered: true }
}

/**
 * Returns the set with a new version, whose dot must be new. A blind version replaces the other
 * blind versions if its stamp is after the last blind stamp. Otherwise it is not added.
 */
export function add(set: VersionSet, version: Version): VersionSet {
  const { actor, counter, stamp, isBlind } = version
  assert(Number.isInteger(counter) && counter > 0 && counter <= counterMax, 'A counter must be 1 to 2^48 - 1')
  assert(!covers(set.vector, actor, counter), 'A new write must have an unseen dot')
  assert(!isBlind || stamp !== undefined, 'A blind version must have a stamp')
  if (isBlind && compareStamps(stamp, set.lastBlindStamp) <= 0) return set
  const versions = set.versions.filter((current) => !(isBlind && current.isBlind))
  versions.push(version)
  if (versions.length > 1) versions.sort(compareDots)
  const vector = joinVectors(set.vector, [{ actor, counter }])
  return { versions, vector, lastBlindStamp: isBlind ? stamp : set.lastBlindStamp, dedupIds: set.dedupIds }
}

/** Returns the set with the id of a stamp as a dedup id, which expires at the time of the stamp. */
export function addDedupId(set: VersionSet, stamp: Stamp): VersionSet {
  const dedupIds = joinDedupIds(set.dedupIds, [{ id: stamp.id, expiresAtUs: stamp.timeUs }])
  return dedupIds === set.dedupIds ? set : { ...set, dedupIds }
}

/** Returns the set without the dedup ids that expire before `beforeUs`. */
export function forgetDedupIds(set: VersionSet, beforeUs: number): VersionSet {
  const dedupIds = set.dedupIds.filter(({ expiresAtUs }) => expiresAtUs >= beforeUs)
  return dedupIds.length === set.dedupIds.length ? set : { ...set, dedupIds }
}

function joinDedupIds(a: readonly DedupId[], b: readonly DedupId[]): readonly DedupId[] {
  if (b.length === 0) return a
  const known = new Map(a.map((kept) => [kept.id, kept]))
  const later = b.filter(({ id, expiresAtUs }) => expiresAtUs > (known.get(id)?.expiresAtUs ?? -1))
  if (later.length === 0) return a
  for (const kept of later) known.set(kept.id, kept)
  return [...known.values()].sort((first, second) => first.id - second.id)
}

/** The part of a set that a response reveals: what its context covers, and the versions that its ETag names. */
export type ReturnedSet = Seen & Pick<VersionSet, 'versions'>

/**
 * Returns the part of the resulting set that the response to a write reveals. Say a client puts y,
 * and the key then has the siblings x and y. The client has not seen x, so the response leaves it
 * out: a write with its context must not replace x, and a write with its ETag must fail. If the key
 * has no other value, the response reveals the whole set.
 *
 * `written` is a version of the write, or undefined if that has been replaced already.
 *
 * If the key has other replicas, pass what the write has `replaced`. The result then covers no more
 * than that and the write. Otherwise it would cover a version w that x has replaced. The client's
 * next write would then remove w from a replica that still lacks x, so that it has neither.
 */
export function returnedToWriter(set: VersionSet, written: Version | undefined, replaced: Seen = set): ReturnedSet {
  if (set.versions.length === 1 && written !== undefined) return set
  const own = set.versions.filter((version) => written !== undefined && areDuplicates(version, written))
  const others = set.versions.filter((version) => !version.tombstone && !own.includes(version))
  if (others.length === 0) return set
  const vector: VectorEntry[] = []
  for (const { actor, counter } of set.vector) {
    const unseen = others.find((version) => version.actor === actor)?.counter ?? counter + 1
    const covered = Math.min(counter, unseen - 1, counterOf(replaced.vector, actor))
    if (covered > 0) vector.push({ actor, counter: covered })
  }
  // The vector covers what an unseen blind version replaced, so the context's last blind stamp is
  // just before that version's stamp.
  const blind = others.find(({ isBlind }) => isBlind)?.stamp
  const below = blind === undefined ? set.lastBlindStamp : stampBefore(blind)
  const lastBlindStamp = compareStamps(below, replaced.lastBlindStamp) <= 0 ? below : replaced.lastBlindStamp
  const isOutsideVector = written !== undefined && !covers(vector, written.actor, written.counter)
  return { versions: own, vector, lastBlindStamp, dot: isOutsideVector ? written : undefined }
}

// Merge the sets of two replicas.

/**
 * Merges the sets that two replicas hold for one key. Keeps the versions that both hold, and those
 * of each that the other has not seen. Sets may arrive late, twice and in any order.
 */
export function join(a: VersionSet, b: VersionSet): VersionSet {
  return joinWithDotSet(a, b)
}

/**
 * Merges an incoming set `b` into the local set `a`, using the dot set of the key's partition. If
 * the dot set covers the dot of an incoming version that is not held, the version was here and has
 * been replaced or deleted since. This holds even if nothing else is left of the key. Such a
 * version is dropped, so that late hints, replays and restored backups cannot bring it back.
 *
 * `dotSet` must not contain the dots of `b` yet. The result may have no versions at all. If
 * `a` had none either, there is nothing to store.
 *
 * `theirDotSet` is the dot set that the other replica had before it sent `b`. A dot that it
 * covers and `b` lacks was replaced or deleted there. So it is dropped here, too, even if the
 * other replica has nothing left of the key.
 */
export function joinWithDotSet(a: VersionSet, b: VersionSet, dotSet?: DotCover, theirDotSet?: DotCover): VersionSet {
  if (a === b) return a
  const versions = survivingVersions(a, b, dotSet, theirDotSet)
  const vector = joinVectors(a.vector, b.vector)
  const lastBlindStamp = laterStamp(a.lastBlindStamp, b.lastBlindStamp)
  const dedupIds = joinDedupIds(a.dedupIds, b.dedupIds)
  const isUnchanged =
    areSame(versions, a.versions) &&
    vector === a.vector &&
    lastBlindStamp === a.lastBlindStamp &&
    dedupIds === a.dedupIds
  if (isUnchanged) return a
  assertInvariants(versions, vector, lastBlindStamp)
  const { metadata } = lastBlindStamp === a.lastBlindStamp ? a : b
  return metadata === undefined
    ? markIfAltered({ versions, vector, lastBlindStamp, dedupIds }, a, b)
    : { versions, vector, lastBlindStamp, dedupIds, metadata }
}

/**
 * Returns the versions that remain when two replicas merge, sorted by dot. Say A holds (a,3), and
 * B does not. If B has seen (a,3), a later write has replaced it there, and it is dropped together
 * with its duplicates. If not, it is new to B, and stays. A version that both hold stays too.
 */
export function survivingVersions(a: VersionSet, b: VersionSet, dotSetOfA?: DotCover, dotSetOfB?: DotCover): Version[] {
  const kept: Version[] = []
  const replaced: Version[] = []
  let inA = 0
  let inB = 0
  while (inA < a.versions.length || inB < b.versions.length) {
    const ofA = a.versions[inA]
    const ofB = b.versions[inB]
    const order = compareNextDots(ofA, ofB)
    if (order === 0) {
      kept.push(preferTombstone(ofA!, ofB!))
      inA++
      inB++
    } else if (order < 0) {
      const list = hasSeenDot(b, dotSetOfB, ofA!) ? replaced : kept
      list.push(ofA!)
      inA++
    } else {
      const list = hasSeenDot(a, dotSetOfA, ofB!) ? replaced : kept
      list.push(ofB!)
      inB++
    }
  }
  return kept.filter(
    (version) =>
      !hasReplaced(a, version) && !hasReplaced(b, version) && !replaced.some((other) => areDuplicates(version, other)),
  )
}

/** Like `compareDots`, for the next versions of two sets. A set that has none left comes last. */
function compareNextDots(a: Version | undefined, b: Version | undefined): number {
  if (a === undefined) return 1
  return b === undefined ? -1 : compareDots(a, b)
}

/** Picks one of two versions with the same dot. If expiry has made one a tombstone, that is final. */
function preferTombstone(a: Version, b: Version): Version {
  return b.tombstone && !a.tombstone ? b : a
}

/** Whether a replica has seen a write, according to the key's vector or its partition's dot set. */
function hasSeenDot(set: VersionSet, dotSet: DotCover | undefined, { actor, counter }: Version): boolean {
  return covers(set.vector, actor, counter) || dotSet?.covers(actor, counter) === true
}

function areSame(a: readonly Version[], b: readonly Version[]): boolean {
  if (a.length !== b.length) return false
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return false
  return true
}

/** Asserts the invariants on which later merges and the encoded forms of a set rely. */
function assertInvariants(versions: readonly Version[], vector: Vector, lastBlindStamp: Stamp | undefined): void {
  for (let at = 0; at < versions.length; at++) {
    const version = versions[at]!
    assert(at === 0 || compareDots(versions[at - 1]!, version) < 0, 'Versions must be sorted by dot, each once')
    assert(covers(vector, version.actor, version.counter), 'The vector must cover the dot of every version')
    assert(
      !version.isBlind || compareStamps(version.stamp, lastBlindStamp) === 0,
      'Only the latest blind write may remain',
    )
  }
}

/** Whether a replica that merged `sent` has exactly its versions, and has seen no other write of the key. */
export function agreesWith(merged: VersionSet, sent: VersionSet): boolean {
  return (
    merged.versions.length === sent.versions.length &&
    merged.versions.every((version, at) => compareDots(version, sent.versions[at]!) === 0) &&
    descends(sent.vector, merged.vector) &&
    compareStamps(sent.lastBlindStamp, merged.lastBlindStamp) >= 0
  )
}

// Read a set.

/** Whether a version has a value to return at `nowMs`. At `expiresAtMs` itself it has expired. */
export function isLive(version: Pick<Version, 'tombstone' | 'expiresAtMs'>, nowMs: number): boolean {
  return !version.tombstone && (version.expiresAtMs === 0 || version.expiresAtMs > nowMs)
}

/** Returns when a version's value was written, in milliseconds since 1970. Not for strong buckets. */
export function modifiedAtMsOf(version: Pick<Version, 'stamp' | 'tombstone'> | undefined): number | undefined {
  return version?.stamp === undefined || version.tombstone ? undefined : Math.floor(version.stamp.timeUs / 1000)
}

/** Whether a read of the set would return a value. */
export function hasValue({ versions }: VersionSet, nowMs: number): boolean {
  return versions.some((version) => isLive(version, nowMs))
}

/** Whether a set has only tombstones. Unlike for `hasValue`, an expired value counts as a value. */
export function isDeleted({ versions }: VersionSet): boolean {
  return versions.every(({ tombstone }) => tombstone)
}

/**
 * Returns the versions that are neither tombstones nor expired, in the order of the set. Among
 * duplicates of one write it picks the earliest stamp, so that every node returns the same version.
 */
export function liveVersions({ versions }: VersionSet, nowMs: number): readonly Version[] {
  if (versions.length === 1 && isLive(versions[0]!, nowMs)) return versions
  const live = versions.filter((version) => isLive(version, nowMs))
  const earliestFirst = live.toSorted((a, b) => compareStamps(a.stamp, b.stamp))
  return live.filter((version) => earliestFirst.find((other) => areDuplicates(other, version)) === version)
}

/**
 * Turns each version that expired at least `graceMs` ago into a tombstone with the same dot. The
 * grace period allows for clocks that differ: a replica that is ahead must not destroy what another
 * replica still returns.
 */
export function expire(set: VersionSet, nowMs: number, graceMs: number): VersionSet {
  const isOver = (version: Version): boolean =>
    !version.tombstone && version.expiresAtMs !== 0 && version.expiresAtMs + graceMs <= nowMs
  if (!set.versions.some(isOver)) return set
  const versions = set.versions.map((version) =>
    isOver(version)
      ? { ...version, tombstone: true, expiresAtMs: 0, contentType: DefaultType.bytes, value: noBytes }
      : version,
  )
  return { ...set, versions }
}

/**
 * Negative if `a` wins over `b`. The later stamp wins, then the greater counter, then the
 * greater actor id. A total order over distinct dots.
 */
function compareForWin(a: Version, b: Version, actors: ActorTable): number {
  const byStamp = compareStamps(b.stamp, a.stamp)
  if (byStamp !== 0) return byStamp
  if (a.counter !== b.counter) return b.counter - a.counter
  const high = (actors.highOf(b.actor) >>> 0) - (actors.highOf(a.actor) >>> 0)
  return high !== 0 ? high : (actors.lowOf(b.actor) >>> 0) - (actors.lowOf(a.actor) >>> 0)
}

/**
 * Returns a copy in the order in which siblings are returned, which is the same on every node. A
 * client that takes only one gets the first.
 */
export function winnerFirst(versions: readonly Version[], actors: ActorTable): Version[] {
  return [...versions].sort((a, b) => compareForWin(a, b, actors))
}

/**
 * Returns the live versions for the response to a read, winner first. Only one of the versions that
 * were written without a context is included, so such writes never cause siblings. With
 * `ignoresContexts`, only one version is returned at all.
 *
 * The last blind stamp already leaves one blind version. But a value that a sole replica wrote
 * without a context is not blind, and stays beside a blind version until the second pass of that
 * write.
 */
export function returnedVersions(
  set: VersionSet,
  nowMs: number,
  actors: ActorTable,
  ignoresContexts: boolean,
): readonly Version[] {
  const live = liveVersions(set, nowMs)
  if (live.length <= 1) return live
  const hadContext = ({ isBlind, stamp }: Version): boolean => !ignoresContexts && !isBlind && stamp?.id !== noId
  const ordered = winnerFirst(live, actors)
  const latest = ordered.find((version) => !hadContext(version))
  return ordered.filter((version) => version === latest || hadContext(version))
}

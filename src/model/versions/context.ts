/**
 * The causal context: an opaque token that says what a client has seen of a key, so that its next
 * write replaces exactly that. Little-endian:
 *
 *     0 u8  flags: 1 always, 2 lastBlindStamp, 4 dot
 *     1 u16 partition
 *     3 u16 entries of the vector
 *     5 (lastBlindStamp) a stamp (stamp.ts) | (dot) the dot, in the form of an entry
 *       vector, each actor once, ascending by actor id as unsigned 64-bit numbers:
 *         0 u32 actorLow  4 u32 actorHigh  8 u32 counterLow  12 u16 counterHigh
 *    -8 u32 macLow  u32 macHigh
 *
 *    mac = SipHash-2-4 under the cluster's key of
 *          { u32 'CTX2', the token before its mac, u32 bucket id, key bytes }
 *
 * The invariant: a token covers only what its client has seen of this key. A forged context, or one
 * of another key, bucket or cluster, would cover writes that the client never saw, and silently
 * lose them. The mac prevents that. Its prefix 'CTX2' separates contexts from other tokens that are
 * signed with the same key. Tokens contain 64-bit actor ids, so every node can read them, and a
 * vector has the same token on every node.
 *
 * The dot: a write that leaves siblings returns a context that covers the written version, but not
 * the siblings (version-set.ts: returnedToWriter). A vector entry for the written version would
 * also cover earlier siblings of the same actor.
 *
 * The last blind stamp: a write replaces the blind versions up to this stamp, even if its replica
 * has them under other dots.
 *
 * The token is not encrypted: it holds only write counts and a time. It does not expire.
 */
import { putU16, putU32, putU64, u16At, u32At, u64At } from '../../base/bytes.ts'
import type { SipHash } from '../../base/hashing/siphash.ts'
import { Limits } from '../../config.ts'
import { type Stamp, stampBytes } from './stamp.ts'
import type { ActorTable, ReturnedSet, Seen, Vector } from './version-set.ts'

const Flag = { always: 1, lastBlindStamp: 2, dot: 4 } as const

const headerBytes = 5
const entryBytes = 14
export const macBytes = 8

/** Every mac of a context starts with this word: 'CTX2'. Other tokens under the same key use another. */
const macDomain = 0x32585443

/** Maximum number of actors in the vector of a token, whatever else it has: 64. */
export const contextEntriesMax = Math.floor(
  (Limits.contextBytesMax - contextBytes(0, Flag.lastBlindStamp | Flag.dot)) / entryBytes,
)

/** One actor of a context: the halves of its 64-bit id, and the counter up to which its writes were seen. */
export type ContextEntry = {
  readonly high: number
  readonly low: number
  readonly counter: number
}

/** What a client has seen of a key. Like `Seen`, but with actors by their ids. */
export type Context = {
  readonly vector: readonly ContextEntry[]
  readonly lastBlindStamp: Stamp | undefined
  /** Covers only this write, not those before it. */
  readonly dot: ContextEntry | undefined
}

/**
 * Why a token is refused. `form` never happens to a genuine token. `code` means a wrong mac: the
 * token is forged, or belongs to another key, bucket or cluster. Clients get BAD_CONTEXT for all of
 * them.
 */
export type ContextFault = 'length' | 'flags' | 'form' | 'partition' | 'code'

/** Returns the size of a token with `entryCount` actors in its vector, by its flags. */
export function contextBytes(entryCount: number, flags: number = Flag.always): number {
  const extraBytes = (flags & Flag.lastBlindStamp ? stampBytes : 0) + (flags & Flag.dot ? entryBytes : 0)
  return headerBytes + extraBytes + entryCount * entryBytes + macBytes
}

/**
 * Returns the part of a set's vector that fits into a token. A vector gains an entry for each actor
 * that ever wrote the key, so it has no bound.
 *
 * A context that covers less never loses a write. The actors of the versions come first, so that a
 * write still replaces what its client saw. The other entries cover versions that were already
 * replaced, and matter only to a replica that still has one. That replica keeps it as a sibling
 * until it is repaired. The latest actors are preferred, which have the highest indices.
 */
export function contextVectorOf({ vector, versions }: ReturnedSet): Vector {
  if (vector.length <= contextEntriesMax) return vector
  const kept = new Set<number>()
  const values = versions.filter(({ tombstone }) => !tombstone)
  for (const { actor } of [...values, ...versions, ...vector.toReversed()]) {
    if (kept.size < contextEntriesMax) kept.add(actor)
  }
  return vector.filter(({ actor }) => kept.has(actor))
}

/** Returns the size of the token for `seen`, without its mac. */
export function seenBytes(seen: Seen): number {
  return contextBytes(seen.vector.length, flagsOf(seen)) - macBytes
}

function flagsOf({ lastBlindStamp, dot }: Seen): number {
  return Flag.always | (lastBlindStamp === undefined ? 0 : Flag.lastBlindStamp) | (dot === undefined ? 0 : Flag.dot)
}

/** Writes the `seenBytes` of a token into `into` at `start`. `signContext` completes it. Allocates nothing. */
export function encodeSeen(into: Uint8Array, start: number, partition: number, seen: Seen, actors: ActorTable): void {
  const { vector, lastBlindStamp, dot } = seen
  const flags = flagsOf(seen)
  into[start] = flags
  putU16(into, start + 1, partition)
  putU16(into, start + 3, vector.length)
  const entriesStart = start + seenBytes(seen) - vector.length * entryBytes
  if (lastBlindStamp !== undefined) {
    putU64(into, start + headerBytes, lastBlindStamp.timeUs)
    putU64(into, start + headerBytes + 8, lastBlindStamp.id)
  }
  if (dot !== undefined) {
    putEntry(into, entriesStart - entryBytes, actors.lowOf(dot.actor), actors.highOf(dot.actor), dot.counter)
  }
  let end = entriesStart
  for (let index = 0; index < vector.length; index++) {
    const { actor, counter } = vector[index]!
    const low = actors.lowOf(actor) >>> 0
    const high = actors.highOf(actor) >>> 0
    // Vectors are sorted by index, tokens by id. There are few actors, so sort by insertion, in
    // place.
    let at = end
    while (at > entriesStart && isBelow(low, high, into, at - entryBytes)) at -= entryBytes
    if (at < end) into.copyWithin(at + entryBytes, at, end)
    putEntry(into, at, low, high, counter)
    end += entryBytes
  }
}

/** Appends the mac to the first `bytes` of `token`, which `encodeSeen` wrote. */
export function signContext(
  siphash: SipHash,
  token: Uint8Array,
  bytes: number,
  bucketId: number,
  key: Uint8Array,
  keyStart: number,
  keyEnd: number,
): void {
  authenticate(siphash, token, bytes, bucketId, key, keyStart, keyEnd)
  putU32(token, bytes, siphash.low)
  putU32(token, bytes + 4, siphash.high)
}

/**
 * Returns what a token covers, or why it is refused.
 *
 * Safe for hostile bytes: never throws, reads at most `Limits.contextBytesMax` bytes, and allocates
 * only for a genuine token.
 */
export function decodeContext(
  siphash: SipHash,
  bytes: Uint8Array,
  bucketId: number,
  key: Uint8Array,
  partition: number,
): Context | ContextFault {
  const { length } = bytes
  if (length < headerBytes + macBytes || length > Limits.contextBytesMax) return 'length'
  const flags = bytes[0]!
  if ((flags & ~(Flag.lastBlindStamp | Flag.dot)) !== Flag.always) return 'flags'
  const count = u16At(bytes, 3)
  if (length !== contextBytes(count, flags)) return 'length'
  if (u16At(bytes, 1) !== partition) return 'partition'
  const macAt = length - macBytes
  authenticate(siphash, bytes, macAt, bucketId, key, 0, key.length)
  // Compare both halves before deciding, so that the timing does not show how much of a guess was
  // right.
  if (((u32At(bytes, macAt) ^ siphash.low) | (u32At(bytes, macAt + 4) ^ siphash.high)) !== 0) return 'code'
  const entries: ContextEntry[] = []
  const entriesStart = macAt - count * entryBytes
  for (let at = entriesStart; at < macAt; at += entryBytes) {
    const entry = entryAt(bytes, at)
    if (entry.counter === 0) return 'form'
    if (at > entriesStart && !isBelow(u32At(bytes, at - entryBytes), u32At(bytes, at - entryBytes + 4), bytes, at)) {
      return 'form'
    }
    entries.push(entry)
  }
  const lastBlindStamp =
    flags & Flag.lastBlindStamp ? { timeUs: u64At(bytes, headerBytes), id: u64At(bytes, headerBytes + 8) } : undefined
  const dot = flags & Flag.dot ? entryAt(bytes, entriesStart - entryBytes) : undefined
  return dot?.counter === 0 ? 'form' : { vector: entries, lastBlindStamp, dot }
}

/** Computes the mac of a token into `siphash`. The mac itself begins at `end`. */
function authenticate(
  siphash: SipHash,
  bytes: Uint8Array,
  end: number,
  bucketId: number,
  key: Uint8Array,
  keyStart: number,
  keyEnd: number,
): void {
  siphash.start()
  siphash.updateU32(macDomain)
  siphash.update(bytes, 0, end)
  siphash.updateU32(bucketId)
  siphash.update(key, keyStart, keyEnd)
  siphash.finish()
}

/** Whether the id (low, high) is below that of the entry at `at`. */
function isBelow(low: number, high: number, bytes: Uint8Array, at: number): boolean {
  const otherHigh = u32At(bytes, at + 4)
  return high !== otherHigh ? high < otherHigh : low < u32At(bytes, at)
}

function entryAt(bytes: Uint8Array, at: number): ContextEntry {
  const counter = u16At(bytes, at + 12) * 0x1_0000_0000 + u32At(bytes, at + 8)
  return { high: u32At(bytes, at + 4), low: u32At(bytes, at), counter }
}

function putEntry(bytes: Uint8Array, at: number, low: number, high: number, counter: number): void {
  putU32(bytes, at, low)
  putU32(bytes, at + 4, high)
  putU32(bytes, at + 8, counter)
  putU16(bytes, at + 12, Math.floor(counter / 0x1_0000_0000))
}

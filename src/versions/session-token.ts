/**
 * The session token: what a client session has written and seen (Terry et al., "Session Guarantees
 * for Weakly Consistent Replicated Data", 1994). The client carries it from node to node. It tells
 * the node that serves a read which writes the response must include. Little-endian, version 2:
 *
 *     0 u8  format version
 *     1 u8  dropped keys: 0 none, 1 only keys on a majority of their replicas, 2 others, too
 *     2 u8  number of actors
 *     3 u8  number of keys
 *     4 u32 epoch of the topology when the session began
 *     8 u64 time of the latest blind write that the session has seen, in microseconds since 1970
 *    16 actors, each once, ascending by id as unsigned 64-bit numbers:
 *         0 u32 actorLow  4 u32 actorHigh
 *       keys, the one used last first:
 *         0 u32 hashLow  4 u32 hashHigh
 *         8 u8  number of dots | 16: a majority of the replicas has them
 *                              | 32: the session may have seen more of the key
 *         9 dots x { u8 index of the actor  u32 counterLow  u16 counterHigh }
 *    -8 u32 macLow  u32 macHigh
 *
 *    hash = SipHash-2-4 under the cluster's key of { u32 'SKEY', u32 bucket id, key bytes }
 *    mac  = SipHash-2-4 under the cluster's key of { u32 'SES1', the token before its mac }
 *
 * **Why keys and not partitions.** The highest dots of each partition would take less space for a
 * client that uses many keys of one partition. But a replica would then need every write of the
 * partition up to there, including those of other keys. Some of these may be lost permanently, with
 * a node that died. For a single key its last dots are enough. Version sets travel whole, so a
 * replica that has a write has, or had, everything that its writer saw.
 *
 * **When the token is full** (`sessionTokenBytesMax`, about 60 keys), the least recently used keys
 * are dropped. Those on a majority of their replicas go first. From then on, a key that the token
 * does not name is read from a majority of its replicas. It is read from all of them if a dropped
 * key may have been on fewer. So the guarantee holds at a higher cost, and never ends silently.
 *
 * Only this cluster can make tokens. A forged one could make reads fail, or make each of them query
 * all replicas. The token is not encrypted: it holds only hashes of keys, and counters. It does not
 * expire, and names no node or replica. So any member can read it, even after moves and restarts.
 */

import { putU64, u64At } from '../base/bytes.ts'
import type { SipHash } from '../base/siphash.ts'
import type { ContextEntry } from './context.ts'
import { type ActorTable, covers, type Digest, type Vector, type VersionSet } from './version-set.ts'

export const sessionFormatVersion = 2

/**
 * Longer tokens are never issued, and are refused without being parsed. Equals
 * `Limits.sessionBytesMax`, which a test checks.
 */
export const sessionTokenBytesMax = 1024

const headBytes = 16
const actorBytes = 8
const keyHeadBytes = 9
const dotBytes = 7
const macBytes = 8

/** Maximum number of dots per key. If there are more, the token only notes that. */
export const dotsPerKeyMax = 15
const keysMax = 255

/** Every mac of a token starts with the word 'SES1', and every hash of a key with 'SKEY'. */
const macDomain = 0x31534553
const keyDomain = 0x59454b53

const KeyFlag = { isOnMajority: 16, mayBeMore: 32 } as const

/**
 * Which keys were dropped from the token: none, only keys whose dots are on a majority of their
 * replicas, or others, too.
 */
export type Dropped = 'nothing' | 'onMajority' | 'onFew'
const droppedKinds: readonly Dropped[] = ['nothing', 'onMajority', 'onFew']

/** What a session has seen of a key: the last write of each actor. */
export type SeenKey = {
  readonly hash: Digest
  readonly dots: readonly ContextEntry[]
  /** Whether a majority of the replicas had all of it. */
  readonly isOnMajority: boolean
  /** Whether some of it may have been dropped from the token earlier. */
  readonly mayBeMore: boolean
}

export type Session = {
  readonly epoch: number
  /** The session's blind writes get later stamps than this, whatever their node's clock says. */
  readonly latestUs: number
  readonly dropped: Dropped
  /** The key used last comes first. */
  readonly keys: readonly SeenKey[]
}

/** Why a token is refused. `form` never happens to a genuine token. `code` means a wrong mac. */
export type SessionFault = 'length' | 'version' | 'form' | 'code'

/**
 * What a read must show: the dots, or what replaced them. `level`: the minimum number of replicas
 * to read.
 */
export type SessionNeed = { readonly dots: readonly ContextEntry[]; readonly level: 'one' | 'quorum' | 'all' }

export function newSession(epoch: number): Session {
  return { epoch, latestUs: 0, dropped: 'nothing', keys: [] }
}

/** Returns the hash that names a key in tokens. */
export function sessionHashOf(siphash: SipHash, bucketId: number, key: Uint8Array): Digest {
  siphash.start()
  siphash.updateU32(keyDomain)
  siphash.updateU32(bucketId)
  siphash.update(key, 0, key.length)
  siphash.finish()
  return { low: siphash.low, high: siphash.high }
}

export function requirementOf({ dropped, keys }: Session, hash: Digest): SessionNeed {
  const known = keys.find((each) => isSame(each.hash, hash))
  const isAll = dropped === 'nothing' || known?.mayBeMore === false
  return { dots: known?.dots ?? [], level: isAll ? 'one' : dropped === 'onMajority' ? 'quorum' : 'all' }
}

/**
 * Returns the session after a read that met its need. What was shown replaces what the session knew
 * of the key.
 */
export function afterRead(
  session: Session,
  hash: Digest,
  set: VersionSet,
  actors: ActorTable,
  isOnMajority: boolean,
): Session {
  return noted(session, set, { hash, dots: lastDots(set, actors), isOnMajority, mayBeMore: false })
}

/**
 * Returns the session after a write that left `set`. Keeps the session's dots that `set` does not
 * cover, because the replica that applied the write may have lacked them.
 */
export function afterWrite(
  session: Session,
  hash: Digest,
  set: VersionSet,
  actors: ActorTable,
  isOnMajority: boolean,
): Session {
  const known = session.keys.find((each) => isSame(each.hash, hash))
  const missed = (known?.dots ?? []).filter((dot) => !vectorCovers(set.vector, actors, dot))
  return noted(session, set, {
    hash,
    dots: joinDots(lastDots(set, actors), missed),
    isOnMajority: isOnMajority && (missed.length === 0 || known?.isOnMajority === true),
    mayBeMore: known?.mayBeMore ?? session.dropped !== 'nothing',
  })
}

/** Joins two branches of a session, whose client had several requests in flight. */
export function joinSessions(a: Session, b: Session): Session {
  const keys: SeenKey[] = []
  const take = (key: SeenKey | undefined, other: Session, isJoined: boolean): void => {
    if (key === undefined) return
    const match = other.keys.find(({ hash }) => isSame(hash, key.hash))
    if (match === undefined) keys.push({ ...key, mayBeMore: key.mayBeMore || other.dropped !== 'nothing' })
    else if (!isJoined) {
      keys.push({
        hash: key.hash,
        dots: joinDots(key.dots, match.dots),
        isOnMajority: key.isOnMajority && match.isOnMajority,
        mayBeMore: key.mayBeMore || match.mayBeMore,
      })
    }
  }
  for (let position = 0; position < Math.max(a.keys.length, b.keys.length); position++) {
    take(a.keys[position], b, false)
    take(b.keys[position], a, true)
  }
  const latestUs = Math.max(a.latestUs, b.latestUs)
  return { epoch: Math.min(a.epoch, b.epoch), latestUs, dropped: worse(a.dropped, b.dropped), keys }
}

/** Whether a version vector covers a dot that names its actor by id. */
export function vectorCovers(vector: Vector, actors: ActorTable, { low, high, counter }: ContextEntry): boolean {
  return vector.some(
    ({ actor }) =>
      actors.lowOf(actor) >>> 0 === low && actors.highOf(actor) >>> 0 === high && covers(vector, actor, counter),
  )
}

/** Encodes a session. What does not fit into `bytesMax` is dropped, and the token says so. */
export function encodeSession(siphash: SipHash, session: Session, bytesMax = sessionTokenBytesMax): Uint8Array {
  const { epoch, latestUs, dropped, keys } = bounded(session, bytesMax)
  const actors = actorsOf(keys)
  const bytes = new Uint8Array(bytesOf(keys, actors.length))
  const view = new DataView(bytes.buffer)
  bytes[0] = sessionFormatVersion
  bytes[1] = droppedKinds.indexOf(dropped)
  bytes[2] = actors.length
  bytes[3] = keys.length
  view.setUint32(4, epoch, true)
  putU64(bytes, 8, latestUs)
  let at = headBytes
  for (const { low, high } of actors) {
    view.setUint32(at, low, true)
    view.setUint32(at + 4, high, true)
    at += actorBytes
  }
  for (const { hash, dots, isOnMajority, mayBeMore } of keys) {
    view.setUint32(at, hash.low, true)
    view.setUint32(at + 4, hash.high, true)
    bytes[at + 8] = dots.length | (isOnMajority ? KeyFlag.isOnMajority : 0) | (mayBeMore ? KeyFlag.mayBeMore : 0)
    at += keyHeadBytes
    for (const dot of dots) {
      bytes[at] = actors.findIndex((actor) => compareIds(actor, dot) === 0)
      view.setUint32(at + 1, dot.counter >>> 0, true)
      view.setUint16(at + 5, Math.floor(dot.counter / 0x1_0000_0000), true)
      at += dotBytes
    }
  }
  authenticate(siphash, bytes, at)
  view.setUint32(at, siphash.low, true)
  view.setUint32(at + 4, siphash.high, true)
  return bytes
}

/**
 * Returns the session of a token, or why it is refused. Safe for hostile bytes: never throws, and
 * allocates only for a genuine token.
 */
export function decodeSession(siphash: SipHash, bytes: Uint8Array): Session | SessionFault {
  if (bytes.length < headBytes + macBytes || bytes.length > sessionTokenBytesMax) return 'length'
  if (bytes[0] !== sessionFormatVersion) return 'version'
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  const end = bytes.length - macBytes
  authenticate(siphash, bytes, end)
  // Compare both halves before deciding, so that the timing does not show how much of a guess was
  // right.
  if (((view.getUint32(end, true) ^ siphash.low) | (view.getUint32(end + 4, true) ^ siphash.high)) !== 0) return 'code'
  const dropped = droppedKinds[bytes[1]!]
  const actorCount = bytes[2]!
  let at = headBytes + actorCount * actorBytes
  if (dropped === undefined || at > end) return 'form'
  const keys: SeenKey[] = []
  for (let left = bytes[3]!; left > 0; left--) {
    const flags = bytes[at + 8]!
    const dotsAt = at + keyHeadBytes
    const dotsEnd = dotsAt + (flags & 15) * dotBytes
    if (dotsEnd > end || flags >= 2 * KeyFlag.mayBeMore) return 'form'
    const dots: ContextEntry[] = []
    for (let dotAt = dotsAt; dotAt < dotsEnd; dotAt += dotBytes) {
      const actorAt = headBytes + bytes[dotAt]! * actorBytes
      const counter = view.getUint16(dotAt + 5, true) * 0x1_0000_0000 + view.getUint32(dotAt + 1, true)
      if (bytes[dotAt]! >= actorCount || counter === 0) return 'form'
      dots.push({ high: view.getUint32(actorAt + 4, true), low: view.getUint32(actorAt, true), counter })
    }
    keys.push({
      hash: { low: view.getUint32(at, true), high: view.getUint32(at + 4, true) },
      dots,
      isOnMajority: (flags & KeyFlag.isOnMajority) !== 0,
      mayBeMore: (flags & KeyFlag.mayBeMore) !== 0,
    })
    at = dotsEnd
  }
  return at === end ? { epoch: view.getUint32(4, true), latestUs: u64At(bytes, 8), dropped, keys } : 'form'
}

/** Puts a key first, and replaces what was known of it. */
function noted(session: Session, { cutoff }: VersionSet, key: SeenKey): Session {
  const latestUs = Math.max(session.latestUs, cutoff?.timeUs ?? 0)
  const others = session.keys.filter(({ hash }) => !isSame(hash, key.hash))
  // Without dots there is nothing that a read must show, so the token need not name the key.
  return { ...session, latestUs, keys: key.dots.length === 0 ? others : [key, ...others] }
}

/** Returns the part of a session that fits into a token. */
function bounded({ epoch, latestUs, dropped, keys }: Session, bytesMax: number): Session {
  let worst = dropped
  const leaves = ({ isOnMajority }: SeenKey): void => {
    worst = worse(worst, isOnMajority ? 'onMajority' : 'onFew')
  }
  const short = keys.map((key) => {
    if (key.dots.length <= dotsPerKeyMax) return key
    leaves(key)
    return { ...key, dots: key.dots.slice(0, dotsPerKeyMax), mayBeMore: true }
  })
  let bytes = bytesOf(short, actorsOf(short).length)
  const left = new Set<SeenKey>()
  const latestLast = short.toReversed()
  for (const isOnMajority of [true, false]) {
    for (const key of latestLast) {
      if (bytes <= bytesMax && short.length - left.size <= keysMax) break
      if (key.isOnMajority !== isOnMajority) continue
      left.add(key)
      leaves(key)
      bytes -= keyHeadBytes + key.dots.length * dotBytes
    }
  }
  return { epoch, latestUs, dropped: worst, keys: left.size === 0 ? short : short.filter((key) => !left.has(key)) }
}

function bytesOf(keys: readonly SeenKey[], actors: number): number {
  const ofKeys = keys.reduce((sum, { dots }) => sum + keyHeadBytes + dots.length * dotBytes, 0)
  return headBytes + actors * actorBytes + ofKeys + macBytes
}

type ActorId = Pick<ContextEntry, 'low' | 'high'>

/** Returns the actors of some keys, ascending, each once. */
function actorsOf(keys: readonly SeenKey[]): readonly ActorId[] {
  const actors: ActorId[] = []
  for (const { dots } of keys) {
    for (const dot of dots) if (!actors.some((actor) => compareIds(actor, dot) === 0)) actors.push(dot)
  }
  return actors.sort(compareIds)
}

/**
 * Returns the dot of each actor's last version. An earlier one of the same actor came with it, or
 * was replaced.
 */
function lastDots({ versions }: VersionSet, actors: ActorTable): readonly ContextEntry[] {
  return joinDots(
    versions.map(({ actor, counter }) => ({
      high: actors.highOf(actor) >>> 0,
      low: actors.lowOf(actor) >>> 0,
      counter,
    })),
    [],
  )
}

/** Returns the greater counter of each actor in either list. */
function joinDots(a: readonly ContextEntry[], b: readonly ContextEntry[]): readonly ContextEntry[] {
  const joined: ContextEntry[] = []
  for (const dot of [...a, ...b]) {
    const position = joined.findIndex((other) => compareIds(other, dot) === 0)
    if (position < 0) joined.push(dot)
    else if (joined[position]!.counter < dot.counter) joined[position] = dot
  }
  return joined
}

function worse(a: Dropped, b: Dropped): Dropped {
  return droppedKinds[Math.max(droppedKinds.indexOf(a), droppedKinds.indexOf(b))]!
}

function compareIds(a: ActorId, b: ActorId): number {
  return a.high - b.high || a.low - b.low
}

function isSame(a: Digest, b: Digest): boolean {
  return a.low === b.low && a.high === b.high
}

function authenticate(siphash: SipHash, bytes: Uint8Array, end: number): void {
  siphash.start()
  siphash.updateU32(macDomain)
  siphash.update(bytes, 0, end)
  siphash.finish()
}

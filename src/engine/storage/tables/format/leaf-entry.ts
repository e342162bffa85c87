/**
 * What repair needs to know about a record: its key, the key's leaf in the hash tree
 * (model/versions/hash-tree.ts), the digest of its dots, and when it leaves the tree. An entry is
 * computed from a record, or decoded from the leaf index of a table (leaf-index.ts):
 *
 *      0 u16 leaf | 0x8000 if there is a purge condition      2 u16 keyBytes
 *      4 u32 bucketId
 *      8 u32 x 2 digest (low, high); zeros: the key has no versions
 *     16 key, padded to 4
 *        purge condition: u16 dots, u16 expiryHigh, u32 expiryLow
 *                         dots x { u16 actor, u16 counterHigh, u32 counterLow }
 *
 * Numbers are little-endian. Actors are indices into the table's actors. The leaf is 12 bits of a
 * hash of the key, which is the same on every node.
 */
import { compareBytes, copyBytes, noBytes } from '../../../../base/bytes.ts'
import { KeyHash } from '../../../../base/hashing/key-hash.ts'
import { addDotDigest, DigestSum, keepFromZero } from '../../../../model/versions/digest.ts'
import { treeLeaves } from '../../../../model/versions/hash-tree.ts'
import type { ActorTable } from '../../../../model/versions/version-set.ts'
import { type PurgeCondition, purgeConditionOf } from '../../purgeable.ts'
import { bucketIdAt, keyBytesAt, recordHeaderBytes, versionCountAt } from '../../record.ts'
import { RecordVersions } from '../../record-versions.ts'

/** Part of the protocol between nodes, and of the format of tables. It must never change. */
const publicSeed = { low: 0x5357_4e31, high: 0x7472_6565 }
const headWords = 4
const hasCondition = 0x8000
/** An expiry has 48 bits. A later one is stored as this, which is in the year 10889. */
export const expiryMsMax = 2 ** 48 - 2

/** One entry at a time. Its key and its condition are valid as long as their source is. */
export class LeafEntry {
  readonly #keyHash = new KeyHash(publicSeed)
  readonly #versions = new RecordVersions()
  leaf = 0
  bucketId = 0
  /** The key is `u8[keyStart, keyEnd)`. */
  u8: Uint8Array = noBytes
  keyStart = 0
  keyEnd = 0
  readonly digest = new DigestSum()
  /** Undefined if the record stays in the tree until it is replaced. */
  condition: PurgeCondition | undefined
  /** The halves of the hash that the entry adds to its leaf. `computeHash` sets them. */
  low = 0
  high = 0

  /** False for a key without versions, which other replicas treat as absent. */
  get hasVersions(): boolean {
    return this.digest.low !== 0 || this.digest.high !== 0
  }

  /** Computes the entry of a record. */
  setRecord(u8: Uint8Array, i32: Int32Array, at: number, actors: ActorTable): this {
    const keyStart = at + recordHeaderBytes
    this.#setKey(bucketIdAt(i32, at), u8, keyStart, keyStart + keyBytesAt(u8, at))
    const { digest } = this
    digest.low = digest.high = 0
    const versions = this.#versions
    for (versions.start(u8, at); versions.next(i32); ) {
      const { actor, counter, isTombstone } = versions
      // Signed halves are passed without heap numbers.
      addDotDigest(digest, actors.lowOf(actor) | 0, actors.highOf(actor) | 0, counter, isTombstone)
    }
    if (versionCountAt(u8, at) > 0) keepFromZero(digest)
    this.condition = purgeConditionOf(u8, i32, at)
    return this
  }

  #setKey(bucketId: number, u8: Uint8Array, keyStart: number, keyEnd: number): void {
    this.bucketId = bucketId
    this.u8 = u8
    this.keyStart = keyStart
    this.keyEnd = keyEnd
    this.#keyHash.update(bucketId, u8, keyStart, keyEnd)
    this.leaf = (this.#keyHash.high >>> 4) & (treeLeaves - 1)
  }

  /** Sets `low` and `high` to a hash of bucket, key and digest. */
  computeHash(): void {
    const { low, high } = this.digest
    // One round in each direction: a difference in either half changes both results. For a given
    // key, the results determine `mixed`, and with it both halves. So two digests never give the
    // same result.
    const mixed = (Math.imul(low ^ this.#keyHash.low, 0x85eb_ca6b) + high) | 0
    this.high = Math.imul(mixed ^ (mixed >>> 15) ^ this.#keyHash.high ^ high, 0xc2b2_ae35) | 0
    this.low = (mixed + Math.imul(this.high ^ (this.high >>> 13), 0x27d4_eb2f)) | 0
  }

  /** Size of the encoded entry, in words. */
  get words(): number {
    const { condition } = this
    return keyEndWord(0, this.keyEnd - this.keyStart) + (condition === undefined ? 0 : 2 + 2 * condition.vector.length)
  }

  /** Encodes the entry at `word` of a buffer, of which `u8` and `i32` are views. */
  encode(u8: Uint8Array, i32: Int32Array, word: number): void {
    const { condition } = this
    const keyBytes = this.keyEnd - this.keyStart
    let field = keyEndWord(word, keyBytes)
    i32[field - 1] = 0
    i32[word] = this.leaf | (condition === undefined ? 0 : hasCondition) | (keyBytes << 16)
    i32[word + 1] = this.bucketId
    i32[word + 2] = this.digest.low
    i32[word + 3] = this.digest.high
    copyBytes(this.u8, this.keyStart, u8, 4 * (word + headWords), keyBytes)
    if (condition === undefined) return
    putTagged(i32, field, condition.vector.length, Math.min(condition.expiresAtMs, expiryMsMax))
    for (const { actor, counter } of condition.vector) {
      field += 2
      putTagged(i32, field, actor, counter)
    }
  }

  /** Decodes the entry at `word`. `actorIndices` maps its actors to the shard's, if they differ. */
  decode(u8: Uint8Array, i32: Int32Array, word: number, actorIndices: Uint16Array | undefined): this {
    const keyStart = 4 * (word + headWords)
    const keyBytes = i32[word]! >>> 16
    this.#setKey(i32[word + 1]! >>> 0, u8, keyStart, keyStart + keyBytes)
    this.digest.low = i32[word + 2]! >>> 0
    this.digest.high = i32[word + 3]! >>> 0
    const isConditional = (i32[word]! & hasCondition) !== 0
    this.condition = isConditional ? decodeCondition(i32, keyEndWord(word, keyBytes), actorIndices) : undefined
    return this
  }
}

function decodeCondition(i32: Int32Array, field: number, actorIndices: Uint16Array | undefined): PurgeCondition {
  const vector = []
  for (let left = tagAt(i32, field), dot = field + 2; left > 0; left--, dot += 2) {
    const actor = tagAt(i32, dot)
    vector.push({ actor: actorIndices?.[actor] ?? actor, counter: taggedAt(i32, dot) })
  }
  return { vector: vector.sort((a, b) => a.actor - b.actor), expiresAtMs: taggedAt(i32, field) }
}

const keyEndWord = (word: number, keyBytes: number): number => word + headWords + ((keyBytes + 3) >>> 2)

/** Writes a u16 tag and a number of 48 bits as two words. */
export function putTagged(i32: Int32Array, word: number, tag: number, number: number): void {
  i32[word] = tag | (Math.floor(number / 0x1_0000_0000) << 16)
  i32[word + 1] = number
}

export const tagAt = (i32: Int32Array, word: number): number => i32[word]! & 0xffff

export const taggedAt = (i32: Int32Array, word: number): number =>
  (i32[word]! >>> 16) * 0x1_0000_0000 + (i32[word + 1]! >>> 0)

/** Returns the leaf of the encoded entry at `word`. */
export const entryLeaf = (i32: Int32Array, word: number): number => i32[word]! & (treeLeaves - 1)

/** Returns the word after the encoded entry at `word`. */
export function entryEnd(i32: Int32Array, word: number): number {
  const field = keyEndWord(word, i32[word]! >>> 16)
  return i32[word]! & hasCondition ? field + 2 + 2 * tagAt(i32, field) : field
}

/** An encoded entry. `u8` and `i32` are views of one buffer. */
export type EntryPosition = { readonly u8: Uint8Array; readonly i32: Int32Array; readonly word: number }

/** Compares two encoded entries by leaf, bucket and key. Negative: `a` comes first. */
export function compareEntries(a: EntryPosition, b: EntryPosition): number {
  const aStart = 4 * (a.word + headWords)
  const bStart = 4 * (b.word + headWords)
  return (
    entryLeaf(a.i32, a.word) - entryLeaf(b.i32, b.word) ||
    (a.i32[a.word + 1]! >>> 0) - (b.i32[b.word + 1]! >>> 0) ||
    compareBytes(a.u8, aStart, aStart + (a.i32[a.word]! >>> 16), b.u8, bStart, bStart + (b.i32[b.word]! >>> 16))
  )
}

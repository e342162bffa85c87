/**
 * Decodes the records that replicas return for a list (engine/shard/list-codec.ts), and joins those
 * of one key. The replicas nearly always agree on a single-version record, which is then read in
 * place.
 */
import { copyBytes } from '../base/bytes.ts'
import { SunwiseError } from '../base/errors.ts'
import { decodedSet, KeyRecord } from '../engine/frames/key-record.ts'
import { ResponseFrame } from '../engine/frames/response-frame.ts'
import { encodeSet } from '../engine/storage/portable-record.ts'
import { ActorRegistry } from '../model/versions/actor-registry.ts'
import { DigestSum, isSameDigest } from '../model/versions/digest.ts'
import { emptyVersionSet, join, type VersionSet } from '../model/versions/version-set.ts'
import { type ListedSet, listedSetOf, type MergedKey } from './replica/replica-pages.ts'

const [firstDigest, digest] = [new DigestSum(), new DigestSum()]
/** A larger buffer is not kept for the next record. */
const keptBytesMax = 64 * 1024
/** A list compares whole records, with their version vectors, also in a strong bucket. */
const isInTerm = false

export class ListedRecords {
  readonly #actors = new ActorRegistry()
  /** The record that was loaded last. */
  readonly record = new KeyRecord(this.#actors)
  /** A copy of that record, because `KeyRecord` reads 32-bit words, and the records in a page are not aligned. */
  readonly #aligned = new ResponseFrame()

  /** Loads a portable record. Returns INTERNAL if it is malformed. */
  load({ u8, start, end }: ListedSet): SunwiseError | undefined {
    if (this.#aligned.capacity > keptBytesMax) this.#aligned.release()
    const frame = this.#aligned.create(0, end - start)
    copyBytes(u8, start, frame.u8, frame.bodyStart, end - start)
    return this.record.loadBody(frame)
  }

  /**
   * Loads the join of a key's records, and returns it as a portable record. That is the first of
   * `sets` exactly if all are the same. Returns `lacksValue` if only replicas that sent no values
   * have one of its versions. The list must then request the values from all replicas.
   */
  loadJoin({ sets, valueless }: MergedKey): ListedSet | 'lacksValue' | SunwiseError {
    const first = sets[0]
    if (first !== undefined && this.#areSame(sets, valueless)) return first
    const withValues = this.#join(emptyVersionSet, sets)
    if (withValues instanceof SunwiseError) return withValues
    // Of two versions with the same dot, a join keeps that of its first set. So `withValues` must
    // come first, or a version without its value would replace the one that has it.
    const set = this.#join(withValues, valueless)
    if (set instanceof SunwiseError) return set
    if (set.versions.some((version) => !version.tombstone && !withValues.versions.includes(version)))
      return 'lacksValue'
    const joined = listedSetOf(encodeSet(set, this.#actors))
    return this.load(joined) ?? joined
  }

  /** Whether all records are well formed and have one digest. The first of `sets` is then loaded. */
  #areSame(sets: readonly ListedSet[], valueless: readonly ListedSet[]): boolean {
    const last = sets.length + valueless.length - 1
    for (let index = last; index >= 0; index--) {
      if (this.load(index < sets.length ? sets[index]! : valueless[index - sets.length]!) !== undefined) return false
      if (last > 0) this.record.readDigest(index === last ? firstDigest : digest, isInTerm)
      if (index < last && !isSameDigest(firstDigest, digest)) return false
    }
    return true
  }

  #join(first: VersionSet, records: readonly ListedSet[]): VersionSet | SunwiseError {
    let joined = first
    for (const { u8, start, end } of records) {
      const set = decodedSet(u8.subarray(start, end), this.#actors)
      if (set instanceof SunwiseError) return set
      joined = join(joined, set)
    }
    return joined
  }
}

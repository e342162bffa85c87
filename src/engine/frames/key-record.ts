/**
 * Gives readers one interface to the record of a key, whether it comes from a shard or from another
 * replica. A single-version record is read in place (engine/storage/record-cursor.ts), and any
 * other is decoded. The methods allocate nothing for a single-version record or an absent key.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { Clock } from '../../env.ts'
import { ActorRegistry } from '../../model/versions/actor-registry.ts'
import { type MutableDigest, readDigest } from '../../model/versions/digest.ts'
import { isInTransactionAt } from '../../model/versions/strong/key-metadata.ts'
import { isSettled, termOfRecord } from '../../model/versions/strong/step.ts'
import {
  type ActorTable,
  emptyVersionSet,
  type Vector,
  type Version,
  type VersionSet,
} from '../../model/versions/version-set.ts'
import { ByteRange } from '../storage/byte-range.ts'
import { decodeSet, emptyRecord, encodeSet } from '../storage/portable-record.ts'
import { type DecodedValues, decodeRecord } from '../storage/record.ts'
import { RecordCursor } from '../storage/record-cursor.ts'
import type { ResponseFrame } from './response-frame.ts'

/** Decodes a portable record that a replica sent, or returns INTERNAL. */
export function decodedSet(bytes: Uint8Array, actors: ActorRegistry): VersionSet | SunwiseError {
  const set = decodeSet(bytes, 0, bytes.length, actors.indexOf)
  if (typeof set !== 'string') return set
  return new SunwiseError('INTERNAL', `Cannot read the versions that a replica sent: ${set}`)
}

/** The dots up to the counters of a vector, with the table that resolves its actors. */
export type Dots = { readonly vector: Vector; readonly actors: ActorTable }

function hasDot({ vector, actors }: Dots, table: ActorTable, actor: number, counter: number): boolean {
  const low = table.lowOf(actor)
  const high = table.highOf(actor)
  for (const entry of vector) {
    if (actors.lowOf(entry.actor) === low && actors.highOf(entry.actor) === high) return counter <= entry.counter
  }
  return false
}

const hasExpiredAt = ({ expiresAtMs }: Pick<Version, 'expiresAtMs'>, clock: Clock): boolean =>
  expiresAtMs !== 0 && expiresAtMs <= clock.epochMs()

export class KeyRecord {
  /** Has the record if `set` is undefined. */
  readonly cursor = new RecordCursor()
  set: VersionSet | undefined = emptyVersionSet
  /** Resolves the actors of `set`. */
  actors: ActorTable
  readonly #registry: ActorRegistry
  readonly #range = new ByteRange()

  constructor(registry = new ActorRegistry()) {
    this.actors = this.#registry = registry
  }

  /**
   * Loads a record in a shard's format. `bytes` is its size, or 0 for an absent key. The record
   * refers to the given memory, unless it had to be decoded and `values` asks for copies.
   */
  load(
    u8: Uint8Array,
    i32: Int32Array,
    at: number,
    bytes: number,
    actors: ActorTable,
    values: DecodedValues = 'views',
  ): this {
    this.actors = actors
    if (bytes === 0) this.set = emptyVersionSet
    else this.set = this.cursor.load(u8, i32, at, actors) ? undefined : decodeRecord(u8, i32, at, values)
    return this
  }

  /**
   * Loads the first part of a shard's record, which may end within the value. That is enough to
   * compute its digest. Returns false if it is not a single-version record.
   */
  loadHead(u8: Uint8Array, i32: Int32Array, actors: ActorTable): boolean {
    this.actors = actors
    this.set = undefined
    return this.cursor.load(u8, i32, 0, actors)
  }

  /** Loads the portable record in the body of a response. Returns INTERNAL if it is malformed. */
  loadBody(result: ResponseFrame): SunwiseError | undefined {
    const { u8, i32, start, length } = result.bodyIn(this.#range)
    this.actors = this.#registry
    this.set = undefined
    if (this.cursor.loadPortable(u8, i32, start, length)) return undefined
    const set = length === emptyRecord.length ? emptyVersionSet : decodedSet(result.body, this.#registry)
    if (set instanceof SunwiseError) return set
    this.set = set
    return undefined
  }

  /** The versions of the record, with only the fields that decide whether the key has a value. */
  get versions(): readonly Pick<Version, 'tombstone' | 'expiresAtMs' | 'value'>[] {
    if (this.set !== undefined) return this.set.versions
    const { isTombstone, expiresAtMs, value } = this.cursor
    return [{ tombstone: isTombstone, expiresAtMs, value: value.u8.subarray(value.start, value.start + value.length) }]
  }

  /** Creates a response whose body is the record in its portable format. */
  toResult(result: ResponseFrame, flags: number): ResponseFrame {
    const { set, cursor } = this
    if (set !== undefined)
      return result.createWith(flags, set === emptyVersionSet ? emptyRecord : encodeSet(set, this.actors))
    result.create(flags, cursor.portableBytes)
    cursor.storePortable(result.u8, result.i32, result.bodyStart)
    return result
  }

  /** See model/versions/digest.ts: readDigest. */
  readDigest(into: MutableDigest, isInTerm: boolean): void {
    if (this.set === undefined) return this.cursor.digest(into, !isInTerm)
    const { low, high } = readDigest(this.set, this.actors, isInTerm)
    into.low = low
    into.high = high
  }

  /** Whether any version is not a tombstone. That version may have expired. */
  get hasValue(): boolean {
    return this.set === undefined ? !this.cursor.isTombstone : this.set.versions.some(({ tombstone }) => !tombstone)
  }

  /** Whether the dots of all versions are among `dots`. That is true for an absent key. */
  isCoveredBy(dots: Dots): boolean {
    const { set, cursor, actors } = this
    if (set === undefined) return hasDot(dots, cursor, cursor.writer, cursor.counter)
    return set.versions.every(({ actor, counter }) => hasDot(dots, actors, actor, counter))
  }

  /** The time in the stamp of a single-version record. Otherwise 0. */
  get stampUs(): number {
    return this.set === undefined && this.cursor.hasStamp ? this.cursor.stamp.timeUs : 0
  }

  /** See model/versions/strong/step.ts: isSettled. */
  isSettled(clock: Clock): boolean {
    if (this.set !== undefined) return this.set === emptyVersionSet || isSettled(this.set, clock.epochMs())
    const { metadata } = this.cursor
    const isInTransaction = metadata.length > 0 && isInTransactionAt(metadata.u8, metadata.start)
    return !isInTransaction && !this.hasExpired(clock)
  }

  /** Whether any version has expired. Reads the clock only if one can. */
  hasExpired(clock: Clock): boolean {
    if (this.set === undefined) return hasExpiredAt(this.cursor, clock)
    for (const version of this.set.versions) if (hasExpiredAt(version, clock)) return true
    return false
  }

  /** See model/versions/strong/step.ts: termOfRecord. */
  get term(): number {
    if (this.set !== undefined) return termOfRecord(this.set)
    return this.cursor.term
  }
}

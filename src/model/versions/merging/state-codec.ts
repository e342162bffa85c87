/**
 * The stored form of a state (state.ts): the value of a version with `mergingContentType`.
 * varint.ts has the forms of numbers and texts. A `list` is a `uint` count and its items. Version
 * 5:
 *
 *     u8 version | u8 1: no field has a value, 2: the writes exceed `BucketLimits.hedgedWritesBytesMax`,
 *                     4: `isRevivable`
 *     uint stampUs, expiry.atMs, expiry.stampUs, 2 * expiry.isUnset + expiry.onlyLengthens,
 *          createdAtMs, expiredAtMs
 *     list of actors   u64 id, uint counter
 *     list of dots     the writes that have set the expiry
 *     list of fields   text key | list of items | list of subtotals
 *       item           dot, uint how much earlier its stamp is, uint 2 * expiredAtMs + isJson,
 *                      text contentType, bytes value
 *       subtotal       dot, tally | watermark removed | u8 1 if a watermark expired follows
 *     list of writes   uint writer, sequence, timeMs | list of duplicates
 *       duplicate      dot, uint edits, expiredAtMs | list of { text key, tally }
 *
 *     dot              uint index of the actor, uint how much lower the counter is than the actor's
 *     tally            uint count, int sum
 *     watermark        uint how much lower `upTo` is than the subtotal's counter, tally, uint atMs
 */
import { pooledCopyOf } from '../../../base/memory/byte-pool.ts'
import { BucketLimits } from '../../../config.ts'
import { mergingContentType } from '../content-types.ts'
import type { Version } from '../version-set.ts'
import { FieldReader, FieldWriter } from './field-codec.ts'
import { joinStates } from './join.ts'
import { PackedFields } from './packed-fields.ts'
import {
  type Duplicate,
  type EditDot,
  emptyState,
  fieldKeyOf,
  isAllRemoved,
  type MergingState,
  type RecentWrite,
} from './state.ts'

const version = 5
const Flag = { isEmpty: 1, hasTooManyWrites: 2, isRevivable: 4 } as const
/** The first bytes of a state are its **head**, which has its flags. Every state is longer. */
export const stateHeadBytes = 4
const counterKey = fieldKeyOf('string', '')
/** A caller that needs a larger share of the fields is faster if none stays packed. */
const neededShareMax = 1 / 3
export const allFields = Number.POSITIVE_INFINITY
const writerBytesKept = 2 * BucketLimits.mergingValueBytesMax
const writer = new FieldWriter()

/** Returns an actor's id as states name it. */
export const actorNameOf = (low: number, high: number): string =>
  String.fromCharCode(low & 0xffff, low >>> 16, high & 0xffff, high >>> 16)

/**
 * Whether the state at `start` has no value, but hides some that a join can revive (expiry.ts).
 * Only with such a state can siblings that are all deleted or expired join to a value.
 */
export function isRevivable(u8: Uint8Array, start: number): boolean {
  return (u8[start + 1]! & Flag.isRevivable) !== 0
}

/** Whether the state at `start` has no value. */
export function isEmptyAt(u8: Uint8Array, start: number): boolean {
  return (u8[start + 1]! & Flag.isEmpty) !== 0
}

/** Returns pooled memory. */
export const encodeState = (state: MergingState, hasValue: boolean): Uint8Array =>
  pooledCopyOf(encodeBorrowed(state, hasValue))

/** Returns a view that is valid until the next state is encoded. That saves allocating a buffer for a large one. */
export function encodeBorrowed(state: MergingState, hasValue: boolean): Uint8Array {
  const { vector, fields, recentWrites, expiry, stampUs } = state
  const actors: EditDot[] = []
  for (const [actor, counter] of vector) actors.push({ actor, counter })
  writer.baseline = { stampUs, actors }
  writer.clear(writerBytesKept)
  writer.u8(version)
  writer.u8(hasValue ? 0 : Flag.isEmpty | (isAllRemoved(state) ? 0 : Flag.isRevivable))
  writer.uint(stampUs)
  writer.uint(expiry.atMs)
  writer.uint(expiry.stampUs)
  writer.uint(2 * Number(expiry.isUnset) + Number(expiry.onlyLengthens))
  writer.uint(state.createdAtMs)
  writer.uint(state.expiredAtMs)
  writer.uint(vector.size)
  for (const [actor, counter] of vector) {
    for (let index = 0; index < 4; index++) writer.u16(actor.charCodeAt(index))
    writer.uint(counter)
  }
  writer.uint(state.expiryDots.length)
  for (const dot of state.expiryDots) writer.dot(dot)
  writer.uint(fields.size)
  if (fields instanceof PackedFields) fields.write(writer)
  else for (const [key, field] of fields) writer.field(key, field)
  const writesStart = writer.length
  writer.uint(recentWrites.length)
  for (const write of recentWrites) {
    writer.uint(write.writer)
    writer.uint(write.sequence)
    writer.uint(write.timeMs)
    writer.uint(write.duplicates.length)
    for (const duplicate of write.duplicates) {
      writer.dot(duplicate)
      writer.uint(duplicate.edits)
      writer.uint(duplicate.expiredAtMs)
      writer.uint(duplicate.amounts.length)
      for (const [key, amount] of duplicate.amounts) {
        writer.shortText(key)
        writer.tally(amount)
      }
    }
  }
  const bytes = writer.written
  if (bytes.length - writesStart > BucketLimits.hedgedWritesBytesMax) bytes[1]! |= Flag.hasTooManyWrites
  return bytes
}

class StateReader extends FieldReader {
  /** See `decodeState`. `bytes` are those of this reader. */
  state(bytes: Uint8Array, neededFields: number): MergingState {
    const state = emptyState()
    const actors: EditDot[] = []
    state.stampUs = this.uint()
    this.baseline = { stampUs: state.stampUs, actors }
    const [atMs, stampUs, bits] = [this.uint(), this.uint(), this.uint()]
    state.expiry = { atMs, stampUs, onlyLengthens: (bits & 1) !== 0, isUnset: (bits & 2) !== 0 }
    state.createdAtMs = this.uint()
    state.expiredAtMs = this.uint()
    for (let left = this.uint(); left > 0 && !this.failed; left--) {
      const dot = { actor: actorNameOf(this.u32(), this.u32()), counter: this.uint() }
      if (state.vector.has(dot.actor)) this.fail()
      actors.push(dot)
      state.vector.set(dot.actor, dot.counter)
    }
    state.expiryDots = this.list(() => {
      const counter = this.dot()
      return { actor: this.actor, counter }
    })
    const count = this.uint()
    if (count > 1 && neededFields < neededShareMax * count) state.fields = PackedFields.read(this, bytes, count)
    else for (let left = count; left > 0 && !this.failed; left--) state.fields.set(this.key(), this.field())
    state.recentWrites = this.list(() => this.#recentWrite())
    return state
  }

  /** See `plainCounterOf`. */
  plainCounter(): PlainCounter | undefined {
    const stampUs = this.uint()
    const expiresAtMs = this.uint()
    this.#skipNumbers(4)
    for (let left = this.uint(); left > 0 && this.skip(8); left--) this.#skipNumbers(1)
    for (let left = this.uint(); left > 0 && !this.failed; left--) this.#skipNumbers(2)
    if (this.uint() !== 1 || this.shortText() !== counterKey || this.uint() !== 0) return undefined
    let count = 0
    let sum = 0n
    for (let left = this.uint(); left > 0 && !this.failed; left--) {
      this.#skipNumbers(2)
      count += this.uint()
      sum += this.int()
      let goneCount = 0
      let goneSum = 0n
      // The second watermark, if there is one, includes the first.
      for (let index = 0; index === 0 || (index === 1 && this.u8() !== 0); index++) {
        this.#skipNumbers(1)
        goneCount = this.uint()
        goneSum = this.int()
        this.#skipNumbers(1)
      }
      count -= goneCount
      sum -= goneSum
    }
    for (let left = this.uint(); left > 0 && !this.failed; left--) {
      this.#skipNumbers(3)
      if (this.uint() !== 1) return undefined
      this.#skipNumbers(4)
      for (let amounts = this.uint(); amounts > 0 && this.skip(this.uint()); amounts--) this.#skipNumbers(2)
    }
    if (this.failed || this.remaining !== 0 || count <= 0) return undefined
    return { total: BigInt.asIntN(64, sum), expiresAtMs, stampUs }
  }

  #skipNumbers(count: number): void {
    for (let left = count; left > 0; ) if (this.u8() < 0x80) left--
  }

  #recentWrite(): RecentWrite {
    const write = {
      writer: this.uint(),
      sequence: this.uint(),
      timeMs: this.uint(),
      duplicates: this.list(() => this.#duplicate()),
    }
    if (write.duplicates.length === 0) this.fail()
    return write
  }

  #duplicate(): Duplicate {
    const counter = this.dot()
    const edits = this.uint()
    const expiredAtMs = this.uint()
    const amounts = this.list(() => [this.shortText(), this.tally()] as const)
    return { actor: this.actor, counter, edits, amounts, expiredAtMs }
  }
}

/**
 * Returns undefined if the bytes are malformed, and never throws. The state has views of `bytes`.
 * `neededFields` is about how many fields the caller will ask for, and affects only the speed.
 */
export function decodeState(bytes: Uint8Array, neededFields = 0): MergingState | undefined {
  if (bytes[0] !== version) return undefined
  const reader = new StateReader(bytes, 2)
  const state = reader.state(bytes, neededFields)
  return reader.failed || reader.remaining !== 0 ? undefined : state
}

export type PlainCounter = { readonly total: bigint; readonly expiresAtMs: number; readonly stampUs: number }

/**
 * Reads a counter without building its state, which would double the cost of a read. Returns
 * undefined unless the state has nothing but increments, and none of them has a duplicate.
 */
export function plainCounterOf(bytes: Uint8Array): PlainCounter | undefined {
  return bytes[0] === version ? new StateReader(bytes, 2).plainCounter() : undefined
}

export type Siblings = { readonly versions: readonly Pick<Version, 'tombstone' | 'value'>[] }

/** Returns the join of the states of a key's versions, or undefined if one is malformed. */
export function stateOf({ versions }: Siblings, nowMs: number, neededFields = 0): MergingState | undefined {
  const siblings: MergingState[] = []
  for (const { tombstone, value } of versions) {
    // A tombstone is what a purge has left of a state that nothing depends on any more.
    if (tombstone) continue
    const state = decodeState(value, versions.length > 1 ? allFields : neededFields)
    if (state === undefined) return undefined
    siblings.push(state)
  }
  return joinStates(siblings, nowMs)
}

/** Whether a version is what a delete leaves in a merging bucket. It looks like a value that has expired. */
export const isEmptyState = ({ contentType, value }: Version): boolean =>
  contentType === mergingContentType && isEmptyAt(value, 0)

/** Whether the recent writes of a version exceed `BucketLimits.hedgedWritesBytesMax`. */
export const hasTooManyWrites = ({ value }: Version): boolean => (value[1]! & Flag.hasTooManyWrites) !== 0

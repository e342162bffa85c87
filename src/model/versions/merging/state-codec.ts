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
import { joinStates } from './join.ts'
import {
  type Duplicate,
  type EditDot,
  emptyState,
  fieldKeyOf,
  type Item,
  isAllRemoved,
  type MergingState,
  mergingTypes,
  type RecentWrite,
  type Subtotal,
  type Tally,
  type Watermark,
} from './state.ts'
import { VarintReader, VarintWriter } from './varint.ts'

const version = 5
const Flag = { isEmpty: 1, hasTooManyWrites: 2, isRevivable: 4 } as const
const counterKey = fieldKeyOf('string', '')
const writerBytesKept = 64 * 1024
const writer = new VarintWriter()

/** Returns an actor's id as states name it. */
export const actorNameOf = (low: number, high: number): string =>
  String.fromCharCode(low & 0xffff, low >>> 16, high & 0xffff, high >>> 16)

function writeTally({ count, sum }: Tally): void {
  writer.uint(count)
  writer.int(sum)
}

function writeWatermark(watermark: Watermark, counter: number): void {
  writer.uint(counter - watermark.upTo)
  writeTally(watermark)
  writer.uint(watermark.atMs)
}

/**
 * Whether the state at `start` has no value, but hides some that a join can revive (expiry.ts).
 * Only with such a state can siblings that are all deleted or expired join to a value.
 */
export function isRevivable(u8: Uint8Array, start: number): boolean {
  return (u8[start + 1]! & Flag.isRevivable) !== 0
}

/** Returns pooled memory. */
export function encodeState(state: MergingState, hasValue: boolean): Uint8Array {
  const { vector, fields, recentWrites, expiry, stampUs } = state
  const actors = [...vector.keys()]
  const writeDot = ({ actor, counter }: EditDot): void => {
    writer.uint(actors.indexOf(actor))
    writer.uint(vector.get(actor)! - counter)
  }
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
  for (const dot of state.expiryDots) writeDot(dot)
  writer.uint(fields.size)
  for (const [key, { items, subtotals }] of fields) {
    writer.shortText(key)
    writer.uint(items.length)
    for (const item of items) {
      writeDot(item)
      writer.uint(stampUs - item.stampUs)
      writer.uint(2 * item.expiredAtMs + Number(item.isJson))
      writer.shortText(item.contentType)
      writer.shortBytes(item.value)
    }
    writer.uint(subtotals.length)
    for (const subtotal of subtotals) {
      const { counter, added, removed, expired } = subtotal
      writeDot(subtotal)
      writeTally(added)
      writeWatermark(removed, counter)
      writer.u8(Number(expired !== undefined))
      if (expired !== undefined) writeWatermark(expired, counter)
    }
  }
  const writesStart = writer.length
  writer.uint(recentWrites.length)
  for (const write of recentWrites) {
    writer.uint(write.writer)
    writer.uint(write.sequence)
    writer.uint(write.timeMs)
    writer.uint(write.duplicates.length)
    for (const duplicate of write.duplicates) {
      writeDot(duplicate)
      writer.uint(duplicate.edits)
      writer.uint(duplicate.expiredAtMs)
      writer.uint(duplicate.amounts.length)
      for (const [key, amount] of duplicate.amounts) {
        writer.shortText(key)
        writeTally(amount)
      }
    }
  }
  const bytes = pooledCopyOf(writer.written)
  if (bytes.length - writesStart > BucketLimits.hedgedWritesBytesMax) bytes[1]! |= Flag.hasTooManyWrites
  return bytes
}

class StateReader extends VarintReader {
  readonly #actors: EditDot[] = []
  #stampUs = 0
  /** The actor of the dot that was read last. */
  #actor = ''

  state(): MergingState {
    const state = emptyState()
    state.stampUs = this.#stampUs = this.uint()
    const [atMs, stampUs, bits] = [this.uint(), this.uint(), this.uint()]
    state.expiry = { atMs, stampUs, onlyLengthens: (bits & 1) !== 0, isUnset: (bits & 2) !== 0 }
    state.createdAtMs = this.uint()
    state.expiredAtMs = this.uint()
    for (let left = this.uint(); left > 0 && !this.failed; left--) {
      const dot = { actor: actorNameOf(this.u32(), this.u32()), counter: this.uint() }
      if (state.vector.has(dot.actor)) this.fail()
      this.#actors.push(dot)
      state.vector.set(dot.actor, dot.counter)
    }
    state.expiryDots = this.list(() => {
      const counter = this.#dot()
      return { actor: this.#actor, counter }
    })
    for (let left = this.uint(); left > 0 && !this.failed; left--) {
      const key = this.shortText()
      if (!(key >= '0' && key < String(mergingTypes.length))) this.fail()
      state.fields.set(key, { items: this.list(() => this.#item()), subtotals: this.list(() => this.#subtotal()) })
    }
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

  /** Reads how much lower a number is than `limit`, and returns the number. */
  #below(limit: number): number {
    const number = limit - this.uint()
    if (number < 0) this.fail()
    return number
  }

  /** Reads a dot, and returns its counter. */
  #dot(): number {
    const known = this.#actors[this.uint()]
    this.#actor = known?.actor ?? ''
    return this.#below(known?.counter ?? -1)
  }

  #item(): Item {
    const counter = this.#dot()
    const stampUs = this.#below(this.#stampUs)
    const marks = this.uint()
    const contentType = this.shortText()
    const value = this.shortBytes()
    const expiredAtMs = Math.floor(marks / 2)
    return { actor: this.#actor, counter, stampUs, value, isJson: marks % 2 === 1, contentType, expiredAtMs }
  }

  #tally(): Tally {
    return { count: this.uint(), sum: this.int() }
  }

  #watermark(counter: number): Watermark {
    const upTo = this.#below(counter)
    return { count: this.uint(), sum: this.int(), upTo, atMs: this.uint() }
  }

  #subtotal(): Subtotal {
    const counter = this.#dot()
    const added = this.#tally()
    const removed = this.#watermark(counter)
    const expired = this.u8() === 0 ? undefined : this.#watermark(counter)
    return { actor: this.#actor, counter, added, removed, expired }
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
    const counter = this.#dot()
    const edits = this.uint()
    const expiredAtMs = this.uint()
    const amounts = this.list(() => [this.shortText(), this.#tally()] as const)
    return { actor: this.#actor, counter, edits, amounts, expiredAtMs }
  }
}

/** Returns undefined if the bytes are malformed, and never throws. The values of items are views of `bytes`. */
export function decodeState(bytes: Uint8Array): MergingState | undefined {
  if (bytes[0] !== version) return undefined
  const reader = new StateReader(bytes, 2)
  const state = reader.state()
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
export function stateOf({ versions }: Siblings, nowMs: number): MergingState | undefined {
  const siblings: MergingState[] = []
  for (const { tombstone, value } of versions) {
    // A tombstone is what a purge has left of a state that nothing depends on any more.
    if (tombstone) continue
    const state = decodeState(value)
    if (state === undefined) return undefined
    siblings.push(state)
  }
  return joinStates(siblings, nowMs)
}

/** Whether a version is what a delete leaves in a merging bucket. It looks like a value that has expired. */
export const isEmptyState = ({ contentType, value }: Version): boolean =>
  contentType === mergingContentType && (value[1]! & Flag.isEmpty) !== 0

/** Whether the recent writes of a version exceed `BucketLimits.hedgedWritesBytesMax`. */
export const hasTooManyWrites = ({ value }: Version): boolean => (value[1]! & Flag.hasTooManyWrites) !== 0

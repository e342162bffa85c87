/**
 * Finds, sorts and copies the fields of a stored set or map without decoding them. A **row** is the
 * position of a field in the stored list (state-codec.ts).
 *
 * The index has only the fields that may stay packed (`Fields` in state.ts). It leaves all others,
 * and all that look malformed, to `FieldReader`.
 */
import { hasTextAt, keyText } from '../../../base/bytes.ts'
import { type Baseline, FieldReader, type FieldWriter } from './field-codec.ts'
import { sortByName } from './name-order.ts'
import { RaisingCopy } from './raising-copy.ts'
import { type Field, fieldKeyOf } from './state.ts'
import type { VarintCursor } from './varint.ts'

/** A larger field is decoded, which costs little beside copying it. */
const packedBytesMax = 4096
/** After this many searches that visit all rows, it is cheaper to sort them. */
const scansMax = 6
const stringDigit = fieldKeyOf('string', '').charCodeAt(0)
const zero = 0x30

export class FieldIndex {
  readonly bytes: Uint8Array
  /** By row: where the key begins and ends in `bytes`. Both are 0 if the field is not in the index. */
  readonly keyStarts: number[]
  readonly keyEnds: number[]
  /** The first character of all keys in the index, or 0 if there is none. */
  typeDigit = 0
  /** The size of the names in the index, and of the values that are not counters. */
  textBytes = 0
  hasCounters = false
  readonly #baseline: Baseline
  #scans = 0
  #sortedRows: number[] | undefined = undefined

  constructor(bytes: Uint8Array, baseline: Baseline, rows: number) {
    this.bytes = bytes
    this.keyStarts = new Array<number>(rows)
    this.keyEnds = new Array<number>(rows)
    this.#baseline = baseline
  }

  /** Fills a row with the field at the cursor. If it may stay packed, moves the cursor past it and returns true. */
  add(row: number, cursor: VarintCursor): boolean {
    const start = cursor.at
    const keyBytes = cursor.uint()
    const keyStart = cursor.at
    const digit = this.bytes[keyStart] ?? 0
    const fits = this.typeDigit === 0 ? digit >= zero && digit < stringDigit : digit === this.typeDigit
    const valueBytes = fits && keyBytes > 0 && cursor.skip(keyBytes) ? this.#valueBytesAt(cursor) : -1
    const isPacked = valueBytes >= 0 && cursor.at <= this.bytes.length && cursor.at - start <= packedBytesMax
    this.keyStarts[row] = isPacked ? keyStart : 0
    this.keyEnds[row] = isPacked ? keyStart + keyBytes : 0
    if (isPacked) {
      this.typeDigit = digit
      this.textBytes += keyBytes - 1 + valueBytes
    } else cursor.at = start
    return isPacked
  }

  /** Passes the items and subtotals of a field. Returns the size of its value, 0 for a counter, or -1 to decode it. */
  #valueBytesAt(cursor: VarintCursor): number {
    const items = cursor.u8()
    if (items > 1) return -1
    let valueBytes = 0
    if (items === 1) {
      if (this.#counterAt(cursor) < 0 || cursor.uint() > this.#baseline.stampUs) return -1
      // The item must have no time of expiry and no content type.
      if (cursor.u8() > 1 || cursor.u8() !== 0) return -1
      valueBytes = cursor.uint()
      if (!cursor.skip(valueBytes)) return -1
    }
    const valueEnd = cursor.at
    const subtotals = cursor.uint()
    if (subtotals === 0) return items === 1 ? valueBytes : -1
    if (items === 1 && !isSmallNumber(this.bytes, valueEnd - valueBytes, valueEnd)) return -1
    for (let left = subtotals; left > 0; left--) if (!this.#isLiveSubtotalAt(cursor)) return -1
    this.hasCounters = true
    return 0
  }

  /** Passes a subtotal. Returns whether it has increments that were not removed, and none that have expired. */
  #isLiveSubtotalAt(cursor: VarintCursor): boolean {
    const counter = this.#counterAt(cursor)
    const added = cursor.uint()
    if (!cursor.skipInt()) return false
    const belowCounter = cursor.uint()
    const removed = cursor.uint()
    if (!cursor.skipInt() || !(belowCounter > 0 && belowCounter <= counter)) return false
    if (!(removed < added && Number.isSafeInteger(added) && Number.isSafeInteger(cursor.uint()))) return false
    return cursor.u8() === 0
  }

  /** Passes a dot. Returns its counter, which is negative if the dot is malformed. */
  #counterAt(cursor: VarintCursor): number {
    return (this.#baseline.actors[cursor.uint()]?.counter ?? -1) - cursor.uint()
  }

  /** Returns the row of a key, or -1. */
  find(key: string): number {
    if (key.charCodeAt(0) !== this.typeDigit) return -1
    if (this.#scans++ < scansMax) return this.#scanFor(key)
    const rows = this.sortedRows()
    const name = key.slice(1)
    for (let low = 0, high = rows.length; low < high; ) {
      const middle = (low + high) >>> 1
      const order = this.compareName(name, rows[middle]!)
      if (order === 0) return rows[middle]!
      if (order < 0) high = middle
      else low = middle + 1
    }
    return -1
  }

  #scanFor(key: string): number {
    const { bytes, keyStarts, keyEnds } = this
    // Names often share a prefix, so the last character excludes most of them.
    const last = key.charCodeAt(key.length - 1)
    for (let row = 0; row < keyStarts.length; row++) {
      const start = keyStarts[row]!
      const end = keyEnds[row]!
      if (end - start === key.length && bytes[end - 1] === last && hasTextAt(bytes, start, key)) return row
    }
    return -1
  }

  /** Returns the rows in the index, sorted by name. */
  sortedRows(): readonly number[] {
    if (this.#sortedRows !== undefined) return this.#sortedRows
    const rows: number[] = []
    for (let row = 0; row < this.keyEnds.length; row++) if (this.keyEnds[row] !== 0) rows.push(row)
    sortByName(this, rows)
    this.#sortedRows = rows
    return rows
  }

  /** Returns a negative number if `name` sorts before the name of a row, and 0 if they are equal. */
  compareName(name: string, row: number): number {
    const start = this.keyStarts[row]! + 1
    const length = this.keyEnds[row]! - start
    for (let at = 0; at < name.length && at < length; at++) {
      const difference = name.charCodeAt(at) - this.bytes[start + at]!
      if (difference !== 0) return difference
    }
    return name.length - length
  }

  keyAt(row: number): string {
    return keyText(this.bytes.subarray(this.keyStarts[row], this.keyEnds[row]))
  }

  fieldAt(row: number): Field {
    const reader = new FieldReader(this.bytes, this.keyEnds[row])
    reader.baseline = this.#baseline
    return reader.field()
  }

  /**
   * Writes the fields of the rows from `first` to before `end`, which must all be in the index. Only
   * their distances from the baseline change. The writer's baseline must begin with the same actors.
   */
  copy(first: number, end: number, writer: FieldWriter): void {
    if (first === end) return
    const { bytes, keyStarts, keyEnds, hasCounters } = this
    const laterUs = writer.baseline.stampUs - this.#baseline.stampUs
    const raised = this.#baseline.actors.map(({ counter }, index) => writer.baseline.actors[index]!.counter - counter)
    writer.uint(keyEnds[first]! - keyStarts[first]!)
    const copy = new RaisingCopy(bytes, keyStarts[first]!, writer)
    for (let row = first; row < end; row++) {
      copy.at = keyEnds[row]!
      if (bytes[copy.at++] === 1) {
        copy.raise(raised[copy.uint()]!)
        copy.raise(laterUs)
        // Without subtotals, nothing else changes before the next key.
        if (!hasCounters && row + 1 < end) continue
        // The marks, the empty content type, and the value.
        copy.at += 2
        copy.skip(copy.uint())
      }
      for (let left = copy.uint(); left > 0; left--) {
        copy.raise(raised[copy.uint()]!)
        // A tally, a watermark, and the 0 for no second watermark.
        for (let numbers = 7; numbers > 0; numbers--) copy.skipInt()
      }
    }
    copy.finish()
  }
}

/** Whether a value is up to 18 digits without a leading zero, and so certainly the base of a counter. */
function isSmallNumber(bytes: Uint8Array, start: number, end: number): boolean {
  if (end === start || end - start > 18 || (bytes[start] === zero && end - start > 1)) return false
  for (let at = start; at < end; at++) if (bytes[at]! < zero || bytes[at]! > zero + 9) return false
  return true
}

/**
 * Searches and edits the stored form of a hash or set (model/versions/collection-format.ts) without
 * decoding it. The bytes are not trusted. A wrong index gives wrong fields, but no endless loop,
 * and no other exception than a Refusal.
 */
import { allocateCollection, indexedCountOf, jsonStartOf, offsetPosition } from '../versions/collection-format.ts'
import { textOf } from './binary-text.ts'
import { brackets, type CollectionType, closingQuoteAt, decodeString } from './collection-json.ts'
import { WorkCost, type WorkMeter } from './work.ts'

/** The place of a field in the stored form. */
export type FieldPlace = {
  /** The field as a JSON string. */
  readonly name: string
  /** Its position in the index. If it is missing: the position at which to insert it. */
  readonly rank: number
  /** The offset of its entry in the JSON. -1 if it is missing. */
  readonly start: number
}

/** A field that was set or removed. An entry is `"field":"value",` or `"member",`. */
export type FieldChange = FieldPlace & {
  /** The end of the stored entry. Equal to `start` if there is none. */
  readonly end: number
  /** The new entry. Empty if the field was removed. */
  readonly entry: string
  /** The new entry follows all stored ones, instead of taking the place of the old entry. */
  readonly isAppended: boolean
}

const comma = 0x2c
const viewOf = ({ buffer, byteOffset, length }: Uint8Array): DataView => new DataView(buffer, byteOffset, length)

export class CollectionIndex {
  /** The number of fields in the index. */
  readonly count: number
  readonly json: Uint8Array
  readonly #type: CollectionType
  readonly #stored: DataView
  readonly #work: WorkMeter

  constructor(type: CollectionType, stored: Uint8Array, work: WorkMeter) {
    this.count = indexedCountOf(stored)
    this.json = stored.subarray(jsonStartOf(stored))
    this.#type = type
    this.#stored = viewOf(stored)
    this.#work = work
  }

  /** Finds a field by binary search. `name` is the field as a JSON string. */
  find(name: string): FieldPlace {
    const { json } = this
    let low = 0
    for (let high = this.count; low < high; ) {
      const rank = (low + high) >>> 1
      const start = this.#stored.getUint32(offsetPosition(rank), true)
      // No JSON string is the beginning of another one, so the stored string's end does not matter.
      let equal = 0
      while (equal < name.length && json[start + equal] === name.charCodeAt(equal)) equal++
      this.#work.spend(WorkCost.comparison + WorkCost.byte * equal)
      if (equal === name.length) return { name, rank, start }
      if (json[start + equal]! < name.charCodeAt(equal)) low = rank + 1
      else high = rank
    }
    return { name, rank: low, start: -1 }
  }

  /** Returns the end of a field's stored entry, which includes the comma or bracket after it. */
  endOf({ name, start }: FieldPlace): number {
    if (start < 0) return start
    const nameEnd = start + name.length
    const end = this.#type === 'hash' ? closingQuoteAt(this.json, nameEnd + 2) + 2 : nameEnd + 1
    this.#work.spend(WorkCost.byte * (end - start))
    return Math.min(end, this.json.length)
  }

  /** Returns the field with a rank. Undefined if it is malformed. */
  fieldAt(rank: number): string | undefined {
    if (!(rank >= 0 && rank < this.count)) return undefined
    const start = this.#stored.getUint32(offsetPosition(rank), true) + 1
    const bytes = this.json.subarray(start, closingQuoteAt(this.json, start))
    this.#work.spend(WorkCost.byte * bytes.length)
    return decodeString(textOf(bytes), this.#work)
  }

  /** Returns the value of a stored field. Undefined if it is malformed. */
  valueAt(place: FieldPlace): string | undefined {
    if (this.#type === 'set') return ''
    const bytes = this.json.subarray(place.start + place.name.length + 2, this.endOf(place) - 2)
    return decodeString(textOf(bytes), this.#work)
  }

  /**
   * Returns the stored form with these changes, appended fields in the order given. It copies the
   * other entries as they are. The caller has charged the work meter.
   */
  spliced(changes: readonly FieldChange[]): Uint8Array {
    const old = this.count === 0 ? Uint8Array.of(0) : this.json
    const cuts = changes.filter(({ start }) => start >= 0).sort((a, b) => a.start - b.start)
    const appended = changes.filter(({ entry, isAppended }) => isAppended && entry !== '')
    let count = this.count
    let bytes = old.length
    for (const { start, entry } of changes) {
      count += Number(entry !== '') - Number(start >= 0)
      bytes += entry.length
    }
    const stored = allocateCollection(count, bytes)
    const json = stored.subarray(offsetPosition(count))
    let read = 0
    let written = 0
    const copyUpTo = (end: number): void => {
      json.set(old.subarray(read, end), written)
      written += Math.max(0, end - read)
    }
    const write = (entry: string): number => {
      for (let at = 0; at < entry.length; at++) json[written++] = entry.charCodeAt(at)
      return written - entry.length
    }
    // An entry moves by `shifts[n]` bytes if n cuts start before it.
    const shifts = [0]
    for (const { start, end, entry, isAppended } of cuts) {
      copyUpTo(start)
      if (!isAppended) write(entry)
      read = Math.max(read, end)
      shifts.push(written - read)
    }
    copyUpTo(old.length)
    json[written - 1] = comma
    const inserts = appended.map(({ name, rank, entry }) => ({ name, rank, offset: write(entry) }))
    json[0] = brackets[this.#type].charCodeAt(0)
    json[written - 1] = brackets[this.#type].charCodeAt(1)
    inserts.sort((a, b) => (a.name < b.name ? -1 : 1))
    this.#writeIndex(stored, cuts, shifts, inserts)
    return stored.subarray(0, offsetPosition(count) + written)
  }

  #writeIndex(stored: Uint8Array, cuts: readonly FieldChange[], shifts: number[], inserts: readonly Insert[]): void {
    const starts = cuts.map(({ start }) => start)
    const end = jsonStartOf(stored)
    const index = viewOf(stored)
    let at = offsetPosition(0)
    let inserted = 0
    for (let rank = 0; rank <= this.count; rank++) {
      for (; at < end && inserted < inserts.length && inserts[inserted]!.rank <= rank; at += 4) {
        index.setUint32(at, inserts[inserted++]!.offset, true)
      }
      if (at === end || rank === this.count) return
      const offset = this.#stored.getUint32(offsetPosition(rank), true)
      const before = countBelow(starts, offset)
      const cut = before < cuts.length && starts[before] === offset ? cuts[before] : undefined
      if (cut !== undefined && (cut.isAppended || cut.entry === '')) continue
      index.setUint32(at, offset + shifts[before]!, true)
      at += 4
    }
  }
}

type Insert = Pick<FieldPlace, 'name' | 'rank'> & { readonly offset: number }

function countBelow(sorted: readonly number[], limit: number): number {
  let low = 0
  for (let high = sorted.length; low < high; ) {
    const middle = (low + high) >>> 1
    if (sorted[middle]! < limit) low = middle + 1
    else high = middle
  }
  return low
}

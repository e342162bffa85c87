/**
 * Computes the values that clients see from a state (state.ts), which also holds concurrent puts,
 * removed increments and duplicates.
 *
 * For example, replica A adds 4 to a counter, and a put of "10" then removes that increment. Next a
 * client adds 3. A applies this write but responds late, so the coordinator sends it to B as well.
 * After the join, the field has:
 *
 *                          count   sum
 *     item                          10    the base
 *     subtotal of A   added    2     7
 *                   removed   -1    -4    the put has seen this increment
 *     subtotal of B   added    1     3
 *     surplus                 -1    -3    the second duplicate (recent-writes.ts)
 *     value                    1    13
 *
 * So a value is the latest item that has not expired, plus the increments that still count. The
 * count tells a counter at 0 from a deleted one: with no item and no increment left, a field has no
 * value.
 */
import { counterOf, encodeCounter } from '../counter.ts'
import { forEachSurplus } from './recent-writes.ts'
import {
  addTallies,
  compareEditDots,
  emptyField,
  type Field,
  type Item,
  type MergingState,
  type MergingType,
  mergingTypes,
  noIncrements,
  type Tally,
  typeOfField,
  unpackedOf,
  watermarkOf,
} from './state.ts'

/** The value of a field: an item as it was put, or the total of a counter. */
export type FieldValue = Item | bigint

/** Returns the bytes that a client reads. A total is decimal text. */
export const valueToBytes = (value: FieldValue): Uint8Array =>
  typeof value === 'bigint' ? encodeCounter(value) : value.value

/** Returns a value as an integer, or undefined if it is none. A missing value counts as 0. */
export const totalOf = (value: FieldValue | undefined): bigint | undefined =>
  typeof value === 'bigint' ? value : counterOf(value?.value)

const noSurplus: ReadonlyMap<string, Tally> = new Map()

/**
 * Reads the fields of one state. It reads no clock, and hides only what expiry.ts has marked as
 * expired.
 *
 * The view computes the surplus once. It stays valid while the caller adds increments and items to
 * the state. A removal can change the surplus, so the caller must then create a new view.
 */
export class StateView {
  readonly #state: MergingState
  /** By field: the increments that are duplicates. */
  readonly #surplus: ReadonlyMap<string, Tally>

  constructor(state: MergingState) {
    this.#state = state
    this.#surplus = surplusByField(state)
  }

  /** Returns the value of the field with this key (`fieldKeyOf`), or undefined if it has none. */
  valueOf(key: string): FieldValue | undefined {
    return valueOfField(this.#state.fields.get(key) ?? emptyField, this.#surplus.get(key))
  }

  /**
   * The type of the key, or undefined if no field has a value. If one site made the key a set while
   * another made it a hash, the state has fields of both. The first in `mergingTypes` then wins.
   */
  get type(): MergingType | undefined {
    const { packed } = this.#state.fields
    let bestRank = packed === undefined ? mergingTypes.length : mergingTypes.indexOf(packed.type)
    for (const [key] of unpackedOf(this.#state)) {
      const fieldRank = mergingTypes.indexOf(typeOfField(key))
      if (fieldRank < bestRank && this.valueOf(key) !== undefined) bestRank = fieldRank
    }
    return mergingTypes[bestRank]
  }

  /** Returns the names and values of the fields of a type `among` the state's, sorted by name. */
  fieldsOf(
    type: MergingType,
    among: Iterable<[string, Field]> = this.#state.fields,
  ): [name: string, value: FieldValue][] {
    const fields: [string, FieldValue][] = []
    for (const [key] of among) {
      const value = typeOfField(key) === type ? this.valueOf(key) : undefined
      if (value !== undefined) fields.push([key.slice(1), value])
    }
    return fields.length === 1 ? fields : fields.sort((a, b) => (a[0] < b[0] ? -1 : 1))
  }
}

/**
 * Returns the value of a field, or undefined if it has none. An item that is not an integer, such as
 * "abc", hides the increments that were concurrent with its put. A field that is still packed after
 * a view was created has no surplus, because the view unpacks the fields of all duplicates.
 */
export function valueOfField({ items, subtotals }: Field, surplus: Tally = noIncrements): FieldValue | undefined {
  let item: Item | undefined
  for (const each of items) if (each.expiredAtMs === 0) item = item === undefined ? each : laterItem(item, each)
  if (subtotals.length === 0) return item
  let count = -surplus.count
  let sum = -surplus.sum
  for (const subtotal of subtotals) {
    const gone = watermarkOf(subtotal)
    count += subtotal.added.count - gone.count
    sum += subtotal.added.sum - gone.sum
  }
  const base = count > 0 ? totalOf(item) : undefined
  return base === undefined ? item : totalWith(base, sum)
}

/** Sums up the increments that the subtotals include although they are duplicates. */
function surplusByField(state: MergingState): ReadonlyMap<string, Tally> {
  // Each delete or put makes a new view, and must not visit the thousands of writes of a hot key.
  if (!hasIncrements(state)) return noSurplus
  let surplus: Map<string, Tally> | undefined
  const add = (key: string, _actor: string, amount: Tally): void => {
    surplus ??= new Map()
    surplus.set(key, addTallies(surplus.get(key) ?? noIncrements, amount))
  }
  for (const write of state.recentWrites) forEachSurplus(state, write, add)
  return surplus ?? noSurplus
}

/** Whether a field may have an increment that is neither removed nor expired. */
function hasIncrements(state: MergingState): boolean {
  if (state.fields.packed?.hasCounters === true) return true
  for (const [, { subtotals }] of unpackedOf(state))
    for (const subtotal of subtotals) if (watermarkOf(subtotal).upTo < subtotal.counter) return true
  return false
}

/** Returns the item with the later stamp. Dots break a tie, so that all replicas choose the same. */
function laterItem(a: Item, b: Item): Item {
  return (a.stampUs - b.stampUs || compareEditDots(a, b)) >= 0 ? a : b
}

/** Increments that are concurrent with a put can take a total beyond 64 bits, but not this far. */
const highestTotal = 3n * 2n ** 62n
const lowestTotal = -highestTotal

/**
 * Adds a sum of increments, which is known only modulo 2^64, to a base.
 *
 * Say a counter was put as -2^63, and increments have raised it to 5. Their sum, 2^63 + 5, wraps to
 * -2^63 + 5, which gives the total -2^64 + 5. A total so far out of range shows that the sum has
 * wrapped, so it is wrapped back. A total just beyond 64 bits is real, and keeps its sign.
 */
function totalWith(base: bigint, sum: bigint): bigint {
  const total = base + BigInt.asIntN(64, sum)
  return total > highestTotal || total < lowestTotal ? BigInt.asIntN(64, total) : total
}

/** What readers see of a state (state.ts). */
import { counterOf, encodeCounter } from '../counter.ts'
import { forEachSurplus } from './recent-writes.ts'
import {
  addTallies,
  compareEditDots,
  emptyField,
  type Item,
  type MergingState,
  type MergingType,
  mergingTypes,
  noIncrements,
  type Tally,
  typeOfField,
  watermarkOf,
} from './state.ts'

/** The value of a field: an item as it was put, or the total of a counter. */
export type FieldValue = Item | bigint

export const bytesOfValue = (value: FieldValue): Uint8Array =>
  typeof value === 'bigint' ? encodeCounter(value) : value.value

/** Returns undefined if a value is no counter. A missing one counts as 0. */
export const totalOf = (value: FieldValue | undefined): bigint | undefined =>
  typeof value === 'bigint' ? value : counterOf(value?.value)

/** Increments that are concurrent with a put can take a total beyond 64 bits, but not this far. */
const highestTotal = 3n * 2n ** 62n
const lowestTotal = -highestTotal

/** The sum is known only modulo 2^64. It can exceed 64 bits if it has brought a huge base back. */
function totalWith(base: bigint, sum: bigint): bigint {
  const total = base + BigInt.asIntN(64, sum)
  return total > highestTotal || total < lowestTotal ? BigInt.asIntN(64, total) : total
}

const noSurplus: ReadonlyMap<string, Tally> = new Map()

/**
 * Hides what is marked as expired, but reads no clock. It stays valid while increments and items are
 * added, but not after a removal.
 */
export class StateView {
  readonly #state: MergingState
  /** By field: the increments that are duplicates. */
  readonly #surplus: ReadonlyMap<string, Tally>

  constructor(state: MergingState) {
    let surplus: Map<string, Tally> | undefined
    const add = (key: string, _actor: string, amount: Tally): void => {
      surplus ??= new Map()
      surplus.set(key, addTallies(surplus.get(key) ?? noIncrements, amount))
    }
    // Each delete or put makes a new view, and must not visit the thousands of writes of a hot key.
    if (hasIncrements(state)) for (const write of state.recentWrites) forEachSurplus(state, write, add)
    this.#state = state
    this.#surplus = surplus ?? noSurplus
  }

  /** Returns the latest item of a field. If that is an integer or missing, the increments are added to it. */
  valueOf(key: string): FieldValue | undefined {
    const { items, subtotals } = this.#state.fields.get(key) ?? emptyField
    let item: Item | undefined
    for (const each of items) if (each.expiredAtMs === 0) item = item === undefined ? each : laterItem(item, each)
    if (subtotals.length === 0) return item
    const surplus = this.#surplus.get(key) ?? noIncrements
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

  /** The type that hides the others. Undefined if no field has a value. */
  get type(): MergingType | undefined {
    let rank = mergingTypes.length
    for (const key of this.#state.fields.keys()) {
      const own = mergingTypes.indexOf(typeOfField(key))
      if (own < rank && this.valueOf(key) !== undefined) rank = own
    }
    return mergingTypes[rank]
  }

  /** Returns the names and values of the fields of a type, sorted by name. */
  fieldsOf(type: MergingType): [name: string, value: FieldValue][] {
    const fields: [string, FieldValue][] = []
    for (const key of this.#state.fields.keys()) {
      const value = typeOfField(key) === type ? this.valueOf(key) : undefined
      if (value !== undefined) fields.push([key.slice(1), value])
    }
    return fields.length === 1 ? fields : fields.sort((a, b) => (a[0] < b[0] ? -1 : 1))
  }
}

function hasIncrements({ fields }: MergingState): boolean {
  for (const { subtotals } of fields.values())
    for (const subtotal of subtotals) if (watermarkOf(subtotal).upTo < subtotal.counter) return true
  return false
}

function laterItem(a: Item, b: Item): Item {
  return (a.stampUs - b.stampUs || compareEditDots(a, b)) >= 0 ? a : b
}

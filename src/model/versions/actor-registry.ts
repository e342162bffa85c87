/**
 * Assigns an index to each actor that a thread encounters. Version sets that are decoded from bytes
 * use these indices. An index is a u16, so their number is limited. Actors are never removed,
 * because their index may be in use.
 */
import type { ActorIndex, ActorTable } from './version-set.ts'

const registeredActorsMax = 65_535

export class ActorRegistry implements ActorTable {
  readonly #low: number[] = []
  readonly #high: number[] = []
  /** Actor indices by the high half of the actor's id, then by the low half. */
  readonly #indexOf = new Map<number, Map<number, ActorIndex>>()

  /** Returns the index of an actor, and assigns one if it is new. Returns -1 if there is no space. */
  readonly indexOf = (low: number, high: number): ActorIndex => {
    let byLow = this.#indexOf.get(high)
    const known = byLow?.get(low)
    if (known !== undefined) return known
    if (this.#low.length >= registeredActorsMax) return -1
    if (byLow === undefined) {
      byLow = new Map()
      this.#indexOf.set(high, byLow)
    }
    const index = this.#low.push(low) - 1
    this.#high.push(high)
    byLow.set(low, index)
    return index
  }

  lowOf(index: ActorIndex): number {
    return this.#low[index]!
  }

  highOf(index: ActorIndex): number {
    return this.#high[index]!
  }
}

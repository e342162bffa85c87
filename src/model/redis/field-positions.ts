/**
 * Gives each field of a collection a position below its size, so that a command can choose some at
 * random without listing all.
 *
 * It acts like an array of all fields, in which the last one takes the place of a removed one. But
 * it stores only the differences from the index (collection-index.ts), where a position is a rank.
 */

/** The rank of a field that the index has, and else the field itself. */
export type FieldId = number | string

export class FieldPositions {
  readonly #ids = new Map<number, FieldId>()
  readonly #positions = new Map<FieldId, number>()
  #size: number

  constructor(indexedCount: number) {
    this.#size = indexedCount
  }

  at(position: number): FieldId {
    return this.#ids.get(position) ?? position
  }

  /** The field must be absent. */
  add(id: FieldId): void {
    this.#put(id, this.#size++)
  }

  /** The field must be present. */
  remove(id: FieldId): void {
    this.#put(this.at(--this.#size), this.#positions.get(id) ?? Number(id))
  }

  #put(id: FieldId, position: number): void {
    this.#ids.set(position, id)
    this.#positions.set(id, position)
  }
}

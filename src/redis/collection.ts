/**
 * A decoded hash or set. All commands that run together share it, so it is decoded once and encoded
 * once.
 */
import { type CollectionType, decodeItems, encodedBytesOf, encodeHash, encodeSet } from './collection-json.ts'
import { Refusal } from './reply.ts'
import { WorkCost, type WorkMeter } from './work.ts'

/** New values by field. Undefined removes the field. A member of a set is a field with the value ''. */
export type Edit = ReadonlyMap<string, string | undefined>

const forms = { hash: 'object', set: 'array' } as const

export class Collection {
  readonly type: CollectionType
  readonly #fields = new Map<string, string>()
  readonly #work: WorkMeter
  /** Size of the encoded fields, each with a comma. Undefined until the first edit needs it. */
  #fieldBytes: number | undefined

  /** Decodes a stored value. If `value` is undefined, the collection is empty. @throws Refusal */
  constructor(type: CollectionType, value: Uint8Array | undefined, work: WorkMeter) {
    this.type = type
    this.#work = work
    const items = value === undefined ? [] : decodeItems(value, type, work)
    if (items === undefined) {
      throw new Refusal(
        `ERR the key has the content type of a ${type}, but is no JSON ${forms[type]} of strings; replace or delete it`,
      )
    }
    for (let at = 0; at < items.length; at++) {
      work.spendOnLookup(items[at]!)
      this.#fields.set(items[at]!, type === 'hash' ? items[++at]! : '')
    }
  }

  get size(): number {
    return this.#fields.size
  }

  get(field: string): string | undefined {
    this.#work.spendOnLookup(field)
    return this.#fields.get(field)
  }

  has(field: string): boolean {
    return this.get(field) !== undefined
  }

  /** Returns the fields or members in the order in which they were added. */
  fields(): string[] {
    this.#work.spend(WorkCost.listedMember * this.size)
    return [...this.#fields.keys()]
  }

  /** Returns the values in the order of `fields`. */
  values(): string[] {
    this.#work.spend(WorkCost.listedMember * this.size)
    return [...this.#fields.values()]
  }

  /**
   * Returns the field count and encoded size that the collection would have after an edit. The
   * collection changes only when `apply` is called.
   */
  plan(edit: Edit): { readonly size: number; readonly bytes: number; readonly apply: () => void } {
    let { size } = this
    let fieldBytes = this.#countBytes()
    for (const [field, value] of edit) {
      const old = this.get(field)
      size += Number(value !== undefined) - Number(old !== undefined)
      fieldBytes += this.#bytesOf(field, value) - this.#bytesOf(field, old)
    }
    const apply = (): void => {
      this.#fieldBytes = fieldBytes
      for (const [field, value] of edit) {
        if (value === undefined) this.#fields.delete(field)
        else this.#fields.set(field, value)
      }
    }
    // There are two brackets, and the last field has no comma.
    return { size, bytes: fieldBytes + 1, apply }
  }

  /**
   * Charges the work meter for one call of `encode` in advance, because `encode` must not fail.
   * `bytes` is the size of the encoded collection.
   */
  payForEncoding(size: number, bytes: number): void {
    this.#work.spend(WorkCost.member * size * (this.type === 'hash' ? 2 : 1) + 2 * WorkCost.byte * bytes)
  }

  encode(): Uint8Array {
    return this.type === 'hash' ? encodeHash(this.#fields) : encodeSet(this.#fields.keys())
  }

  #countBytes(): number {
    if (this.#fieldBytes !== undefined) return this.#fieldBytes
    let bytes = 0
    for (const [field, value] of this.#fields) bytes += this.#bytesOf(field, value)
    this.#fieldBytes = bytes
    return bytes
  }

  #bytesOf(field: string, value: string | undefined): number {
    if (value === undefined) return 0
    this.#work.spend(WorkCost.byte * (field.length + value.length))
    return encodedBytesOf(field) + 1 + (this.type === 'hash' ? encodedBytesOf(value) + 1 : 0)
  }
}

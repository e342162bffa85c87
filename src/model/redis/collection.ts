/**
 * A hash or a set: its stored form, and the changes of the commands that run together. They share
 * it, so the value is copied only once. Only commands that need all fields decode it.
 */
import { isSameBytes, noBytes } from '../../base/bytes.ts'
import { allocateCollection, jsonStartOf, offsetPosition } from '../versions/collection-format.ts'
import { CollectionIndex, type FieldChange } from './collection-index.ts'
import { type CollectionType, decodeItems, encodeString } from './collection-json.ts'
import { Refusal } from './reply.ts'
import { WorkCost, type WorkMeter } from './work.ts'

/** New values by field. Undefined removes the field. A member of a set is a field with the value ''. */
export type CollectionEdit = ReadonlyMap<string, string | undefined>

type Change = FieldChange & { readonly value: string | undefined }

const forms = { hash: 'object', set: 'array' } as const

export class Collection {
  readonly type: CollectionType
  readonly #index: CollectionIndex
  readonly #work: WorkMeter
  /** The changes to the indexed fields. Appended fields are in their order. */
  readonly #changes = new Map<string, Change>()
  /** All current fields, once a command has needed them. */
  #decoded: Map<string, string> | undefined
  /** The value was stored without an index. Its first edit turns all fields into changes. */
  #needsIndex: boolean
  size: number
  #jsonBytes: number

  /** If `stored` is undefined, the collection is empty. @throws Refusal */
  constructor(type: CollectionType, stored: Uint8Array | undefined, work: WorkMeter) {
    this.type = type
    this.#work = work
    this.#index = new CollectionIndex(type, stored ?? noBytes, work)
    const { count, json } = this.#index
    this.#needsIndex = stored !== undefined && count === 0
    this.size = this.#needsIndex ? this.#decode().size : count
    // The closing bracket takes the place of the last entry's comma.
    this.#jsonBytes = count === 0 ? 1 : json.length
  }

  /** @throws Refusal */
  get(field: string): string | undefined {
    this.#work.spendOnLookup(field)
    if (this.#decoded !== undefined) return this.#decoded.get(field)
    const change = this.#changes.get(field)
    if (change !== undefined) return change.value
    const place = this.#index.find(encodeString(field, this.#work))
    return place.start < 0 ? undefined : (this.#index.valueAt(place) ?? this.#refuse())
  }

  has(field: string): boolean {
    if (this.#decoded !== undefined || this.#changes.has(field)) return this.get(field) !== undefined
    this.#work.spendOnLookup(field)
    return this.#index.find(encodeString(field, this.#work)).start >= 0
  }

  /** Returns the fields or members in the order in which they were added. */
  fields(): string[] {
    this.#work.spend(WorkCost.listedMember * this.size)
    return [...this.#decode().keys()]
  }

  /** Returns the values in the order of `fields`. */
  values(): string[] {
    this.#work.spend(WorkCost.listedMember * this.size)
    return [...this.#decode().values()]
  }

  /**
   * Returns the field count and the size of the JSON that the collection would have after an edit.
   * The collection changes only when `apply` is called.
   */
  plan(edit: CollectionEdit): { readonly size: number; readonly bytes: number; readonly apply: () => void } {
    if (this.#needsIndex) {
      const all = this.#planFrom(0, this.#decode())
      this.#decoded = undefined
      this.#needsIndex = false
      all.apply()
    }
    return this.#planFrom(this.size, edit)
  }

  /** Returns the JSON of a member or a field, with its comma. `name` is JSON already. */
  #entryOf(name: string, value: string): string {
    return this.type === 'set' ? `${name},` : `${name}:${encodeString(value, this.#work)},`
  }

  #planFrom(sizeBefore: number, edit: CollectionEdit): ReturnType<Collection['plan']> {
    const work = this.#work
    const planned: [field: string, change: Change, existed: boolean][] = []
    let size = sizeBefore
    let bytes = this.#jsonBytes
    for (const [field, value] of edit) {
      work.spendOnLookup(field)
      const earlier = this.#changes.get(field)
      // A new change is put into a table, and `encode` sorts it.
      if (earlier === undefined)
        work.spend(WorkCost.member + WorkCost.comparison * bitsOf(this.#changes.size + edit.size))
      const place = earlier ?? this.#index.find(encodeString(field, work))
      const { name, rank, start } = place
      const end = earlier?.end ?? this.#index.endOf(place)
      const oldBytes = earlier?.entry.length ?? end - start
      const existed = oldBytes > 0
      const isAppended = !existed || earlier?.isAppended === true
      const entry = value === undefined ? '' : this.#entryOf(name, value)
      size += Number(value !== undefined) - Number(existed)
      bytes += entry.length - oldBytes
      planned.push([field, { name, rank, start, end, entry, isAppended, value }, existed])
    }
    const apply = (): void => {
      this.size = size
      this.#jsonBytes = bytes
      for (const [field, change, existed] of planned) {
        if (!existed) this.#changes.delete(field)
        this.#changes.set(field, change)
        if (change.value === undefined) this.#decoded?.delete(field)
        else this.#decoded?.set(field, change.value)
      }
    }
    return { size, bytes, apply }
  }

  /**
   * Charges the work meter for one call of `encode` in advance, because `encode` must not fail.
   * `bytes` is the size of the JSON.
   */
  payForEncoding(bytes: number): void {
    this.#work.spend(WorkCost.comparison * this.#index.count + WorkCost.byte * bytes)
  }

  /** Returns the stored form. Call it after `plan` and `apply`. */
  encode(): Uint8Array {
    return this.#index.spliced([...this.#changes.values()])
  }

  #decode(): Map<string, string> {
    if (this.#decoded !== undefined) return this.#decoded
    const { count, json } = this.#index
    const items = count > 0 || this.#needsIndex ? (decodeItems(json, this.type, this.#work) ?? this.#refuse()) : []
    const fields = new Map<string, string>()
    for (let at = 0; at < items.length; at++) {
      this.#work.spendOnLookup(items[at]!)
      fields.set(items[at]!, this.type === 'hash' ? items[++at]! : '')
    }
    for (const [field, { value, isAppended }] of this.#changes) {
      this.#work.spendOnLookup(field)
      if (value === undefined || isAppended) fields.delete(field)
      if (value !== undefined) fields.set(field, value)
    }
    this.#decoded = fields
    return fields
  }

  #refuse(): never {
    const { type } = this
    throw new Refusal(
      `ERR the key has the content type of a ${type}, but is not a JSON ${forms[type]} of strings; replace or delete it`,
    )
  }
}

const bitsOf = (count: number): number => 32 - Math.clz32(count)

/**
 * Returns the stored form of what a client has put with the content type of a collection. The
 * client must read the same bytes back. So they get an index only if Redis commands would write the
 * same JSON, and if `work` allows it. Otherwise the first such command adds the index.
 */
export function storedFormOf(type: CollectionType, json: Uint8Array, work: WorkMeter): Uint8Array {
  // The header keeps a client from passing off its bytes as an index.
  const unindexed = allocateCollection(0, json.length)
  unindexed.set(json, offsetPosition(0))
  try {
    const collection = new Collection(type, unindexed, work)
    collection.payForEncoding(collection.plan(new Map()).bytes)
    const indexed = collection.encode()
    return isSameBytes(indexed.subarray(jsonStartOf(indexed)), json) ? indexed : unindexed
  } catch (thrown) {
    if (thrown instanceof Refusal) return unindexed
    throw thrown
  }
}

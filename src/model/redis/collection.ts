/**
 * A hash or a set: its stored form, and the changes of the commands that run together. They share
 * it, so the value is copied only once. Only commands that need all fields decode it.
 */
import { isSameBytes, noBytes } from '../../base/bytes.ts'
import { allocateCollection, jsonStartOf, offsetPosition } from '../versions/collection-format.ts'
import { CollectionIndex, type FieldChange } from './collection-index.ts'
import { type CollectionType, decodeItems, encodeString } from './collection-json.ts'
import { FieldPositions } from './field-positions.ts'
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
  /** The items of the stored form, once a command has needed all of them. */
  #storedItems: readonly string[] | undefined
  /** The fields of a value that was stored without an index. Its first edit turns them into changes. */
  #unindexed: Map<string, string> | undefined
  /** Undefined until a command chooses fields at random. */
  #positions: FieldPositions | undefined
  size: number
  #jsonBytes: number

  /** If `stored` is undefined, the collection is empty. @throws Refusal */
  constructor(type: CollectionType, stored: Uint8Array | undefined, work: WorkMeter) {
    this.type = type
    this.#work = work
    this.#index = new CollectionIndex(type, stored ?? noBytes, work)
    const { count, json } = this.#index
    if (stored !== undefined && count === 0) this.#unindexed = this.#decodeUnindexed()
    this.size = this.#unindexed?.size ?? count
    // The closing bracket takes the place of the last entry's comma.
    this.#jsonBytes = count === 0 ? 1 : json.length
  }

  /** @throws Refusal */
  get(field: string): string | undefined {
    this.#work.spendOnLookup(field)
    if (this.#unindexed !== undefined) return this.#unindexed.get(field)
    const change = this.#changes.get(field)
    if (change !== undefined) return change.value
    const place = this.#index.find(encodeString(field, this.#work))
    return place.start < 0 ? undefined : (this.#index.valueAt(place) ?? this.#refuse())
  }

  has(field: string): boolean {
    if (this.#unindexed !== undefined || this.#changes.has(field)) return this.get(field) !== undefined
    this.#work.spendOnLookup(field)
    return this.#index.find(encodeString(field, this.#work)).start >= 0
  }

  /**
   * Returns the members of a set, or each field of a hash followed by its value, in the order in
   * which they were added. @throws Refusal
   */
  items(): readonly string[] {
    this.#work.spend(WorkCost.listedMember * this.size)
    const items: string[] = []
    const add = (field: string, value: string | undefined): void => {
      if (value === undefined) return
      items.push(field)
      if (this.type === 'hash') items.push(value)
    }
    if (this.#unindexed !== undefined) {
      for (const [field, value] of this.#unindexed) add(field, value)
      return items
    }
    this.#storedItems ??= this.#index.count === 0 ? [] : this.#decode()
    if (this.#changes.size === 0) return this.#storedItems
    this.#forEachIn(this.#storedItems, (field, value) => {
      const change = this.#changes.get(field)
      if (change?.isAppended !== true) add(field, change === undefined ? value : change.value)
    })
    this.#work.spend(WorkCost.listedMember * this.#changes.size)
    for (const [field, { value, isAppended }] of this.#changes) if (isAppended) add(field, value)
    return items
  }

  /** Returns the fields or members in the order of `items`. */
  fields(): readonly string[] {
    return this.#column(0)
  }

  /** Returns the values of a hash in the order of `items`. */
  values(): readonly string[] {
    return this.#column(1)
  }

  #column(first: number): readonly string[] {
    const items = this.items()
    if (this.type === 'set') return items
    const column: string[] = []
    for (let at = first; at < items.length; at += 2) column.push(items[at]!)
    return column
  }

  /**
   * Returns the fields at positions below `size`, and decodes no others. Each field has one
   * position, in no particular order. @throws Refusal
   */
  fieldsAt(positions: readonly number[]): string[] {
    this.#positions ??= this.#currentPositions()
    const known = new Map<number, string>()
    return positions.map((position) => {
      const id = known.get(position) ?? this.#positions!.at(position)
      const field = typeof id === 'string' ? id : (this.#index.fieldAt(id) ?? this.#refuse())
      known.set(position, field)
      return field
    })
  }

  /** The work meter has been charged more than this for each of the fields and changes. */
  #currentPositions(): FieldPositions {
    const positions = new FieldPositions(this.#index.count)
    for (const field of this.#unindexed?.keys() ?? []) positions.add(field)
    for (const [field, change] of this.#changes) reposition(positions, field, change, change.start >= 0)
    return positions
  }

  /**
   * Returns the field count and the size of the JSON that the collection would have after an edit.
   * The collection changes only when `apply` is called.
   */
  plan(edit: CollectionEdit): { readonly size: number; readonly bytes: number; readonly apply: () => void } {
    if (this.#unindexed !== undefined) {
      const all = this.#planFrom(0, this.#unindexed)
      this.#unindexed = undefined
      this.#positions = undefined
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
        if (this.#positions !== undefined) reposition(this.#positions, field, change, existed)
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

  #decode(): string[] {
    return decodeItems(this.#index.json, this.type, this.#work) ?? this.#refuse()
  }

  /** JSON from another program may repeat a field. Its last value counts. */
  #decodeUnindexed(): Map<string, string> {
    const fields = new Map<string, string>()
    this.#forEachIn(this.#decode(), (field, value) => fields.set(field, value))
    return fields
  }

  /** Charges the work meter for one lookup of each field. */
  #forEachIn(items: readonly string[], visit: (field: string, value: string) => void): void {
    for (let at = 0; at < items.length; at++) {
      this.#work.spendOnLookup(items[at]!)
      visit(items[at]!, this.type === 'hash' ? items[++at]! : '')
    }
  }

  #refuse(): never {
    const { type } = this
    throw new Refusal(
      `ERR the key has the content type of a ${type}, but is not a JSON ${forms[type]} of strings; replace or delete it`,
    )
  }
}

function reposition(positions: FieldPositions, field: string, { rank, start, value }: Change, existed: boolean): void {
  const id = start >= 0 ? rank : field
  if (existed && value === undefined) positions.remove(id)
  else if (!existed && value !== undefined) positions.add(id)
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

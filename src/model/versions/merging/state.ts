/**
 * The value of a key in a merging bucket: a state-based CRDT (Shapiro et al., "Conflict-free
 * Replicated Data Types", 2011). Each version of the key holds one whole state. Readers join the
 * states of all siblings (join.ts). A write joins them too, edits the result (editor.ts), and
 * replaces them all. So replication and repair know nothing about this folder.
 *
 * Every type is a map of **fields**. A member of a set is a field with an empty value, and a string
 * or a counter is one field without a name. A field has:
 *
 * - **items**, the values that were put. A removal takes only the items that it has seen, as in the
 *   observed-remove set of Bieniusa et al. ("An Optimized Conflict-free Replicated Set", 2012).
 * - **subtotals**, one for each actor that has incremented it. Only that actor adds to a subtotal.
 *   A removal records how much of it is gone, so increments that it has not seen stay.
 *
 * A state also lists its **recent writes**, to count their duplicates once (recent-writes.ts). And
 * it keeps what has expired for a while, because another site may have extended the key
 * (expiry.ts).
 *
 * docs/design/merging.md explains why these rules are enough.
 */

export type MergingType = 'hash' | 'set' | 'string'

/** Names one write of a key. `actor` has the 64 bits of an actor's id in four characters. */
export type EditDot = { readonly actor: string; readonly counter: number }

export type Item = EditDot & {
  /** Of concurrent items, the one with the latest stamp is shown. Microseconds since 1970. */
  readonly stampUs: number
  readonly value: Uint8Array
  /** In a map: the value is JSON text, such as `5` or `[true]`, and not the bytes of a string. */
  readonly isJson: boolean
  /** Empty except for a string. */
  readonly contentType: string
  /** When a replica found that it had expired, in milliseconds since 1970. 0: it has not. */
  readonly expiredAtMs: number
}

/** A number of increments, and their sum modulo 2^64. */
export type Tally = { readonly count: number; readonly sum: bigint }

/** The increments of a subtotal up to the counter `upTo`, which stopped counting at `atMs`. */
export type Watermark = Tally & { readonly upTo: number; readonly atMs: number }

/** The increments of one actor. The dot is that of the last one. */
export type Subtotal = EditDot & {
  readonly added: Tally
  /** Its tally also has the later increments that turned out to be duplicates. Its `atMs` is then 0. */
  readonly removed: Watermark
  /** Set if further increments have expired. Unlike a removal, that can be undone. */
  readonly expired: Watermark | undefined
}

export type Field = { readonly items: readonly Item[]; readonly subtotals: readonly Subtotal[] }

/** What the packed fields of a state have in common, and their sums. */
export type PackedSummary = {
  readonly type: MergingType
  readonly count: number
  /** The size of their names, and of their values that are not counters. */
  readonly textBytes: number
  /** False only if none of them has a subtotal. */
  readonly hasCounters: boolean
}

/**
 * The fields of a state by `fieldKeyOf`, as in a `Map`. Most fields of a stored set or map stay
 * **packed**: in their stored bytes, until a caller asks for their key or iterates over all fields
 * (packed-fields.ts).
 *
 * A packed field has a value, at most one item, nothing that has expired, and no subtotal that was
 * wholly removed. So it needs no upkeep, and the loops of each request visit only `unpackedOf`.
 */
export type Fields = Pick<
  Map<string, Field>,
  'size' | 'get' | 'keys' | 'values' | 'entries' | typeof Symbol.iterator
> & {
  set(key: string, field: Field): void
  delete(key: string): void
  copy?(): Fields
  readonly unpacked?: ReadonlyMap<string, Field>
  readonly packed?: PackedSummary | undefined
}

/** One application of a write, with its increments by field. */
export type Duplicate = EditDot & {
  /** How many edits of the write it has applied. The replica has refused the others. */
  readonly edits: number
  /** A count of 0 marks increments that a removal has undone (unread-increments.ts). */
  readonly amounts: readonly (readonly [field: string, amount: Tally])[]
  /** If the write sets the expiry: when values had last expired on its replica (expiry.ts). Otherwise 0. */
  readonly expiredAtMs: number
}

export type RecentWrite = {
  /** Together they identify the write in all its attempts. */
  readonly writer: number
  readonly sequence: number
  /** The state may forget the write once the horizon has passed this time. Milliseconds since 1970. */
  readonly timeMs: number
  /** At least one. The first is the one that counts. */
  readonly duplicates: readonly Duplicate[]
}

/** When the key expires, in milliseconds since 1970, or 0 for never. The latest stamp wins. */
export type Expiry = {
  readonly atMs: number
  readonly stampUs: number
  /** It was chosen for a new key although the old one lived on, so a longer concurrent expiry wins. */
  readonly onlyLengthens: boolean
  /** The key was created without an expiry, and no write has set one since, not even "never". */
  readonly isUnset: boolean
}

export type MergingState = {
  /** By actor: the state has seen all its writes up to this counter. */
  readonly vector: Map<string, number>
  fields: Fields
  recentWrites: readonly RecentWrite[]
  expiry: Expiry
  /** The latest writes that have set the expiry. If they were concurrent, the one that won is first. */
  expiryDots: readonly EditDot[]
  /** When a write last found the key without a value, in milliseconds since 1970. */
  createdAtMs: number
  /** If the key had no value then because it had expired: the time of that expiry. Otherwise 0. */
  expiredAtMs: number
  /** The latest stamp of all its writes. */
  stampUs: number
}

export const noIncrements: Tally = { count: 0, sum: 0n }
export const emptyField: Field = { items: [], subtotals: [] }

/** In the order in which they hide each other, if concurrent writes gave a key several types. */
export const mergingTypes: readonly MergingType[] = ['hash', 'set', 'string']

/** Returns the key of a field: a digit for the type, and then the name in binary text. */
export const fieldKeyOf = (type: MergingType, name: string): string => mergingTypes.indexOf(type) + name
export const typeOfField = (key: string): MergingType => mergingTypes[key.charCodeAt(0) - 0x30]!

export function emptyState(): MergingState {
  const expiry = { atMs: 0, stampUs: 0, onlyLengthens: false, isUnset: true }
  return {
    vector: new Map(),
    fields: new Map(),
    recentWrites: [],
    expiry,
    expiryDots: [],
    createdAtMs: 0,
    expiredAtMs: 0,
    stampUs: 0,
  }
}

export const addTallies = (a: Tally, b: Tally): Tally => ({
  count: a.count + b.count,
  sum: BigInt.asIntN(64, a.sum + b.sum),
})

export function compareEditDots(a: EditDot, b: EditDot): number {
  if (a.actor === b.actor) return a.counter - b.counter
  return a.actor < b.actor ? -1 : 1
}

export const hasSeen = ({ vector }: MergingState, { actor, counter }: EditDot): boolean =>
  (vector.get(actor) ?? 0) >= counter

/** Returns the increments of a subtotal that do not count, because they were removed or have expired. */
export const watermarkOf = ({ expired, removed }: Subtotal): Watermark => expired ?? removed

/** Returns a watermark that covers all increments of a subtotal. */
export function wholeOf({ added, counter }: Subtotal, atMs: number): Watermark {
  return { count: added.count, sum: added.sum, upTo: counter, atMs }
}

/** Returns the fields that are not packed, in any order. */
export const unpackedOf = ({ fields }: MergingState): Iterable<[string, Field]> => fields.unpacked ?? fields

export function subtotalOf({ fields }: MergingState, key: string, actor: string): Subtotal | undefined {
  return fields.get(key)?.subtotals.find((subtotal) => subtotal.actor === actor)
}

/** Whether a state has no value, not even an expired one. */
export const isAllRemoved = ({ fields }: MergingState): boolean =>
  fields
    .values()
    .every(
      ({ items, subtotals }) =>
        items.length === 0 && subtotals.every(({ added, removed }) => added.count === removed.count),
    )

/** Stores a field, or deletes it if nothing is left of it. */
export function setField({ fields }: MergingState, key: string, field: Field): void {
  if (field.items.length + field.subtotals.length === 0) fields.delete(key)
  else fields.set(key, field)
}

/** Removes all increments of a field, and its items with stamps before `beforeUs`. Also those that have expired. */
export function removeField(state: MergingState, key: string, beforeUs: number, atMs: number): void {
  const { items, subtotals } = state.fields.get(key) ?? emptyField
  const whollyRemoved = (subtotal: Subtotal): Subtotal => {
    const { actor, counter, added, removed } = subtotal
    if (removed.upTo >= counter) return subtotal
    return { actor, counter, added, removed: wholeOf(subtotal, atMs), expired: undefined }
  }
  setField(state, key, {
    items: items.filter(({ stampUs }) => stampUs >= beforeUs),
    subtotals: subtotals.map(whollyRemoved),
  })
}

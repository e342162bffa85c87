/**
 * The value of a key in a merging bucket: a state-based CRDT (Shapiro et al., "Conflict-free
 * Replicated Data Types", 2011). Each version of the key holds one whole state. Readers join the
 * states of all siblings. A write joins them too, edits the result (editor.ts), and replaces them
 * all. So replication and repair know nothing about this folder.
 *
 * Every type is a map of **fields**. A member of a set is a field with an empty value, and a string or
 * a counter is one field without a name. A field has:
 *
 * - **items**, the values that were put. A removal takes only the items that it has seen, as in the
 *   observed-remove set of Bieniusa et al. ("An Optimized Conflict-free Replicated Set", 2012).
 * - **subtotals**, one for each actor that has incremented it. Only that actor adds to a subtotal. A
 *   removal records how much of it is gone, so increments that it has not seen stay.
 *
 * After a hedge or a retry, two replicas may each apply the same write, and neither can know. So a
 * state keeps a note of each **recent write**, and the join finds the **duplicates**. Of their
 * increments only the first counts, and if one duplicate was removed, then all are.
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
  /** Empty except for a string. */
  readonly contentType: string
}

/** A number of increments, and their sum modulo 2^64. */
export type Tally = { readonly count: number; readonly sum: bigint }

/** The increments of one actor. The dot is that of the last one. */
export type Subtotal = EditDot & { readonly added: Tally; readonly removed: Removal }

/** The increments up to the counter `upTo`, and later ones that turned out to be duplicates. */
export type Removal = Tally & { readonly upTo: number; readonly atMs: number }

export type Field = { readonly items: readonly Item[]; readonly subtotals: readonly Subtotal[] }

/** One application of a write, with its increments by field. */
export type Duplicate = EditDot & { readonly amounts: readonly (readonly [field: string, amount: bigint])[] }

export type RecentWrite = {
  /** Together they identify the write in all its attempts. */
  readonly writer: number
  readonly sequence: number
  /** No further duplicate can appear once the horizon has passed this time. Milliseconds since 1970. */
  readonly timeMs: number
  /** At least one, sorted by dot. */
  readonly duplicates: readonly Duplicate[]
}

/** When the key expires, in milliseconds since 1970, or 0 for never. The latest stamp wins. */
export type Expiry = { readonly atMs: number; readonly stampUs: number }

export type MergingState = {
  /** By actor: the state has seen all its writes up to this counter. */
  readonly vector: Map<string, number>
  /** By `fieldKeyOf`. */
  readonly fields: Map<string, Field>
  recentWrites: RecentWrite[]
  expiry: Expiry
  /** When a write last found the key without a value, in milliseconds since 1970. */
  createdAtMs: number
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
  const expiry = { atMs: 0, stampUs: 0 }
  return { vector: new Map(), fields: new Map(), recentWrites: [], expiry, createdAtMs: 0, stampUs: 0 }
}

export const isExpired = ({ expiry }: MergingState, nowMs: number): boolean => expiry.atMs !== 0 && expiry.atMs <= nowMs

export const addTo = ({ count, sum }: Tally, amount: bigint): Tally => ({
  count: count + 1,
  sum: BigInt.asIntN(64, sum + amount),
})

export function compareEditDots(a: EditDot, b: EditDot): number {
  return a.actor === b.actor ? a.counter - b.counter : a.actor < b.actor ? -1 : 1
}

/** Stores a field, or deletes it if nothing is left of it. */
export function setField({ fields }: MergingState, key: string, field: Field): void {
  if (field.items.length + field.subtotals.length === 0) fields.delete(key)
  else fields.set(key, field)
}

/** Removes all increments of a field, and its items with stamps before `beforeUs`. */
export function removeField(state: MergingState, key: string, beforeUs: number, atMs: number): void {
  const { items, subtotals } = state.fields.get(key) ?? emptyField
  const whollyRemoved = (subtotal: Subtotal): Subtotal => {
    const { actor, counter, added, removed } = subtotal
    if (removed.upTo >= counter) return subtotal
    return { actor, counter, added, removed: { count: added.count, sum: added.sum, upTo: counter, atMs } }
  }
  setField(state, key, {
    items: items.filter(({ stampUs }) => stampUs >= beforeUs),
    subtotals: subtotals.map(whollyRemoved),
  })
}

function removeAll(state: MergingState, atMs: number): void {
  for (const key of state.fields.keys()) removeField(state, key, Number.POSITIVE_INFINITY, atMs)
}

/** Calls `visit` for each increment of a write that a subtotal includes, although it must not count. */
export function forEachSurplus(
  { fields }: MergingState,
  { duplicates }: RecentWrite,
  visit: (key: string, actor: string, amount: bigint) => void,
): void {
  if (duplicates.length === 1) return
  for (const [key] of duplicates[0]!.amounts) {
    const { subtotals } = fields.get(key) ?? emptyField
    const included = duplicates.filter(({ actor, counter }) =>
      subtotals.some((subtotal) => subtotal.actor === actor && subtotal.removed.upTo < counter),
    )
    for (const { actor, amounts } of included.slice(included.length === duplicates.length ? 1 : 0)) {
      const amount = amounts.find(([field]) => field === key)?.[1]
      if (amount !== undefined) visit(key, actor, amount)
    }
  }
}

/**
 * Returns the join of the states of a key's siblings, and may change them. The order of the siblings
 * does not matter. `nowMs` becomes the time of the removals that the join makes.
 */
export function joinStates(siblings: readonly MergingState[], nowMs: number): MergingState {
  if (siblings.length <= 1) return siblings[0] ?? emptyState()
  const createdAtMs = Math.max(...siblings.map((state) => state.createdAtMs))
  // The write that created the key again would have removed these values, had it seen them. It may
  // have run on a replica that had already purged them.
  for (const state of siblings)
    if (state.createdAtMs < createdAtMs && isExpired(state, createdAtMs)) removeAll(state, nowMs)
  const withValues = siblings.filter(hasContent)
  const joined = siblings.reduce(joinTwo)
  joined.expiry = (withValues.length > 0 ? withValues : siblings).map(({ expiry }) => expiry).reduce(laterExpiry)
  joined.createdAtMs = createdAtMs
  removeDuplicatesOfRemovedItems(joined)
  return joined
}

function hasContent({ fields }: MergingState): boolean {
  for (const { items, subtotals } of fields.values())
    if (items.length > 0 || subtotals.some(({ added, removed }) => added.count > removed.count)) return true
  return false
}

function laterExpiry(a: Expiry, b: Expiry): Expiry {
  return (a.stampUs - b.stampUs || a.atMs - b.atMs) >= 0 ? a : b
}

const hasSeen = ({ vector }: MergingState, { actor, counter }: EditDot): boolean => (vector.get(actor) ?? 0) >= counter

function joinTwo(a: MergingState, b: MergingState): MergingState {
  /** Keeps what both states have, and what one has and the other has not seen. */
  function joinByDots<Part extends EditDot>(ofA: readonly Part[], ofB: readonly Part[]): Part[] {
    const isInB = (part: Part): boolean => ofB.some((other) => compareEditDots(part, other) === 0)
    return [...ofA.filter((part) => !hasSeen(b, part) || isInB(part)), ...ofB.filter((part) => !hasSeen(a, part))]
  }

  function joinSubtotals(ofA: readonly Subtotal[], ofB: readonly Subtotal[]): Subtotal[] {
    const joined = ofB.filter((subtotal) => !hasSeen(a, subtotal) && !ofA.some(({ actor }) => actor === subtotal.actor))
    for (const subtotal of ofA) {
      const other = ofB.find(({ actor }) => actor === subtotal.actor)
      if (other !== undefined) joined.push(laterSubtotal(subtotal, other))
      else if (!hasSeen(b, subtotal)) joined.push(subtotal)
    }
    return joined
  }

  const joined = emptyState()
  joined.stampUs = Math.max(a.stampUs, b.stampUs)
  for (const [actor, counter] of [...a.vector, ...b.vector])
    joined.vector.set(actor, Math.max(counter, joined.vector.get(actor) ?? 0))
  for (const key of new Set([...a.fields.keys(), ...b.fields.keys()])) {
    const first = a.fields.get(key) ?? emptyField
    const second = b.fields.get(key) ?? emptyField
    setField(joined, key, {
      items: joinByDots(first.items, second.items),
      subtotals: joinSubtotals(first.subtotals, second.subtotals),
    })
  }
  const [writesOfA, writesOfB] = [byIdentity(a.recentWrites), byIdentity(b.recentWrites)]
  for (const [identity, { writer, sequence }] of new Map([...writesOfA, ...writesOfB])) {
    const [first, second] = [writesOfA.get(identity), writesOfB.get(identity)]
    const duplicates = joinByDots(first?.duplicates ?? [], second?.duplicates ?? []).sort(compareEditDots)
    const timeMs = Math.max(first?.timeMs ?? 0, second?.timeMs ?? 0)
    if (duplicates.length > 0) joined.recentWrites.push({ writer, sequence, timeMs, duplicates })
  }
  return joined
}

function byIdentity(writes: readonly RecentWrite[]): Map<string, RecentWrite> {
  return new Map(writes.map((write) => [`${write.writer} ${write.sequence}`, write]))
}

function laterSubtotal(a: Subtotal, b: Subtotal): Subtotal {
  const { actor, counter, added } = a.counter >= b.counter ? a : b
  const order = a.removed.upTo - b.removed.upTo || a.removed.count - b.removed.count || a.removed.atMs - b.removed.atMs
  return { actor, counter, added, removed: (order >= 0 ? a : b).removed }
}

/** All duplicates of a write have put the same fields. So if one lacks an item, that was removed. */
function removeDuplicatesOfRemovedItems(state: MergingState): void {
  const nameOf = ({ actor, counter }: EditDot): string => actor + counter
  const repeated = state.recentWrites.filter(({ duplicates }) => duplicates.length > 1)
  if (repeated.length === 0) return
  const duplicatesOf = new Map(repeated.flatMap(({ duplicates }) => duplicates.map((dot) => [nameOf(dot), duplicates])))
  for (const [key, { items, subtotals }] of state.fields) {
    const hasItem = (dot: EditDot): boolean => items.some((item) => compareEditDots(item, dot) === 0)
    const left = items.filter((item) => duplicatesOf.get(nameOf(item))?.every(hasItem) !== false)
    if (left.length < items.length) setField(state, key, { items: left, subtotals })
  }
}

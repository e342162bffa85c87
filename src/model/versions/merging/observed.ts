/**
 * Removes exactly what a client has read. Say RENAME reads the counter `hits` at 10 and copies it,
 * while another client adds 2. A delete would remove all 12. But RENAME sends back the state that
 * it has **observed**, so only the first 10 are removed, and `hits` stays at 2.
 */
import { noBytes } from '../../../base/bytes.ts'
import { alignDuplicateItems } from './recent-writes.ts'
import { compareEditDots, emptyField, hasSeen, type MergingState, setField, subtotalOf } from './state.ts'
import { allFields, decodeState, encodeState } from './state-codec.ts'
import type { UnreadIncrements } from './unread-increments.ts'

/** Returns an encoded state without the bytes of its values, which a removal does not need. */
export function withoutValues(encoded: Uint8Array): Uint8Array {
  const state = decodeState(encoded, allFields)!
  for (const [key, { items, subtotals }] of state.fields)
    state.fields.set(key, { items: items.map((item) => ({ ...item, value: noBytes })), subtotals })
  return encodeState(state, true)
}

/**
 * Whether `state` has all items and increments of `observed`. It may also lack some that it has
 * never received, if the client has read them on the other side of a network partition.
 */
export function hasAllOf(state: MergingState, observed: MergingState): boolean {
  return observed.fields.entries().every(([key, { items, subtotals }]) => {
    const current = state.fields.get(key) ?? emptyField
    return (
      items.every((item) => current.items.some((each) => compareEditDots(each, item) === 0)) &&
      subtotals.every(({ actor, counter, removed }) => {
        const own = subtotalOf(state, key, actor)
        return removed.upTo >= counter || (own?.removed.upTo === removed.upTo && own.counter >= counter)
      })
    )
  })
}

/** Removes the items and increments of `observed`. `unread` has the other increments of `state`. */
export function removeObserved(
  state: MergingState,
  observed: MergingState,
  unread: UnreadIncrements,
  atMs: number,
): void {
  for (const key of observed.fields.keys()) {
    // With the stamp 0, all unread increments count as later than the removal, and all items stay.
    unread.removeField(key, 0, 0, atMs)
    const { items, subtotals } = state.fields.get(key) ?? emptyField
    setField(state, key, { items: items.filter((item) => !hasSeen(observed, item)), subtotals })
  }
  alignDuplicateItems(state)
}

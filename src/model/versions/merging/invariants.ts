/**
 * The rules that every join and every edit must keep (state.ts). A forged state can break them
 * without being malformed, so call these functions only if `expensiveChecks` are enabled.
 */
import { assert } from '../../../base/assert.ts'
import { forEachSurplus } from './recent-writes.ts'
import {
  compareEditDots,
  type EditDot,
  emptyField,
  hasSeen,
  type MergingState,
  type Subtotal,
  subtotalOf,
  type Tally,
  watermarkOf,
} from './state.ts'

/** Asserts that a state is consistent in itself. */
export function assertState(state: MergingState): void {
  const surplus = new Map<Subtotal, number>()
  const addSurplus = (key: string, actor: string, { count }: Tally): void => {
    const subtotal = subtotalOf(state, key, actor)!
    surplus.set(subtotal, (surplus.get(subtotal) ?? 0) + count)
  }
  for (const write of state.recentWrites) forEachSurplus(state, write, addSurplus)
  for (const { items, subtotals } of state.fields.values()) {
    for (const dot of [...items, ...subtotals]) assert(hasSeen(state, dot), 'The vector must cover every dot')
    assert(new Set(subtotals.map(({ actor }) => actor)).size === subtotals.length, 'An actor must have one subtotal')
    for (const subtotal of subtotals) {
      const gone = watermarkOf(subtotal)
      const count = subtotal.added.count - gone.count
      assert(count >= 0 && gone.upTo <= subtotal.counter, 'A watermark must not exceed its subtotal')
      assert(gone.upTo >= subtotal.removed.upTo, 'An expiry must not undo a removal')
      assert((surplus.get(subtotal) ?? 0) <= count, 'A surplus must not exceed its count')
    }
  }
}

/** Asserts that `joined` keeps what `state` has, unless `other` has removed it. */
export function assertJoinKeeps(joined: MergingState, state: MergingState, other: MergingState): void {
  for (const [actor, counter] of state.vector)
    assert(hasSeen(joined, { actor, counter }), 'A join must not lower the vector')
  for (const [key, { items, subtotals }] of state.fields) {
    for (const item of items) {
      const isRemoved = hasSeen(other, item) && !hasItem(other, key, item)
      assert(hasItem(joined, key, item) !== isRemoved, 'A join must drop exactly the removed items')
    }
    for (const subtotal of subtotals) {
      const { actor, counter, removed } = subtotal
      const isForgotten = hasSeen(other, subtotal) && subtotalOf(other, key, actor) === undefined
      if (isForgotten) continue
      // The tallies may be lower, because they restart when an actor has forgotten its removed subtotal.
      const kept = subtotalOf(joined, key, actor)
      assert(kept !== undefined && kept.counter >= counter, 'A join must not lower a subtotal')
      assert(kept.removed.upTo >= removed.upTo, 'A join must not undo a removal')
    }
  }
}

function hasItem({ fields }: MergingState, key: string, dot: EditDot): boolean {
  return (fields.get(key) ?? emptyField).items.some((item) => compareEditDots(item, dot) === 0)
}

/**
 * Counts each write once. Say replica A applies an increment and then hangs, so the coordinator
 * sends it to B as well. Neither replica can know of the other, and both add it to their subtotals.
 * So each state notes its **recent writes**, and the join finds that this one has two
 * **duplicates**. Readers subtract the second, which is the **surplus**. If one duplicate was
 * removed or has expired, then none counts.
 *
 * A state never forgets a write whose duplicate can still arrive. It forgets a write when its
 * writer confirms it (editor.ts), or when the horizon has passed it.
 */
import {
  addTallies,
  compareEditDots,
  type Duplicate,
  type EditDot,
  type Item,
  type MergingState,
  type RecentWrite,
  type Subtotal,
  setField,
  subtotalOf,
  type Tally,
  watermarkOf,
} from './state.ts'

/** A duplicate that has all edits of its write must be the one that counts, because it may be acknowledged. */
export const compareDuplicates = (a: Duplicate, b: Duplicate): number => b.edits - a.edits || compareEditDots(a, b)

/** Returns what a write counts against `BucketLimits.recentWritesBytesMax`, which is about its stored size. */
export function recentWriteBytes({ duplicates }: RecentWrite): number {
  let bytes = 16
  for (const { amounts, expiredAtMs } of duplicates) {
    bytes += expiredAtMs === 0 ? 8 : 16
    for (const [key] of amounts) bytes += 7 + key.length
  }
  return bytes
}

/** Whether the subtotal of a field includes the increments that a write has made. */
export function isCounted(state: MergingState, key: string, { actor, counter }: EditDot): boolean {
  const subtotal = subtotalOf(state, key, actor)
  return subtotal !== undefined && watermarkOf(subtotal).upTo < counter
}

/** Calls `visit` for the increments of a write that a subtotal includes, although they must not count. */
export function forEachSurplus(
  state: MergingState,
  { duplicates }: RecentWrite,
  visit: (key: string, actor: string, amount: Tally) => void,
): void {
  if (duplicates.length === 1) return
  if (!duplicates.some((duplicate) => duplicate.amounts.some(([key]) => isCounted(state, key, duplicate)))) return
  const amounts = duplicates.flatMap((duplicate) =>
    duplicate.amounts.map(([key, amount]) => ({ key, duplicate, amount })),
  )
  for (const [key, all] of Map.groupBy(amounts, ({ key }) => key)) {
    const counted = all.filter(({ duplicate, amount }) => amount.count > 0 && isCounted(state, key, duplicate))
    for (const { duplicate, amount } of counted.slice(counted.length === all.length ? 1 : 0))
      visit(key, duplicate.actor, amount)
  }
}

/** Returns the duplicates that `state` has of the write that has this dot in `other`. */
export function duplicatesIn(state: MergingState, other: MergingState, dot: EditDot): readonly Duplicate[] {
  const write = other.recentWrites.find(({ duplicates }) => duplicates.some((each) => compareEditDots(each, dot) === 0))
  const own = state.recentWrites.find(({ writer, sequence }) => writer === write?.writer && sequence === write.sequence)
  return own?.duplicates ?? []
}

/**
 * All duplicates of a write have put the same fields. So if one lacks an item, that was removed.
 * And if the item of one has expired, then all have.
 */
export function alignDuplicateItems(state: MergingState): void {
  const nameOf = ({ actor, counter }: EditDot): string => actor + counter
  const repeated = state.recentWrites.filter(({ duplicates }) => duplicates.length > 1)
  if (repeated.length === 0) return
  const duplicatesOf = new Map(repeated.flatMap(({ duplicates }) => duplicates.map((dot) => [nameOf(dot), duplicates])))
  for (const [key, { items, subtotals }] of state.fields) {
    const aligned = (item: Item): Item[] => {
      let { expiredAtMs } = item
      for (const dot of duplicatesOf.get(nameOf(item)) ?? []) {
        const duplicate = items.find((each) => compareEditDots(each, dot) === 0)
        if (duplicate === undefined) return []
        expiredAtMs ||= duplicate.expiredAtMs
      }
      return [{ ...item, expiredAtMs }]
    }
    setField(state, key, { items: items.flatMap(aligned), subtotals })
  }
}

/**
 * Forgets the writes before the horizon. Their duplicates are all known by now, so every replica
 * finds the same surplus. It becomes a part of the subtotal's removal.
 */
export function forgetWritesBefore(state: MergingState, horizonMs: number): void {
  const isOld = ({ timeMs }: RecentWrite): boolean => timeMs < horizonMs
  if (state.recentWrites.some(isOld))
    state.recentWrites = state.recentWrites.filter((write) => !isOld(write) || !removeSurplus(state, write))
}

/**
 * Returns false, and changes nothing, while a subtotal of the write has expired increments. That
 * expiry may still be undone, and the surplus with it.
 */
function removeSurplus(state: MergingState, write: RecentWrite): boolean {
  const surplus: [key: string, actor: string, amount: Tally][] = []
  forEachSurplus(state, write, (...each) => surplus.push(each))
  const hasExpired = ({ actor, amounts }: Duplicate): boolean =>
    amounts.some(([key]) => subtotalOf(state, key, actor)?.expired !== undefined)
  if (surplus.length > 0 && write.duplicates.some(hasExpired)) return false
  for (const [key, actor, amount] of surplus) {
    const { items, subtotals } = state.fields.get(key)!
    const corrected = (subtotal: Subtotal): Subtotal => ({
      ...subtotal,
      removed: { ...subtotal.removed, ...addTallies(subtotal.removed, amount), atMs: 0 },
    })
    setField(state, key, { items, subtotals: subtotals.map((each) => (each.actor === actor ? corrected(each) : each)) })
  }
  return true
}

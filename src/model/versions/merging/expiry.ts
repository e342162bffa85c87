/**
 * What happens to the values of a key that expires. Say a session expires in the west during a
 * network partition, while the east has extended it. A write in the west must then start an empty
 * session, but it must not delete the old values, because they are alive in the east.
 *
 * So an expiry only marks items and increments as **expired**, which hides them from readers. When
 * the east's state arrives, the join **revives** them. Once the horizon has passed a mark, no such
 * state can arrive any more, and the marked values are removed.
 */
import { duplicatesIn, isCounted } from './recent-writes.ts'
import {
  compareEditDots,
  type Duplicate,
  type EditDot,
  type Field,
  hasSeen,
  type Item,
  type MergingState,
  type Subtotal,
  setField,
  subtotalOf,
  unpackedOf,
  watermarkOf,
  wholeOf,
} from './state.ts'
import { StateView } from './view.ts'

export const isExpired = ({ expiry }: MergingState, nowMs: number): boolean => expiry.atMs !== 0 && expiry.atMs <= nowMs

/** Returns when values of a state last expired, or 0. A join can mark values although the key lives on. */
export function lastExpiryOf(state: MergingState, nowMs: number): number {
  if (isExpired(state, nowMs)) return state.expiry.atMs
  let atMs = state.expiredAtMs
  for (const [, { items, subtotals }] of unpackedOf(state)) {
    for (const { expiredAtMs } of items) atMs = Math.max(atMs, expiredAtMs)
    for (const { expired } of subtotals) atMs = Math.max(atMs, expired?.atMs ?? 0)
  }
  return atMs
}

/** Marks all values of a state as expired. */
export function expireAll(state: MergingState, atMs: number): void {
  // Until the marks are final, these increments can be revived, and so can their duplicates.
  const expires = (duplicate: Duplicate): boolean => duplicate.amounts.some(([key]) => isCounted(state, key, duplicate))
  state.recentWrites = state.recentWrites.map((write) =>
    write.timeMs < atMs && write.duplicates.some(expires) ? { ...write, timeMs: atMs } : write,
  )
  for (const [key, { items, subtotals }] of state.fields) {
    state.fields.set(key, {
      items: items.map((item) => (item.expiredAtMs === 0 ? { ...item, expiredAtMs: atMs } : item)),
      subtotals: subtotals.map((subtotal) =>
        watermarkOf(subtotal).upTo < subtotal.counter ? { ...subtotal, expired: wholeOf(subtotal, atMs) } : subtotal,
      ),
    })
  }
}

/** Removes the values that were marked as expired before a time. */
export function removeExpiredBefore(state: MergingState, timeMs: number): void {
  const isOldItem = ({ expiredAtMs }: Item): boolean => expiredAtMs !== 0 && expiredAtMs < timeMs
  const isOldSubtotal = ({ expired }: Subtotal): boolean => expired !== undefined && expired.atMs < timeMs
  for (const [key, { items, subtotals }] of unpackedOf(state)) {
    if (!items.some(isOldItem) && !subtotals.some(isOldSubtotal)) continue
    setField(state, key, {
      items: items.filter((item) => !isOldItem(item)),
      subtotals: subtotals.map((each) =>
        isOldSubtotal(each) ? { ...each, removed: each.expired!, expired: undefined } : each,
      ),
    })
  }
}

const itemOf = ({ fields }: MergingState, key: string, item: Item): Item | undefined =>
  fields.get(key)?.items.find((other) => compareEditDots(item, other) === 0)

/**
 * Returns the duplicates with which `state` has applied the expiry that has this dot in `live`. Say
 * the east extends a session, and the client repeats that write in the west, where the session has
 * just expired. That duplicate came too late to extend the session, so it does not count. But it
 * does count if both replicas had found the same values expired.
 */
function timelyDuplicatesIn(state: MergingState, live: MergingState, dot: EditDot): readonly Duplicate[] {
  const original = duplicatesIn(live, live, dot).find((each) => compareEditDots(each, dot) === 0)
  return duplicatesIn(state, live, dot).filter(
    ({ expiredAtMs }) => expiredAtMs <= live.createdAtMs || expiredAtMs === original?.expiredAtMs,
  )
}

/**
 * Whether `live` has an expiry that `state` has not applied, not even as a duplicate. A key that
 * never got an expiry has extended nothing.
 */
export function hasUnseenExpiry(live: MergingState, state: MergingState): boolean {
  if (live.expiry.isUnset) return false
  return live.expiryDots.some((dot) => !hasSeen(state, dot) && timelyDuplicatesIn(state, live, dot).length === 0)
}

/**
 * Whether the join must ignore the expiry of `state`, because a sibling has an earlier attempt of
 * its write. Say the east extends a key and then shortens it, and the client repeats the extension
 * in the west. The repeat has the latest stamp, but a write ranks as its first attempt, and the
 * east's expiry has outranked that.
 *
 * The repeat stays if it has seen any attempt of the expiry that would win instead. It may have
 * replaced later ones too, which no sibling has any more.
 */
export function hasRepeatedExpiry(state: MergingState, siblings: readonly MergingState[]): boolean {
  const [dot] = state.expiryDots
  if (dot === undefined) return false
  const earlier = siblings.filter(({ expiry }) => expiry.stampUs < state.expiry.stampUs)
  const isOtherAttempt = (duplicate: Duplicate): boolean => compareEditDots(duplicate, dot) !== 0
  if (!earlier.some((other) => timelyDuplicatesIn(other, state, dot).some(isOtherAttempt))) return false
  const nextUs = Math.max(...earlier.map(({ expiry }) => expiry.stampUs))
  return earlier.some((other) => {
    const [next] = other.expiryDots
    if (other.expiry.stampUs !== nextUs || next === undefined) return false
    return !hasSeen(state, next) && timelyDuplicatesIn(state, other, next).length === 0
  })
}

/** Whether `state` was created after an expiry that `live` has put off, by a write that `state` has not seen. */
export function outlives(live: MergingState, state: MergingState): boolean {
  return live.createdAtMs < state.expiredAtMs && hasUnseenExpiry(live, state)
}

/** Whether readers of `joined` see a value of `state`. */
export function showsValueOf(joined: MergingState, state: MergingState): boolean {
  const view = new StateView(joined)
  for (const [key, { items, subtotals }] of state.fields) {
    const shown = view.valueOf(key)
    const isShown = (item: Item): boolean =>
      typeof shown === 'object' ? compareEditDots(item, shown) === 0 : itemOf(joined, key, item)?.expiredAtMs === 0
    if (items.some(isShown)) return true
    if (typeof shown === 'bigint' && subtotals.some((subtotal) => isCounted(joined, key, subtotal))) return true
  }
  return false
}

/** Whether `live` has kept a value alive that has expired in `state`, by an expiry that `state` has not seen. */
export function keepsAlive(live: MergingState, state: MergingState): boolean {
  if (!hasUnseenExpiry(live, state)) return false
  for (const [key, { items, subtotals }] of state.fields) {
    if (items.some((item) => item.expiredAtMs !== 0 && itemOf(live, key, item)?.expiredAtMs === 0)) return true
    for (const { actor, removed, expired } of subtotals) {
      const other = expired && subtotalOf(live, key, actor)
      if (other && Math.max(watermarkOf(other).upTo, removed.upTo) < Math.min(other.counter, expired.upTo)) return true
    }
  }
  return false
}

/**
 * Returns a copy of `state` in which only those values have expired that have also expired in
 * `live`. The key never expired there, so the writes that `live` has not seen are revived too.
 */
export function revived(state: MergingState, live: MergingState): MergingState {
  const fields = new Map<string, Field>()
  for (const [key, { items, subtotals }] of state.fields) {
    const revivedSubtotal = (subtotal: Subtotal): Subtotal => {
      const { actor, removed, expired } = subtotal
      const other = subtotalOf(live, key, actor)
      // `live` has forgotten the older increments of this subtotal, so it cannot say where they end.
      if (other === undefined && hasSeen(live, { actor, counter: removed.upTo + 1 })) return subtotal
      const earlier = other?.expired
      if (expired === undefined || (earlier?.upTo ?? 0) >= expired.upTo) return subtotal
      return { ...subtotal, expired: earlier !== undefined && earlier.upTo > removed.upTo ? earlier : undefined }
    }
    fields.set(key, {
      items: items.map((item) => (itemOf(live, key, item)?.expiredAtMs ? item : { ...item, expiredAtMs: 0 })),
      subtotals: subtotals.map(revivedSubtotal),
    })
  }
  return { ...state, fields }
}

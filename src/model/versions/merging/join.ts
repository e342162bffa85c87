/** Joins the states of a key's siblings (state.ts). */
import { expensiveChecks } from '../../../base/assert.ts'
import {
  expireAll,
  hasRepeatedExpiry,
  hasUnseenExpiry,
  isExpired,
  keepsAlive,
  outlives,
  revived,
  showsValueOf,
} from './expiry.ts'
import { assertJoinKeeps, assertState } from './invariants.ts'
import { alignDuplicateItems, compareDuplicates } from './recent-writes.ts'
import {
  compareEditDots,
  type EditDot,
  type Expiry,
  emptyField,
  emptyState,
  hasSeen,
  type Item,
  isAllRemoved,
  type MergingState,
  type RecentWrite,
  type Subtotal,
  setField,
  type Watermark,
  watermarkOf,
} from './state.ts'

/**
 * Returns the join of the states of a key's siblings, and may change them. The order of the
 * siblings does not matter. `nowMs` becomes the time of the marks that the join makes.
 */
export function joinStates(siblings: readonly MergingState[], nowMs: number): MergingState {
  if (siblings.length <= 1) return siblings[0] ?? emptyState()
  const createdAtMs = Math.max(...siblings.map((state) => state.createdAtMs))
  // The write that created the key again would have marked these values as expired, had it seen
  // them. It may have run on a replica that had already purged them.
  for (const state of siblings) if (hadEndedBy(state, createdAtMs)) expireAll(state, nowMs)
  const states = siblings.map((state) => siblings.filter((live) => keepsAlive(live, state)).reduce(revived, state))
  const joined = states.reduce(joinTwo)
  alignDuplicateItems(joined)
  const withValues = states.filter(hasValues)
  joined.expiry = latestExpiryOf(withValues.length > 0 ? withValues : states)
  // A sibling that wrongly took the key for expired has chosen its expiry for a new key. That must
  // not cut short the life of the old one, which continues.
  const isMistaken = (state: MergingState): boolean =>
    !siblings.includes(state) || withValues.some((live) => outlives(live, state))
  const right = withValues.filter((state) => !isMistaken(state))
  const continues = right.length < withValues.length && right.some((state) => showsValueOf(joined, state))
  if (continues && endOf(latestExpiryOf(right)) > endOf(joined.expiry)) joined.expiry = latestExpiryOf(right)
  if (continues && joined.expiry.stampUs > latestExpiryOf(right).stampUs)
    joined.expiry = { ...joined.expiry, onlyLengthens: true }
  if (joined.expiry.isUnset) joined.expiry = missedExpiryOf(siblings, joined.expiry)
  joined.expiryDots = withWinnerFirst(joined, siblings)
  const newest = (continues ? right : siblings).reduce(laterCreated)
  joined.createdAtMs = newest.createdAtMs
  joined.expiredAtMs = newest.expiredAtMs
  if (expensiveChecks.areEnabled) assertState(joined)
  return joined
}

/**
 * Returns the expiry for a key that has none only because a sibling has missed it. Say the east
 * creates a counter, and the west increments it before the EXPIRE arrives. That keeps nothing alive
 * on purpose, so the east's expiry applies, even if it has passed there. Otherwise a rate limit
 * would never end.
 */
function missedExpiryOf(siblings: readonly MergingState[], unset: Expiry): Expiry {
  const holders = siblings.filter(({ expiry }) => expiry.stampUs === unset.stampUs)
  const { createdAtMs } = holders.reduce(laterCreated)
  const missed = siblings.filter(
    (state) =>
      !state.expiry.isUnset &&
      state.expiry.stampUs > unset.stampUs &&
      !hasRepeatedExpiry(state, holders) &&
      // The expiry of an earlier key, which had ended or was deleted, is not meant for this one.
      !hadEndedBy(state, createdAtMs) &&
      !isAllRemoved(state),
  )
  return missed.length > 0 ? latestExpiryOf(missed) : unset
}

/** Returns the expiry dots of a join, beginning with that of the expiry which it has chosen. */
function withWinnerFirst({ expiry, expiryDots }: MergingState, siblings: readonly MergingState[]): EditDot[] {
  const winner = siblings.find((state) => state.expiry.stampUs === expiry.stampUs)?.expiryDots[0]
  const rankOf = (dot: EditDot): number => (winner !== undefined && compareEditDots(dot, winner) === 0 ? 0 : 1)
  return expiryDots.toSorted((a, b) => rankOf(a) - rankOf(b))
}

/** Whether a state had expired when its key was created again. */
function hadEndedBy(state: MergingState, createdAtMs: number): boolean {
  return state.createdAtMs < createdAtMs && isExpired(state, createdAtMs)
}

function laterCreated(a: MergingState, b: MergingState): MergingState {
  return (a.createdAtMs - b.createdAtMs || a.expiredAtMs - b.expiredAtMs) >= 0 ? a : b
}

function hasValues({ fields }: MergingState): boolean {
  for (const { items, subtotals } of fields.values()) {
    if (items.some(({ expiredAtMs }) => expiredAtMs === 0)) return true
    if (subtotals.some((subtotal) => subtotal.added.count > watermarkOf(subtotal).count)) return true
  }
  return false
}

const endOf = ({ atMs }: Expiry): number => atMs || Number.POSITIVE_INFINITY

const compareExpiries = (a: Expiry, b: Expiry): number =>
  a.stampUs - b.stampUs ||
  a.atMs - b.atMs ||
  Number(a.onlyLengthens) - Number(b.onlyLengthens) ||
  Number(b.isUnset) - Number(a.isUnset)

/** Returns the expiry that was set last, unless it may only lengthen a concurrent one that is longer. */
function latestExpiryOf(states: readonly MergingState[]): Expiry {
  const ranked = states.filter((state) => !hasRepeatedExpiry(state, states))
  const latest = ranked.map(({ expiry }) => expiry).reduce((a, b) => (compareExpiries(a, b) >= 0 ? a : b))
  if (!latest.onlyLengthens) return latest
  const holders = states.filter(({ expiry }) => expiry.stampUs === latest.stampUs)
  const concurrent = states.filter((state) => holders.every((holder) => hasUnseenExpiry(state, holder)))
  const other = concurrent.length > 0 ? latestExpiryOf(concurrent) : latest
  return endOf(other) > endOf(latest) ? other : latest
}

function joinTwo(a: MergingState, b: MergingState): MergingState {
  /** Keeps what both states have, and what one has and the other has not seen. */
  function joinByDots<Part extends EditDot>(
    ofA: readonly Part[],
    ofB: readonly Part[],
    joinSame: (first: Part, second: Part) => Part = (first) => first,
  ): Part[] {
    const joined = ofB.filter((part) => !hasSeen(a, part))
    for (const part of ofA) {
      const same = ofB.find((other) => compareEditDots(part, other) === 0)
      if (same !== undefined) joined.push(joinSame(part, same))
      else if (!hasSeen(b, part)) joined.push(part)
    }
    return joined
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
  joined.expiryDots = joinByDots(a.expiryDots, b.expiryDots)
  for (const [actor, counter] of [...a.vector, ...b.vector])
    joined.vector.set(actor, Math.max(counter, joined.vector.get(actor) ?? 0))
  for (const key of new Set([...a.fields.keys(), ...b.fields.keys()])) {
    const first = a.fields.get(key) ?? emptyField
    const second = b.fields.get(key) ?? emptyField
    setField(joined, key, {
      items: joinByDots(first.items, second.items, laterExpiredItem),
      subtotals: joinSubtotals(first.subtotals, second.subtotals),
    })
  }
  const [writesOfA, writesOfB] = [byIdentity(a.recentWrites), byIdentity(b.recentWrites)]
  const recentWrites: RecentWrite[] = []
  for (const [identity, { writer, sequence }] of new Map([...writesOfA, ...writesOfB])) {
    const [first, second] = [writesOfA.get(identity), writesOfB.get(identity)]
    const duplicates = joinByDots(first?.duplicates ?? [], second?.duplicates ?? []).sort(compareDuplicates)
    const timeMs = Math.max(first?.timeMs ?? 0, second?.timeMs ?? 0)
    if (duplicates.length > 0) recentWrites.push({ writer, sequence, timeMs, duplicates })
  }
  joined.recentWrites = recentWrites
  if (expensiveChecks.areEnabled) {
    assertJoinKeeps(joined, a, b)
    assertJoinKeeps(joined, b, a)
  }
  return joined
}

function byIdentity(writes: readonly RecentWrite[]): Map<string, RecentWrite> {
  return new Map(writes.map((write) => [`${write.writer} ${write.sequence}`, write]))
}

const laterExpiredItem = (a: Item, b: Item): Item => (a.expiredAtMs >= b.expiredAtMs ? a : b)

function laterWatermark(a: Watermark, b: Watermark): Watermark {
  return (a.upTo - b.upTo || a.count - b.count || a.atMs - b.atMs) >= 0 ? a : b
}

function laterSubtotal(a: Subtotal, b: Subtotal): Subtotal {
  const { actor, counter, added } = a.counter >= b.counter ? a : b
  const removed = laterWatermark(a.removed, b.removed)
  const highest = laterWatermark(watermarkOf(a), watermarkOf(b))
  return { actor, counter, added, removed, expired: highest.upTo > removed.upTo ? highest : undefined }
}

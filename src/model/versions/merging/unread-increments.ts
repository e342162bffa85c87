/**
 * Keeps a removal that arrives late from erasing later increments. Say a delete is on its way to
 * replica A when a network partition begins. The coordinator hedges, and B acknowledges the delete.
 * A counts seven more likes, and gets its copy of the delete when the partition heals.
 *
 * Later items survive that, because each has a stamp. But a subtotal does not record when its
 * increments were made. So if the key has a later write than the removal, the removal takes only
 * the increments that its coordinator has read, and those that precede it in its own bundle.
 */
import { removeExpiredBefore } from './expiry.ts'
import { forgetWritesBefore } from './recent-writes.ts'
import {
  type Duplicate,
  type EditDot,
  emptyField,
  type MergingState,
  noIncrements,
  removeField,
  type Subtotal,
  setField,
  subtotalOf,
  wholeOf,
} from './state.ts'

/** The increments that a replica has before a bundle, and that the bundle's coordinator has not read. */
export class UnreadIncrements {
  readonly #state: MergingState
  readonly #beforeBundle: MergingState
  readonly #read: MergingState
  readonly #dot: EditDot

  /** The edits of the bundle get the dots after `dot`. May change `read`. */
  constructor(state: MergingState, read: MergingState, dot: EditDot, horizonMs: number) {
    this.#state = state
    this.#beforeBundle = { ...state, fields: state.fields.copy?.() ?? new Map(state.fields) }
    this.#read = read
    this.#dot = dot
    // Moves all surplus that the coordinator has read into the watermarks, for `#hasUnreadSurplus`.
    removeExpiredBefore(read, horizonMs)
    forgetWritesBefore(read, Number.POSITIVE_INFINITY)
  }

  /** Whether a removal can tell the increments of a field that it must spare from those that it takes. */
  canRemove(key: string, stampUs: number): boolean {
    const { subtotals } = this.#state.fields.get(key) ?? emptyField
    return this.#beforeBundle.stampUs < stampUs || !subtotals.some((each) => this.#hasUnreadSurplus(key, each))
  }

  /** Like `removeField` of state.ts, but spares the unread increments if they may be later than `stampUs`. */
  removeField(key: string, stampUs: number, itemsBeforeUs: number, atMs: number): void {
    const state = this.#state
    const { subtotals } = state.fields.get(key) ?? emptyField
    removeField(state, key, itemsBeforeUs, atMs)
    if (this.#beforeBundle.stampUs < stampUs) return
    const unread = subtotals.map((each) => this.#unreadPartOf(key, each, atMs))
    const { items, subtotals: removed } = state.fields.get(key) ?? emptyField
    setField(state, key, { items, subtotals: removed.map((each, index) => unread[index] ?? each) })
    if (unread.some((each) => each?.actor === this.#dot.actor)) this.#markUndone(key)
  }

  /**
   * Whether a watermark includes a duplicate that the coordinator has not read (recent-writes.ts).
   * A watermark from the read would make that duplicate count, and removing the whole subtotal
   * would erase later increments. So the editor refuses the removal. That is rare, because the
   * horizon must have passed the duplicate since the read.
   */
  #hasUnreadSurplus(key: string, { actor, removed }: Subtotal): boolean {
    const read = subtotalOf(this.#read, key, actor)?.removed
    if (read === undefined) return false
    if (read.upTo === removed.upTo) return read.count < removed.count
    return removed.atMs === 0 && removed.count > 0
  }

  /**
   * Returns undefined if the subtotal has no unread increments. A watermark covers only the oldest
   * increments, so those of the bundle are undone instead. No other replica has seen them yet.
   */
  #unreadPartOf(key: string, subtotal: Subtotal, atMs: number): Subtotal | undefined {
    const before = subtotalOf(this.#beforeBundle, key, subtotal.actor)
    const read = subtotalOf(this.#read, key, subtotal.actor)
    const removed = read !== undefined && read.counter > subtotal.removed.upTo ? wholeOf(read, atMs) : subtotal.removed
    if (before === undefined || before.counter <= removed.upTo) return undefined
    const { expired } = subtotal
    if (expired === undefined || expired.upTo <= removed.upTo) return { ...before, removed, expired: undefined }
    return { ...before, removed, expired: expired.upTo > before.counter ? wholeOf(before, expired.atMs) : expired }
  }

  /** Notes in the recent writes of the bundle that their increments were undone, so that no duplicate counts. */
  #markUndone(key: string): void {
    const { actor, counter } = this.#dot
    const marked = (duplicate: Duplicate): Duplicate => {
      if (duplicate.actor !== actor || duplicate.counter <= counter) return duplicate
      const amounts = duplicate.amounts.map(([field, tally]) => [field, field === key ? noIncrements : tally] as const)
      return { ...duplicate, amounts }
    }
    this.#state.recentWrites = this.#state.recentWrites.map((write) => ({
      ...write,
      duplicates: write.duplicates.map(marked),
    }))
  }
}

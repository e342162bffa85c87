/**
 * Applies edits to the state of a key, on the replica that gives them their dots. An edit that is
 * refused changes nothing.
 */
import { Limits } from '../../config.ts'
import { counterOf } from '../counter.ts'
import { addsFields, type Edit, type Edited, type EditRefusal, type EditWrite, type FieldEdit } from './edit.ts'
import {
  addTo,
  type EditDot,
  emptyField,
  fieldKeyOf,
  forEachSurplus,
  isExpired,
  type MergingState,
  type MergingType,
  noIncrements,
  type RecentWrite,
  removeField,
  type Subtotal,
  setField,
  typeOfField,
} from './state.ts'
import { StateView, totalOf } from './view.ts'

export type EditorOptions = {
  /** The edits get the dots after this one. */
  readonly dot: EditDot
  /** The latest stamp that their receiver has read. The edits get later ones. */
  readonly readStampUs: number
  /** Times in milliseconds since 1970. Edits that began before `closedMs` are refused. */
  readonly nowMs: number
  readonly closedMs: number
  /** The state has every write before this time, and every write that was concurrent with one of them. */
  readonly horizonMs: number
  /** The bucket's limit. Those of merging buckets apply too. */
  readonly valueBytesMax: number
}

/** Totals stay below this, so that the sum of all sites still fits into 64 bits. */
const totalMax = 2n ** 59n
const safeMax = BigInt(Number.MAX_SAFE_INTEGER)
/** What a field counts besides its name and its value. A counter has no other size. */
const fieldBytes = 16

const sizeOf = (key: string, value: Pick<FieldEdit, 'value'> | bigint | undefined): number =>
  value === undefined ? 0 : fieldBytes + key.length - 1 + (typeof value === 'bigint' ? 0 : value.value!.length)
const magnitudeOf = (total: bigint): bigint => (total < 0n ? -total : total)

export class StateEditor {
  readonly #state: MergingState
  readonly #options: EditorOptions
  #counter: number
  #stampUs: number
  #view!: StateView
  /** The key's type and size. A key without a value has no type. */
  #type: MergingType | undefined
  #bytes = 0

  constructor(state: MergingState, options: EditorOptions) {
    this.#state = state
    this.#options = options
    this.#counter = options.dot.counter
    this.#stampUs = options.readStampUs
    forgetBefore(state, options.horizonMs)
    this.#measure()
  }

  get hasValue(): boolean {
    return this.#type !== undefined
  }

  /** Removes what has expired, or is hidden by another type. Then finds the type and the size. */
  #measure(): void {
    const state = this.#state
    const { nowMs } = this.#options
    const type = isExpired(state, nowMs) ? undefined : new StateView(state).type
    for (const key of state.fields.keys())
      if (typeOfField(key) !== type) removeField(state, key, Number.POSITIVE_INFINITY, nowMs)
    this.#view = new StateView(state)
    this.#type = type
    this.#bytes = 0
    for (const key of state.fields.keys()) this.#bytes += sizeOf(key, this.#view.valueOf(key))
  }

  apply(write: EditWrite): Edited | EditRefusal {
    const state = this.#state
    const { edit, writer, sequence, openFrom } = write
    const existed = this.hasValue
    const type = edit.type ?? this.#type ?? 'set'
    if (writer !== 0 && state.recentWrites.some((each) => each.writer === writer && each.sequence === sequence))
      return this.#resultOf(edit, type, existed)
    const refusal = write.firstMs < this.#options.closedMs ? 'TIMEOUT' : this.#refusalOf(edit, type)
    if (refusal !== undefined) return refusal

    const dot = { actor: this.#options.dot.actor, counter: ++this.#counter }
    // A write that arrives late keeps its stamp, so it replaces no item that was put after it.
    this.#stampUs = Math.max(this.#stampUs + 1, write.timeUs)
    state.vector.set(dot.actor, dot.counter)
    state.stampUs = Math.max(state.stampUs, this.#stampUs)
    this.#setExpiry(edit)
    const amounts = this.#editFields(write, type, dot)
    if (writer !== 0) {
      const isConfirmed = (each: RecentWrite): boolean =>
        each.writer === writer && each.sequence < openFrom && each.duplicates.length === 1
      if (state.recentWrites.some(isConfirmed))
        state.recentWrites = state.recentWrites.filter((each) => !isConfirmed(each))
      const timeMs = Math.max(write.firstMs, Math.floor(write.timeUs / 1000))
      state.recentWrites.push({
        writer,
        sequence,
        timeMs,
        duplicates: [{ actor: dot.actor, counter: dot.counter, amounts }],
      })
    }
    const result = this.#resultOf(edit, type, existed)
    if (!isExpired(state, this.#options.nowMs)) return result
    this.#measure()
    return { ...result, exists: false, expiresAtMs: 0 }
  }

  #refusalOf(edit: Edit, type: MergingType): EditRefusal | undefined {
    const { clears, fields } = edit
    if (!clears && fields.size > 0 && this.hasValue && (type !== this.#type || (type === 'string' && !edit.type)))
      return 'WRONG_TYPE'
    let bytes = clears ? 0 : this.#bytes
    for (const [name, field] of fields) {
      const key = fieldKeyOf(type, name)
      const before = clears ? undefined : this.#view.valueOf(key)
      const { removes, value, amount } = field
      bytes += sizeOf(key, amount ?? (value && field)) - sizeOf(key, before)
      if (amount === undefined) continue
      const base = removes ? counterOf(value) : totalOf(before)
      if (base === undefined) return 'NOT_AN_INTEGER'
      const magnitude = magnitudeOf(base + amount)
      const isReturning = magnitude <= magnitudeOf(base) && base * (base + amount) > 0n
      if (edit.needsSafeTotals ? magnitude > safeMax : magnitude > totalMax && !isReturning) return 'INTEGER_OVERFLOW'
    }
    // A value that has grown beyond the limit by merges may shrink, and a backup may restore it.
    const bytesMax = clears ? Limits.mergingPutBytesMax + fieldBytes : Limits.mergingValueBytesMax
    const isTooLarge = bytes > Math.min(bytesMax, this.#options.valueBytesMax + fieldBytes)
    return isTooLarge && bytes > this.#bytes ? 'VALUE_TOO_LARGE' : undefined
  }

  #setExpiry(edit: Edit): void {
    const state = this.#state
    const { expiresAtMs: atMs, setsExpiry } = edit
    if (this.hasValue) {
      if (setsExpiry && this.#stampUs > state.expiry.stampUs) state.expiry = { atMs, stampUs: this.#stampUs }
    } else if (addsFields(edit)) {
      // A key that is created without an expiry must not undo one that a concurrent write sets.
      const stampUs = Math.max(state.expiry.stampUs + 1, setsExpiry || atMs !== 0 ? this.#stampUs : 0)
      state.expiry = { atMs, stampUs }
      state.createdAtMs = Math.max(state.createdAtMs, this.#options.nowMs)
    }
  }

  /** Returns the increments by field. */
  #editFields({ edit, isRepeat }: EditWrite, type: MergingType, dot: EditDot): [string, bigint][] {
    const state = this.#state
    const { nowMs } = this.#options
    const { clears, fields, contentType } = edit
    const stampUs = this.#stampUs
    const amounts: [string, bigint][] = []
    let hasRemovedIncrements = false
    if (clears) {
      for (const key of state.fields.keys())
        if (typeOfField(key) !== type || !fields.has(key.slice(1))) removeField(state, key, stampUs, nowMs)
    }
    for (const [name, { removes, value, amount }] of fields) {
      const key = fieldKeyOf(type, name)
      this.#bytes -= sizeOf(key, this.#view.valueOf(key))
      if (removes || clears) {
        hasRemovedIncrements ||= (state.fields.get(key)?.subtotals.length ?? 0) > 0
        // A repeated put only hides the earlier items. If two repeats each removed the first attempt
        // of the other, then both writes would count as removed.
        removeField(state, key, isRepeat && value !== undefined ? 0 : stampUs, nowMs)
      }
      let { items, subtotals } = state.fields.get(key) ?? emptyField
      if (value !== undefined)
        items = [...items, { actor: dot.actor, counter: dot.counter, stampUs, value, contentType }]
      if (amount !== undefined) {
        subtotals = incremented(subtotals, dot, amount)
        amounts.push([key, amount])
      }
      setField(state, key, { items, subtotals })
      this.#bytes += sizeOf(key, this.#view.valueOf(key))
    }
    if (clears || hasRemovedIncrements) this.#measure()
    else this.#type = this.#bytes === 0 ? undefined : type
    return amounts
  }

  #resultOf({ fields }: Edit, type: MergingType, existed: boolean): Edited {
    const totals: bigint[] = []
    for (const [name, { amount }] of fields) {
      if (amount !== undefined) totals.push(totalOf(this.#view.valueOf(fieldKeyOf(type, name))) ?? 0n)
    }
    const { expiry, stampUs } = this.#state
    const exists = this.hasValue
    return { existed, exists, expiresAtMs: exists ? expiry.atMs : 0, modifiedAtMs: Math.floor(stampUs / 1000), totals }
  }

  /**
   * Call this after the last edit. Forgets the oldest recent writes beyond the limit, and returns their
   * number: a repeat of them would count again. Writes with known duplicates stay, and displace no others.
   */
  limitRecentWrites(): number {
    const state = this.#state
    if (state.recentWrites.length <= Limits.recentWritesMax) return 0
    const single = state.recentWrites.filter(({ duplicates }) => duplicates.length === 1)
    const excess = Math.max(0, single.length - Limits.recentWritesMax)
    const forgotten = new Set(single.sort((a, b) => a.timeMs - b.timeMs).slice(0, excess))
    state.recentWrites = state.recentWrites.filter((write) => !forgotten.has(write))
    return forgotten.size
  }
}

function incremented(subtotals: readonly Subtotal[], { actor, counter }: EditDot, amount: bigint): Subtotal[] {
  const own = subtotals.find((subtotal) => subtotal.actor === actor)
  // Another replica may still have an earlier subtotal of this actor, which was removed and forgotten here.
  const removed = own?.removed ?? { count: 0, sum: 0n, upTo: counter - 1, atMs: 0 }
  const next = { actor, counter, added: addTo(own?.added ?? noIncrements, amount), removed }
  return own === undefined ? [...subtotals, next] : subtotals.map((subtotal) => (subtotal === own ? next : subtotal))
}

/**
 * Forgets the recent writes before the horizon, and the subtotals that were removed before it. Their
 * duplicates are all known by now, so every replica finds the same surplus. It becomes a part of the removal.
 */
function forgetBefore(state: MergingState, horizonMs: number): void {
  const isOld = ({ timeMs }: RecentWrite): boolean => timeMs < horizonMs
  if (state.recentWrites.some(isOld)) {
    const remove = (key: string, actor: string, amount: bigint): void => {
      const { items, subtotals } = state.fields.get(key)!
      const corrected = (subtotal: Subtotal): Subtotal => ({
        ...subtotal,
        removed: { ...subtotal.removed, ...addTo(subtotal.removed, amount) },
      })
      setField(state, key, {
        items,
        subtotals: subtotals.map((each) => (each.actor === actor ? corrected(each) : each)),
      })
    }
    for (const write of state.recentWrites) if (isOld(write)) forEachSurplus(state, write, remove)
    state.recentWrites = state.recentWrites.filter((write) => !isOld(write))
  }
  const isGone = ({ counter, removed }: Subtotal): boolean => removed.upTo >= counter && removed.atMs < horizonMs
  for (const [key, { items, subtotals }] of state.fields)
    if (subtotals.some(isGone)) setField(state, key, { items, subtotals: subtotals.filter((each) => !isGone(each)) })
}

/**
 * Applies edits to the state of a key, on the replica that gives them their dots. An edit that is
 * refused changes nothing.
 */
import { assert, expensiveChecks } from '../../../base/assert.ts'
import { counterOf } from '../counter.ts'
import {
  addsFields,
  type BundledEdits,
  type Claim,
  type Edit,
  type Edited,
  type EditGroup,
  type EditRefusal,
  type EditWrite,
  type FieldEdit,
  groupsOf,
} from './edit.ts'
import { expireAll, isExpired, lastExpiryOf, removeExpiredBefore } from './expiry.ts'
import { assertState } from './invariants.ts'
import { hasAllOf, removeObserved } from './observed.ts'
import { forgetWritesBefore } from './recent-writes.ts'
import { growsTooLarge, hasWrongType, overflows, sizeOfField, sizeOfPacked } from './refusals.ts'
import {
  addTallies,
  type EditDot,
  emptyField,
  fieldKeyOf,
  hasSeen,
  type MergingState,
  type MergingType,
  noIncrements,
  removeField,
  type Subtotal,
  setField,
  type Tally,
  typeOfField,
  unpackedOf,
} from './state.ts'
import { allFields, decodeState, encodeState } from './state-codec.ts'
import { UnreadIncrements } from './unread-increments.ts'
import { StateView, totalOf } from './view.ts'
import { WriteIndex } from './write-index.ts'

/** The client that has claimed a key. If the claim has expired, another client may take it. */
export type ClaimHolder = { readonly id: number; readonly isExpired: boolean }

export type EditorOptions = {
  /** The edits get the dots after this one. */
  readonly dot: EditDot
  /** The latest stamp that their coordinator has read. The edits get later ones. */
  readonly readStampUs: number
  /** The state that it has read. Only removals need it, and only if the replica has another state. */
  readonly readState?: MergingState | undefined
  /** Times in milliseconds since 1970. Edits that began before `closedMs` are refused. */
  readonly nowMs: number
  readonly closedMs: number
  /** The state has every write before this time, and every write that was concurrent with one of them. */
  readonly horizonMs: number
  /** Whether the key has other replicas, which may have extended it. */
  readonly isReplicated: boolean
  /** The bucket's limit. Those of merging buckets apply too. */
  readonly valueBytesMax: number
  readonly holder?: ClaimHolder | undefined
}

export class StateEditor {
  /** The holder of the key's claim, after the edits so far. */
  holder: ClaimHolder | undefined
  readonly #state: MergingState
  readonly #options: EditorOptions
  readonly #unread: UnreadIncrements | undefined
  #counter: number
  #stampUs: number
  #view!: StateView
  /** The key's type and size. A key without a value has no type. */
  #type: MergingType | undefined
  #bytes = 0
  #lastExpiredAtMs = 0
  readonly #recentWrites: WriteIndex

  constructor(state: MergingState, options: EditorOptions) {
    this.#state = state
    this.#options = options
    this.holder = options.holder
    this.#counter = options.dot.counter
    this.#stampUs = options.readStampUs
    removeExpiredBefore(state, options.horizonMs)
    forgetWritesBefore(state, options.horizonMs)
    forgetSubtotalsBefore(state, options.horizonMs)
    this.#recentWrites = new WriteIndex(state)
    this.#measure()
    this.#unread = options.readState && new UnreadIncrements(state, options.readState, options.dot, options.horizonMs)
  }

  get hasValue(): boolean {
    return this.#type !== undefined
  }

  /** Marks what has expired, and removes what another type hides. Then finds the type and the size. */
  #measure(): void {
    const state = this.#state
    const { nowMs, isReplicated } = this.#options
    if (isExpired(state, nowMs)) {
      expireAll(state, nowMs)
      if (!isReplicated) removeExpiredBefore(state, Number.POSITIVE_INFINITY)
    }
    this.#lastExpiredAtMs = lastExpiryOf(state, nowMs)
    const view = new StateView(state)
    const { type } = view
    let hasRemoved = false
    const hidesPacked = (state.fields.packed?.type ?? type) !== type
    for (const [key] of hidesPacked ? state.fields : unpackedOf(state)) {
      const isHidden = typeOfField(key) !== type && view.valueOf(key) !== undefined
      if (isHidden) removeField(state, key, Number.POSITIVE_INFINITY, nowMs)
      hasRemoved ||= isHidden
    }
    this.#view = hasRemoved ? new StateView(state) : view
    this.#type = type
    this.#bytes = sizeOfPacked(state.fields.packed)
    for (const [key] of unpackedOf(state)) this.#bytes += sizeOfField(key, this.#view.valueOf(key))
  }

  /** Returns one outcome for each write. */
  apply(bundle: BundledEdits): (Edited | EditRefusal)[] {
    const outcomes: (Edited | EditRefusal)[] = []
    for (const group of groupsOf(bundle)) outcomes.push(...this.#applyGroup(group))
    if (!this.hasValue) discardSurplus(this.#state, this.#options.nowMs)
    if (expensiveChecks.areEnabled) assertState(this.#state)
    return outcomes
  }

  #applyGroup({ identity, writes }: EditGroup): (Edited | EditRefusal)[] {
    const state = this.#state
    const { writer, sequence } = identity
    const known = this.#recentWrites.find(identity)
    if (known !== undefined) {
      const isPartial = known.duplicates[0]!.edits < writes.length
      return writes.map(({ edit }) => ({ ...this.#resultOf(edit, this.#typeFor(edit), this.hasValue), isPartial }))
    }
    // This limit applies only to writes that a client has numbered. A coordinator checks a higher
    // limit by itself, and then stops numbering its bundles.
    if (writes[0]!.writer !== 0 && !this.#recentWrites.hasSpaceFor(identity)) return ['TOO_MANY_WRITERS']

    const dot = { actor: this.#options.dot.actor, counter: ++this.#counter }
    if (expensiveChecks.areEnabled) assert(!hasSeen(state, dot), 'An edit must get a new dot')
    const amounts = new Map<string, Tally>()
    const expiredAtMs = this.#expiredAtMsFor(writes)
    let outcomes = writes.map((write) => this.#applyEdit(write, dot, amounts))
    const edits = outcomes.filter((outcome) => typeof outcome !== 'string').length
    if (edits === 0) return outcomes
    if (edits < writes.length) outcomes = amended(outcomes, { isPartial: true })
    if (writer !== 0) {
      let timeMs = 0
      for (const { firstMs, timeUs } of writes) timeMs = Math.max(timeMs, firstMs, Math.floor(timeUs / 1000))
      const duplicates = [{ actor: dot.actor, counter: dot.counter, edits, amounts: [...amounts], expiredAtMs }]
      this.#recentWrites.add(identity, { writer, sequence, timeMs, duplicates })
    }
    if (!isExpired(state, this.#options.nowMs)) return outcomes
    this.#measure()
    return amended(outcomes, { exists: false, expiresAtMs: 0 })
  }

  /**
   * Returns `Duplicate.expiredAtMs` for a group. A touch of an absent key extends nothing, as if it
   * had just expired.
   */
  #expiredAtMsFor(writes: readonly EditWrite[]): number {
    const last = writes.findLastIndex(({ edit }) => edit.setsExpiry)
    if (last < 0) return 0
    const findsValue = this.hasValue || writes.some(({ edit }, index) => index <= last && addsFields(edit))
    return findsValue ? this.#lastExpiredAtMs : this.#options.nowMs
  }

  #typeFor({ type }: Edit): MergingType {
    return type ?? this.#type ?? 'set'
  }

  /** Adds the increments of the edit to `amounts`, by field. */
  #applyEdit(write: EditWrite, dot: EditDot, amounts: Map<string, Tally>): Edited | EditRefusal {
    const state = this.#state
    const { edit } = write
    const existed = this.hasValue
    const type = this.#typeFor(edit)
    // A write that arrives late keeps its stamp, so it replaces no item that was put after it.
    const stampUs = Math.max(this.#stampUs + 1, write.timeUs)
    const isTooLate = write.firstMs < this.#options.closedMs || !this.#canRemove(edit, type, stampUs)
    const refusal = isTooLate ? 'TIMEOUT' : (this.#refusalOf(edit, type) ?? this.#applyClaim(edit.claim, dot))
    if (refusal !== undefined) return refusal
    this.#stampUs = stampUs
    state.vector.set(dot.actor, dot.counter)
    state.stampUs = Math.max(state.stampUs, this.#stampUs)
    this.#setExpiry(edit, dot)
    this.#editFields(write, type, dot, amounts)
    return this.#resultOf(edit, type, existed)
  }

  /** Runs the step of a claim, or changes nothing and returns the refusal. */
  #applyClaim(claim: Claim | undefined, dot: EditDot): EditRefusal | undefined {
    if (claim === undefined) return undefined
    const { id, step } = claim
    const isHolder = this.holder?.id === id
    if (step === 'take' && !this.hasValue) return 'PRECONDITION_FAILED'
    if (!isHolder && this.holder?.isExpired === false) return 'CONFLICT'
    const refusal = step === 'remove' ? this.#removeObserved(claim.observed, isHolder, dot) : undefined
    if (step === 'take') this.holder = { id, isExpired: false }
    else if (isHolder && refusal === undefined) this.holder = undefined
    return refusal
  }

  #removeObserved(encoded: Uint8Array, isHolder: boolean, dot: EditDot): EditRefusal | undefined {
    const state = this.#state
    const { horizonMs, nowMs } = this.#options
    const observed = decodeState(encoded, allFields)
    // The client has lost its claim, by a delay or a failover. If a part of what it has read is
    // gone, another client may have moved that too, and only one of them may succeed.
    if (observed === undefined || !(isHolder || hasAllOf(state, observed))) return 'CONFLICT'
    const unread = new UnreadIncrements(state, observed, dot, horizonMs)
    if (!observed.fields.keys().every((key) => unread.canRemove(key, 0))) return 'TIMEOUT'
    removeObserved(state, observed, unread, nowMs)
    this.#measure()
    return undefined
  }

  /**
   * Say a map has expired here, and a client sends `{"remove":["user"]}`. The key has no type now,
   * so the edit is applied as to a set. But it must remove the map's field too, which another site
   * may revive. Returns the keys of such fields.
   */
  #expiredFieldsOf({ type, fields }: Edit): string[] {
    return type === undefined && !this.hasValue ? Array.from(fields.keys(), (name) => fieldKeyOf('hash', name)) : []
  }

  #canRemove(edit: Edit, type: MergingType, stampUs: number): boolean {
    const { clears, fields } = edit
    const unread = this.#unread
    if (unread === undefined) return true
    if (clears) return this.#state.fields.keys().every((key) => unread.canRemove(key, stampUs))
    if (!this.#expiredFieldsOf(edit).every((key) => unread.canRemove(key, stampUs))) return false
    return fields
      .entries()
      .every(([name, { removes }]) => !removes || unread.canRemove(fieldKeyOf(type, name), stampUs))
  }

  #refusalOf(edit: Edit, type: MergingType): EditRefusal | undefined {
    const { clears, fields } = edit
    // Say two clients send SET NX. A duplicate of the winner's write does not get here, because the
    // key remembers it. The loser is refused, and the key must not remember that write: a duplicate
    // of it may have won on another replica, and the join would then take the missing item here
    // for a removal.
    if (edit.ifAbsent && this.hasValue) return 'PRECONDITION_FAILED'
    if (hasWrongType(edit, this.#type)) return 'WRONG_TYPE'
    let bytes = clears ? 0 : this.#bytes
    for (const [name, field] of fields) {
      const key = fieldKeyOf(type, name)
      const before = clears ? undefined : this.#view.valueOf(key)
      const { removes, value, amount } = field
      bytes += sizeOfField(key, amount ?? (value && field)) - sizeOfField(key, before)
      if (amount === undefined) continue
      const base = removes ? counterOf(value) : totalOf(before)
      if (base === undefined) return 'NOT_AN_INTEGER'
      if (overflows(base, amount, edit.needsSafeTotals)) return 'INTEGER_OVERFLOW'
    }
    return growsTooLarge(edit, this.#bytes, bytes, this.#options.valueBytesMax) ? 'VALUE_TOO_LARGE' : undefined
  }

  #setExpiry(edit: Edit, dot: EditDot): void {
    const state = this.#state
    const { expiresAtMs: atMs, setsExpiry } = edit
    if (this.hasValue) {
      if (!setsExpiry || this.#stampUs <= state.expiry.stampUs) return
      state.expiry = { atMs, stampUs: this.#stampUs, onlyLengthens: false, isUnset: false }
    } else {
      if (!addsFields(edit)) return
      // A key that is created without an expiry must not undo one that a concurrent write sets.
      const isUnset = !setsExpiry && atMs === 0
      const stampUs = Math.max(state.expiry.stampUs + 1, isUnset ? 0 : this.#stampUs)
      state.expiredAtMs = isExpired(state, this.#options.nowMs) ? state.expiry.atMs : 0
      state.expiry = { atMs, stampUs, onlyLengthens: false, isUnset }
      state.createdAtMs = Math.max(state.createdAtMs, this.#options.nowMs)
    }
    state.expiryDots = [dot]
  }

  #editFields({ edit, isRepeat }: EditWrite, type: MergingType, dot: EditDot, amounts: Map<string, Tally>): void {
    const { clears, fields, contentType } = edit
    let hasRemovedIncrements = false
    if (clears) this.#removeOtherFields(type, fields)
    const expired = this.#expiredFieldsOf(edit)
    for (const key of expired) this.#removeField(key, this.#stampUs)
    for (const [name, field] of fields) {
      const key = fieldKeyOf(type, name)
      this.#bytes -= sizeOfField(key, this.#view.valueOf(key))
      if (field.removes || clears) {
        hasRemovedIncrements ||= (this.#state.fields.get(key)?.subtotals.length ?? 0) > 0
        // A repeated put only hides the earlier items. If two repeats each removed the first
        // attempt of the other, then both writes would count as removed.
        const keepsItems = isRepeat && field.value !== undefined
        this.#removeField(key, keepsItems ? 0 : this.#stampUs)
      }
      this.#addToField(key, field, contentType, dot, amounts)
      this.#bytes += sizeOfField(key, this.#view.valueOf(key))
    }
    if (clears || hasRemovedIncrements || expired.length > 0) this.#measure()
    else this.#type = this.#bytes === 0 ? undefined : type
  }

  /** Removes all fields, of any type, except those that the edit names. */
  #removeOtherFields(type: MergingType, named: Edit['fields']): void {
    for (const key of this.#state.fields.keys())
      if (typeOfField(key) !== type || !named.has(key.slice(1))) this.#removeField(key, this.#stampUs)
  }

  /** Adds the value of an edit to a field as an item, and its increment to this actor's subtotal. */
  #addToField(
    key: string,
    { value, isJson, amount }: FieldEdit,
    contentType: string,
    dot: EditDot,
    amounts: Map<string, Tally>,
  ): void {
    const state = this.#state
    const stampUs = this.#stampUs
    let { items, subtotals } = state.fields.get(key) ?? emptyField
    if (value !== undefined)
      items = [
        ...items,
        { actor: dot.actor, counter: dot.counter, stampUs, value, isJson, contentType, expiredAtMs: 0 },
      ]
    if (amount !== undefined) {
      const tally = { count: 1, sum: amount }
      subtotals = incremented(subtotals, dot, tally)
      amounts.set(key, addTallies(amounts.get(key) ?? noIncrements, tally))
    }
    setField(state, key, { items, subtotals })
  }

  #removeField(key: string, itemsBeforeUs: number): void {
    const { nowMs } = this.#options
    if (this.#unread === undefined) removeField(this.#state, key, itemsBeforeUs, nowMs)
    else this.#unread.removeField(key, this.#stampUs, itemsBeforeUs, nowMs)
  }

  #resultOf({ fields, claim }: Edit, type: MergingType, existed: boolean): Edited {
    const totals: bigint[] = []
    for (const [name, { amount }] of fields) {
      if (amount !== undefined) totals.push(totalOf(this.#view.valueOf(fieldKeyOf(type, name))) ?? 0n)
    }
    const { expiry, stampUs } = this.#state
    const exists = this.hasValue
    const modifiedAtMs = Math.floor(stampUs / 1000)
    const result = { existed, exists, expiresAtMs: exists ? expiry.atMs : 0, modifiedAtMs, totals, isPartial: false }
    return claim?.step === 'take' ? { ...result, state: encodeState(this.#state, exists) } : result
  }
}

function amended(outcomes: readonly (Edited | EditRefusal)[], changes: Partial<Edited>): (Edited | EditRefusal)[] {
  return outcomes.map((outcome) => (typeof outcome === 'string' ? outcome : { ...outcome, ...changes }))
}

function incremented(subtotals: readonly Subtotal[], { actor, counter }: EditDot, amount: Tally): Subtotal[] {
  const own = subtotals.find((subtotal) => subtotal.actor === actor)
  // Another replica may still have an earlier subtotal of this actor, which was removed and forgotten here.
  const removed = own?.removed ?? { count: 0, sum: 0n, upTo: counter - 1, atMs: 0 }
  const next = { actor, counter, added: addTallies(own?.added ?? noIncrements, amount), removed, expired: own?.expired }
  return own === undefined ? [...subtotals, next] : subtotals.map((subtotal) => (subtotal === own ? next : subtotal))
}

/**
 * A key without a value can still hold the duplicate of an increment that was removed or has
 * expired. A replica that purges the key forgets that it is a duplicate, so it would count in a
 * join with that replica's next state. Therefore the duplicate is removed too, or marked as
 * expired.
 */
function discardSurplus(state: MergingState, nowMs: number): void {
  for (const [key, { subtotals }] of state.fields)
    if (subtotals.every(({ expired }) => expired === undefined)) removeField(state, key, 0, nowMs)
  expireAll(state, nowMs)
}

/** Forgets the subtotals that were wholly removed before the horizon. */
function forgetSubtotalsBefore(state: MergingState, horizonMs: number): void {
  const isGone = ({ counter, removed }: Subtotal): boolean => removed.upTo >= counter && removed.atMs < horizonMs
  for (const [key, { items, subtotals }] of unpackedOf(state))
    if (subtotals.some(isGone)) setField(state, key, { items, subtotals: subtotals.filter((each) => !isGone(each)) })
}

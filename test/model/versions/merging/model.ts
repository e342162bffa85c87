/**
 * The replicas of one key of a merging bucket, beside a model that forgets nothing. Writes are
 * hedged and repeated, records arrive in any order, and replicas forget and purge as soon as the
 * horizon allows. After every step, each replica must show what the model says.
 *
 * A receiver's bundles have several edits. The key has space for the writes of only a few clients.
 */
import assert from 'node:assert/strict'
import { noBytes } from '../../../../src/base/bytes.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { BucketLimits } from '../../../../src/config.ts'
import { mergingContentType } from '../../../../src/model/versions/content-types.ts'
import {
  type Edit,
  type EditIdentity,
  type EditWrite,
  fieldIncrement,
  fieldPut,
  fieldRemoval,
  noEdit,
  noIdentity,
} from '../../../../src/model/versions/merging/edit.ts'
import { StateEditor } from '../../../../src/model/versions/merging/editor.ts'
import { isExpired } from '../../../../src/model/versions/merging/expiry.ts'
import { actorNameOf, encodeState, stateOf } from '../../../../src/model/versions/merging/state-codec.ts'
import { StateView } from '../../../../src/model/versions/merging/view.ts'
import { versionOf } from '../../../../src/model/versions/mutation.ts'
import { nothingStable, type PendingHorizon, stableOf } from '../../../../src/model/versions/stability.ts'
import {
  add,
  covers,
  emptyVersionSet,
  joinWithDotSet,
  type VersionSet,
} from '../../../../src/model/versions/version-set.ts'
import { enableExpensiveChecks } from '../../../support/expensive-checks.ts'
import { lowerLimits } from '../../../support/limits.ts'

/** An increment of the field `a` or `b`, or a put of the field `m`. Each is one application of a write. */
type Effect = { readonly write: number; readonly field: string; readonly amount: bigint; readonly stampUs: number }

/** All applications that a replica has heard of, and the writes among them that were removed. */
type History = {
  readonly applied: Set<number>
  readonly effects: Set<Effect>
  readonly removed: Set<number>
  readonly expiries: Set<ExpiryWrite>
}

/** One application of a write that has set the expiry. */
type ExpiryWrite = {
  readonly atMs: number
  readonly stampUs: number
  /** The writes that its replica showed, and those that had expired there. */
  readonly alive: ReadonlySet<number>
  readonly expired: ReadonlySet<number>
}

class Replica {
  set: VersionSet = emptyVersionSet
  history: History = { applied: new Set(), effects: new Set(), removed: new Set(), expiries: new Set() }
  /** By actor: the counters of all versions that it has had. */
  readonly dots: Set<number>[]
  stable = nothingStable

  constructor(count: number) {
    this.dots = Array.from({ length: count }, () => new Set())
  }

  covers(actor: number, counter: number): boolean {
    return this.dots[actor]!.has(counter)
  }

  merge({ set, history }: Pick<Replica, 'set' | 'history'>): void {
    this.set = joinWithDotSet(this.set, set, this)
    for (const { actor, counter } of set.versions) this.dots[actor]!.add(counter)
    const { applied, effects, removed, expiries } = this.history
    this.history = {
      applied: applied.union(history.applied),
      effects: effects.union(history.effects),
      removed: removed.union(history.removed),
      expiries: expiries.union(history.expiries),
    }
  }

  /** The dots without a gap before them. */
  get bases() {
    const baseOf = (own: Set<number>, counter = 0): number =>
      own.has(counter + 1) ? baseOf(own, counter + 1) : counter
    return this.dots.map((own, actor) => ({ actor, counter: baseOf(own) })).filter(({ counter }) => counter > 0)
  }
}

type Write = EditWrite & { readonly id: number }
type Attempt = {
  readonly receiver: EditIdentity
  readonly writes: readonly Write[]
  /** What the coordinator of a hedged attempt has read. Other attempts read their own replica. */
  readonly read?: Pick<Replica, 'set' | 'history'>
}

export class KeyModel {
  readonly #random: SeededRandom
  readonly #withExpiry: boolean
  readonly #withNx: boolean
  readonly #replicas: Replica[]
  readonly #messages: Pick<Replica, 'set' | 'history'>[] = []
  readonly #attempts: Attempt[] = []
  /** The first is a receiver, and the others are clients. */
  readonly #writers = [1, 2, 3, 4, 5, 6].map((id) => ({ id, sequence: 0 }))
  /** The writes that two replicas have applied. */
  readonly #duplicated = new Set<number>()
  readonly #increments = new Map<string, number>()
  /** The writes of records that were purged. */
  readonly #purged = new Set<number>()
  #pending: PendingHorizon | undefined
  #nowMs = 1_700_000_000_000
  #writes = 0
  readonly counts = { purges: 0, duplicates: 0, refusals: 0, revivals: 0, spared: 0 }
  /** Of puts with `ifAbsent`. `lateCopies` are those of a winner that was removed since. */
  readonly nxCounts = { winners: 0, losers: 0, lateCopies: 0 }

  /** With expiries, the model knows what must not be shown, and what has been kept alive. */
  constructor(seed: string, withExpiry: boolean, withNx = false) {
    this.#random = new SeededRandom(seed)
    this.#withExpiry = withExpiry
    this.#withNx = withNx
    const count = this.#random.between(2, 3)
    this.#replicas = Array.from({ length: count }, () => new Replica(count))
  }

  run(steps: number): void {
    using _ = lowerLimits({ recentWritesBytesMax: 128 })
    using _checks = enableExpensiveChecks()
    const random = this.#random
    for (let step = 0; step < steps; step++) {
      const replica = random.pick(this.#replicas)
      const draw = random.below(20)
      this.#nowMs += random.chance(1, 8) ? 45_000 : 1
      // Pauses of the writers let the horizon catch up.
      if (draw < (step % 50 < 25 ? 5 : 0)) this.#write(replica)
      else if (step % 50 === 25 + (draw % 8)) this.#write(replica, { ...noEdit, clears: true })
      else if (draw < 7 && this.#attempts.length > 0) this.#apply(replica, this.#attempts.shift()!)
      else if (draw < 9 && this.#messages.length > 0) replica.merge(random.pick(this.#messages))
      else if (draw < 14) this.#exchange(replica, random.pick(this.#replicas))
      else if (draw < 17) this.#learnStable(replica)
      else this.#purge(replica)
      for (const each of this.#replicas) this.#check(each)
    }
  }

  #drawEdit(): Edit {
    const random = this.#random
    const field = random.pick(['a', 'a', 'b', 'm'])
    const expiry = this.#withExpiry ? { expiresAtMs: this.#nowMs + random.pick([5, 50_000, 500_000]) } : {}
    const edit = { ...noEdit, ...expiry, type: 'hash' } as const
    const digit = this.#increments.get(field) ?? 0
    if (this.#withNx && random.chance(1, 3))
      return { ...edit, clears: true, setsExpiry: true, ifAbsent: true, fields: new Map([['m', fieldPut(noBytes)]]) }
    if (random.chance(1, this.#withExpiry ? 12 : 5)) return { ...noEdit, clears: true }
    if (this.#withExpiry && random.chance(1, 4)) return { ...noEdit, ...expiry, setsExpiry: true }
    if (random.chance(1, 5) || digit === 29) return { ...edit, fields: new Map([[field, fieldRemoval]]) }
    if (field === 'm') return { ...edit, fields: new Map([[field, fieldPut(noBytes)]]) }
    this.#increments.set(field, digit + 1)
    return { ...edit, fields: new Map([[field, fieldIncrement(4n ** BigInt(digit))]]) }
  }

  #write(replica: Replica, only?: Edit): void {
    const random = this.#random
    const isOfReceiver = random.chance(1, 3)
    const writer = isOfReceiver ? this.#writers[0]! : random.pick(this.#writers.slice(1))
    const identity = { writer: writer.id, sequence: writer.sequence + 1, openFrom: writer.sequence + 1 }
    const edits = only
      ? [only]
      : Array.from({ length: isOfReceiver ? random.between(1, 3) : 1 }, () => this.#drawEdit())
    const writes = edits.map((edit, index) => ({
      ...(isOfReceiver ? noIdentity : identity),
      id: ++this.#writes,
      edit,
      timeUs: 1000 * this.#nowMs + index,
      firstMs: this.#nowMs,
      isRepeat: false,
    }))
    writer.sequence += writes.length
    const attempt = { receiver: isOfReceiver ? identity : noIdentity, writes }
    const hedged = { ...attempt, read: { set: replica.set, history: replica.history } }
    if (!this.#apply(replica, attempt)) {
      this.counts.refusals++
      this.#apply(replica, { receiver: noIdentity, writes: [{ ...writes[0]!, ...noIdentity }] })
      return
    }
    if (random.chance(2, 3)) return
    const repeat = { ...writes[0]!, timeUs: writes[0]!.timeUs + 500, isRepeat: true }
    this.#attempts.push(isOfReceiver || random.chance(1, 2) ? hedged : { receiver: noIdentity, writes: [repeat] })
    writer.id += this.#writers.length
  }

  /** Returns false if the replica has refused the writes. */
  #apply(replica: Replica, attempt: Attempt): boolean {
    const nowMs = this.#nowMs
    const { read } = attempt
    if (read !== undefined) replica.merge(read)
    const actor = this.#replicas.indexOf(replica)
    const dot = { actor, counter: replica.dots[actor]!.size + 1 }
    let alive = this.#shownWrites(replica)
    let expired = new Set(this.#left(replica.history).map(({ write }) => write)).difference(alive)
    const state = stateOf(replica.set, nowMs)!
    const editor = new StateEditor(state, {
      dot: { actor: actorNameOf(actor, 0), counter: 256 * dot.counter },
      readStampUs: 0,
      readState: read && stateOf(read.set, nowMs),
      nowMs,
      closedMs: nowMs - BucketLimits.stampAgeMsMax,
      horizonMs: replica.stable.horizonMs,
      isReplicated: true,
      valueBytesMax: 1000,
    })
    const { expiry: expiryBefore, stampUs: latestUs } = state
    const unread = replica.history.effects.difference((read ?? replica).history.effects)
    const wasShown = this.#shown(replica).size > 0
    const outcomes = editor.apply(attempt)
    if (outcomes.every((outcome) => typeof outcome === 'string' && outcome !== 'PRECONDITION_FAILED')) return false
    const value = encodeState(state, editor.hasValue).slice()
    const content = { value, contentType: mergingContentType, expiresAtMs: editor.hasValue ? state.expiry.atMs : nowMs }
    replica.set = add({ ...replica.set, versions: [] }, versionOf(content, dot, undefined, false))
    replica.dots[actor]!.add(dot.counter)
    const expiries = new Set(replica.history.expiries)
    for (const [index, write] of attempt.writes.entries()) {
      if (write.edit.ifAbsent) {
        const outcome = outcomes[index]
        if (outcome !== 'TIMEOUT')
          this.#checkNx(replica.history, write, typeof outcome === 'object', index === 0 ? wasShown : undefined)
        if (typeof outcome === 'string') continue
      }
      if (replica.history.applied.has(write.id)) continue
      const spared = write.timeUs <= latestUs ? unread : new Set<Effect>()
      replica.history = this.#after(replica.history, write, spared)
      // An expiry that has passed on its way ends the key here, before the rest of its bundle applies.
      const { setsExpiry, expiresAtMs: atMs } = write.edit
      if (!setsExpiry || atMs > nowMs || write.timeUs <= expiryBefore.stampUs || alive.size === 0) continue
      expiries.add({ atMs, stampUs: write.timeUs, alive, expired })
      expired = expired.union(alive)
      alive = new Set()
    }
    if (state.expiry !== expiryBefore) expiries.add({ ...state.expiry, alive, expired })
    replica.history = { ...replica.history, expiries }
    this.#messages.push({ set: replica.set, history: replica.history })
    return true
  }

  /** With expiries, only a read tells whether the key exists. `wasShown` is undefined in the middle of a bundle. */
  #checkNx(history: History, { id }: Write, hasWon: boolean, wasShown: boolean | undefined): void {
    if (history.applied.has(id)) {
      if (history.removed.has(id)) this.nxCounts.lateCopies++
      return assert.ok(hasWon, 'The duplicate of a winner must not lose')
    }
    const exists = this.#left(history).length > 0 && (!this.#withExpiry || wasShown)
    if (exists !== undefined) assert.equal(hasWon, !exists, 'A put with ifAbsent must win exactly if the key is absent')
    this.nxCounts[hasWon ? 'winners' : 'losers']++
  }

  #after(history: History, { id, edit, timeUs, isRepeat }: Write, spared: ReadonlySet<Effect>): History {
    if (this.#replicas.some((each) => each.history.applied.has(id))) {
      this.counts.duplicates++
      this.#duplicated.add(id)
    }
    const [effects, removed] = [new Set(history.effects), new Set(history.removed)]
    for (const effect of history.effects) {
      const { write, field, stampUs } = effect
      const own = edit.fields.get(field)
      const isRemoval = (edit.clears || own?.removes === true) && !(isRepeat && own?.value !== undefined)
      if (!isRemoval) continue
      if (field === 'm' ? stampUs < timeUs : !spared.has(effect)) removed.add(write)
      else if (field !== 'm') this.counts.spared++
    }
    for (const [field, { value, amount }] of edit.fields)
      if ((value ?? amount) !== undefined) effects.add({ write: id, field, amount: amount ?? 0n, stampUs: timeUs })
    return { ...history, applied: new Set(history.applied).add(id), effects, removed }
  }

  /** Like an exchange, it also closes the gaps of the dot set. */
  #exchange(replica: Replica, other: Replica): void {
    replica.merge(other)
    for (const [actor, own] of other.dots.entries()) replica.dots[actor] = replica.dots[actor]!.union(own)
  }

  #learnStable(replica: Replica): void {
    const attested = this.#replicas.map(({ bases }) => ({ vector: bases, nowMs: this.#nowMs }))
    const { stable, pending } = stableOf(attested, 1, this.#pending)
    this.#pending = pending
    replica.stable = { ...stable, horizonMs: Math.max(stable.horizonMs, replica.stable.horizonMs) }
  }

  #purge(replica: Replica): void {
    const { set, stable } = replica
    const hasEnded = set.versions.every(({ expiresAtMs }) => expiresAtMs !== 0 && expiresAtMs < stable.horizonMs)
    if (set.versions.length === 0 || !hasEnded) return
    if (!set.vector.every(({ actor, counter }) => covers(stable.vector, actor, counter))) return
    replica.set = emptyVersionSet
    for (const { write } of replica.history.effects) this.#purged.add(write)
    this.counts.purges++
  }

  /** Returns the totals by field. The field `m` has the total 0. */
  #shown({ set }: Replica): Map<string, bigint> {
    const state = stateOf(set, this.#nowMs)!
    const fields = isExpired(state, this.#nowMs) ? [] : new StateView(state).fieldsOf('hash')
    return new Map(fields.map(([name, value]) => [name, typeof value === 'bigint' ? value : 0n]))
  }

  /** Returns the increments that a replica shows. */
  #shownWrites(replica: Replica): Set<number> {
    const shown = this.#shown(replica)
    const effects = [...replica.history.effects].filter(({ field, amount }) => (shown.get(field) ?? 0n) & amount)
    return new Set(effects.map(({ write }) => write))
  }

  #left({ effects, removed }: History): Effect[] {
    return [...effects].filter(({ write }) => !removed.has(write) && !this.#purged.has(write))
  }

  #check(replica: Replica): void {
    const shown = this.#shown(replica)
    const expected = new Map<string, bigint>()
    for (const { field, amount } of this.#left(replica.history))
      expected.set(field, (expected.get(field) ?? 0n) | amount)
    if (!this.#withExpiry) return assert.deepEqual(shown, expected)
    for (const [field, total] of shown)
      assert.ok(expected.has(field) && (total & ~expected.get(field)!) === 0n, `${field} shows ${total.toString(4)}`)
    assert.ok(shown.size === 0 || stateOf(replica.set, this.#nowMs)!.expiry.atMs !== 0, 'The key has lost its expiry')
    this.#checkKeptAlive(replica)
  }

  /**
   * An increment must be shown if a replica has extended the key while it showed that increment.
   * Only a later expiry can end it earlier, and not one from a replica where the increment had
   * already expired.
   */
  #checkKeptAlive(replica: Replica): void {
    const { history } = replica
    const shown = this.#shownWrites(replica)
    const known = [...history.expiries]
    for (const { write, amount } of this.#left(history)) {
      // Of a write with duplicates, none counts once one has expired.
      if (amount === 0n || this.#duplicated.has(write)) continue
      const ends = (extension: ExpiryWrite, { atMs, stampUs, expired }: ExpiryWrite): boolean =>
        stampUs >= extension.stampUs && atMs <= this.#nowMs && !expired.has(write)
      const keeps = (extension: ExpiryWrite): boolean =>
        extension.alive.has(write) && !known.some((each) => ends(extension, each))
      if (!known.some(keeps)) continue
      assert.ok(shown.has(write), `The increment ${amount.toString(4)} was kept alive, but is gone`)
      if (known.some(({ expired }) => expired.has(write))) this.counts.revivals++
    }
  }
}

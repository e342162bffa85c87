/**
 * The replicas of one key of a merging bucket, beside a model that forgets nothing. Writes are hedged and
 * repeated, records arrive in any order, and replicas forget and purge as soon as the horizon allows.
 * After every step, each replica must show what the model says.
 */
import assert from 'node:assert/strict'
import { noBytes } from '../../../src/base/bytes.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Limits } from '../../../src/config.ts'
import { mergingContentType } from '../../../src/versions/content-types.ts'
import {
  type Edit,
  type EditWrite,
  fieldIncrement,
  fieldPut,
  fieldRemoval,
  noEdit,
} from '../../../src/versions/merging/edit.ts'
import { StateEditor } from '../../../src/versions/merging/editor.ts'
import { isExpired } from '../../../src/versions/merging/state.ts'
import { actorNameOf, encodeState, stateOf } from '../../../src/versions/merging/state-codec.ts'
import { StateView } from '../../../src/versions/merging/view.ts'
import { versionOf } from '../../../src/versions/mutation.ts'
import { nothingStable, type PendingHorizon, stableOf } from '../../../src/versions/stability.ts'
import { add, covers, emptyVersionSet, joinWithDotSet, type VersionSet } from '../../../src/versions/version-set.ts'

/** An increment of the field `a` or `b`, or a put of the field `m`. Each is one application of a write. */
type Effect = { readonly write: number; readonly field: string; readonly amount: bigint; readonly stampUs: number }

/** All applications that a replica has heard of, and the writes among them that were removed. */
type History = { readonly applied: Set<number>; readonly effects: Set<Effect>; readonly removed: Set<number> }

class Replica {
  set: VersionSet = emptyVersionSet
  history: History = { applied: new Set(), effects: new Set(), removed: new Set() }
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
    const { applied, effects, removed } = this.history
    this.history = {
      applied: applied.union(history.applied),
      effects: effects.union(history.effects),
      removed: removed.union(history.removed),
    }
  }

  /** The dots without a gap before them. */
  get bases() {
    const baseOf = (own: Set<number>, counter = 0): number =>
      own.has(counter + 1) ? baseOf(own, counter + 1) : counter
    return this.dots.map((own, actor) => ({ actor, counter: baseOf(own) })).filter(({ counter }) => counter > 0)
  }
}

type Attempt = EditWrite & { readonly id: number }

export class KeyModel {
  readonly #random: SeededRandom
  readonly #withExpiry: boolean
  readonly #replicas: Replica[]
  readonly #messages: Pick<Replica, 'set' | 'history'>[] = []
  readonly #attempts: Attempt[] = []
  readonly #writers = [1, 2].map((id) => ({ id, sequence: 0 }))
  readonly #increments = new Map<string, number>()
  /** The writes of records that were purged. */
  readonly #purged = new Set<number>()
  #pending: PendingHorizon | undefined
  #nowMs = 1_700_000_000_000
  #writes = 0
  readonly counts = { purges: 0, duplicates: 0 }

  /** With expiries, the model knows only what must not be shown. */
  constructor(seed: string, withExpiry: boolean) {
    this.#random = new SeededRandom(seed)
    this.#withExpiry = withExpiry
    const count = this.#random.between(2, 3)
    this.#replicas = Array.from({ length: count }, () => new Replica(count))
  }

  run(steps: number): void {
    const random = this.#random
    for (let step = 0; step < steps; step++) {
      const replica = random.pick(this.#replicas)
      const draw = random.below(20)
      this.#nowMs += random.chance(1, 8) ? 45_000 : 1
      // Pauses of the writers let the horizon catch up.
      if (draw < (step % 50 < 25 ? 5 : 0)) this.#write(replica, this.#drawEdit())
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
    const expiry = this.#withExpiry ? { expiresAtMs: this.#nowMs + random.pick([5, 50_000]) } : {}
    const edit = { ...noEdit, ...expiry, type: 'hash' } as const
    const digit = this.#increments.get(field) ?? 0
    if (random.chance(1, 4)) return { ...noEdit, clears: true }
    if (this.#withExpiry && random.chance(1, 6)) return { ...noEdit, ...expiry, setsExpiry: true }
    if (random.chance(1, 5) || digit === 29) return { ...edit, fields: new Map([[field, fieldRemoval]]) }
    if (field === 'm') return { ...edit, fields: new Map([[field, fieldPut(noBytes)]]) }
    this.#increments.set(field, digit + 1)
    return { ...edit, fields: new Map([[field, fieldIncrement(4n ** BigInt(digit))]]) }
  }

  #write(replica: Replica, edit: Edit): void {
    const random = this.#random
    const writer = random.pick(this.#writers)
    const sequence = ++writer.sequence
    const attempt = {
      id: ++this.#writes,
      edit,
      writer: writer.id,
      sequence,
      openFrom: sequence,
      timeUs: 1000 * this.#nowMs,
      firstMs: this.#nowMs,
      isRepeat: false,
    }
    this.#apply(replica, attempt)
    if (random.chance(2, 3)) return
    this.#attempts.push(random.chance(1, 2) ? attempt : { ...attempt, timeUs: attempt.timeUs + 500, isRepeat: true })
    writer.id += this.#writers.length
  }

  #apply(replica: Replica, attempt: Attempt): void {
    const nowMs = this.#nowMs
    const actor = this.#replicas.indexOf(replica)
    const dot = { actor, counter: replica.dots[actor]!.size + 1 }
    const state = stateOf(replica.set, nowMs)!
    const editor = new StateEditor(state, {
      dot: { actor: actorNameOf(actor, 0), counter: 256 * dot.counter },
      readStampUs: 0,
      nowMs,
      closedMs: nowMs - Limits.stampAgeMsMax,
      horizonMs: replica.stable.horizonMs,
      valueBytesMax: 1000,
    })
    if (typeof editor.apply(attempt) === 'string') return
    const value = encodeState(state, editor.hasValue).slice()
    const content = { value, contentType: mergingContentType, expiresAtMs: editor.hasValue ? state.expiry.atMs : nowMs }
    replica.set = add({ ...replica.set, versions: [] }, versionOf(content, dot, undefined, false))
    replica.dots[actor]!.add(dot.counter)
    if (!replica.history.applied.has(attempt.id)) replica.history = this.#after(replica.history, attempt)
    this.#messages.push({ set: replica.set, history: replica.history })
  }

  #after(history: History, { id, edit, timeUs, isRepeat }: Attempt): History {
    if (this.#replicas.some((each) => each.history.applied.has(id))) this.counts.duplicates++
    const [effects, removed] = [new Set(history.effects), new Set(history.removed)]
    for (const { write, field, stampUs } of history.effects) {
      const own = edit.fields.get(field)
      const isRemoval = edit.clears || (own?.removes === true && !(isRepeat && own.value !== undefined))
      if (isRemoval && (field !== 'm' || stampUs < timeUs)) removed.add(write)
    }
    for (const [field, { value, amount }] of edit.fields)
      if ((value ?? amount) !== undefined) effects.add({ write: id, field, amount: amount ?? 0n, stampUs: timeUs })
    return { applied: new Set(history.applied).add(id), effects, removed }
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

  #check({ set, history }: Replica): void {
    const state = stateOf(set, this.#nowMs)!
    const fields = isExpired(state, this.#nowMs) ? [] : new StateView(state).fieldsOf('hash')
    const shown = new Map(fields.map(([name, value]) => [name, typeof value === 'bigint' ? value : 0n]))
    const left = [...history.effects].filter(({ write }) => !history.removed.has(write) && !this.#purged.has(write))
    const expected = new Map<string, bigint>()
    for (const { field, amount } of left) expected.set(field, (expected.get(field) ?? 0n) | amount)
    if (!this.#withExpiry) return assert.deepEqual(shown, expected)
    for (const [field, total] of shown)
      assert.ok(expected.has(field) && (total & ~expected.get(field)!) === 0n, `${field} shows ${total.toString(4)}`)
    assert.ok(shown.size === 0 || state.expiry.atMs !== 0, 'The key has lost its expiry')
  }
}

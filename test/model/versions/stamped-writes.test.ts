/**
 * A reference model for blind writes, duplicates and dedup ids. Three replicas apply real mutations
 * and merge real sets. Any replica may apply any pass at any time, also one that has been applied
 * or replaced already, and stamps follow no clock. The model knows only which passes each replica
 * has seen, and which passes each writer had seen. It uses no vectors and no dots.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Context } from '../../../src/model/versions/context.ts'
import { apply, hasApplied, type Mutation } from '../../../src/model/versions/mutation.ts'
import { compareStamps, laterStamp, type Stamp } from '../../../src/model/versions/stamp.ts'
import {
  emptyVersionSet,
  join,
  liveVersions,
  returnedToWriter,
  type Version,
  type VersionSet,
} from '../../../src/model/versions/version-set.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'
import { contextOf, dotsOf, mutationOf, plainActors } from './sets.ts'

/** What a writer has seen. */
type View = {
  readonly context: Context | undefined
  /** The passes that its write may replace. */
  readonly past: ReadonlySet<Pass>
  /** The passes that its write must replace. */
  readonly returned: readonly Pass[]
  /** Its write may also replace the blind passes before this stamp. */
  readonly floor: Stamp | undefined
}
/** A write with a context, or one pass of a blind write. */
type Pass = View & { readonly mutation: Mutation; readonly stamp: Stamp }
type State = { readonly set: VersionSet; readonly history: ReadonlySet<Pass> }

const kinds = [
  ...(['read', 'put', 'put', 'goOn', 'firstPass', 'secondPass', 'duplicate', 'duplicate'] as const),
  ...(['send', 'deliver', 'merge', 'merge'] as const),
]
type Operation = readonly [kind: (typeof kinds)[number], replica: number, choice: number]

const components = { apply, join, returnedToWriter }
type Components = typeof components

const nothingSeen: View = { context: undefined, past: new Set(), returned: [], floor: undefined }

class StampedWrites {
  readonly #components: Components
  readonly #keepsAllIds: boolean
  readonly #replicas: State[] = [0, 1, 2].map(() => ({ set: emptyVersionSet, history: new Set() }))
  readonly #messages: State[] = []
  readonly #passes: Pass[] = []
  readonly #passByDot = new Map<string, Pass>()
  #lastRead: View = { ...nothingSeen, context: contextOf(emptyVersionSet) }
  #lastResponse = this.#lastRead
  #counter = 0
  /** How often a replica held several duplicates of a pass. */
  duplicates = 0

  constructor(given: Components, keepsAllIds: boolean) {
    this.#components = given
    this.#keepsAllIds = keepsAllIds
  }

  run([kind, replica, choice]: Operation): void {
    const state = this.#replicas[replica]!
    const other = this.#replicas[choice % 3]!
    const stamp = { timeUs: 1 + (choice % 20), id: 1 + this.#passes.length }
    if (kind === 'read') this.#lastRead = this.#viewOf(state)
    else if (kind === 'put' || kind === 'goOn') {
      const needsDedupId = this.#keepsAllIds || choice % 2 === 0
      const view = kind === 'put' ? this.#lastRead : this.#lastResponse
      this.#start(replica, view, stamp, { needsDedupId, kind: choice % 5 === 0 ? 'delete' : 'put' })
    } else if (kind === 'firstPass') {
      this.#start(replica, nothingSeen, stamp, { isBlind: true, kind: choice % 7 === 0 ? 'delete' : 'put' })
    } else if (kind === 'secondPass') this.#secondPass(replica, this.#joined(state, other), choice)
    else if (kind === 'duplicate') {
      const pass = this.#passes.at(-1 - (choice % 4))
      // A repeat of a write with a context has a new time.
      if (pass !== undefined) this.#assignDot(replica, pass, pass.mutation.isBlind ? pass.stamp.timeUs : stamp.timeUs)
    } else if (kind === 'send') this.#messages.push(state)
    else {
      const message = kind === 'merge' ? other : this.#messages[choice % this.#messages.length]
      if (message !== undefined) this.#change(replica, this.#joined(state, message))
    }
  }

  /** Lets the replicas exchange their sets, and checks that they agree. */
  settle(): void {
    const states = [...this.#messages, ...this.#replicas]
    for (let round = 0; round < 2; round++) {
      for (const replica of [0, 1, 2]) for (const other of [0, 1, 2]) this.run(['merge', replica, other])
    }
    const { set, history } = this.#replicas[0]!
    for (const other of this.#replicas) assert.equal(form(other.set), form(set), 'divergence')
    const held = this.#passesIn(set.versions)
    for (const { returned } of history) {
      assert.ok(!returned.some((pass) => isRecognized(pass) && held.includes(pass)), 'a replaced write stays')
    }
    const merge = this.#components.join
    const sets = states.map((state) => state.set)
    for (const [index, a] of sets.entries()) {
      const [b, c] = [sets.at(index - 1)!, sets.at(index - 2)!]
      assert.equal(form(merge(a, { ...a })), form(a), 'not idempotent')
      assert.equal(form(merge(a, b)), form(merge(b, a)), 'not commutative')
      if (this.#keepsAllIds) assert.equal(form(merge(merge(a, b), c)), form(merge(a, merge(b, c))), 'not associative')
    }
  }

  #secondPass(replica: number, state: State, choice: number): void {
    const first = this.#passes.findLast(({ mutation }) => mutation.isBlind)
    if (first === undefined) return
    const timeUs = Math.max(first.stamp.timeUs, state.set.lastBlindStamp?.timeUs ?? 0) + 1 + (choice % 3)
    this.#start(replica, this.#viewOf(state), { timeUs, id: first.stamp.id }, first.mutation)
  }

  #start(replica: number, view: View, stamp: Stamp, change: Partial<Mutation>): void {
    const pass = { ...view, stamp, mutation: mutationOf({ ...change, stamp, context: view.context }) }
    this.#passes.push(pass)
    this.#assignDot(replica, pass, stamp.timeUs)
  }

  #assignDot(replica: number, pass: Pass, timeUs: number): void {
    const before = this.#replicas[replica]!
    const mutation = { ...pass.mutation, stamp: { timeUs, id: pass.stamp.id } }
    const dot = { actor: replica, counter: ++this.#counter }
    this.#passByDot.set(`${dot.actor}.${dot.counter}`, pass)
    const set = this.#components.apply(before.set, mutation, dot, plainActors)
    assert.ok(typeof set !== 'string')
    const isSkipped = hasApplied(before.set, mutation) || (pass.context === undefined && set === before.set)
    const history = isSkipped ? before.history : new Set([...before.history, ...pass.past, pass])
    this.#change(replica, { set, history })
    const stays = this.#passesIn(set.versions).some((held) => held.mutation.isBlind && pass.returned.includes(held))
    assert.ok(isSkipped || !stays, 'a replaced write stays')
    const written = set.versions.find(({ stamp }) => stamp?.id === pass.stamp.id)
    const own = this.#passesIn(written === undefined ? [] : [written])
    // A duplicate may still be shown although its write was replaced. The response need not protect
    // it.
    const hidden = this.#passesIn(liveVersions(set, 0)).filter(
      (each) => !own.includes(each) && !isReplaced(each, history),
    )
    this.#lastResponse = {
      context: contextOf(this.#components.returnedToWriter(set, written)),
      past: history.difference(new Set(hidden)),
      // Its own write stays if the next replica lacks its dot. The coordinator handles that.
      returned: [],
      floor: floorOf(history),
    }
  }

  #viewOf({ set, history }: State): View {
    return { context: contextOf(set), past: history, returned: this.#passesIn(set.versions), floor: floorOf(history) }
  }

  #joined(a: State, b: State): State {
    return { set: this.#components.join(a.set, b.set), history: a.history.union(b.history) }
  }

  #passesIn(versions: readonly Version[]): Pass[] {
    return dotsOf({ versions }).map((dot) => this.#passByDot.get(dot)!)
  }

  /** Gives a replica its next state, and checks it. */
  #change(replica: number, next: State): void {
    const { set, history } = next
    const before = this.#replicas[replica]!
    this.#replicas[replica] = next
    const held = this.#passesIn(set.versions)
    if (new Set(held).size < held.length) this.duplicates++
    assert.ok(history.size === 0 || held.length > 0, 'no version is left')
    const floor = floorOf(history)
    for (const pass of history) {
      const isOutdated = pass.mutation.isBlind && compareStamps(pass.stamp, floor) < 0
      assert.ok(held.includes(pass) || isOutdated || isReplaced(pass, history), 'lost write')
    }
    const heldBefore = this.#passesIn(before.set.versions)
    for (const pass of held) {
      const { isBlind } = pass.mutation
      if (isBlind)
        assert.equal(compareStamps(pass.stamp, set.lastBlindStamp), 0, 'a blind version is not at the last blind stamp')
      const isKnown = isBlind ? compareStamps(before.set.lastBlindStamp, pass.stamp) >= 0 : keeps(before.set, pass)
      assert.ok(!isKnown || heldBefore.includes(pass), 'a replaced write returns')
    }
    const live = this.#passesIn(liveVersions(set, 0))
    assert.equal(new Set(live).size, live.length, 'a write is shown twice')
  }
}

function isReplaced(pass: Pass, history: ReadonlySet<Pass>): boolean {
  return history.values().some(({ past }) => past.has(pass))
}

/** Whether every duplicate of a pass can be recognized after the others were replaced. */
function isRecognized({ mutation }: Pass): boolean {
  return mutation.isBlind || mutation.needsDedupId
}

function keeps({ dedupIds }: VersionSet, { stamp }: Pass): boolean {
  return dedupIds.some(({ id }) => id === stamp.id)
}

/** Returns the latest blind stamp that these passes or their writers knew. */
function floorOf(history: ReadonlySet<Pass>): Stamp | undefined {
  return [...history]
    .map(({ mutation, stamp, floor }) => (mutation.isBlind ? stamp : floor))
    .reduce(laterStamp, undefined)
}

function form(set: VersionSet): string {
  return JSON.stringify([dotsOf(set), set.vector, set.lastBlindStamp, set.dedupIds])
}

const arbitraryOperations = fc.array(fc.tuple(fc.constantFrom(...kinds), fc.nat(2), fc.nat(419)), {
  minLength: 3,
  maxLength: 50,
  size: 'max',
})

function runAll(operations: readonly Operation[], given: Components, keepsAllIds: boolean): number {
  const model = new StampedWrites(given, keepsAllIds)
  for (const operation of operations) model.run(operation)
  model.settle()
  return model.duplicates
}

for (const [title, keepsAllIds] of [
  ['replicas converge, lose no write, and no replaced write returns', false],
  ['if all ids are kept, the order of merges does not matter', true],
] as const) {
  test(`Stamped writes: ${title} (slow)`, (t) => {
    const numRuns = Math.ceil(300 * scale)
    let duplicates = 0
    fc.assert(
      fc.property(arbitraryOperations, (operations) => {
        duplicates += runAll(operations, components, keepsAllIds)
      }),
      { numRuns },
    )
    expectCoverage(t, { duplicates }, { duplicates: numRuns / 2 })
  })
}

// Planted bugs, which prove that the checker works.

const bugs: readonly (readonly [name: string, change: Partial<Components>, shows: RegExp])[] = [
  [
    'a first pass replaces by dots',
    {
      apply: (set, mutation, ...rest) =>
        apply(
          set,
          { ...mutation, context: mutation.context ?? contextOf({ ...set, lastBlindStamp: undefined }) },
          ...rest,
        ),
    },
    /lost write|no version is left/,
  ],
  [
    'a write ignores the last blind stamp of its context',
    {
      apply: (set, { context, ...mutation }, ...rest) =>
        apply(set, { ...mutation, context: context && { ...context, lastBlindStamp: undefined } }, ...rest),
    },
    /a replaced write stays/,
  ],
  [
    'a write does not keep its id',
    { apply: (set, mutation, ...rest) => apply(set, { ...mutation, needsDedupId: false }, ...rest) },
    /a replaced write stays/,
  ],
  [
    'a merge ignores dedup ids',
    { join: (a, b) => ({ ...join({ ...a, dedupIds: [] }, { ...b, dedupIds: [] }), dedupIds: join(a, b).dedupIds }) },
    /a replaced write returns/,
  ],
  [
    'the response to a write covers a blind sibling by its last blind stamp',
    { returnedToWriter: (set, written) => ({ ...returnedToWriter(set, written), lastBlindStamp: set.lastBlindStamp }) },
    /lost write/,
  ],
]

for (const [name, change, shows] of bugs) {
  test(`Stamped writes: the checker catches the bug that ${name}`, () => {
    // Uses a fixed seed, so that the result does not depend on luck.
    const samples = fc.sample(arbitraryOperations, { seed: 1, numRuns: 400 })
    const isCaught = samples.some((operations) => {
      try {
        runAll(operations, { ...components, ...change }, false)
        return false
      } catch (error) {
        return shows.test(String(error))
      }
    })
    assert.ok(isCaught)
  })
}

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import {
  counterOf,
  covers,
  descends,
  emptyVersionSet,
  join,
  joinVectors,
  joinWithDotSet,
  returnedToWriter,
  type Vector,
  type Version,
  type VersionSet,
} from '../../../src/model/versions/version-set.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'
import {
  CausalHistories,
  type Components,
  collectingKinds,
  form,
  type Operation,
  plainKinds,
  productComponents,
  type ViolationKind,
  violationOf,
} from './causal-histories.ts'
import { update, versionOf } from './sets.ts'

function arbitraryOperations(kinds: readonly Operation[0][]): fc.Arbitrary<Operation[]> {
  const operation = fc.tuple(fc.constantFrom(...kinds), fc.nat(3), fc.nat(11), fc.nat(2))
  return fc.array(operation, { minLength: 20, maxLength: 100, size: 'max' })
}

const runs = Math.ceil(900 * scale)

function testHistories(context: TestContext, kinds: readonly Operation[0][], hasDotSets: boolean): void {
  let commands = 0
  let collected = 0
  fc.assert(
    fc.property(arbitraryOperations(kinds), (operations) => {
      const histories = new CausalHistories(productComponents, hasDotSets)
      for (const operation of operations) histories.run(operation)
      collected += histories.collectedCount
      histories.settle()
      commands += operations.length
    }),
    { numRuns: runs },
  )
  context.diagnostic(`${commands} commands, ${collected} keys collected`)
  expectCoverage(context, { commands, collected }, { commands: 40 * runs, collected: hasDotSets ? runs : 0 })
}

test('Causal histories: version sets show exactly the maximal writes seen, and converge (slow)', (context) => {
  testHistories(context, plainKinds, false)
})

test('Causal histories: with partition dot sets, deleted keys are collected and never resurrected (slow)', (context) => {
  testHistories(context, collectingKinds, true)
})

// Planted bugs, which prove that the checker works.

function vectorPlus(vector: Vector, version: Version): Vector {
  return joinVectors(vector, [version])
}

const byDot = (a: Version, b: Version): number => a.actor - b.actor || a.counter - b.counter
const sameDot = (a: Version) => (b: Version) => byDot(a, b) === 0

/** Returns a `join` with another rule for versions that only one side holds. */
function syncBy(keep: (version: Version, other: VersionSet) => boolean): typeof join {
  return (a, b) => ({
    ...a,
    versions: [
      ...a.versions.filter((version) => b.versions.some(sameDot(version)) || keep(version, b)),
      ...b.versions.filter((version) => !a.versions.some(sameDot(version)) && keep(version, a)),
    ].sort(byDot),
    vector: joinVectors(a.vector, b.vector),
  })
}

type Bug = {
  readonly name: string
  readonly change: Partial<Components>
  readonly hasDotSets?: boolean
  /** Violations that the bug must cause. */
  readonly shows: readonly ViolationKind[]
}

const bugs: readonly Bug[] = [
  {
    name: 'a write replaces siblings that the context does not cover',
    change: { update: (set, context, version) => update(set, joinVectors(context ?? [], set.vector), version) },
    shows: ['lost write'],
  },
  {
    name: 'a write keeps what the context covers',
    change: {
      update: (set, context, version) => ({
        ...update(set, context, version),
        versions: [...set.versions, version].sort(byDot),
      }),
    },
    shows: ['false sibling', 'resurrection'],
  },
  {
    name: 'a write forgets the context once it has been applied',
    change: {
      update: (set, context, version) => ({
        ...update(set, context, version),
        vector: vectorPlus(set.vector, version),
      }),
    },
    shows: ['false sibling', 'resurrection'],
  },
  {
    name: 'a write leaves the new dot out of the vector',
    change: {
      update: (set, context, version) => ({
        ...update(set, context, version),
        vector: joinVectors(set.vector, context ?? []),
      }),
    },
    shows: ['false sibling'],
  },
  {
    name: 'a write takes a context to cover one counter less than it says',
    change: {
      update: (set, context, version) => {
        const shorter = (context ?? set.vector).map(({ actor, counter }) => ({ actor, counter: counter - 1 }))
        return { ...update(set, shorter, version), vector: vectorPlus(joinVectors(set.vector, context ?? []), version) }
      },
    },
    shows: ['false sibling', 'resurrection'],
  },
  {
    name: 'a write puts a dot beside the context into the vector',
    change: {
      update: (set, context, version, dot) =>
        update(set, dot === undefined ? context : joinVectors(context ?? [], [dot]), version),
    },
    shows: ['lost write'],
  },
  {
    name: 'a write does not replace the version of a dot beside the context',
    change: { update: (set, context, version) => update(set, context, version) },
    shows: ['false sibling'],
  },
  {
    name: 'the response to a write covers all that the replica has',
    change: { returnedToWriter: (set) => set },
    shows: ['lost write'],
  },
  {
    name: 'the response to a write covers its own version by the vector alone',
    change: {
      returnedToWriter: (set, written) => {
        const returned = returnedToWriter(set, written)
        return { ...returned, vector: joinVectors(returned.vector, [written!]) }
      },
    },
    shows: ['lost write'],
  },
  {
    name: 'join() keeps all versions of both sides',
    change: { join: syncBy(() => true) },
    shows: ['false sibling', 'resurrection'],
  },
  {
    name: 'join() keeps only versions that both sides hold',
    change: { join: syncBy(() => false) },
    shows: ['lost write'],
  },
  {
    name: 'join() takes a version for seen where its actor is known at all',
    change: { join: syncBy((version, other) => counterOf(other.vector, version.actor) === 0) },
    shows: ['lost write'],
  },
  {
    name: 'join() drops what the other vector covers even if both hold it',
    change: {
      join: (a, b) => {
        const merged = join(a, b)
        return {
          ...merged,
          versions: merged.versions.filter((version) => a === b || !covers(b.vector, version.actor, version.counter)),
        }
      },
    },
    shows: ['lost write'],
  },
  {
    name: 'join() does not join the vectors',
    change: { join: (a, b) => ({ ...join(a, b), vector: a.vector }) },
    shows: ['false sibling', 'resurrection'],
  },
  {
    name: 'join() lets the side with the newer vector win',
    change: { join: (a, b) => (descends(a.vector, b.vector) || a.vector.length > b.vector.length ? a : b) },
    shows: ['lost write'],
  },
  {
    name: 'joinWithDotSet() does not query the dot set',
    change: { joinWithDotSet: (local, incoming) => join(local, incoming) },
    hasDotSets: true,
    shows: ['resurrection'],
  },
  {
    name: 'joinWithDotSet() drops what the dot set covers though it is held',
    change: {
      joinWithDotSet: (local, incoming, dotSet) => {
        const merged = joinWithDotSet(local, incoming, dotSet)
        return { ...merged, versions: merged.versions.filter(({ actor, counter }) => !dotSet?.covers(actor, counter)) }
      },
    },
    hasDotSets: true,
    shows: ['lost write'],
  },
  {
    name: 'tombstones are collected before every replica has them',
    change: { collectsEarly: true },
    hasDotSets: true,
    shows: ['resurrection'],
  },
  {
    name: 'a dot set is taken over without the data it covers',
    change: { dotSetOverData: true },
    hasDotSets: true,
    shows: ['lost write'],
  },
  {
    name: 'a replica that lost its state uses its dots again',
    change: { reusesDots: true },
    shows: ['lost write', 'assertion'],
  },
]

for (const { name, change, hasDotSets = false, shows } of bugs) {
  test(`Causal histories: the checker catches the bug that ${name}`, () => {
    const components = { ...productComponents, ...change }
    const kinds = hasDotSets ? collectingKinds : plainKinds
    const seen = new Set<ViolationKind>()
    // Uses a fixed seed, so that the result does not depend on luck.
    for (const operations of fc.sample(arbitraryOperations(kinds), { seed: 1, numRuns: 500 })) {
      if (shows.every((kind) => seen.has(kind))) break
      const violation = violationOf(operations, components, hasDotSets)
      if (violation !== undefined) seen.add(violation.kind)
    }
    for (const kind of shows)
      assert.ok(seen.has(kind), `${kind} was not seen, but: ${[...seen].join(', ') || 'nothing'}`)
  })
}

test('riak kv679: a replica that lost its state needs a new actor to keep acknowledged writes', () => {
  // Replica 1 receives two writes of replica 0. Replica 0 loses its state and accepts a write. Then
  // both sync.
  const operations: Operation[] = [
    ['putOverAll', 0, 0, 0],
    ['putOverAll', 0, 0, 0],
    ['syncBoth', 0, 1, 0],
    ['forget', 0, 0, 0],
    ['putOverAll', 0, 0, 0],
    ['syncBoth', 0, 1, 0],
  ]
  const lost = violationOf(operations, { ...productComponents, reusesDots: true }, false)
  assert.equal(lost?.kind, 'lost write')
  assert.match(lost.message, /write 2 is not in \{0\.2=1 \| 0:2\}/)
  assert.equal(violationOf(operations, productComponents, false), undefined)
})

const numbered = (write: number): Partial<Version> => ({ stamp: { timeUs: write, id: write } })

test('Two clients that read and write in turns never create more than two siblings', () => {
  let set = emptyVersionSet
  let siblingsMost = 0
  const contexts: [Vector, Vector] = [[], []]
  for (let write = 0; write < 2000; write++) {
    const client = write % 2
    // The other client reads just before this one writes. This one uses the context of its own
    // earlier read.
    contexts[1 - client] = set.vector
    set = update(set, contexts[client], versionOf(0, write + 1, numbered(write)))
    siblingsMost = Math.max(siblingsMost, set.versions.length)
  }
  assert.equal(siblingsMost, 2)
  assert.equal(set.vector.length, 1)
})

test('Two clients on two rarely synced replicas never create more than two siblings', () => {
  const sets: [VersionSet, VersionSet] = [emptyVersionSet, emptyVersionSet]
  let siblingsMost = 0
  for (let write = 0; write < 2000; write++) {
    const replica = write % 2
    const context = sets[replica]!.vector
    sets[replica] = update(sets[replica]!, context, versionOf(replica, Math.floor(write / 2) + 1, numbered(write)))
    if (write % 14 === 13) {
      sets[0] = join(sets[0], sets[1])
      sets[1] = join(sets[1], sets[0])
      assert.equal(form(sets[0]), form(sets[1]))
    }
    siblingsMost = Math.max(siblingsMost, sets[0].versions.length, sets[1].versions.length)
  }
  assert.equal(siblingsMost, 2)
})

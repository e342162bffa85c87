/** Tests the search for differing keys between two replicas, which are maps of numbered keys. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter, noBytes, u16At, u32At } from '../../../src/base/bytes.ts'
import { SunwiseError } from '../../../src/base/errors.ts'
import { TreeSearch, type TreeSearchOptions } from '../../../src/cluster/repair/tree-search.ts'
import type { CompareRequest, CompareResponse } from '../../../src/cluster/replica/partition-messages.ts'
import type { ReplicaCall } from '../../../src/cluster/replica/replica.ts'
import type { Callback } from '../../../src/model/requests.ts'
import { HashTree, treeLeaves } from '../../../src/model/versions/hash-tree.ts'
import { SimClock } from '../../sim/sim-clock.ts'

/** Key `n` is in leaf `n` modulo the number of leaves. */
class ReplicaDouble {
  /** The version of each key. */
  readonly keys = new Map<number, number>()
  bootId = 1
  /** Requests until the tree is built. */
  stepsLeft = 0
  /** Time that a listing takes. */
  listingMs = 0
  leavesPerListing = treeLeaves
  readonly listed: number[] = []

  constructor(count: number) {
    for (let key = 0; key < count; key++) this.keys.set(key, 1)
  }

  compare({ of, numbers }: CompareRequest, { timeoutMs }: ReplicaCall, done: Callback<CompareResponse>): void {
    if (of === 'leafKeys' && this.listingMs > timeoutMs) return done(new SunwiseError('TIMEOUT', 'late'), undefined)
    const requested = Array.from({ length: numbers.length / 2 }, (_, index) => u16At(numbers, 2 * index))
    const result = of === 'children' ? this.#children(requested) : this.#list(requested)
    done(undefined, { result, stable: noBytes, bootId: this.bootId })
  }

  #children(nodes: number[]): Uint8Array {
    if (this.stepsLeft-- > 0) return noBytes
    const tree = new HashTree()
    for (const [key, version] of this.keys) tree.add(key % treeLeaves, (key + 1) * version, version)
    return new Uint8Array(tree.children(nodes).buffer)
  }

  #list(requested: number[]): Uint8Array {
    const leaves = requested.slice(0, this.leavesPerListing)
    this.listed.push(...leaves)
    const writer = new ByteWriter()
    writer.u16(leaves.length)
    for (const [key, version] of this.keys) {
      if (!leaves.includes(key % treeLeaves)) continue
      writer.u16(key % treeLeaves)
      writer.u16(4)
      // Bucket, digest, and then the key.
      for (const word of [1, version, version, key]) writer.u32(word)
    }
    return writer.toBytes()
  }
}

class Fixture {
  readonly #clock = new SimClock()
  readonly own: ReplicaDouble
  readonly peer: ReplicaDouble
  readonly found: number[] = []
  isComplete: boolean | undefined
  #search!: TreeSearch

  constructor(keys = 100) {
    this.own = new ReplicaDouble(keys)
    this.peer = new ReplicaDouble(keys)
  }

  begin(options: Partial<TreeSearchOptions> = {}): this {
    const { own, peer } = this
    this.#search = new TreeSearch({
      ...{ clock: this.#clock, partition: 1, own, peer, call: { purpose: 'repair', timeoutMs: 3000 } },
      ...{ bootId: 1, stable: noBytes, isResyncing: false, expectsDifferences: false, leaveToTransfer: () => false },
      found: (keys) => {
        this.found.push(...keys.map(({ key }) => u32At(key, 0)))
        this.#search.next()
      },
      ended: (isComplete) => {
        assert.equal(this.isComplete, undefined, 'A search ends once')
        this.isComplete = isComplete
      },
      ...options,
    })
    this.#search.begin()
    return this
  }

  /** Lets one pause of the search pass. */
  pause(): this {
    this.#clock.advance(500)
    this.#search.tick(this.#clock.monotonicMs())
    return this
  }
}

test('TreeSearch: writes on their way start no listing, and a missed write does', () => {
  for (const missed of [[], [7]]) {
    const fixture = new Fixture()
    for (const key of [3, ...missed]) fixture.own.keys.set(key, 2)
    fixture.begin()
    // The first write arrives, and the next one is on its way.
    fixture.peer.keys.set(3, 2)
    fixture.peer.keys.set(4, 2)
    fixture.pause().pause()
    assert.deepEqual([fixture.isComplete, fixture.found, fixture.peer.listed], [true, missed, missed])
  }
})

test('TreeSearch: waits for a replica that lags, as long as it catches up', () => {
  const fixture = new Fixture()
  for (const key of [1, 2, 3]) fixture.own.keys.set(key, 2)
  fixture.begin()
  for (const key of [1, 2, 3]) {
    fixture.peer.keys.set(key, 2)
    fixture.pause()
  }
  assert.deepEqual([fixture.isComplete, fixture.peer.listed], [true, []])
})

test('TreeSearch: a key that is written all the time is compared a few times, and then listed', () => {
  for (const restsAfter of [2, 100]) {
    const fixture = new Fixture()
    fixture.own.keys.set(3, 2)
    fixture.begin()
    for (let pauses = 1; fixture.isComplete === undefined; pauses++) {
      assert.ok(pauses < 10, 'The search ends')
      fixture.peer.keys.set(3, pauses + 1)
      if (pauses <= restsAfter) fixture.own.keys.set(3, pauses + 2)
      fixture.pause()
    }
    assert.deepEqual(fixture.peer.listed, restsAfter === 2 ? [] : [3])
  }
})

test('TreeSearch: lists at once if a replica is known to lack writes', () => {
  const fixture = new Fixture()
  fixture.own.keys.delete(5)
  assert.deepEqual(fixture.begin({ expectsDifferences: true }).found, [5])
})

test('TreeSearch: a tree that is not built is not equal', () => {
  for (const [ownSteps, peerSteps] of [
    [20, 0],
    [0, 20],
    [20, 20],
  ] as const) {
    const fixture = new Fixture()
    fixture.own.stepsLeft = ownSteps
    fixture.peer.stepsLeft = peerSteps
    fixture.peer.keys.set(9, 2)
    assert.deepEqual([fixture.begin().pause().isComplete, fixture.found], [true, [9]])
  }
})

test('TreeSearch: finds each difference once, however few leaves each side lists', () => {
  for (const slow of ['own', 'peer'] as const) {
    const fixture = new Fixture()
    fixture[slow].leavesPerListing = 3
    const differing = Array.from({ length: 20 }, (_, index) => 5 * index)
    for (const key of differing) (key % 2 === 0 ? fixture.own : fixture.peer).keys.delete(key)
    assert.deepEqual(
      fixture
        .begin()
        .pause()
        .found.sort((a, b) => a - b),
      differing,
    )
  }
})

test('TreeSearch: waits longer for a listing that outlasts the timeout, but not for ever', () => {
  for (const slow of ['own', 'peer'] as const) {
    for (const listingMs of [20_000, Number.POSITIVE_INFINITY]) {
      const fixture = new Fixture()
      fixture.peer.keys.set(9, 2)
      fixture[slow].listingMs = listingMs
      fixture.begin().pause()
      assert.deepEqual([fixture.isComplete, fixture.found], listingMs === 20_000 ? [true, [9]] : [false, []])
    }
  }
})

test('TreeSearch: fails if the peer restarts, even if the leaves are then equal', () => {
  const fixture = new Fixture()
  fixture.peer.keys.set(100, 1)
  fixture.begin()
  // The peer's dot set covers a write that it has lost.
  fixture.peer.keys.delete(100)
  fixture.peer.bootId++
  assert.equal(fixture.pause().isComplete, false)
})

test('TreeSearch: leaves a replica to a transfer only if it lacks most keys', () => {
  const outcomeOf = (change: (own: Map<number, number>) => void): boolean | undefined => {
    const fixture = new Fixture(2 * treeLeaves)
    change(fixture.own.keys)
    return fixture.begin({ expectsDifferences: true, leaveToTransfer: () => true }).isComplete
  }
  const without = (step: number) => (own: Map<number, number>) => {
    for (let key = 0; key < treeLeaves; key += step) own.delete(key)
  }
  assert.deepEqual([(own: Map<number, number>) => own.clear(), without(1), without(16)].map(outcomeOf), [
    false,
    false,
    true,
  ])
})

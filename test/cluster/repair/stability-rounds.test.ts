import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StabilityRounds } from '../../../src/cluster/repair/stability-rounds.ts'
import type { EvictedNode, TopologyMember } from '../../../src/cluster/topology/topology.ts'
import { ClusterLimits, Limits } from '../../../src/config.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { decodeStable, encodeAttested, type Stable } from '../../../src/model/versions/stability.ts'
import { SimClock } from '../../sim/sim-clock.ts'

/** Three nodes that hold all partitions. One actor has written to them. */
class Fixture {
  readonly #clock = new SimClock()
  readonly #actors = new ActorRegistry()
  /** How many writes each node attests. Undefined: it cannot say. */
  counters: Record<string, number | undefined> = { self: 5, a: 5, b: 5 }
  holders = ['self', 'a', 'b']
  changedAt = 1
  handedOver: Record<string, number> = {}
  onRequest = (): void => {}
  readonly stable = new Map<number, Stable>()
  readonly gaps = new Set<string>()
  readonly localShards = {
    transientAdded: 0,
    isTouched: () => true,
    compare: (_verb: number, partition: number, bytes: Uint8Array) =>
      this.stable.set(partition, decodeStable(bytes, this.#actors.indexOf) as Stable),
  }
  /** The members that hold no partition, and the former members. */
  others = ['former']
  evicted: string[] = []
  removed: string[] = []
  /** The partitions whose attestations went into a proof. */
  readonly proving = new Set<number>()
  readonly chosenRecords = { misses: 0, onAttested: (partition: number) => void this.proving.add(partition) }
  readonly #rounds = new StabilityRounds({
    self: 'self',
    clock: this.#clock,
    localShards: this.localShards,
    replicas: {
      of: (node) => ({
        attest: (partitions, _call, done) => {
          this.onRequest()
          const attested = new Array(partitions.length).fill(this.#attestationOf(node))
          done(undefined, { attested, handedOverEpoch: this.handedOver[node] ?? 0 })
        },
      }),
    },
    holdersOf: () => this.holders,
    topology: () => ({
      members: [...this.holders, ...this.others].map((nodeId) => ({ nodeId }) as TopologyMember),
      evicted: this.evicted.map(
        (nodeId) => ({ nodeId, eviction: { atMs: -ClusterLimits.rejoinMsMax } }) as EvictedNode,
      ),
      removedWithData: [],
      removed: this.removed,
    }),
    changedAt: () => this.changedAt,
    isAlive: () => true,
    chosenRecords: this.chosenRecords,
    pauseMs: { busy: 200, idle: 2000 },
    onGap: (_partition, peer) => this.gaps.add(peer),
  })

  #attestationOf(node: string): Uint8Array {
    const counter = this.counters[node]
    if (counter === undefined) return new Uint8Array(0)
    const vector = [{ actor: this.#actors.indexOf(1, 1), counter }]
    return encodeAttested({ vector, nowMs: this.#clock.epochMs(), hasGap: false }, this.#actors)
  }

  run(rounds: number, deletesPerRound = 1): void {
    for (let left = rounds; left > 0; left--) {
      this.localShards.transientAdded += deletesPerRound
      this.#clock.advance(200)
      this.#rounds.tick(this.#clock.monotonicMs())
    }
  }
}

test('StabilityRounds: sixteen requests to each node cover all partitions', () => {
  const fixture = new Fixture()
  let requests = 0
  fixture.onRequest = () => requests++
  fixture.run(16)
  assert.deepEqual([requests, fixture.stable.size], [3 * 16, Limits.partitions])
  assert.ok(fixture.stable.values().every(({ vector, horizonMs }) => vector[0]!.counter === 5 && horizonMs > 0))
})

test('StabilityRounds: runs seldom while the node writes nothing that it must purge, and reads have proofs', () => {
  const fixture = new Fixture()
  fixture.run(20, 0)
  assert.equal(fixture.stable.size, 2 * 64)
  fixture.run(2)
  assert.equal(fixture.stable.size, 4 * 64)
  fixture.chosenRecords.misses++
  fixture.run(2, 0)
  assert.equal(fixture.stable.size, 5 * 64, 'A read without a proof brings the next round forward')
})

test('StabilityRounds: nothing becomes stable without every replica, including one that is new', () => {
  const silent = new Fixture()
  silent.counters = { self: 5, a: 5 }
  silent.run(1)
  const grown = new Fixture()
  grown.onRequest = () => grown.holders.push('new')
  grown.run(1)
  assert.deepEqual([silent.stable.size, grown.stable.size], [0, 0])
})

test('StabilityRounds: requests an exchange for a lasting gap, but not for writes in flight', () => {
  const fixture = new Fixture()
  for (const counter of [5, 10, 15]) {
    fixture.counters = { self: counter, a: counter + 1, b: counter }
    fixture.run(16)
  }
  assert.deepEqual([...fixture.gaps], [])
  fixture.run(16)
  assert.deepEqual([...fixture.gaps], ['a'])
})

test('StabilityRounds: after a move, the horizon waits until every other member has handed over its data', () => {
  const fixture = new Fixture()
  fixture.changedAt = 5
  fixture.handedOver['former'] = 4
  fixture.run(32)
  assert.ok(fixture.stable.values().every(({ vector, horizonMs }) => vector[0]!.counter === 5 && horizonMs === 0))
  assert.equal(fixture.proving.size, 0, 'That member may have a rival of a strong record')
  fixture.handedOver['former'] = 5
  fixture.run(17)
  assert.ok(fixture.stable.values().every(({ horizonMs }) => horizonMs > 0))
  assert.equal(fixture.proving.size, Limits.partitions)
  let requests = 0
  fixture.onRequest = () => requests++
  fixture.run(1)
  assert.equal(requests, 3, 'A member that has reported is not asked again')
})

/** Lets a member that may have data of all partitions leave. Returns the horizon from before. */
function evict(fixture: Fixture, nodeId: string): number {
  fixture.others = [nodeId]
  fixture.handedOver[nodeId] = fixture.changedAt
  fixture.run(64)
  const { horizonMs } = fixture.stable.get(0)!
  fixture.changedAt++
  fixture.others = []
  fixture.evicted.push(nodeId)
  fixture.run(64)
  return horizonMs
}

test('StabilityRounds: an evicted node holds the horizon where it was, but not the proofs of strong records', () => {
  const fixture = new Fixture()
  const horizonMs = evict(fixture, 'first')
  fixture.proving.clear()
  fixture.run(16)
  assert.ok(horizonMs > 0)
  assert.deepEqual([fixture.stable.get(0)!.horizonMs, fixture.proving.size], [horizonMs, Limits.partitions])
  fixture.evicted = []
  fixture.run(16)
  assert.ok(fixture.stable.get(0)!.horizonMs > horizonMs)
})

test('StabilityRounds: with steady deaths, the horizon moves on each time that a node is forgotten', () => {
  const fixture = new Fixture()
  let horizonMs = evict(fixture, 'node 0')
  for (let round = 1; round < 4; round++) {
    evict(fixture, `node ${round}`)
    assert.equal(fixture.stable.get(0)!.horizonMs, horizonMs)
    fixture.evicted.shift()
    fixture.run(16)
    assert.ok(fixture.stable.get(0)!.horizonMs > horizonMs)
    horizonMs = fixture.stable.get(0)!.horizonMs
  }
})

test('StabilityRounds: the times found without an evicted node no longer count once it hands over its data', () => {
  const fixture = new Fixture()
  const horizonMs = evict(fixture, 'first')
  evict(fixture, 'second')
  fixture.removed.push(fixture.evicted.shift()!)
  fixture.run(16)
  assert.equal(fixture.stable.get(0)!.horizonMs, horizonMs)
})

test('StabilityRounds: the horizon moves on if evicted nodes keep returning while others are away', () => {
  const fixture = new Fixture()
  evict(fixture, 'node 0')
  let horizonMs = 0
  for (let round = 1; round < 4; round++) {
    evict(fixture, `node ${round}`)
    fixture.removed.push(fixture.evicted.shift()!)
    fixture.run(16)
    assert.ok(fixture.stable.get(0)!.horizonMs > horizonMs)
    horizonMs = fixture.stable.get(0)!.horizonMs
  }
})

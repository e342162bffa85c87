/**
 * Tests when which pairs of partition and peer are compared. The peers are simulated. Every
 * exchange fails or repairs no key.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { AntiEntropy, type ComparedPartition } from '../../../src/cluster/repair/anti-entropy.ts'
import type { PartitionReplica, WantedPartition } from '../../../src/cluster/repair/partition-replica.ts'
import { RepairBudget } from '../../../src/cluster/repair/repair-budget.ts'
import { RepairTracker } from '../../../src/cluster/repair/repair-tracker.ts'
import type { LocalShards } from '../../../src/cluster/replica/local-shards.ts'
import { decodePartitionMessage, type PartitionRequest } from '../../../src/cluster/replica/partition-messages.ts'
import { PeerCalls } from '../../../src/cluster/replica/peer-calls.ts'
import { CompareVerb } from '../../../src/engine/shard/command.ts'
import { encodeSummary } from '../../../src/engine/shard/partition-summary.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { DotSet } from '../../../src/model/versions/dot-set.ts'
import { treeArity } from '../../../src/model/versions/hash-tree.ts'
import { encodeStable, nothingStable } from '../../../src/model/versions/stability.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { replicasOf } from '../replicas-double.ts'
import { ReplicaFixture } from './replica-fixture.ts'

const actors = new ActorRegistry()
const noDotSet = new DotSet().encode(actors)
const stable = encodeStable(nothingStable, actors)
const halves = new Uint8Array(treeArity * 8)
const root = new Uint8Array(8)
const tickMs = 50

let boots = 0

class Fixture {
  readonly clock = new SimClock()
  /** Ids of all requests to peers. */
  readonly requestIds = new Set<number>()
  readonly tracker = new RepairTracker(this.clock)
  /** The replica of partition 2, the only one that loses data. */
  readonly own = new ReplicaFixture()
  readonly alive = this.own.alive
  readonly failing = new Set<string>()
  held: ComparedPartition[] = [1, 2, 3].map((partition) => ({
    partition,
    others: ['n1', 'n2'],
  }))
  wanted: WantedPartition[] = []
  readonly filling = new Set<number>()
  /** Partitions that lost data on this node, with their generations. */
  readonly resyncs = new Map<number, number>()
  /** The resets of `own` at each moment when the shard ended a resync. */
  readonly resetsAtEnd: number[] = []
  epoch = 1
  /** The pause after each routine exchange. */
  pauseMs = 500
  /** Partitions whose roots differ at first. Their search finds nothing. */
  readonly differing = new Set<number>()
  /** Whether the peers respond to the requests of searches. */
  isSearchServed = true
  /** The partition of each search that began. */
  readonly searched: number[] = []
  /** The dot set of the peers, and the partitions that have joined it. */
  theirDotSet = noDotSet
  readonly joined: number[] = []
  /** Number of requests for summaries. */
  messages = 0
  /** Partition and peer of each exchange that began. */
  begun: string[] = []
  /** Partitions of the exchanges that wait for a response. */
  underWay: number[] = []
  readonly #shards: Pick<LocalShards, 'isResyncing' | 'compare'> = {
    isResyncing: () => false,
    compare: (verb, partition, payload, _timeoutMs, done) => {
      const generation = this.resyncs.get(partition) ?? 0
      if (verb === CompareVerb.summary)
        return done(undefined, encodeSummary({ generation, root, stable, dotSet: noDotSet }))
      if (verb === CompareVerb.resync && Buffer.from(payload).readUInt32LE() === generation) {
        this.resyncs.delete(partition)
        this.resetsAtEnd.push(this.own.replica.resets)
      }
      if (verb === CompareVerb.joinDotSet) this.joined.push(partition)
      done(undefined, verb === CompareVerb.children ? halves : stable)
    },
  }
  readonly calls = new PeerCalls({
    clock: this.clock,
    random: new SeededRandom(`life ${boots++}`),
    send: (to, bytes) => this.#send(to, decodePartitionMessage(bytes) as PartitionRequest<'summarize' | 'compare'>),
  })
  readonly exchanges = new AntiEntropy({
    self: 'n0',
    clock: this.clock,
    replicas: replicasOf('n0', this.#shards, { calls: this.calls }),
    localShards: this.#shards,
    replicaMap: () => ({
      epoch: this.epoch,
      siteOf: () => 'default',
      isSiteAlive: () => true,
      isGone: () => false,
      readersOf: () => [],
      writersOf: () => [],
      fallbacksOf: () => [],
      isDown: () => false,
      isSuspect: () => false,
      speedOf: () => 'normal',
      isAlive: (node) => this.alive.has(node),
      changedAt: () => 1,
      epochsAt: () => ({ epoch: this.epoch, minEpoch: 1 }),
      accepts: () => true,
      holds: () => true,
    }),
    partitions: this,
    tracker: this.tracker,
    budget: new RepairBudget(this.clock, 1e9),
    bucketOf: () => undefined,
    isRetiredBucket: () => false,
    durability: 'sync',
    pauseMsAfter: (exchanges) => this.pauseMs * exchanges,
    isMovingIn: (_partition, peer) => peer === 'new',
    leaveToTransfer: () => false,
  })
  readonly #responses: (() => void)[] = []

  isTouched(partition: number): boolean {
    return partition !== 2
  }

  replicaOf(): PartitionReplica {
    return this.own.replica
  }

  isBusy(partition: number): boolean {
    return this.filling.has(partition)
  }

  othersOf(partition: number): readonly string[] {
    return this.held.find((each) => each.partition === partition)?.others ?? []
  }

  #send(to: string, message: PartitionRequest<'summarize' | 'compare'>): boolean {
    const head = { requestId: message.requestId, epoch: 1 }
    this.requestIds.add(message.requestId)
    if (message.type === 'compare') {
      if (!this.searched.includes(message.partition)) this.searched.push(message.partition)
      const response = { type: 'compareResponse', ...head, bootId: 1, stable, result: halves } as const
      if (this.isSearchServed) this.#responses.push(() => this.calls.receive(to, response))
      return true
    }
    this.messages++
    const partitions = message.requests.map(({ partition }) => partition)
    for (const partition of partitions) {
      this.begun.push(`${partition} ${to}`)
      assert.ok(!this.underWay.includes(partition), 'Two exchanges of one partition run at once')
      this.underWay.push(partition)
    }
    this.#responses.push(() => {
      this.underWay = this.underWay.filter((partition) => !partitions.includes(partition))
      const same = { generation: 0, stable, dotSet: this.theirDotSet, bootId: 1, isResyncing: false, promised: 0 }
      const summaries = partitions
        .filter((partition) => !this.failing.has(`${partition} ${to}`))
        .map((partition) => ({ ...same, partition, root: root.with(0, Number(this.differing.has(partition))) }))
      this.calls.receive(to, { type: 'summarizeResponse', ...head, summaries })
    })
    return true
  }

  /** Handles all pending requests. */
  respond(): void {
    for (const respond of this.#responses.splice(0)) respond()
  }

  /** Lets time pass. Returns the exchanges that started meanwhile. */
  pass(durationMs: number): string[] {
    this.begun = []
    for (let ms = 0; ms < durationMs; ms += tickMs) {
      this.clock.advance(tickMs)
      this.calls.tick()
      this.exchanges.tick()
      this.respond()
    }
    return this.begun
  }
}

test('AntiEntropy: request ids are not reused after a restart (slow)', () => {
  const [before, after] = [new Fixture(), new Fixture()]
  before.pass(90_000)
  after.pass(90_000)
  assert.ok(before.requestIds.size > 50 && after.requestIds.size > 50)
  assert.deepEqual(
    [...before.requestIds].filter((id) => after.requestIds.has(id)),
    [],
  )
})

test('AntiEntropy: compares partitions that may have data in turn, at intervals, with live peers', () => {
  const fixture = new Fixture()
  assert.deepEqual(fixture.pass(450), [], 'No exchange begins right after a start')
  const round = fixture.pass(2600)
  assert.deepEqual(round.slice(0, 5), ['1 n1', '3 n1', '1 n2', '3 n2', '1 n1'])
  assert.ok(round.length <= 6)
  fixture.alive.delete('n1')
  assert.deepEqual([...new Set(fixture.pass(3000))].sort(), ['1 n2', '3 n2'])
})

test('AntiEntropy: retries a dirty pair until it succeeds without blocking the others', () => {
  const fixture = new Fixture()
  fixture.pass(500)
  fixture.failing.add('3 n2')
  fixture.tracker.markDirty(3, 'n2')
  const begun = fixture.pass(10_000)
  const dirty = begun.filter((name) => name === '3 n2').length
  assert.ok(dirty >= 7 && dirty <= 16, `${dirty} tries`)
  assert.ok(begun.filter((name) => name === '1 n1').length >= 3, 'A silent peer does not delay other exchanges')
  assert.equal(fixture.tracker.statusOf(3, 'n2').state, 'dirty')
  fixture.failing.clear()
  fixture.pass(2000)
  assert.equal(fixture.tracker.statusOf(3, 'n2').state, 'equal')
  fixture.tracker.markDirty(9, 'n1')
  fixture.pass(500)
  assert.equal(fixture.tracker.dirtyCount, 0, 'Partitions of other nodes are not compared')
})

test('AntiEntropy: routine exchanges without a pause do not keep a dirty pair waiting', () => {
  const fixture = new Fixture()
  fixture.pauseMs = 0
  fixture.pass(1000)
  fixture.tracker.markDirty(3, 'former replica')
  fixture.pass(500)
  assert.equal(fixture.tracker.dirtyCount, 0)
})

test('AntiEntropy: a pair whose partition is busy at each of its turns is still compared', () => {
  const fixture = new Fixture()
  fixture.held = [
    { partition: 1, others: ['n1', 'n2'] },
    { partition: 3, others: ['n2'] },
  ]
  // Each exchange with n1 lasts until the turn of n2 has passed.
  for (let round = 0; round < 5; round++) {
    for (let ms = 0; ms < 1500; ms += tickMs) {
      fixture.clock.advance(tickMs)
      fixture.exchanges.tick()
      if (fixture.exchanges.comparedWith(1) !== 'n1') fixture.respond()
    }
    fixture.respond()
  }
  assert.equal(fixture.tracker.statusOf(1, 'n2').state, 'equal')
})

test('AntiEntropy: a move and a pair that is always dirty take turns, and routine exchanges go on', () => {
  const fixture = new Fixture()
  fixture.pass(500)
  fixture.epoch = 5
  fixture.wanted = [{ partition: 3, work: [{ others: ['n1'], needed: 1 }], since: 5, isHandingOver: false }]
  const begun = Array.from({ length: 60 }, () => {
    fixture.tracker.markDirty(3, 'n2')
    return fixture.pass(tickMs)
  }).flat()
  assert.ok(begun.slice(0, 3).includes('3 n1'), 'The move does not wait for the dirty pair')
  for (const isSent of [false, true]) assert.equal(fixture.tracker.exchangedIn(3, 'n1', isSent), 5)
  assert.ok(begun.filter((name) => name === '3 n2').length > 50)
  assert.ok(begun.includes('1 n1') && begun.includes('1 n2'))
})

test('AntiEntropy: compares all partitions of a move in a message per peer, with one peer at a time', () => {
  const fixture = new Fixture()
  fixture.pass(500)
  fixture.epoch = 5
  const partitions = Array.from({ length: 100 }, (_, index) => 100 + index)
  fixture.wanted = partitions.map((partition) => ({
    partition,
    work: [{ others: ['n1', 'n2'], needed: 2 }],
    since: 5,
    isHandingOver: false,
  }))
  fixture.clock.advance(200)
  fixture.exchanges.tick()
  const { underWay } = fixture
  assert.deepEqual([underWay.length, fixture.messages], [100, 2], 'One routine message, and one for the move')
  for (const partition of underWay) assert.match(fixture.exchanges.comparedWith(partition) ?? '', /^n[12]$/)
  const cut = [...underWay]
  fixture.exchanges.cut()
  assert.ok(cut.every((partition) => fixture.exchanges.comparedWith(partition) === undefined))
  fixture.respond()
  const epochsOf = (partition: number): number[] =>
    ['n1', 'n2'].flatMap((peer) => [false, true].map((isSent) => fixture.tracker.exchangedIn(partition, peer, isSent)))
  assert.ok(cut.every((partition) => epochsOf(partition).every((epoch) => epoch === 0)))
  fixture.pass(5000)
  assert.ok(partitions.every((partition) => epochsOf(partition).every((epoch) => epoch === 5)))
  assert.ok(partitions.every((partition) => fixture.exchanges.comparedWith(partition) === undefined))
  assert.ok(fixture.messages < 12, `${fixture.messages} messages`)
})

/** Returns a node that shares 64 partitions with n1 and n2. */
function sharing(): Fixture {
  const fixture = new Fixture()
  fixture.held = Array.from({ length: 64 }, (_, index) => ({ partition: 10 + index, others: ['n1', 'n2'] }))
  return fixture
}

test('AntiEntropy: a round of equal replicas costs a message per peer, and writes nothing', () => {
  const fixture = sharing()
  const begun = fixture.pass(64_000)
  assert.deepEqual([begun.length, new Set(begun).size, fixture.messages], [128, 128, 2])
  assert.deepEqual([fixture.searched, fixture.joined], [[], []])
  assert.equal(fixture.tracker.statusOf(10, 'n2').state, 'equal')
})

test('AntiEntropy: equal roots close the gaps of dot sets, and only differing roots start a search', () => {
  const fixture = sharing()
  const dotSet = new DotSet()
  dotSet.add(actors.indexOf(1, 1), 1)
  fixture.theirDotSet = dotSet.encode(actors)
  fixture.differing.add(12)
  fixture.pass(1000)
  assert.deepEqual([fixture.searched, new Set(fixture.joined).size], [[12], 64])
})

test('AntiEntropy: few exchanges search at a time, and an urgent one does not wait for routine ones', () => {
  const fixture = sharing()
  for (const { partition } of fixture.held) fixture.differing.add(partition)
  fixture.isSearchServed = false
  fixture.pass(1000)
  assert.deepEqual(fixture.searched, [10, 11, 12, 13])
  fixture.tracker.markDirty(70, 'n2')
  fixture.pass(200)
  assert.deepEqual(fixture.searched.slice(4), [70])
  for (const { partition } of fixture.held) fixture.tracker.markDirty(partition, 'n1')
  fixture.pass(200)
  assert.equal(fixture.searched.length, 20)
  fixture.isSearchServed = true
  fixture.pass(10_000)
  assert.equal(fixture.tracker.dirtyCount, 0)
})

test('AntiEntropy: a long search delays no other partition', () => {
  const fixture = new Fixture()
  fixture.differing.add(1)
  fixture.isSearchServed = false
  assert.deepEqual(fixture.pass(2200), ['1 n1', '3 n1', '3 n2', '3 n1'])
})

test('AntiEntropy: routine exchanges leave out a replica that a move has yet to fill', () => {
  const fixture = new Fixture()
  fixture.alive.add('new')
  fixture.held = [{ partition: 1, others: ['n1', 'new'] }]
  assert.deepEqual([...new Set(fixture.pass(5000))], ['1 n1'])
})

test('AntiEntropy: compares for a move only after this node has adopted its epoch', () => {
  const fixture = new Fixture()
  fixture.held = []
  fixture.wanted = [{ partition: 7, work: [{ others: ['n1'], needed: 1 }], since: 2, isHandingOver: false }]
  assert.deepEqual(fixture.pass(5000), [])
  fixture.epoch = 2
  assert.deepEqual(fixture.pass(5000), ['7 n1'])
})

test('AntiEntropy: a replica that lost data is complete after comparison with all current replicas', () => {
  const fixture = new Fixture()
  const untouched = 2
  const hold = (others: readonly string[]): void => {
    fixture.held = [{ partition: untouched, others }]
    fixture.own.assign(['n0', ...others])
  }
  /** Peers request the missing data until this node has it. */
  const passUntilRequested = (): string[] =>
    Array.from({ length: 10 }, () => {
      if (fixture.resyncs.has(untouched)) fixture.exchanges.repairFirst(untouched)
      return fixture.pass(200)
    }).flat()
  fixture.alive.add('n3')
  fixture.resyncs.set(untouched, 7)
  fixture.alive.delete('n2')
  hold(['n1', 'n2'])
  assert.deepEqual(passUntilRequested(), ['2 n1'])
  hold(['n1', 'n2', 'n3'])
  fixture.alive.add('n2')
  assert.deepEqual(passUntilRequested().sort(), ['2 n2', '2 n3'])
  assert.equal(fixture.resyncs.size, 0)

  // The node that was not compared yet is no longer a replica.
  fixture.resyncs.set(untouched, 8)
  fixture.alive.delete('n3')
  assert.deepEqual(passUntilRequested().sort(), ['2 n1', '2 n2'])
  assert.equal(fixture.resyncs.size, 1)
  hold(['n1', 'n2'])
  assert.deepEqual(passUntilRequested(), [])
  assert.equal(fixture.resyncs.size, 0)

  // A lost node is being replaced, which needs this replica to be complete.
  fixture.resyncs.set(untouched, 9)
  hold(['n1', 'n2', 'n3'])
  assert.deepEqual(passUntilRequested().sort(), ['2 n1', '2 n2'])
  assert.equal(fixture.resyncs.size, 1)
  fixture.own.remove('n3')
  assert.deepEqual(passUntilRequested(), [])
  assert.equal(fixture.resyncs.size, 0)
})

test('AntiEntropy: a resync changes the boot id for good before it ends', () => {
  // Otherwise a peer whose exchange waited meanwhile would trust the dot set from before the loss.
  const fixture = new Fixture()
  fixture.own.assign(['n0', 'n1', 'n2'])
  fixture.resyncs.set(2, 7)
  fixture.exchanges.repairFirst(2)
  fixture.pass(2000)
  assert.deepEqual(fixture.resetsAtEnd, [1])
})

test('AntiEntropy: compares for a move with as many peers as needed, and skips failing ones', () => {
  const fixture = new Fixture()
  fixture.held = []
  fixture.epoch = 2
  fixture.alive.add('n3')
  const work = [{ others: ['n1', 'n2', 'n3'], needed: 2 }]
  fixture.wanted = [7, 8, 9].map((partition) => ({ partition, work, since: 2, isHandingOver: false }))
  const begun = fixture.pass(5000)
  assert.equal(begun.length, 6)
  assert.equal(new Set(begun).size, 6)
  fixture.epoch = 3
  fixture.wanted = [{ partition: 7, work, since: 3, isHandingOver: false }]
  fixture.failing.add('7 n1')
  const compared = fixture.pass(10_000).filter((name) => !fixture.failing.has(name))
  assert.deepEqual(compared.sort(), ['7 n2', '7 n3'])
})

test('AntiEntropy: a pair with a gap is compared once before its turn', () => {
  const fixture = new Fixture()
  fixture.exchanges.closeGap(3, 'n2')
  assert.deepEqual(fixture.pass(1200), ['3 n2', '1 n1', '3 n1'])
})

/** Returns a node whose move waits for an exchange of 400 partitions with n1. */
function moving(): Fixture {
  const fixture = new Fixture()
  fixture.held = []
  fixture.pass(500)
  const work = [{ others: ['n1'], needed: 1 }]
  fixture.wanted = Array.from({ length: 400 }, (_, partition) => ({ partition, work, since: 1, isHandingOver: false }))
  return fixture
}

test('AntiEntropy: a failed exchange does not delay those of other partitions', () => {
  const fixture = moving()
  for (let partition = 0; partition < 400; partition += 10) fixture.failing.add(`${partition} n1`)
  assert.equal(new Set(fixture.pass(3000)).size, 400)
})

test('AntiEntropy: a peer that fails every exchange gets few messages', () => {
  const fixture = moving()
  for (const { partition } of fixture.wanted) fixture.failing.add(`${partition} n1`)
  fixture.pass(5000)
  assert.ok(fixture.messages <= 5, `${fixture.messages} messages`)
})

/** Tests the hints of one node, with a real shard on a simulated disk. The test responds for the other nodes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { HintStore } from '../../../src/cluster/repair/hint-store.ts'
import { RepairBudget } from '../../../src/cluster/repair/repair-budget.ts'
import { RepairTracker } from '../../../src/cluster/repair/repair-tracker.ts'
import { repairWindowBytes } from '../../../src/cluster/repair/repair-window.ts'
import { PeerPackets } from '../../../src/cluster/replica/peer-packets.ts'
import { Limits } from '../../../src/config.ts'
import type { RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { decodeSet, encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { add, emptyVersionSet } from '../../../src/model/versions/version-set.ts'
import { entriesIn } from '../../sim/cluster/packets.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture } from '../../support/engine/shard-fixture.ts'
import { replicasOf } from '../replicas-double.ts'

const bucketId = 1
const all = Array.from({ length: Limits.partitions }, (_, index) => index)

/** Encodes a version set with one value, written by the given actor. */
function setOf(value: string, actorLow: number): Uint8Array {
  const actors = new ActorRegistry()
  const version = {
    actor: actors.indexOf(actorLow, 9),
    counter: 1,
    tombstone: false,
    expiresAtMs: 0,
    stamp: undefined,
    isBlind: false,
    contentType: 'text/plain',
    value: toBytes(value),
  }
  return encodeSet(add(emptyVersionSet, version), actors)
}

function valuesOf(set: Uint8Array): string[] {
  const decoded = decodeSet(set, 0, set.length, new ActorRegistry().indexOf)
  assert.ok(typeof decoded !== 'string')
  return decoded.versions.map(({ value }) => textOf(value)).sort()
}

type Sent = { readonly to: string; readonly entry: RequestFrame }

let starts = 0

/** The node n0. Its disk and clock survive a restart. */
class HintFixture {
  readonly disk: SimDisk
  readonly clock = new SimClock()
  readonly random: SeededRandom
  readonly alive = new Set(['n0', 'n1', 'n2', 'n3'])
  writers: readonly string[] = ['n0', 'n1', 'n2']
  epoch = 1
  options: { readonly bytesMax?: number; readonly ageMsMax?: number } = {}
  isBucketKnown = true
  isBucketRetired = false
  bytesPerSecond = 1_000_000
  segmentBytes = 65536
  tracker = new RepairTracker(this.clock)
  budget = new RepairBudget(this.clock, this.bytesPerSecond)
  sent: Sent[] = []
  fixture: ShardFixture
  packets: PeerPackets
  hints: HintStore

  constructor(seed: string) {
    this.random = new SeededRandom(seed)
    this.disk = new SimDisk({ random: this.random.fork('disk') })
    this.fixture = this.#open()
    this.packets = this.#newPackets()
    this.hints = this.#begin()
  }

  #newPackets(): PeerPackets {
    return new PeerPackets({
      clock: this.clock,
      random: new SeededRandom(`start ${starts++}`),
      epoch: () => this.epoch,
      replicaPlans: { minEpochOf: () => this.epoch },
      promisedTerms: { learn: () => {} },
      recordLatency: () => {},
      stragglers: { estimateFor: () => undefined },
      // `settle` sends the packets.
      defer: () => {},
      send: (to, bytes) => this.sent.push(...entriesIn(bytes).map((entry) => ({ to, entry }))) > 0,
    })
  }

  settle(): void {
    this.fixture.settle()
    this.packets.flush()
  }

  #open(): ShardFixture {
    const { disk, clock, segmentBytes } = this
    return new ShardFixture({ disk, clock, unsyncedRecorded: true, segmentBytes }).open()
  }

  #begin(): HintStore {
    const { fixture } = this
    this.tracker = new RepairTracker(this.clock)
    this.budget = new RepairBudget(this.clock, this.bytesPerSecond)
    fixture.replica.track(all, false, 1000, (error) => assert.equal(error, undefined))
    fixture.settle()
    return new HintStore({
      self: 'n0',
      clock: this.clock,
      replicas: replicasOf('n0', fixture.replica, { clock: this.clock, packets: this.packets }),
      localHints: fixture.hints,
      replicaPlans: {
        of: () => assert.fail('There is no other site'),
        avoidRelay: () => false,
        relayOf: () => undefined,
      },
      replicaMap: () => ({
        epoch: this.epoch,
        siteOf: () => 'default',
        isSiteAlive: () => true,
        isGone: () => false,
        readersOf: () => this.writers,
        writersOf: () => [this.writers],
        fallbacksOf: () => [],
        isDown: () => false,
        isSuspect: () => false,
        speedOf: () => 'normal',
        isAlive: (node) => this.alive.has(node),
        changedAt: () => 1,
        epochsAt: () => ({ epoch: this.epoch, minEpoch: this.epoch }),
        accepts: () => true,
        holds: () => true,
      }),
      tracker: this.tracker,
      budget: this.budget,
      bucketOf: (id) => (id === bucketId && this.isBucketKnown ? bucketOf() : undefined),
      isRetiredBucket: (id) => id === bucketId && this.isBucketRetired,
      durability: 'sync',
      ...this.options,
    })
  }

  /** Restarts the process after a kill or a power cut. */
  restart(how: 'kill' | 'power' = 'power'): void {
    if (how === 'kill') this.disk.kill(this.random)
    else this.disk.crash(this.random)
    this.sent = []
    this.clock.advance(1000)
    this.fixture = this.#open()
    this.packets = this.#newPackets()
    this.hints = this.#begin()
  }

  /** Runs ticks, and everything that they start. */
  pass(ticks = 1, stepMs = 50): void {
    for (let tick = 0; tick < ticks; tick++) {
      this.clock.advance(stepMs)
      this.fixture.tick()
      this.budget.tick()
      this.packets.tick()
      this.hints.tick()
      this.settle()
    }
  }

  keep(target: string, key: string, set: Uint8Array, durability: 'sync' | 'os' = 'sync'): boolean | SunwiseError {
    let said: boolean | SunwiseError | undefined
    this.hints.keep(target, bucketId, toBytes(key), set, durability, (error, isDurable) => {
      said = error ?? isDurable
    })
    this.fixture.settle()
    assert.ok(said !== undefined)
    return said
  }

  missed(target: string, key: string): void {
    this.hints.missed(target, bucketId, toBytes(key))
    this.fixture.settle()
  }

  /** Handles a hint as its target. Does not run what follows. */
  receive({ to, entry }: Sent, code?: 'OVERLOADED' | 'WRONG_EPOCH'): void {
    const result = new ResponseFrame().create(ResponseFlag.durable, 0)
    if (code !== undefined) result.createFailure(new SunwiseError(code, 'Refused', { outcome: 'none' }))
    this.packets.receive(to, Object.assign(result, { id: entry.id }))
  }

  respond(sent: Sent, code?: 'OVERLOADED' | 'WRONG_EPOCH'): void {
    this.receive(sent, code)
    this.settle()
  }

  /** Lets targets accept hints until none are left. Returns the target, key and values of each. */
  drain(ticks = 400): string[] {
    const taken: string[] = []
    for (let tick = 0; tick < ticks && (this.hints.count > 0 || this.hints.isLoading); tick++) {
      this.pass()
      for (const each of this.sent.splice(0)) {
        taken.push(`${each.to} ${textOf(each.entry.key)} ${valuesOf(each.entry.body).join('+')}`.trimEnd())
        this.respond(each)
      }
    }
    return taken.sort()
  }

  records(): number {
    let count = 0
    let cursor: Parameters<typeof this.fixture.hints.list>[0] | undefined = { partition: 0, after: undefined }
    while (cursor !== undefined) {
      this.fixture.hints.list(cursor, false, 1 << 20, 1000, (error, page) => {
        assert.equal(error, undefined)
        count += page!.hints.length
        cursor = page!.next
      })
      this.fixture.settle()
    }
    return count
  }
}

test('HintStore: a fallback acknowledges with the requested durability and survives a power cut', () => {
  const node = new HintFixture('fallback')
  node.alive.delete('n1')
  let hasResponse = false
  node.hints.keep('n1', bucketId, toBytes('a'), setOf('one', 1), 'os', (error, isDurable) => {
    assert.equal(error, undefined)
    assert.equal(isDurable, false)
    hasResponse = true
  })
  assert.equal(hasResponse, false, 'The hint is not acknowledged before it is written')
  node.fixture.settle()
  assert.ok(hasResponse)
  assert.equal(node.keep('n1', 'a', setOf('two', 2)), true)
  assert.equal(node.keep('n1', 'b', setOf('three', 3)), true)
  node.restart()
  assert.equal(node.hints.count, 0, 'Hints are read back beside other work')
  node.pass(20)
  assert.deepEqual(node.hints.counts(), [['n1', 2]])
  assert.equal(node.hints.isLoading, false)
  assert.deepEqual(node.sent, [])
  node.alive.add('n1')
  assert.deepEqual(node.drain(), ['n1 a one+two', 'n1 b three'])
  assert.equal(node.hints.counters.delivered, 2)
  assert.equal(node.records(), 0)
  assert.equal(node.hints.bytes, 0)
  node.restart('kill')
  node.pass(20)
  assert.equal(node.hints.count, 0, 'Delivered hints are not loaded again')
})

test('HintStore: merges new hints with stored ones that are not loaded yet', () => {
  const node = new HintFixture('merged')
  node.alive.delete('n1')
  node.keep('n1', 'a', setOf('one', 1))
  node.restart()
  assert.equal(node.keep('n1', 'a', setOf('two', 2)), true)
  node.alive.add('n1')
  assert.deepEqual(node.drain(), ['n1 a one+two'])
})

test('HintStore: a replica stores only the key of a hint and sends the current versions', () => {
  const node = new HintFixture('own')
  node.alive.delete('n2')
  node.fixture.put(toBytes('a'), toBytes('first'))
  node.missed('n2', 'a')
  const writes = node.fixture.store.log.groups
  node.missed('n2', 'a')
  assert.equal(node.fixture.store.log.groups, writes, 'Further writes of a key add no hint')
  node.restart()
  node.fixture.put(toBytes('a'), toBytes('second'))
  node.alive.add('n2')
  assert.deepEqual(node.drain(), ['n2 a second'])
  assert.equal(node.records(), 0)
})

test('HintStore: keeps a write that arrives while an earlier hint for its key is delivered', () => {
  const node = new HintFixture('meanwhile')
  node.keep('n1', 'a', setOf('one', 1))
  node.pass()
  const [first] = node.sent.splice(0)
  node.hints.missed('n1', bucketId, toBytes('a'))
  node.keep('n1', 'a', setOf('two', 2))
  node.respond(first!)
  assert.equal(node.hints.count, 1)
  assert.deepEqual(node.drain(), ['n1 a one+two'])
  // The same while its record is being removed.
  node.keep('n1', 'b', setOf('one', 1))
  node.pass()
  node.receive(node.sent.pop()!)
  node.hints.missed('n1', bucketId, toBytes('b'))
  node.fixture.settle()
  assert.equal(node.hints.count, 1)
  assert.equal(node.records(), 1)
  node.restart()
  node.pass(20)
  assert.equal(node.hints.count, 1)
})

test('HintStore: retries hints that were refused or unacknowledged while others continue', () => {
  const node = new HintFixture('again')
  for (let index = 0; index < 40; index++) node.keep('n1', `k${index}`, setOf('v', 1))
  node.pass()
  assert.equal(node.sent.length, 16)
  const [refused, taken] = node.sent
  node.respond(taken!)
  node.respond(refused!, 'OVERLOADED')
  node.sent = []
  node.pass(1, 500)
  assert.equal(node.sent.length, 0)
  node.pass(1, 5000)
  node.pass(1, 1000)
  assert.equal(node.drain().length, 39)
  assert.equal(node.hints.count, 0)
})

test('HintStore: has more hints in flight while the target takes them, and fewer after failures', () => {
  const node = new HintFixture('window')
  for (let index = 0; index < 200; index++) node.keep('n1', `k${index}`, setOf('v', 1))
  node.pass(3)
  const inFlight = [node.sent.length]
  for (const each of node.sent.splice(0)) node.respond(each)
  inFlight.push(node.sent.length)
  for (const each of node.sent.splice(0)) node.respond(each, 'OVERLOADED')
  inFlight.push(node.sent.splice(0).length)
  node.pass(1, 5000)
  inFlight.push(node.sent.length)
  assert.deepEqual(inFlight, [16, 18, 1, 1])
})

test('HintStore: one large hint narrows the window before its target has responded', () => {
  const node = new HintFixture('large')
  node.bytesPerSecond = 1e9
  node.segmentBytes = repairWindowBytes / 2
  node.restart()
  node.pass(3)
  // With its header, this hint takes a little less than an eighth of the window.
  assert.equal(node.keep('n1', 'large', setOf('v'.repeat(repairWindowBytes / 8 - 1024), 1)), true)
  node.pass()
  for (let index = 0; index < 30; index++) node.keep('n1', `k${index}`, setOf('v', 1))
  node.pass(3)
  assert.equal(node.sent.length, 9, 'A new window has 16 hints in flight')
})

test("HintStore: beyond its bytes a replica's hint is dropped and counted, a fallback's refused", () => {
  const node = new HintFixture('full')
  node.options = { bytesMax: 1000 }
  node.restart()
  node.alive.delete('n1')
  for (let index = 0; index < 20; index++) node.missed('n1', `k${index}`)
  assert.ok(node.hints.bytes <= 1000)
  const { droppedFull, kept } = node.hints.counters
  assert.deepEqual([node.hints.count, droppedFull], [kept, 20 - kept])
  assert.ok(droppedFull > 0)
  const { dirty, behind } = Object.groupBy(
    Array.from({ length: 20 }, (_, index) => node.tracker.statusOf(partitionOfKey(toBytes(`k${index}`)), 'n1').state),
    (state) => state,
  )
  assert.deepEqual([dirty?.length, behind?.length], [droppedFull, kept], 'A dropped hint makes its partition dirty')
  const said = node.keep('n1', 'a', setOf('one', 1))
  assert.equal((said as SunwiseError).code, 'OVERLOADED')
  assert.equal((said as SunwiseError).outcome, 'none')
  assert.equal(node.records(), node.hints.count, 'A refused hint is not stored')
})

test('HintStore: loads more hints from disk as it delivers those in memory (slow)', () => {
  const node = new HintFixture('many')
  node.alive.delete('n1')
  const keys = Array.from({ length: 700 }, (_, index) => `k${index}`)
  for (const key of keys)
    node.hints.keep('n1', bucketId, toBytes(key), setOf(key, 1), 'os', (error) => assert.equal(error, undefined))
  node.fixture.settle()
  node.options = { bytesMax: 60_000 }
  node.restart('kill')
  node.pass(50)
  assert.ok(node.hints.bytes <= 60_000)
  assert.ok(node.hints.count > 50 && node.hints.count < 300, `${node.hints.count} are in memory`)
  assert.equal(node.hints.isLoading, true)
  node.alive.add('n1')
  assert.deepEqual(node.drain(3000), keys.map((key) => `n1 ${key} ${key}`).sort())
  assert.equal(node.hints.counters.droppedFull + node.hints.counters.droppedOld, 0)
  assert.equal(node.records(), 0)
})

test('HintStore: drops and counts hints that are too old, also after a restart', () => {
  const node = new HintFixture('old')
  node.options = { ageMsMax: 60_000 }
  node.restart()
  node.alive.delete('n1')
  node.keep('n1', 'a', setOf('one', 1))
  node.missed('n1', 'b')
  node.pass(10, 5000)
  node.keep('n1', 'a', setOf('two', 2))
  node.pass(4, 5000)
  assert.equal(node.hints.counters.droppedOld, 1)
  assert.deepEqual(node.hints.counts(), [['n1', 1]], 'Only the hint of the changed key remains')
  node.restart()
  node.pass(10, 5000)
  assert.equal(node.hints.count, 0)
  assert.equal(node.hints.counters.droppedOld, 1)
  assert.equal(node.records(), 0)
})

test('HintStore: keeps an old hint that only a fallback has until one replica accepts it', () => {
  const node = new HintFixture('alone')
  node.options = { ageMsMax: 60_000 }
  node.writers = ['n1', 'n2']
  node.restart()
  for (const replica of node.writers) node.alive.delete(replica)
  node.keep('n1', 'a', setOf('one', 1))
  node.pass(30, 5000)
  assert.equal(node.hints.count, 1, 'The hint stays, since no replica has the write')
  node.alive.add('n2')
  node.pass()
  const [sent] = node.sent.splice(0)
  assert.equal(sent?.to, 'n2')
  assert.deepEqual(valuesOf(sent!.entry.body), ['one'])
  assert.equal(node.hints.count, 1, 'The hint stays until the peer acknowledges it')
  node.respond(sent!)
  assert.equal(node.hints.count, 0)
  assert.equal(node.hints.counters.droppedOld, 1)
  assert.equal(node.tracker.statusOf(partitionOfKey(toBytes('a')), 'n1').state, 'dirty')
})

test('HintStore: keeps the only copy of a write when its key is missed again after a restart', () => {
  const node = new HintFixture('missed before')
  node.options = { ageMsMax: 60_000 }
  node.writers = ['n1', 'n2']
  for (const replica of node.writers) node.alive.delete(replica)
  node.keep('n1', 'a', setOf('one', 1))
  node.restart()
  node.missed('n1', 'a')
  node.pass(30, 5000)
  assert.equal(node.hints.count, 1, 'The hint stays, since no replica has the write')
  node.alive.add('n2')
  assert.deepEqual(node.drain(), ['n2 a one'])
})

test('HintStore: keeps hints of a deleted bucket if the shard refuses, without deep recursion (slow)', () => {
  const node = new HintFixture('refused')
  node.alive.delete('n1')
  for (let index = 0; index < 5000; index++) node.hints.missed('n1', bucketId, toBytes(`${index}`))
  node.fixture.settle()
  node.isBucketKnown = false
  node.isBucketRetired = true
  node.fixture.hints.drop = (_hint, _timeoutMs, done) =>
    done(new SunwiseError('SHARD_UNAVAILABLE', 'Refused by the test', { outcome: 'none' }))
  node.alive.add('n1')
  node.pass(3)
  assert.equal(node.hints.count, 5000)
})

test('HintStore: delivery stays within the repair budget', () => {
  const node = new HintFixture('budget')
  node.bytesPerSecond = 2000
  node.restart()
  for (let index = 0; index < 60; index++) node.keep('n1', `k${index}`, setOf('x'.repeat(100), 1))
  let bytes = 0
  for (let tick = 0; tick < 40; tick++) {
    node.pass()
    for (const each of node.sent.splice(0)) {
      bytes += each.entry.body.length
      node.respond(each)
    }
  }
  assert.ok(bytes > 1500 && bytes < 5000, `${bytes} bytes in two seconds`)
  node.drain(2000)
  assert.equal(node.hints.counters.delivered, 60)
})

test('HintStore: hints for a former replica go to the current replicas', () => {
  const node = new HintFixture('moved')
  node.alive.delete('n1')
  node.keep('n1', 'a', setOf('one', 1))
  node.fixture.put(toBytes('b'), toBytes('own'))
  node.missed('n1', 'b')
  node.epoch = 2
  node.writers = ['n0', 'n2', 'n3']
  node.pass(5)
  assert.deepEqual(node.drain(), ['n2 a one', 'n2 b own', 'n3 a one', 'n3 b own'])
  assert.equal(node.records(), 0)
  let own: Uint8Array | undefined
  replicasOf('n0', node.fixture.replica).own.read(
    { bucketId, key: toBytes('a') },
    { purpose: 'client', timeoutMs: 1000 },
    (_, held) => {
      own = held?.set
    },
  )
  assert.deepEqual(valuesOf(own!), ['one'], 'This node owns the key, too')
})

test('HintStore: keeps hints of unknown buckets', () => {
  const node = new HintFixture('bucket')
  node.keep('n1', 'a', setOf('one', 1))
  node.isBucketKnown = false
  node.pass(20)
  assert.equal(node.hints.count, 1)
  node.isBucketKnown = true
  assert.deepEqual(node.drain(), ['n1 a one'])
})

test('HintStore: keeps the hint of an unknown bucket while hints exceed their limit', () => {
  const node = new HintFixture('bucket')
  node.options = { bytesMax: 100 }
  node.restart()
  node.keep('n1', 'a', setOf('one', 1))
  node.isBucketKnown = false
  node.pass(20)
  node.isBucketKnown = true
  assert.deepEqual(node.drain(), ['n1 a one'])
})

test('HintStore: an assertion stops a delivery that ends twice', () => {
  const node = new HintFixture('twice')
  node.keep('n1', 'a', setOf('one', 1))
  node.fixture.hints.read = (_hint, _timeoutMs, done) => {
    for (let count = 0; count < 2; count++) done(new SunwiseError('TIMEOUT', 'Failed by the test'), undefined)
  }
  assert.throws(() => node.pass(), /must end once/)
})

test('HintStore: drops hints of deleted buckets, whether their target is up or not', () => {
  const node = new HintFixture('deleted bucket')
  node.alive.delete('n1')
  node.keep('n1', 'a', setOf('one', 1))
  node.missed('n2', 'b')
  node.isBucketKnown = false
  node.isBucketRetired = true
  node.epoch = 2
  node.pass(20)
  assert.equal(node.hints.count, 0)
  assert.equal(node.records(), 0)
  assert.equal(node.hints.counters.droppedDeleted, 2)
  assert.deepEqual(node.drain(), [])
})

test('HintStore: ignores responses to requests from before a restart', () => {
  const node = new HintFixture('stale')
  node.keep('n1', 'a', setOf('one', 1))
  node.pass()
  const [stale] = node.sent.splice(0)
  node.restart()
  node.pass(20)
  assert.equal(node.sent.length, 1)
  node.respond(stale!)
  assert.equal(node.hints.count, 1)
})

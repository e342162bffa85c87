/** Tests reads that a thread responds by itself, with a simulated topology and reader. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { chooseWay } from '../../../src/buckets/router/key-reads.ts'
import { Router } from '../../../src/buckets/router.ts'
import { allLevel, quorumLevel } from '../../../src/cluster/quorum.ts'
import { LocalShards, type LocalShardsOptions } from '../../../src/cluster/replica/local-shards.ts'
import { epochInWord, replicasInWord, SharedReplicaMap } from '../../../src/cluster/replica/shared-replica-map.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { create } from '../../../src/cluster/topology/transitions.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { RequestFlag, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ReadResult } from '../../../src/engine/storage/memory/memtable-reader.ts'
import type { DataOperation, ReadOptions, ReadResponse, ResolvedBucket } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'

const [self, second, third] = ['a'.repeat(16), 'b'.repeat(16), 'c'.repeat(16)]
const key = Buffer.from('key')
const partition = partitionOfKey(key)

function topologyOf(epoch: number, replicas: readonly string[]): Topology {
  const member = { nodeId: self, address: 'a:1', zone: '', weight: 1 }
  const alone = create({ clusterId: '0'.repeat(16), member })
  assert.ok(!('refused' in alone))
  return { ...alone, epoch, partitions: alone.partitions.map((state) => ({ ...state, old: replicas })) }
}

class Fixture {
  readonly sharedReplicaMap = new SharedReplicaMap(new SharedArrayBuffer(SharedReplicaMap.bytes))
  readonly reader = {
    isUp: true,
    neededBytes: 0,
    mayHoldUnsynced: true,
    actors: { lowOf: () => 1, highOf: () => 2 },
    isResyncing: () => this.isResyncing,
    readRecord: () => {
      this.reads++
      this.whileReading()
      return this.result
    },
  }
  isResyncing = false
  result: number = ReadResult.absent
  whileReading = (): void => {}
  reads = 0
  readonly router: Router
  readonly clock = new SimClock()
  readonly localShards: LocalShards
  /** Entries that went to the node thread. */
  readonly sent: RequestFrame[] = []

  constructor(epoch = 7, replicas: readonly string[] = [second, self, third]) {
    const options = {
      clock: this.clock,
      shards: { count: 1 },
      readerOf: () => this.reader,
      hashSeed: { low: 5, high: 6 },
    } as unknown as LocalShardsOptions
    this.localShards = new LocalShards(options)
    this.router = new Router({
      member: self,
      clock: options.clock,
      random: new SeededRandom('worker'),
      localShards: this.localShards,
      sharedReplicaMap: this.sharedReplicaMap,
      durability: 'sync',
      service: { submit: (entry) => this.sent.push(new RequestFrame().copy(entry)) },
      lists: { list: () => assert.fail('No list is expected') },
    })
    this.publish(epoch, replicas)
  }

  publish(epoch: number, replicas: readonly string[]): boolean {
    return this.sharedReplicaMap.publish(topologyOf(epoch, replicas), self, () => true)
  }

  /** Makes reads wait for a block. The result ends the wait, and the key is then absent. */
  holdBlocks(): () => void {
    const loads: (() => void)[] = []
    const tables = { wanted: { bytes: 4096 }, load: (done: () => void) => loads.push(done), release: () => {} }
    Object.assign(this.reader, { tables })
    this.result = ReadResult.notResident
    return () => {
      this.result = ReadResult.absent
      for (const done of loads.splice(0)) done()
    }
  }

  read(
    options: ReadOptions = { r: 1 },
    bucket = bucketOf({ replicationFactor: 3, r: 'quorum' }),
  ): ReadResponse | undefined {
    let found: ReadResponse | undefined
    this.router.get(bucket, key, options, (_, response) => {
      found = response
    })
    return found
  }
}

test('A worker responds r=one reads with a receipt of epoch, replicas and durability', () => {
  const fixture = new Fixture()
  const receipt = {
    acks: 1,
    replicas: 3,
    degraded: false,
    durable: false,
    epoch: 7,
    nodes: [{ node: self, isFallback: false, isDurable: false }],
    repaired: 0,
    siblings: 0,
  }
  assert.deepEqual(fixture.read()?.receipt, receipt)
  assert.deepEqual(fixture.read({ r: 'one', timeoutMs: 5 })?.receipt, receipt)
  assert.deepEqual(fixture.read({}, bucketOf({ replicationFactor: 3, r: 'one' }))?.receipt, receipt)
  assert.equal(fixture.read()?.receipt, fixture.read()?.receipt, 'The receipt object is reused')
  fixture.reader.mayHoldUnsynced = false
  assert.equal(fixture.read()?.receipt.durable, true)
  fixture.publish(8, [self])
  for (const r of ['one', 'quorum', 'all', 1] as const) {
    const { epoch, replicas } = fixture.read({ r })!.receipt
    assert.deepEqual([epoch, replicas], [8, 1])
  }
})

test('A worker leaves reads that need other replicas to the node thread', () => {
  const fixture = new Fixture()
  const others: ReadOptions[] = [{}, { r: 2 }, { r: 'quorum' }, { r: 'all' }]
  const invalid: ReadOptions[] = [{ r: 0 }, { r: 1, timeoutMs: -1 }]
  for (const options of [...others, ...invalid]) assert.equal(fixture.read(options), undefined)
  assert.deepEqual(
    fixture.sent.splice(0).map(({ level, flags }) => [level, flags]),
    [
      ...[quorumLevel, 2, quorumLevel].map((level) => [level, RequestFlag.hasDigest | RequestFlag.byDots]),
      [allLevel, RequestFlag.hasDigest],
    ],
  )
  for (const result of [ReadResult.contended, ReadResult.notResident, ReadResult.unavailable]) {
    fixture.result = result
    assert.equal(fixture.read(), undefined)
    assert.equal(fixture.sent.pop()?.flags, 0, 'The entry has no digest')
  }
})

const kinds = { available: {}, merging: { conflict: 'merge' }, strong: { consistency: 'strong' } } as const
for (const [kind, settings] of Object.entries(kinds)) {
  const bucket = bucketOf({ replicationFactor: 3, r: 'quorum', ...settings })
  const flags = kind === 'strong' ? RequestFlag.inTerm : RequestFlag.byDots
  const waitForBlock = () => {
    const fixture = new Fixture()
    const load = fixture.holdBlocks()
    const deadline = Math.ceil(fixture.clock.monotonicMs() + 5000)
    fixture.read({ timeoutMs: 5000 }, bucket)
    assert.equal(fixture.sent.length, 0)
    const assertSent = (more: number) =>
      assert.deepEqual(
        fixture.sent.map((frame) => [frame.flags, frame.deadline]),
        [[flags | more, deadline]],
      )
    return { fixture, load, assertSent }
  }

  test(`A worker loads its own block in ${kind} buckets, and then sends the digest`, () => {
    const { load, assertSent } = waitForBlock()
    load()
    assertSent(RequestFlag.hasDigest)
  })

  test(`A worker does not wait for a slow block in ${kind} buckets`, () => {
    const { fixture, load, assertSent } = waitForBlock()
    fixture.clock.advance(60)
    fixture.localShards.tick()
    load()
    assertSent(RequestFlag.hedged)
  })

  test(`A worker ignores its block in ${kind} buckets if the routing has changed meanwhile`, () => {
    const { fixture, load, assertSent } = waitForBlock()
    fixture.publish(8, [second, third])
    load()
    assertSent(0)
  })
}

test('A worker does not respond from partitions that are incomplete, moved away or being dropped', () => {
  const fixture = new Fixture()
  fixture.isResyncing = true
  assert.equal(fixture.read(), undefined)
  fixture.isResyncing = false
  assert.ok(fixture.read())
  fixture.publish(8, [second, third])
  assert.equal(fixture.read(), undefined, 'A partition that moved away is not read locally')
  fixture.publish(9, [self, second, third])
  const { reads } = fixture
  fixture.whileReading = () => fixture.sharedReplicaMap.clear()
  assert.equal(fixture.read(), undefined, 'A partition that may have been dropped during the read gives no result')
  assert.equal(fixture.reads, reads + 1)
  fixture.whileReading = () => {}
  assert.equal(fixture.read(), undefined)
  const shown = fixture.sharedReplicaMap.publish(topologyOf(10, [self]), self, (each) => each !== partition)
  assert.equal(shown, false)
  assert.equal(fixture.read(), undefined, 'A replica that may lack writes is not read locally')
  assert.notEqual(fixture.sharedReplicaMap.at(partition ^ 1), 0)
})

test('A worker sends only those operations of a batch to the node thread that its replica cannot serve', () => {
  const fixture = new Fixture()
  const one = bucketOf({ replicationFactor: 3, r: 'one' })
  const get = { op: 'get', key } as const
  const kindsSent = (bucket: ResolvedBucket, operations: readonly DataOperation[]): number[] => {
    let hasResponse = false
    fixture.router.batch(bucket, operations, {}, (_, results) => {
      hasResponse = results!.every((result) => 'response' in result)
    })
    assert.equal(hasResponse, fixture.sent.length === 0)
    return fixture.sent.splice(0).map(({ kind }) => kind)
  }
  assert.deepEqual(kindsSent(one, [get, get]), [])
  assert.deepEqual(kindsSent(one, [get, { op: 'delete', key }]), [FrameKind.write])
  assert.deepEqual(kindsSent(bucketOf({ replicationFactor: 3 }), [get]), [FrameKind.read])
  fixture.sharedReplicaMap.clear()
  assert.deepEqual(kindsSent(one, [get]), [FrameKind.read])
})

test('SharedReplicaMap publishes epochs up to the largest that fits, and nothing beyond', () => {
  const { sharedReplicaMap } = new Fixture()
  const last = 2 ** 26 - 1
  sharedReplicaMap.publish(topologyOf(last, [second, third, self]), self, () => true)
  assert.deepEqual([epochInWord(sharedReplicaMap.at(0)), replicasInWord(sharedReplicaMap.at(0))], [last, 3])
  sharedReplicaMap.publish(topologyOf(last + 1, [self]), self, () => true)
  assert.equal(sharedReplicaMap.at(0), 0)
})

test('chooseWay() sends an ordered read to the shard, and any other to where its record is', () => {
  for (const [peeked, way] of [
    ['found', 'peeked'],
    ['needsBlock', 'local'],
    ['needsShard', 'remote'],
  ] as const) {
    const ways = ([undefined, 'before', 'after'] as const).map((order) => chooseWay(peeked, order))
    assert.deepEqual(ways, [way, 'ordered', 'ordered'], peeked)
  }
})

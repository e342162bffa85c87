/** Tests how new partitions are filled chunk by chunk. Replicas and shards are simulated. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteReader, ByteWriter } from '../../../src/base/bytes.ts'
import { SunwiseError } from '../../../src/base/errors.ts'
import { chunkTimeoutMs } from '../../../src/cluster/repair/chunk-pacer.ts'
import { RepairBudget } from '../../../src/cluster/repair/repair-budget.ts'
import { Transfers } from '../../../src/cluster/repair/transfers.ts'
import { notAnswered, refusedBy } from '../../../src/cluster/replica/peer-calls.ts'
import type { NodeSpeed } from '../../../src/cluster/replica/replica-map.ts'
import type { PartitionState, Stage, Topology } from '../../../src/cluster/topology/topology.ts'
import { Limits, RepairLimits } from '../../../src/config.ts'
import { Calls } from '../../../src/engine/frames/calls.ts'
import type { Handler, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFlag, type ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { CompareVerb } from '../../../src/engine/shard/command.ts'
import type { ReplicaListRequest } from '../../../src/engine/shard/list-codec.ts'
import { decodeList } from '../../../src/engine/shard/list-codec.ts'
import { IngestFlag } from '../../../src/engine/storage/partitions/ingests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { nativeCrc32 as crc32 } from '../../../src/os/native-codecs.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'
import { pageResultOf } from '../../support/pages.ts'
import { replicasOf } from '../replicas-double.ts'

const self = 'n9'
const replicaNodes = ['n0', 'n1', 'n2']
const partition = partitionOfKey(Buffer.from('{moved}'))
const keys = Array.from({ length: 2000 }, (_, index) => `{moved}${String(index).padStart(4, '0')}`)
const set = Uint8Array.of(1, 2, 3)

function topologyAt(stage: Stage, since: number): Topology {
  const settled: PartitionState = { stage: 'stable', old: replicaNodes, new: replicaNodes, since: 1, minEpoch: 1 }
  const partitions = Array.from({ length: Limits.partitions }, () => settled)
  partitions[partition] = { stage, old: replicaNodes, new: ['n0', 'n1', self], since, minEpoch: 1 }
  const members = [...replicaNodes, self].map((nodeId) => ({ nodeId }))
  return { partitions, members, epoch: since } as unknown as Topology
}

function writeEntry(writer: ByteWriter, key: string): void {
  writer.u16(key.length)
  writer.u32(set.length)
  writer.raw(Buffer.from(key))
  writer.raw(set)
}

class Fixture {
  readonly clock: SimClock
  readonly catalog: SimCatalog
  readonly alive = new Set(replicaNodes)
  /** Nodes that do not respond, and nodes that respond with an error. */
  readonly silent = new Set<string>()
  readonly failing = new Set<string>()
  speeds: Record<string, NodeSpeed> = {}
  /** Requested chunks: the node, the bucket, and the key after which the chunk starts. */
  requested: { readonly to: string; readonly bucketId: number; readonly after: string }[] = []
  /** The keys in tables. Each table has one chunk. */
  readonly stored: string[] = []
  readonly budget: RepairBudget
  isCongested = false
  roundTripMs = 0
  /** The bucket that has no keys, if any. */
  emptyBucketId: number | undefined
  hasUrgentTables = false
  refusesTables = false
  /** Whether the shard leaves one key of each table to a merge, which fails. */
  refusesMerges = false
  isOnResyncList = false
  /** If set, a table has many chunks, and fails if one is of this partition. */
  damaged: number | undefined
  /** By ingest, the partitions of its chunks. Only with `damaged`. */
  readonly #ingests = new Map<number, number[]>()
  readonly storedPartitions = new Set<number>()
  #received: string[] = []
  #hasUnmerged = false
  /** The requests to other nodes that have no response yet. */
  readonly #calls = new Calls()
  readonly transfers: Transfers
  #responses: (() => void)[] = []

  /** The default repair rate is too low for large chunks. */
  constructor(before?: Fixture, bytesPerSecond = 4e6) {
    this.clock = before?.clock ?? new SimClock()
    this.catalog = before?.catalog ?? new SimCatalog()
    this.budget = new RepairBudget(this.clock, bytesPerSecond)
    this.transfers = new Transfers({
      space: { lacking: undefined, ranOut: () => {} },
      self,
      clock: this.clock,
      crc32,
      catalog: this.catalog,
      replicas: replicasOf(
        self,
        { submit: (_entry, handler, token) => handler.onResult(new SunwiseError('OVERLOADED', 'full'), token) },
        { clock: this.clock, packets: { submit: (...call) => this.#send(...call) } },
      ),
      localShards: {
        touch: () => {},
        compare: (verb, of, payload, _timeoutMs, done) => {
          if (verb === CompareVerb.ingest) this.hasUrgentTables ||= (payload.at(-1)! & IngestFlag.urgent) !== 0
          if (this.damaged !== undefined)
            return done(this.#collect(verb, of, new ByteReader(payload).u32()), new Uint8Array(0))
          if (verb === CompareVerb.ingest && this.refusesTables) done(new SunwiseError('DISK_FULL', 'full'), undefined)
          else done(undefined, this.#inShard(verb, new ByteReader(payload, 8)))
        },
      },
      shards: { count: 1 },
      isOnResyncList: () => this.isOnResyncList,
      bucketOf: (id) => bucketOf({ id: id as never }),
      replicaMap: () => ({
        epoch: 5,
        siteOf: () => 'default',
        isSiteAlive: () => true,
        isGone: () => false,
        readersOf: () => replicaNodes,
        writersOf: () => [replicaNodes, [self, 'n1']],
        fallbacksOf: () => [],
        isAlive: (node) => this.alive.has(node),
        isSuspect: () => false,
        speedOf: (node) => this.speeds[node] ?? 'normal',
        changedAt: () => 1,
        epochsAt: () => ({ epoch: 5, minEpoch: 1 }),
        accepts: () => true,
        holds: () => true,
      }),
      buckets: () => [bucketOf({ id: 1 as never }), bucketOf({ id: 4 as never })],
      budget: this.budget,
      durability: 'sync',
    })
  }

  #collect(verb: number, of: number, id: number): SunwiseError | undefined {
    const partitions = this.#ingests.get(id) ?? []
    if (verb === CompareVerb.addChunk) this.#ingests.set(id, [...partitions, of])
    if (verb !== CompareVerb.ingest) return undefined
    if (partitions.includes(this.damaged!)) return new SunwiseError('UNPROCESSABLE', 'damaged')
    for (const each of partitions) this.storedPartitions.add(each)
    return undefined
  }

  #inShard(verb: number, reader: ByteReader): Uint8Array {
    const result = new ByteWriter()
    if (verb === CompareVerb.addChunk) {
      const [bucketId, checksum] = [reader.u32(), reader.u32()]
      assert.equal(checksum, 77)
      this.#received = []
      while (reader.remaining > 0) {
        const [keyBytes, setBytes] = [reader.u16(), reader.u32()]
        this.#received.push(`${bucketId} ${Buffer.from(reader.view(keyBytes))}`)
        reader.skip(setBytes)
      }
      result.u8(1)
    } else if (verb === CompareVerb.ingest) {
      this.#hasUnmerged = this.refusesMerges
      if (!this.refusesMerges) this.stored.push(...this.#received)
    } else if (verb === CompareVerb.unmerged && this.#hasUnmerged) {
      this.#hasUnmerged = false
      result.u32(1)
      writeEntry(result, keys[0]!)
    }
    return result.toBytes()
  }

  #send(to: string, entry: RequestFrame, handler: Handler, token: number): void {
    const request = decodeList(entry)!
    const { after, bucketId } = request
    const id = this.#calls.start(handler, token, 0, entry.deadline, false)
    this.requested.push({ to, bucketId, after: after === undefined ? '' : `${Buffer.from(after)}` })
    if (!this.silent.has(to)) this.#responses.push(() => this.#calls.end(id, this.#responseOf(to, request)))
  }

  #responseOf(to: string, { after, limit, bucketId }: ReplicaListRequest): ResponseFrame | SunwiseError {
    if (this.failing.has(to)) return refusedBy(to, { code: 'NOT_READY', outcome: 'none' })
    if (bucketId === this.emptyBucketId)
      return pageResultOf({ covered: 1, end: undefined, entries: new Uint8Array(0), checksum: 77 }, 0)
    const first = after === undefined ? 0 : keys.findIndex((key) => key > `${Buffer.from(after)}`)
    const page = first < 0 ? [] : keys.slice(first, first + limit)
    const entries = new ByteWriter()
    for (const key of page) writeEntry(entries, key)
    const end = first + limit < keys.length ? Buffer.from(page.at(-1)!) : undefined
    return pageResultOf(
      { covered: 1, end, entries: entries.toBytes(), checksum: 77 },
      this.isCongested ? ResponseFlag.congested : 0,
    )
  }

  /** Stops the responses of a node, also to earlier requests. */
  silence(node: string): void {
    this.silent.add(node)
    this.#responses = []
  }

  /** The nodes that were asked for chunks, without direct repetitions. */
  get sources(): string[] {
    return this.requested.map(({ to }) => to).filter((to, index, all) => to !== all[index - 1])
  }

  /** Lets time pass, and delivers at most `responses` responses. */
  pass(durationMs: number, responses = Number.POSITIVE_INFINITY): this {
    let left = responses
    for (let ms = 0; ms < durationMs; ms += 50) {
      this.clock.advance(50)
      this.#calls.fail(this.#calls.ids(this.clock.monotonicMs()), () => notAnswered('a node', 'timeout', false))
      this.budget.tick()
      this.transfers.tick(true)
      while (this.#responses.length > 0 && left-- > 0) {
        this.clock.advance(this.roundTripMs)
        this.#responses.shift()!()
      }
    }
    return this
  }
}

test('Transfers: fills a new partition bucket by bucket', () => {
  const fixture = new Fixture()
  fixture.transfers.adopt(topologyAt('writeBothReadOld', 4))
  assert.equal(fixture.pass(1000).requested.length, 0, 'No transfer begins before all writes reach the new replica')
  assert.equal(fixture.transfers.isCopying(partition), false)
  fixture.transfers.adopt(topologyAt('streaming', 5))
  assert.ok(fixture.transfers.isCopying(partition))
  fixture.transfers.tick(false)
  assert.equal(fixture.requested.length, 0, 'No transfer begins before the shard has the partition')
  fixture.pass(1000)
  assert.equal(fixture.transfers.isCopying(partition), false)
  assert.deepEqual(fixture.stored, [...keys.map((key) => `1 ${key}`), ...keys.map((key) => `4 ${key}`)])
  assert.deepEqual(
    fixture.requested.map(({ to, bucketId }) => `${bucketId} ${to}`),
    [...Array(4).fill('1 n0'), ...Array(4).fill('4 n0')],
  )
  // Neither the same stage again nor the next stage repeats the transfer.
  fixture.transfers.adopt(topologyAt('streaming', 5))
  fixture.transfers.adopt(topologyAt('writeBothReadNew', 6))
  assert.equal(fixture.pass(1000).requested.length, 8)
})

test('Transfers: an interrupted transfer continues after its last key with another replica', () => {
  const fixture = new Fixture()
  fixture.transfers.adopt(topologyAt('streaming', 5))
  fixture.pass(50, 2)
  assert.equal(fixture.stored.length, 1024)
  fixture.silence('n0')
  fixture.pass(4000)
  assert.equal(fixture.stored.length, 1024, 'The transfer waits for the next chunk')
  fixture.pass(4000)
  assert.equal(new Set(fixture.stored).size, fixture.stored.length, 'No chunk is applied twice')
  assert.equal(fixture.stored.length, 4000)
  assert.deepEqual(fixture.requested.slice(2, 4), [
    { to: 'n0', bucketId: 1, after: keys[1023] },
    { to: 'n1', bucketId: 1, after: keys[1023] },
  ])
})

test('Transfers: a restarted node continues a transfer, but starts a later move from the beginning', () => {
  const fixture = new Fixture()
  fixture.transfers.adopt(topologyAt('streaming', 5))
  fixture.pass(50, 2)
  // The place in the catalog may be up to a second old.
  fixture.silence('n0')
  fixture.pass(1500)
  const next = new Fixture(fixture)
  next.transfers.adopt(topologyAt('streaming', 5))
  next.pass(2000)
  assert.equal(next.requested[0]!.after, keys[1023])
  assert.equal(next.stored.length, 2976)
  const done = new Fixture(next)
  done.transfers.adopt(topologyAt('streaming', 5))
  assert.equal(done.transfers.isCopying(partition), false)
  assert.equal(done.pass(1000).requested.length, 0, 'A finished transfer requests nothing')
  const again = new Fixture(next)
  again.transfers.adopt(topologyAt('streaming', 9))
  assert.equal(again.pass(1000).requested[0]!.after, '')
})

test('Transfers: retries refused chunks, and leaves the rest to exchanges if all replicas fail', () => {
  const fixture = new Fixture()
  fixture.transfers.adopt(topologyAt('streaming', 5))
  for (const refusal of ['refusesTables', 'refusesMerges'] as const) {
    fixture[refusal] = true
    fixture.requested = []
    fixture.pass(1500)
    assert.ok(fixture.requested.length >= 2 && fixture.requested.every(({ after }) => after === ''))
    fixture[refusal] = false
  }
  fixture.pass(2000)
  assert.equal(fixture.stored.length, 4000)
  fixture.transfers.adopt(topologyAt('streaming', 9))
  for (const replica of replicaNodes) fixture.failing.add(replica)
  fixture.pass(3000)
  assert.ok(fixture.transfers.isCopying(partition))
  fixture.pass(10_000)
  assert.equal(fixture.transfers.isCopying(partition), false)
  // If all replicas are down, the transfer waits, because no exchange could run either.
  fixture.alive.clear()
  fixture.transfers.adopt(topologyAt('streaming', 12))
  fixture.pass(60_000)
  assert.ok(fixture.transfers.isCopying(partition))
})

test('Transfers: each resync gets one transfer', () => {
  const fixture = new Fixture()
  fixture.transfers.adopt(topologyAt('stable', 5))
  const fill = (): number => {
    fixture.isOnResyncList = true
    fixture.transfers.fill(partition, 5)
    return fixture.pass(1000).stored.length
  }
  assert.deepEqual([fill(), fill()], [4000, 4000])
  fixture.isOnResyncList = false
  fixture.pass(100)
  assert.equal(fill(), 8000)
})

test('Transfers: a later epoch does not repeat a transfer that was continued after a restart', () => {
  const fixture = new Fixture()
  fixture.isOnResyncList = true
  fixture.transfers.adopt(topologyAt('stable', 5))
  fixture.transfers.fill(partition, 5)
  const left = 2 * keys.length - fixture.pass(1500, 1).stored.length
  assert.ok(left < 2 * keys.length)
  const next = new Fixture(fixture)
  next.isOnResyncList = true
  next.transfers.adopt(topologyAt('stable', 5))
  assert.equal(next.pass(1000).stored.length, left)
  next.isOnResyncList = false
  next.pass(100)
  next.isOnResyncList = true
  next.transfers.adopt(topologyAt('stable', 5))
  assert.equal(next.pass(1000).stored.length, left)
  next.transfers.fill(partition, 5)
  assert.equal(next.pass(1000).stored.length, left + 2 * keys.length, 'The next loss gets a whole transfer')
})

test('Transfers: a restart does not continue the transfer of a resync that has ended', () => {
  const fixture = new Fixture()
  fixture.isOnResyncList = true
  fixture.transfers.adopt(topologyAt('stable', 5))
  fixture.transfers.fill(partition, 5)
  fixture.pass(1500, 1)
  const next = new Fixture(fixture)
  next.transfers.adopt(topologyAt('stable', 5))
  assert.deepEqual(next.pass(1000).requested, [])
})

test('Transfers: a damaged chunk fails only its own partition (slow)', () => {
  const fixture = new Fixture(undefined, 1e9)
  const topology = topologyAt('streaming', 5)
  const count = 5 * RepairLimits.ingestsMax
  const partitions = Array.from({ length: count }, () => topology.partitions[partition]!)
  fixture.damaged = 2
  fixture.transfers.adopt({ ...topology, partitions })
  fixture.pass(400)
  assert.equal(fixture.storedPartitions.size, count - 1)
  assert.deepEqual(
    [...partitions.keys()].filter((each) => fixture.transfers.isCopying(each)),
    [2],
  )
  assert.equal(fixture.pass(10_000).transfers.isCopying(2), false, 'An exchange does the rest')
})

test('Transfers: a move outlasts replicas that do not respond for a while', () => {
  const fixture = new Fixture()
  for (const node of replicaNodes) fixture.silence(node)
  fixture.transfers.adopt(topologyAt('streaming', 5))
  fixture.pass(90_000)
  fixture.silent.clear()
  assert.equal(fixture.pass(10_000).stored.length, 4000)
})

test('Transfers: exchanges do not fill a new replica before its transfer, but complete it afterwards', () => {
  const { transfers } = new Fixture()
  const stateAt = (stage: Stage): PartitionState => topologyAt(stage, 5).partitions[partition]!
  assert.ok(transfers.takeOver(partition, stateAt('writeBothReadOld'), 'n0'))
  assert.ok(!transfers.takeOver(partition, stateAt('streaming'), 'n0'))
  const leaving = { old: ['n0', self], new: ['n0', 'n1'] }
  assert.ok(transfers.takeOver(partition, { ...stateAt('streaming'), ...leaving }, 'n1'))
  assert.ok(!transfers.takeOver(partition, { ...stateAt('streaming'), ...leaving }, 'n0'))
  assert.ok(!transfers.takeOver(partition, { ...stateAt('cleanUp'), ...leaving }, 'n1'))
})

test('Transfers: a rebuild and a resync yield half as much as a join', () => {
  const [join, ...urgent] = ['join', 'rebuild', 'resync'].map((kind) => {
    const fixture = new Fixture(undefined, 1e9)
    fixture.isCongested = true
    fixture.roundTripMs = 50
    fixture.isOnResyncList = kind === 'resync'
    if (kind === 'rebuild') fixture.alive.delete('n2')
    if (kind === 'resync') fixture.transfers.fill(partition, 1)
    else fixture.transfers.adopt(topologyAt('streaming', 5))
    const { stored, budget, hasUrgentTables } = fixture.pass(2000)
    assert.equal(stored.length, 2 * keys.length)
    return { yieldedMs: budget.yieldedMs, hasUrgentTables }
  })
  assert.deepEqual(join, { yieldedMs: 3 * 50, hasUrgentTables: false })
  assert.deepEqual(urgent, Array(2).fill({ yieldedMs: 3 * 25, hasUrgentTables: true }))
})

test('Transfers: only the chunks of a source that is not congested are discounted', (t) => {
  const discounts = [false, true].map((isCongested) => {
    const fixture = new Fixture(undefined, 0)
    const discountChunk = t.mock.method(fixture.budget, 'discountChunk')
    fixture.isCongested = isCongested
    fixture.transfers.adopt(topologyAt('streaming', 5))
    assert.equal(fixture.pass(2000).stored.length, 2 * keys.length)
    return discountChunk.mock.callCount() / fixture.requested.length
  })
  assert.deepEqual(discounts, [1, 0])
})

test('Transfers: a join takes large chunks from an idle source, but not over a slow link', () => {
  const [near, far] = [0, 1000].map((roundTripMs) => {
    const fixture = new Fixture(undefined, 1e9)
    fixture.transfers.adopt(topologyAt('streaming', 5))
    for (let round = 0; round < 20; round++) fixture.pass(roundTripMs, 0).pass(50, 1)
    assert.equal(fixture.stored.length, 2 * keys.length)
    return fixture.requested.length
  })
  assert.deepEqual({ near, far }, { near: 3, far: 8 })
})

test('Transfers: a quick response without keys does not make the next chunk large', () => {
  const fixture = new Fixture(undefined, 1e9)
  fixture.emptyBucketId = 1
  fixture.transfers.adopt(topologyAt('streaming', 5))
  assert.deepEqual(
    fixture.pass(1000).requested.map(({ bucketId, after }) => `${bucketId} ${after}`),
    ['1 ', '4 ', '4 {moved}0511'],
  )
})

test('Transfers: a refusal does not make the next chunk large', () => {
  const fixture = new Fixture(undefined, 1e9)
  fixture.failing.add('n0')
  fixture.transfers.adopt(topologyAt('streaming', 5))
  assert.deepEqual(
    fixture.pass(2000).requested.map(({ to, bucketId, after }) => `${to} ${bucketId} ${after}`),
    ['n0 1 ', 'n1 1 ', 'n1 1 {moved}0511', 'n1 4 '],
  )
})

test('Transfers: copies from the fastest source, and leaves one that becomes slow', () => {
  for (const speed of ['straggling', 'slow', 'stalled'] as const) {
    const fixture = new Fixture()
    fixture.speeds = { n0: speed }
    fixture.transfers.adopt(topologyAt('streaming', 5))
    fixture.pass(50, 2).speeds = { n0: speed, n1: speed }
    assert.equal(fixture.pass(1000).stored.length, 4000)
    assert.deepEqual(fixture.sources, ['n1', 'n2'], speed)
  }
})

test('Transfers: a healthy source that keeps refusing or timing out gives way to a slow one, then to a stalled one', () => {
  for (const fault of ['failing', 'silent'] as const) {
    const fixture = new Fixture()
    fixture.speeds = { n0: 'stalled', n1: 'slow' }
    fixture[fault].add('n1').add('n2')
    fixture.transfers.adopt(topologyAt('streaming', 5))
    assert.equal(fixture.pass(60_000).stored.length, 4000, fault)
    assert.deepEqual([...new Set(fixture.sources)], ['n2', 'n1', 'n0'], fault)
  }
})

test('Transfers: a source that keeps refusing gives way to one that has failed often, but long ago', () => {
  const fixture = new Fixture()
  fixture.alive.delete('n1')
  fixture.alive.delete('n2')
  fixture.silence('n0')
  fixture.transfers.adopt(topologyAt('streaming', 5))
  while (fixture.requested.length < 20) fixture.pass(50)
  fixture.silent.clear()
  fixture.alive.add('n1')
  fixture.failing.add('n1')
  assert.equal(fixture.pass(60_000).stored.length, 4000)
  assert.deepEqual(fixture.sources, ['n0', 'n1', 'n0'])
})

test('Transfers: one failure of a healthy source does not leave a rebuild to a slow one', () => {
  const fixture = new Fixture()
  fixture.alive.delete('n2')
  fixture.speeds = { n0: 'slow' }
  fixture.failing.add('n1')
  fixture.transfers.adopt(topologyAt('streaming', 5))
  fixture.pass(100).failing.clear()
  assert.equal(fixture.pass(2000).stored.length, 4000)
  assert.deepEqual(fixture.sources, ['n1'])
})

test('Transfers: partitions do not wait in turn for a source that looks healthy, but sends no chunks', () => {
  const fixture = new Fixture()
  const topology = topologyAt('streaming', 5)
  const partitions = Array.from({ length: 5 * RepairLimits.ingestsMax }, () => topology.partitions[partition]!)
  fixture.emptyBucketId = 1
  fixture.silence('n0')
  fixture.transfers.adopt({ ...topology, partitions })
  fixture.pass(2 * chunkTimeoutMs)
  assert.deepEqual(
    [...partitions.keys()].filter((each) => fixture.transfers.isCopying(each)),
    [],
  )
})

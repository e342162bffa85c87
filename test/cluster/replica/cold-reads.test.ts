/** Tests reads that load table blocks on the calling thread, because the disk is slow. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { StoredPage } from '../../../src/cluster/replica/local-lists.ts'
import type { ReplicaReadResponse } from '../../../src/cluster/replica/replica.ts'
import { threadLoadBytesMax } from '../../../src/cluster/replica/thread-reads.ts'
import { MemtableReader } from '../../../src/engine/storage/memory/memtable-reader.ts'
import { blockBufferBytes } from '../../../src/engine/storage/tables/reads/loaded-blocks.ts'
import { PartitionFlags } from '../../../src/engine/storage/tables/reads/partition-flags.ts'
import { ViewWord } from '../../../src/engine/storage/tables/reads/table-view.ts'
import type { DataOperationResult, ReadResponse, WriteResponse } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, type Result, ShardFixture, send } from '../../support/engine/shard-fixture.ts'
import { tableJobs } from '../../support/engine/sim-store.ts'
import { replicasOf } from '../replicas-double.ts'

const keys = 200
const keyOf = (index: number): Uint8Array => toBytes(`{${index % 7}}key${index}`)
const valueText = (index: number, version = 'first'): string => `${version} ${index} ${'v'.repeat(1200)}`
const textIn = (response: ReadResponse | undefined): string => textOf(response!.values[0]!.value)

/** A shard whose first keys are only in tables. It has no memory to spare for caches. */
class ColdShard {
  readonly random = new SeededRandom('cold')
  readonly disk = new SimDisk({ random: this.random.fork('disk'), completions: 'queued' })
  readonly jobs = new SimJobs(this.disk, tableJobs)
  readonly clock = new SimClock()
  readonly fixture: ShardFixture
  /** While set, the callbacks of loads wait here, and their reads have not started. */
  held: (() => void)[] | undefined

  constructor() {
    const readHandle = this.disk.readHandle.bind(this.disk)
    this.disk.readHandle = (...args) => {
      if (this.held === undefined) readHandle(...args)
      else this.held.push(() => readHandle(...args))
    }
    const catalog = new SimCatalog({ random: this.random.fork('catalog'), completions: 'immediate' })
    const readPolicy = { mayWait: () => false, begin: () => 0, end: () => false }
    this.fixture = new ShardFixture({
      disk: this.disk,
      clock: this.clock,
      segmentBytes: 16384,
      segments: 24,
      budgetBytes: 8 * 16384,
      tables: { catalog, jobs: this.jobs, random: this.random.fork('tables'), readPolicy },
    }).open(() => this.disk.drain(this.random))
    for (let index = 0; index < keys; index++) this.put(index, 'first')
  }

  get shardReads(): number {
    return this.fixture.shards[0]!.counts.shardThreadReads
  }

  put(index: number, version: string): void {
    const write = { op: 'put', key: keyOf(index), value: toBytes(valueText(index, version)) } as const
    const result = send<WriteResponse>((done) => this.fixture.router.mutate(bucketOf(), write, done))
    assert.equal(this.finish(result).error, undefined)
  }

  get(index: number, timeoutMs = 600_000): Result<ReadResponse> {
    const key = keyOf(index)
    const result = send<ReadResponse>((done) => this.fixture.router.get(bucketOf(), key, { timeoutMs }, done))
    // The caller may reuse its key at once.
    key.fill(0)
    return result
  }

  /** Reads the record of a key, as for another node. */
  read(index: number): Result<ReplicaReadResponse> {
    const { own } = replicasOf('n0', this.fixture.replica, { clock: this.clock })
    return send((done) =>
      own.read({ bucketId: bucketOf().id, key: keyOf(index) }, { purpose: 'client', timeoutMs: 600_000 }, done),
    )
  }

  /** Publishes a view with the same tables. A compaction might have dropped keys that memory hides. */
  changeView(): void {
    Atomics.add(new Int32Array(this.fixture.memories[0]!.tables.control), ViewWord.version, 2)
  }

  release(): void {
    const held = this.held!
    this.held = undefined
    for (const start of held) start()
    this.disk.drain(this.random)
  }

  runUntil(isDone: () => boolean): void {
    for (let round = 0; !isDone(); round++) {
      assert.ok(round < 5000, 'The shard makes progress')
      this.clock.advance(1)
      this.fixture.tick()
      this.jobs.runNext(this.random)
      this.disk.drain(this.random)
    }
  }

  finish<Response>(result: Result<Response>): Result<Response> {
    this.runUntil(() => result.calls > 0)
    return result
  }
}

test('A cold read loads one block on the calling thread, and does not ask the shard (slow)', () => {
  const shard = new ColdShard()
  const { store } = shard.fixture
  const { loads } = store.tables.view
  for (let index = 0; index < 50; index++) {
    const result = shard.get(index)
    const stored = shard.read(50 + index)
    assert.equal(result.calls + stored.calls, 0)
    shard.disk.drain(shard.random)
    assert.equal(textIn(result.response), valueText(index))
    assert.ok(Buffer.from(stored.response!.set).includes(valueText(50 + index)))
  }
  assert.equal(shard.shardReads, 0)
  assert.ok(store.tables.view.loads - loads <= 105, `${store.tables.view.loads - loads} blocks for 100 reads`)
})

test('A cold read does not see a write that was sent after it', () => {
  const shard = new ColdShard()
  shard.held = []
  const result = shard.get(3)
  shard.put(3, 'second')
  assert.equal(textIn(shard.get(3).response), valueText(3, 'second'))
  shard.release()
  assert.equal(textIn(result.response), valueText(3))
})

test('A cold read in a batch stays before a later write of its key, also if tables change (slow)', () => {
  const shard = new ColdShard()
  shard.held = []
  const operations = [
    { op: 'get', key: keyOf(3) },
    { op: 'put', key: keyOf(3), value: toBytes('second') },
  ] as const
  const result = send<readonly DataOperationResult[]>((done) =>
    shard.fixture.router.batch(bucketOf(), operations, { timeoutMs: 600_000 }, done),
  )
  for (let index = keys; index < 2 * keys; index++) shard.put(index, 'first')
  shard.release()
  const [read] = shard.finish(result).response!
  assert.equal(textIn((read as { response?: ReadResponse }).response), valueText(3))
})

test('A cold read continues if a compaction closes its table, and reports no damage (slow)', () => {
  const shard = new ColdShard()
  const tablePaths = (): string[] => shard.disk.paths().filter((path) => path.startsWith('tables/'))
  const before = tablePaths()
  shard.held = []
  const results = Array.from({ length: 20 }, (_, index) => shard.get(index))
  for (let write = 0; tablePaths().some((path) => before.includes(path)); write++) {
    assert.ok(write < 20 * keys, 'Compactions replace all tables')
    shard.put(20 + (write % keys), 'second')
  }
  shard.release()
  for (const [index, result] of results.entries()) assert.equal(textIn(result.response), valueText(index))
  assert.equal(new Int32Array(shard.fixture.memories[0]!.tables.control)[ViewWord.damagedReads], 0)
})

test('A cold read of a damaged block fails, and starts a check of the table', () => {
  const shard = new ColdShard()
  for (const path of shard.disk.paths()) {
    const at = path.startsWith('tables/') ? Buffer.from(shard.disk.contentsOf(path)).indexOf(valueText(3)) : -1
    if (at >= 0) shard.disk.flipBit(path, at + 100, 2)
  }
  assert.equal(shard.finish(shard.get(3)).error?.code, 'TABLE_CORRUPT')
  assert.equal(textIn(shard.finish(shard.get(4)).response), valueText(4))
  shard.runUntil(() => shard.fixture.store.tables.health.damagedTables > 0)
})

test('Cold reads of a hung disk time out, and their memory stays bounded (slow)', () => {
  const shard = new ColdShard()
  const loadsMax = threadLoadBytesMax / blockBufferBytes(1)
  shard.held = []
  const results = Array.from({ length: loadsMax }, () => shard.get(3, 100))
  shard.clock.advance(101)
  shard.fixture.tick()
  for (const { error } of results) assert.deepEqual([error?.code, error?.outcome], ['TIMEOUT', 'none'])
  const further = shard.get(3)
  assert.equal(shard.held.length, loadsMax)
  shard.fixture.iterate()
  shard.release()
  assert.equal(textIn(shard.finish(further).response), valueText(3))
  assert.equal(shard.shardReads, 1, 'Further reads wait in the shard')
  assert.equal(textIn(shard.finish(shard.get(4)).response), valueText(4))
  assert.equal(shard.shardReads, 1)
})

test('A cold read fails if its shard stops meanwhile', () => {
  const shard = new ColdShard()
  shard.held = []
  const stored = shard.read(3)
  shard.fixture.takeDown(0)
  shard.release()
  assert.equal(stored.error?.code, 'SHARD_UNAVAILABLE')
})

test('A cold read fails if its partition is dropped meanwhile (slow)', () => {
  for (const isInShard of [false, true]) {
    const shard = new ColdShard()
    const { replica } = shard.fixture
    const partition = partitionOfKey(keyOf(3))
    shard.held = []
    if (isInShard) for (let left = threadLoadBytesMax / blockBufferBytes(1); left > 0; left--) shard.read(3)
    const stored = shard.read(3)
    shard.fixture.iterate()
    replica.drop([partition], 600_000, () => {})
    shard.runUntil(() => shard.fixture.store.partitions.dropped.isGone(partition))
    shard.release()
    assert.equal(shard.finish(stored).error?.code, 'WRONG_EPOCH')
    assert.equal(shard.shardReads, isInShard ? 1 : 0)
  }
})

test('A list fails if a resync of its partition begins meanwhile', () => {
  const shard = new ColdShard()
  const partition = partitionOfKey(keyOf(3))
  const range = { partitions: [partition], bucketId: bucketOf().id, prefix: toBytes(''), after: undefined }
  const request = { ...range, limit: 10, bytesMax: 10_000, withValues: false }
  const page = send<StoredPage>((done) => shard.fixture.replica.list(request, 600_000, done))
  new PartitionFlags(shard.fixture.memories[0]!.tables.control).setResyncing(partition, true)
  assert.equal(shard.finish(page).error?.code, 'RESYNCING')
})

test('A cold read looks into memory again if the tables change while its block loads', () => {
  const shard = new ColdShard()
  shard.held = []
  const result = shard.get(3)
  shard.put(3, 'second')
  shard.changeView()
  shard.release()
  assert.equal(textIn(result.response), valueText(3, 'second'))
})

test('A read looks into memory again if the tables change just before it searches them', (t) => {
  const shard = new ColdShard()
  shard.finish(shard.get(4))
  const { readRecord } = MemtableReader.prototype
  const look = t.mock.method(MemtableReader.prototype, 'readRecord')
  look.mock.mockImplementationOnce(function (this: MemtableReader, ...args) {
    const found = readRecord.apply(this, args)
    shard.put(3, 'second')
    shard.changeView()
    return found
  })
  assert.equal(textIn(shard.finish(shard.get(3)).response), valueText(3, 'second'))
})

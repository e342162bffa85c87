/** How a shard stores the steps of strong buckets: alone, and as the leader or a replica in a cluster. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SipHash } from '../../../src/base/hashing/siphash.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { idempotencyRecordKey } from '../../../src/buckets/strong/idempotency.ts'
import { StepKind } from '../../../src/buckets/strong/step-frame.ts'
import { BucketLimits, Limits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { FrameReader } from '../../../src/engine/frames/packet.ts'
import { RequestFlag, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFlag } from '../../../src/engine/frames/response-frame.ts'
import { intentKeyOf } from '../../../src/engine/shard/reserved-keys.ts'
import { reshardLogs } from '../../../src/engine/storage/log/log-resharder.ts'
import { decodeSet } from '../../../src/engine/storage/portable-record.ts'
import { ControlWord } from '../../../src/engine/storage/shard-memory.ts'
import { readKeySample } from '../../../src/engine/storage/tables/format/key-sample.ts'
import { Seek } from '../../../src/engine/storage/tables/reads/table-finder.ts'
import type {
  TransactionResponse,
  TransactOperation,
  TransactRequestOptions,
  WriteRequestOptions,
} from '../../../src/model/requests.ts'
import { partitionOfKey, partitionOfSlot, shardOfPartition } from '../../../src/model/slots.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import type { Mutation } from '../../../src/model/versions/mutation.ts'
import type { StepRequest } from '../../../src/model/versions/strong/request-codec.ts'
import { contentOf, isSettled } from '../../../src/model/versions/strong/step.ts'
import type { VersionSet } from '../../../src/model/versions/version-set.ts'
import { operationOf, putOf, requestOf, writerOf } from '../../model/versions/strong/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimCrash, SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { applyEntry, bytesOfFrame, entryOf, mergeEntry, writeEntry } from '../../support/engine/request-frames.ts'
import { clusterKey, directoryOf, type Result, ShardFixture, strongBucket } from '../../support/engine/shard-fixture.ts'
import { seal } from '../../support/engine/sim-store.ts'

const [a, b, c] = ['{tag}a', '{tag}b', '{tag}c'] as const
const partition = partitionOfKey(toBytes(a))
const segmentBytes = 16384
const filler = new Uint8Array(3000)

type Key = string | Uint8Array

class Run {
  readonly disk = new SimDisk()
  readonly clock = new SimClock()
  #shards = 1
  #generation = 0
  #numbers: number
  fixture: ShardFixture

  constructor(actor = 0) {
    this.#numbers = actor
    this.fixture = this.#open()
  }

  #open(): ShardFixture {
    const { disk, clock } = this
    const layout = { shards: this.#shards, generation: this.#generation, segmentBytes, segments: 16 }
    return new ShardFixture({ disk, clock, ...layout, actor: { low: ++this.#numbers, high: 1 } }).open()
  }

  /** Returns the values of keys, with '-' for none. */
  values(...keys: string[]): string {
    return keys
      .map((key) => textOf(this.fixture.get(toBytes(key), strongBucket).values[0]?.value ?? toBytes('-')))
      .join(' ')
  }

  /** Puts a value, or deletes it. Returns the ETag, or the code of the error. */
  write(key: string, text: string | undefined, options: WriteRequestOptions = {}): string | undefined {
    const { fixture } = this
    const { error, response } =
      text === undefined
        ? fixture.delete(toBytes(key), options, strongBucket)
        : fixture.put(toBytes(key), toBytes(text), options, strongBucket)
    return error?.code ?? response!.etag
  }

  transact(
    operations: readonly TransactOperation[],
    options: TransactRequestOptions = {},
  ): Result<TransactionResponse> {
    return this.fixture.wait((done) => this.fixture.router.transact(strongBucket, operations, options, done))
  }

  /** Returns the key of the record for an idempotency key with the tag of the test's keys. */
  idempotencyRecordKey(idempotencyKey: string): Uint8Array {
    return idempotencyRecordKey(new SipHash(clusterKey), '', idempotencyKey, toBytes(a))
  }

  isInMemory(name: Key): boolean {
    const { store, replica } = this.fixture
    const key = typeof name === 'string' ? toBytes(name) : name
    return (
      store.find(
        partition,
        replica.hashOf(mergeEntry(key, key, { bucketId: strongBucket.id })),
        strongBucket.id,
        key,
        0,
        key.length,
      ) !== 0
    )
  }

  isInTables(name: Key): boolean {
    const key = typeof name === 'string' ? toBytes(name) : name
    return this.fixture.store.tables.finder.seek(partition, strongBucket.id, key, 0, key.length, []) !== Seek.absent
  }

  /** Writes other keys until these have left memory. */
  flush(...keys: Key[]): void {
    for (let writes = 0; keys.some((key) => this.isInMemory(key)); writes++) {
      assert.ok(writes < 2000, 'A flush happens')
      assert.ifError(this.fixture.put(toBytes(`other ${++this.#numbers}`), filler).error)
      this.fixture.tick()
    }
  }

  /** Overwrites another key until every segment has been recycled. */
  recycle(): void {
    for (let writes = 0; writes < 100; writes++) {
      assert.ifError(this.fixture.put(toBytes('hot'), filler).error)
      this.fixture.tick()
    }
  }

  /** Lets time pass, in which the shard expires values and compacts its tables. */
  idle(ms: number): void {
    for (let left = ms; left > 0; left -= 1000) {
      this.clock.advance(1000)
      this.fixture.tick()
    }
  }

  fillDisk(freeKiB = 1 << 20): void {
    const words = new Int32Array(this.fixture.memories[0]!.control)
    Atomics.store(words, ControlWord.diskFreeKiB, freeKiB)
    Atomics.store(words, ControlWord.diskFull, 1)
    Atomics.add(words, ControlWord.diskVersion, 1)
    this.fixture.tick()
  }

  cutPower(seed = 1): void {
    this.disk.crash(new SeededRandom(seed))
    this.fixture = this.#open()
  }

  /** Restarts with two shards. There must be no tables. */
  reshard(): void {
    this.fixture.close()
    const newDirectories = [0, 1].map((shard) => directoryOf(shard, 1))
    for (const directory of newDirectories) this.disk.makeDirectoryNow(directory)
    const old = { oldDirectories: [directoryOf(0)], oldSegmentBytes: segmentBytes, salvage: false }
    const shardOfSlot = (slot: number): number => shardOfPartition(partitionOfSlot(slot), 2)
    const next = {
      newDirectories,
      newSegmentBytes: segmentBytes,
      actor: { low: 99, high: 1 },
      shardOfSlot,
      partitionOfSlot,
    }
    reshardLogs({ disk: this.disk, seal, ...old, ...next, skipped: () => assert.fail('Damage') }, assert.ifError)
    this.#shards = 2
    this.#generation = 1
    this.fixture = this.#open()
  }
}

const put = (key: string, text: string): TransactOperation => ({
  op: 'put',
  key: toBytes(key),
  value: toBytes(text),
})

test('Steps: a transaction is all or nothing, at whichever call the power is cut (slow)', () => {
  let crashes = 0
  const text = (letter: string): string => letter.repeat(900)
  for (let call = 1, hasCrashed = true; hasCrashed; call++) {
    assert.ok(call < 100, 'Without a crash, all transactions succeed')
    for (const seed of [1, 2]) {
      const run = new Run()
      run.transact([put(a, text('0')), put(b, text('0')), put(c, text('0'))])
      run.disk.crashAtChange(call)
      // These fill more than one segment.
      let acknowledged = 0
      const next = () => run.transact([a, b, c].map((key) => put(key, text(`${acknowledged + 1}`))))
      try {
        while (acknowledged < 6 && next().error === undefined) acknowledged++
      } catch (error) {
        if (!(error instanceof SimCrash)) throw error
      }
      hasCrashed = acknowledged < 6
      run.disk.crashAtChange(Number.MAX_SAFE_INTEGER)
      run.cutPower(seed)
      const found = Number(run.values(a)[0])
      assert.equal(run.values(a, b, c), [a, b, c].map(() => text(`${found}`)).join(' '), `call ${call}`)
      assert.ok(found === acknowledged || found === acknowledged + 1, 'Only the transaction in progress may be lost')
      if (hasCrashed) crashes++
    }
  }
  assert.ok(crashes >= 24, `${crashes} crashes`)
})

test('Steps: a transaction checks and changes keys that are only in tables', () => {
  const run = new Run()
  const etag = run.write(a, '1')!
  run.write(b, '2')
  run.flush(a, b)
  const create = run.transact([put(c, '3'), { op: 'check', key: toBytes(b), options: { ifNoneMatch: '*' } }])
  assert.deepEqual([create.error?.code, create.error?.extra?.['operation']], ['PRECONDITION_FAILED', 1])
  run.flush(a, b)
  assert.ifError(run.transact([{ op: 'delete', key: toBytes(a), options: { ifMatch: [etag] } }, put(b, '4')]).error)
  run.cutPower()
  assert.equal(run.values(a, b, c), '- 4 -')
})

test('Steps: a transaction that does not fit a segment changes nothing', () => {
  const run = new Run()
  const { error } = run.transact([a, b, c].map((key) => put(key, 'x'.repeat(segmentBytes / 3))))
  assert.deepEqual([error?.code, error?.outcome, run.values(a, b, c)], ['REQUEST_TOO_LARGE', 'none', '- - -'])
})

test('Steps: on a full disk, reads, deletes and failed conditions go on, and values do not grow', () => {
  const run = new Run()
  run.write(a, '1')
  run.write(b, '2')
  run.write(c, '3', { ttlMs: 1 })
  run.flush(a, b, c)
  run.clock.advance(1)
  run.fillDisk()
  assert.deepEqual([run.write(a, 'longer'), run.write('new', '')], ['DISK_FULL', 'DISK_FULL'])
  assert.equal(run.write(a, '11', { ifNoneMatch: '*', identity: { id: 5 } }), 'PRECONDITION_FAILED')
  run.write(b, undefined, { idempotencyKey: 'once' })
  assert.equal(run.values(a, b, c), '1 - -')
})

test('Steps: the ETags of a single node grow across a purge, a restart or reshard, and a clock that is set back', () => {
  for (const restart of ['cutPower', 'reshard'] as const) {
    const run = new Run()
    const etags = [run.write(a, '1'), run.write(a, '2'), run.write(a, undefined)]
    run.recycle()
    assert.equal(run.isInMemory(a) || run.isInTables(a), false, 'The tombstone is purged')
    run.clock.jumpEpoch(-86_400_000)
    run[restart]()
    etags.push(run.write(a, '3'))
    assert.match(etags.join(''), /^[0-9a-f]{128}$/)
    assert.deepEqual([...new Set(etags)].sort(), etags)
  }
})

test('Steps: a single node takes the writes of clients after its clock was set back', () => {
  const run = new Run()
  run.write(a, '1', { identity: { id: 1 } })
  run.clock.advance(3 * Limits.repeatMsMax)
  run.write(a, '2', { identity: { id: 2 } })
  run.clock.jumpEpoch(-86_400_000)
  run.write(a, '3', { identity: { id: 3 } })
  assert.equal(run.values(a), '3')
})

test('Steps: an idempotency record lasts its time, wherever it is, and whatever happens to its key (slow)', () => {
  const once = { idempotencyKey: 'once', ttlMs: 1000 }
  for (const end of ['delete', 'expiry in memory', 'expiry in a table', 'reshard'] as const) {
    const run = new Run()
    const etag = run.write(a, '1', once)
    if (end === 'delete') run.write(a, undefined)
    if (end === 'expiry in a table') run.flush(a, run.idempotencyRecordKey('once'))
    run.idle(Limits.expiryGraceMs + 20_000)
    run.recycle()
    if (end === 'reshard') run.reshard()
    else run.flush(a, run.idempotencyRecordKey('once'))
    run.cutPower()
    run.clock.advance(BucketLimits.idempotencyMs - Limits.expiryGraceMs - 60_000)
    run.idle(20_000)
    assert.deepEqual([run.write(a, '1', once), run.write(b, '1', once)], [etag, 'IDEMPOTENCY_KEY_REUSED'], end)
    assert.equal(run.values(a, b), '- -')
    run.clock.advance(60_000)
    run.write(b, '2', once)
    assert.equal(run.values(b), '2')
  }
})

test('Steps: idempotency records count as no keys, and leave the tables after their time (slow)', () => {
  const run = new Run()
  const texts = Array.from({ length: 600 }, (_, index) => `order-${index}`)
  for (const idempotencyKey of texts) run.write(a, '1', { idempotencyKey })
  const { live, tables } = run.fixture.store
  const inTables = [...tables.reads.metas()].map(([, meta]) => readKeySample(meta, strongBucket.id, 0)?.keys ?? 0)
  assert.equal(
    inTables.reduce((sum, keys) => sum + keys, live.valuesOf(strongBucket.id).keys),
    1,
  )
  const records = texts.map((text) => run.idempotencyRecordKey(text))
  run.flush(...records)
  run.idle(BucketLimits.idempotencyMs - 20_000)
  assert.ok(records.every((key) => run.isInTables(key)))
  run.idle(BucketLimits.idempotencyMs)
  assert.ok(!records.some((key) => run.isInTables(key)))
})

type KeyedSet = { readonly key: Uint8Array; readonly set: Uint8Array }
type StepParts = { kind?: number; known?: readonly KeyedSet[]; entries?: readonly RequestFrame[]; flags?: number }
type Stepped = { code: string | undefined; responses: Uint8Array[]; written: KeyedSet[] }

/** A replica in a cluster. */
class Replica extends Run {
  constructor(actor = 0) {
    super(actor)
    this.fixture.replica.track([partition], true, 1000, assert.ifError)
    this.fixture.settle()
  }

  /** Sends a step as a leader does: a single request is a step by itself. */
  attempt(
    term: number,
    { kind = StepKind.run, known = [], entries = [], flags = RequestFlag.prepared }: StepParts,
  ): Stepped {
    const parts = [...known.map(({ key, set }) => mergeEntry(key, set)), ...entries]
    const fields = {
      bucketId: strongBucket.id,
      term,
      flags,
      stepKind: kind,
      bytesMax: 1 << 20,
      durability: 'sync',
    } as const
    const { error, response } = this.fixture.run(
      parts.length === 1 && entries.length === 1
        ? entryOf(FrameKind.apply, parts[0]!.key, parts[0]!.body, fields)
        : entryOf(FrameKind.step, intentKeyOf(partition), Buffer.concat(parts.map(bytesOfFrame)), fields),
    )
    const stepped: Stepped = {
      code: response?.has(ResponseFlag.needsPrepare) ? 'needsPrepare' : error?.code,
      responses: [],
      written: [],
    }
    const frames = response && new FrameReader().open(response, response.bodyStart, response.receiptStart)
    for (let frame = frames?.next(); frame !== undefined; frame = frames?.next()) {
      if (frame instanceof RequestFrame) stepped.written.push({ key: frame.key, set: frame.body })
      else stepped.responses.push(frame.body)
    }
    return stepped
  }

  step(term: number, parts: StepParts): readonly KeyedSet[] {
    const { code, written } = this.attempt(term, parts)
    assert.equal(code, undefined)
    return written
  }

  run(term: number, request: StepRequest, known: readonly KeyedSet[] = []): readonly KeyedSet[] {
    return this.step(term, { known, entries: [applyEntry(request)] })
  }

  /** Merges records without asking for a sync. Returns for each 'synced', or what else happened. */
  merge(records: readonly KeyedSet[]): string[] {
    return records.map(({ key, set }) => {
      const { error, response } = this.fixture.run(mergeEntry(key, set, { bucketId: strongBucket.id }))
      return error?.code ?? (response!.has(ResponseFlag.durable) ? 'synced' : 'not synced')
    })
  }
}

function setOf({ set: bytes }: KeyedSet): VersionSet {
  const set = decodeSet(bytes, 0, bytes.length, new ActorRegistry().indexOf)
  assert.ok(typeof set !== 'string')
  return set
}

const textsOf = (records: readonly KeyedSet[]): string[] =>
  records.map((record) => textOf(contentOf(setOf(record))?.value ?? toBytes('-')))

test('Steps: a leader builds on the later of its own record and that of other replicas', () => {
  const [one, other] = [new Replica(), new Replica(10)]
  const first = one.run(1, requestOf(putOf(a, '1')))
  const second = other.run(2, requestOf(putOf(a, '2')))
  const read = requestOf(operationOf('get', a))
  assert.deepEqual(textsOf(other.run(3, read, first)), ['2'])
  assert.deepEqual(textsOf(one.run(4, read, second)), ['2'])
  assert.equal(one.attempt(3, { entries: [applyEntry(read)] }).code, 'NOT_LEADER')
})

test('Steps: a leader is refused after a step of a later term, and by a record of a later term', () => {
  for (const request of [requestOf(putOf(a, '1')), requestOf(operationOf('get', a))]) {
    const [stepped, merged] = [new Replica(), new Replica(10)]
    stepped.run(2, requestOf(putOf(b, '2')))
    merged.merge(new Replica(20).run(2, requestOf(putOf(a, '2'))))
    for (const replica of [stepped, merged])
      assert.equal(replica.attempt(1, { entries: [applyEntry(request)] }).code, 'NOT_LEADER')
  }
})

test('Steps: a key without a record of the term must be prepared first', () => {
  for (const request of [requestOf(putOf(a, '1')), requestOf(operationOf('get', a))]) {
    const replica = new Replica()
    const unprepared = (term: number) => replica.attempt(term, { entries: [applyEntry(request)], flags: 0 }).code
    assert.deepEqual([unprepared(1), replica.isInMemory(a)], ['needsPrepare', false])
    replica.run(1, requestOf(putOf(a, '0')))
    assert.deepEqual([unprepared(1), unprepared(2)], [undefined, 'needsPrepare'])
  }
})

test('Steps: a read writes a record of its own term again only if that is unconfirmed', () => {
  const replica = new Replica()
  replica.run(1, requestOf(putOf(a, '1')))
  const read = applyEntry(requestOf(operationOf('get', a)))
  const unconfirmed = entryOf(FrameKind.read, toBytes(a), new Uint8Array(0))
  assert.deepEqual(textsOf(replica.step(1, { entries: [read] })), [])
  assert.deepEqual(textsOf(replica.step(1, { entries: [read, unconfirmed] })), ['1'])
})

test('Steps: a leader writes a transaction as its intent, which a later leader completes', () => {
  const [one, other] = [new Replica(), new Replica(10)]
  const request = { writer: writerOf({ timeMs: one.clock.epochMs() }), operations: [putOf(a, '1'), putOf(b, '2')] }
  const { responses, written } = one.attempt(1, { entries: [applyEntry(request)] })
  assert.deepEqual(
    written.map(({ key }) => key),
    [intentKeyOf(partition)],
  )
  assert.equal(one.isInMemory(a) || one.isInMemory(b), false)
  other.step(2, { kind: StepKind.claimIntent, known: written })
  const installed = other.step(2, { kind: StepKind.installIntent })
  assert.deepEqual(textsOf(installed), ['1', '2'])
  assert.ok(!installed.some((record) => isSettled(setOf(record), 0)))
  assert.deepEqual(textsOf(other.step(2, { kind: StepKind.deleteIntent })), ['-'])
  const repeated = other.attempt(2, { entries: [applyEntry(request)] })
  assert.deepEqual([repeated.responses, repeated.written], [responses, []])
})

test('Steps: the claim of a leader that finds no intent defeats the intent of an earlier one', () => {
  const [one, other] = [new Replica(), new Replica(10)]
  one.run(1, requestOf(putOf(a, '1'), putOf(b, '2')))
  one.merge(other.step(2, { kind: StepKind.claimIntent }))
  assert.deepEqual(textsOf(one.step(3, { kind: StepKind.claimIntent })), ['-'])
})

test('Steps: a replica syncs every strong record that it merges', () => {
  const replica = new Replica(10)
  for (const shard of replica.fixture.shards) shard.unsyncedRecorded = true
  assert.deepEqual(replica.merge(new Replica().run(1, requestOf(putOf(a, '1')))), ['synced'])
})

test('Steps: a replica with a full disk accepts what reads, deletes and begun transactions write', () => {
  const [leader, replica] = [new Replica(), new Replica(10)]
  replica.merge(leader.run(1, requestOf(putOf(a, '1'))))
  leader.run(1, requestOf(putOf(b, '2'), putOf(c, '3')))
  replica.fillDisk()
  const next = new Replica(20)
  const writer = writerOf({ timeMs: next.clock.epochMs() })
  const records = [
    ...next.step(2, { kind: StepKind.claimIntent }),
    ...leader.step(1, { kind: StepKind.installIntent }),
    ...next.run(2, requestOf(operationOf('get', a)), leader.run(1, requestOf(putOf(a, '4')))),
    ...next.run(2, { writer, operations: [operationOf('delete', a)] }),
  ]
  assert.deepEqual(replica.merge(records), Array(5).fill('synced'))
  assert.deepEqual(replica.merge(next.run(2, requestOf(putOf(b, 'x'.repeat(100))))), ['DISK_FULL'])
})

test('Steps: with full memory and disk, deletes of large values in tables need only their tombstones (slow)', () => {
  const [node, other] = [new Replica(), new Replica(10)]
  const { fixture, clock } = node
  const named = (name: string, length = 20): string[] => Array.from({ length }, (_, index) => `{tag}${name}${index}`)
  const [led, merged, available, read] = [named('led'), named('merged'), named('available'), named('read', 80)]
  const value = 'x'.repeat(filler.length)
  const write = (key: string, parts: Partial<Mutation>): void => {
    const entry = writeEntry(toBytes(key), clock.epochMs(), { ...parts, isBlind: true }, { durability: 'sync' })
    assert.ifError(fixture.run(entry).error)
  }
  for (const key of [...led, ...read]) node.run(1, requestOf(putOf(key, value)))
  for (const key of merged) node.merge(other.run(1, requestOf(putOf(key, value))))
  for (const key of available) write(key, { operand: toBytes(value) })
  node.run(1, requestOf(putOf(a, '1')))
  node.flush(a, ...led, ...merged, ...read)
  node.idle(10_000)
  node.fillDisk(0)
  // A new term writes each key again when it is first read.
  const refusals = read.map((key) => node.attempt(2, { entries: [applyEntry(requestOf(operationOf('get', key)))] }))
  assert.equal(refusals.at(-1)!.code, 'DISK_FULL')
  const before = fixture.store.log.position
  for (const key of led) node.run(2, requestOf(operationOf('delete', key)))
  for (const key of merged)
    assert.deepEqual(node.merge(other.run(2, requestOf(operationOf('delete', key)))), ['synced'])
  for (const key of available) write(key, { kind: 'delete' })
  assert.ok(fixture.store.log.position - before < 2 * segmentBytes, 'The log has no copies of the values')
  node.cutPower()
  assert.match(node.values(...led, ...merged), /^[- ]+$/)
  for (const key of available) assert.deepEqual(node.fixture.get(toBytes(key)).values, [])
})

test('Steps: a step is refused if its values from tables would take half of the memory', () => {
  const run = new Run()
  const keys = Array.from({ length: 60 }, (_, index) => `{tag}${index}`)
  for (const key of keys) assert.ifError(run.fixture.put(toBytes(key), filler, {}, strongBucket).error)
  run.flush(...keys)
  const deletes = keys.map((key): TransactOperation => ({ op: 'delete', key: toBytes(key) }))
  assert.equal(run.transact(deletes).error?.code, 'REQUEST_TOO_LARGE')
  assert.ifError(run.transact(deletes.slice(0, 5)).error)
})

test('Steps: a shard refuses malformed requests, intents and sets', () => {
  const replica = new Replica()
  const entries = [applyEntry(requestOf(putOf(a, '1')))]
  const intent = { key: intentKeyOf(partition), mutation: putOf(a, 'no intent').mutation }
  replica.run(1, requestOf(intent))
  const malformed: StepParts[] = [
    { entries: [...entries, entryOf(FrameKind.apply, toBytes(a), filler)] },
    { entries: [applyEntry(requestOf(putOf(a, '1'), putOf('{other}', '2')))] },
    { kind: StepKind.installIntent },
    { entries, known: [{ key: toBytes(a), set: filler }] },
  ]
  for (const parts of malformed) assert.equal(replica.attempt(1, parts).code, 'UNPROCESSABLE')
  assert.equal(replica.isInMemory(a), false)
})

/** How a shard stores the chunks of a transfer as tables, while it takes other writes. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter, u32At } from '../../../../src/base/bytes.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import { CompareVerb } from '../../../../src/engine/shard/command.ts'
import { EntryReader } from '../../../../src/engine/storage/page-entries.ts'
import { IngestFlag } from '../../../../src/engine/storage/partitions/ingests.ts'
import { decodeSet, encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import type { Callback } from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'
import { encodeStable } from '../../../../src/model/versions/stability.ts'
import { emptyVersionSet, type Version, type VersionSet } from '../../../../src/model/versions/version-set.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { entryOf, mergeEntry } from '../../../support/engine/request-frames.ts'
import { ShardFixture, send } from '../../../support/engine/shard-fixture.ts'
import { crc32, hashSeed, tableJobs } from '../../../support/engine/sim-store.ts'
import { treeFromScratch } from './partition-scan.ts'

const keyOf = (name: string): Buffer => Buffer.from(`{tag}${name}`)
const partition = partitionOfKey(keyOf(''))
/** Actor 1 is the one of the shard itself. */
const actors = { lowOf: (index: number) => index, highOf: () => 1 }

/** Returns a set with one version for each `[actor, counter, value]`. An empty value is a delete. */
function setOf(...dots: readonly (readonly [number, number, string])[]): VersionSet {
  const versions = dots.map(
    ([actor, counter, value]): Version => ({
      actor,
      counter,
      tombstone: value === '',
      expiresAtMs: 0,
      stamp: undefined,
      isBlind: false,
      contentType: 'application/octet-stream',
      value: Buffer.from(value),
    }),
  )
  return { ...emptyVersionSet, versions, vector: versions.map(({ actor, counter }) => ({ actor, counter })) }
}

function chunkOf(sets: Readonly<Record<string, VersionSet>>, keyFor = keyOf): Uint8Array {
  const chunk = new ByteWriter()
  for (const [name, set] of Object.entries(sets)) {
    const [key, bytes] = [keyFor(name), encodeSet(set, actors)]
    chunk.u16(key.length)
    chunk.u32(bytes.length)
    chunk.raw(key)
    chunk.raw(bytes)
  }
  return chunk.toBytes()
}

/** One shard whose jobs run only when the test says so. */
class Fixture {
  readonly random = new SeededRandom('ingests')
  readonly disk: SimDisk
  readonly catalog: SimCatalog
  readonly jobs: SimJobs
  readonly node: ShardFixture
  #fillers = 0

  constructor(before?: Fixture) {
    this.disk = before?.disk ?? new SimDisk()
    this.catalog = before?.catalog ?? new SimCatalog()
    this.jobs = new SimJobs(this.disk, tableJobs)
    const tables = { catalog: this.catalog, jobs: this.jobs, random: this.random.fork(`${this.catalog.commits}`) }
    this.node = new ShardFixture({ disk: this.disk, clock: new SimClock(), tables, segments: 16 }).open()
    this.node.replica.track([partition], true, 1000, (error) => assert.equal(error, undefined))
    this.node.settle()
  }

  request(verb: number, words: readonly number[], bytes: Uint8Array = new Uint8Array(0)) {
    const payload = new ByteWriter()
    for (const word of words) payload.u32(word)
    payload.raw(bytes)
    const result = send<Uint8Array>((done) => this.node.replica.compare(verb, partition, payload.written, 1e9, done))
    this.node.iterate()
    return result
  }

  add(chunk: Uint8Array, checksum = crc32(chunk, 0, chunk.length), index = 0) {
    return this.request(CompareVerb.addChunk, [7, index, 1, checksum], chunk)
  }

  /** Starts the job of an ingest, but does not run it. */
  begin(sets: Readonly<Record<string, VersionSet>>, flags = 0) {
    assert.equal(this.add(chunkOf(sets)).error, undefined)
    return this.request(CompareVerb.ingest, [7], Uint8Array.of(flags))
  }

  /** Stores keys. Returns the names of those that the table lacks. */
  ingest(sets: Readonly<Record<string, VersionSet>>): string[] {
    const result = this.begin(sets)
    this.work()
    assert.deepEqual([result.calls, result.error], [1, undefined])
    const names: string[] = []
    const entries = this.request(CompareVerb.unmerged, [7]).response!
    if (entries.length > 0) assert.equal(u32At(entries, 0), 1)
    for (const reader = new EntryReader(entries, 4); reader.next(); ) {
      names.push(Buffer.from(reader.key).toString().slice(keyOf('').length))
    }
    return names
  }

  tick(times: number): void {
    for (let left = times; left > 0; left--) {
      this.node.options.clock.advance(100)
      this.node.tick()
    }
  }

  work(): void {
    for (let round = 0; round < 20; round++) {
      while (this.jobs.runNext(this.random));
      this.tick(1)
    }
  }

  merge(name: string, set: VersionSet): void {
    const start = (done: Callback<unknown>): void =>
      this.node.submit(mergeEntry(keyOf(name), encodeSet(set, actors), { durability: 'sync' }), done)
    const result = send(start)
    this.node.iterate()
    assert.deepEqual([result.calls, result.error], [1, undefined])
  }

  /** Writes other keys until memory needs a flush. */
  fillMemory(): void {
    while (!this.node.store.wantsFlush)
      this.merge(`filler${++this.#fillers}`, setOf([9, this.#fillers, 'x'.repeat(900)]))
  }

  held(name: string): string {
    const read = entryOf(FrameKind.read, keyOf(name), new Uint8Array(0), { flags: RequestFlag.repair })
    const { body } = send<{ body: Uint8Array }>((done) => this.node.submit(read, done)).response!
    const { versions } = decodeSet(body, 0, body.length, new ActorRegistry().indexOf) as VersionSet
    return versions.map(({ tombstone, value }) => (tombstone ? '†' : Buffer.from(value).toString())).join(' ')
  }
}

test('Ingests: new keys go into a table without the log, and survive a power cut', () => {
  const fixture = new Fixture()
  const { store } = fixture.node
  const large = 'v'.repeat(1500)
  const sets = { a: setOf([2, 1, large]), b: setOf([2, 2, 'one'], [3, 1, 'two']), c: setOf([3, 2, '']) }
  const before = store.log.position
  assert.deepEqual(fixture.ingest(sets), [])
  assert.equal(store.index.entriesOf(partition), 0)
  assert.ok(store.log.position - before < large.length / 2)
  assert.equal(store.tables.storedRecords, 3)
  assert.ok(store.dotSetOf(partition)!.isEmpty, 'Only an exchange proves what the replica has seen')
  fixture.disk.crash(fixture.random)
  const next = new Fixture(fixture)
  assert.deepEqual([next.held('a'), next.held('b'), next.held('c')], [large, 'one two', '†'])
})

test('Ingests: a table that is not part of a move resets the watchers', (t) => {
  const fixture = new Fixture()
  const reset = t.mock.method(fixture.node.store.topics, 'reset')
  fixture.ingest({ a: setOf([2, 1, 'new']) })
  assert.equal(reset.mock.callCount(), 1)
})

test('Ingests: a purged record that a restart brings back hides no newer version', () => {
  const fixture = new Fixture()
  fixture.merge('key', setOf([2, 1, '']))
  fixture.request(
    CompareVerb.joinStable,
    [],
    encodeStable({ vector: [{ actor: 2, counter: 1 }], horizonMs: 0 }, actors),
  )
  fixture.tick(400)
  assert.equal(fixture.held('key'), '')
  const newer = setOf([2, 2, 'newer'])
  for (const name of fixture.ingest({ key: newer })) fixture.merge(name, newer)
  fixture.disk.crash(fixture.random)
  assert.equal(new Fixture(fixture).held('key'), 'newer')
})

test('Ingests: a tombstone that is recycled meanwhile hides no newer version after a crash', () => {
  const fixture = new Fixture()
  const { log } = fixture.node.store
  let counter = 0
  const overwrite = (): void => fixture.merge('filler', setOf([9, ++counter, 'x'.repeat(900)]))
  fixture.merge('key', setOf([2, 1, '']))
  while (log.segmentsUsed < 4) overwrite()
  fixture.tick(1)
  fixture.request(
    CompareVerb.joinStable,
    [],
    encodeStable({ vector: [{ actor: 2, counter: 1 }], horizonMs: 0 }, actors),
  )
  const newer = setOf([2, 2, 'newer'])
  fixture.begin({ key: newer })
  // The pin keeps the recycled segment in the log.
  log.pin()
  while (!log.retiring && counter < 5000) overwrite()
  assert.ok(log.retiring)
  fixture.work()
  if (fixture.request(CompareVerb.unmerged, [7]).response!.length > 0) fixture.merge('key', newer)
  fixture.disk.crash(fixture.random)
  assert.equal(new Fixture(fixture).held('key'), 'newer')
})

test('Ingests: a power cut at any moment leaves all keys of a table or none (slow)', () => {
  const outcomes = new Set<string>()
  for (let nth = 1, hasCrashed = true; hasCrashed; nth++) {
    const fixture = new Fixture()
    const result = fixture.begin({ a: setOf([2, 1, 'a']), b: setOf([2, 2, 'b']) })
    fixture.disk.crashAtCall(nth)
    try {
      fixture.work()
    } catch (error) {
      if (!fixture.disk.hasCrashed) throw error
    }
    hasCrashed = fixture.disk.hasCrashed
    fixture.disk.crash(fixture.random)
    fixture.disk.heal()
    const next = new Fixture(fixture)
    const held = next.held('a') + next.held('b')
    if (result.response !== undefined) assert.equal(held, 'ab')
    outcomes.add(held)
  }
  assert.deepEqual([...outcomes], ['', 'ab'])
})

test('Ingests: keys that the replica holds are left to a merge', () => {
  const fixture = new Fixture()
  fixture.merge('flushed', setOf([4, 1, 'here']))
  fixture.fillMemory()
  fixture.work()
  assert.equal(fixture.node.store.tables.flushes, 1)
  fixture.merge('resident', setOf([4, 2, 'here']))
  const sets = { flushed: setOf([2, 1, 'sent']), new: setOf([2, 2, 'sent']), resident: setOf([2, 3, 'sent']) }
  assert.deepEqual(fixture.ingest(sets), ['flushed', 'resident'])
  assert.deepEqual(['flushed', 'new', 'resident'].map(fixture.held, fixture), ['here', 'sent', 'here'])
})

test('Ingests: a version that the replica has seen and forgotten does not come back', () => {
  const fixture = new Fixture()
  const { store } = fixture.node
  store.dotSetOf(partition)!.raiseBase(store.actors.indexOf(2, 1), 1)
  assert.deepEqual(fixture.ingest({ deleted: setOf([2, 1, 'old']), live: setOf([2, 2, 'live']) }), ['deleted'])
  assert.deepEqual([fixture.held('deleted'), fixture.held('live')], ['', 'live'])
})

test('Ingests: unknown writes of the own actor, and oversized sets, are left to a merge', () => {
  const sets = { large: setOf([2, 1, 'x'.repeat(9000)]), own: setOf([1, 1, 'lost']) }
  assert.deepEqual(new Fixture().ingest(sets), ['large', 'own'])
})

test('Ingests: the table never hides a write that arrives before its commit', () => {
  const fixture = new Fixture()
  const { tables } = fixture.node.store
  const commit = tables.commitFlush.bind(tables)
  let resume = (): void => {}
  tables.commitFlush = (...args) => {
    tables.commitFlush = commit
    resume = () => commit(...args)
  }
  const result = fixture.begin({ key: setOf([2, 1, 'old']) })
  fixture.work()
  fixture.merge('key', setOf([2, 2, '']))
  fixture.fillMemory()
  fixture.work()
  resume()
  fixture.work()
  assert.deepEqual([result.calls, result.error, tables.flushes], [1, undefined, 2])
  assert.equal(fixture.held('key'), '†')
})

test('Ingests: waits for a flush in progress', () => {
  const fixture = new Fixture()
  fixture.fillMemory()
  fixture.tick(1)
  const result = fixture.begin({ key: setOf([2, 1, 'sent']) })
  assert.equal(fixture.jobs.waitingCount, 1)
  fixture.work()
  assert.deepEqual([result.calls, result.error, fixture.held('key')], [1, undefined, 'sent'])
})

test('Ingests: a partition attests nothing until its table is stored, and its tree then has the table', () => {
  const fixture = new Fixture()
  const { store } = fixture.node
  const root = (): string | undefined => fixture.request(CompareVerb.buildTree, []).error?.code
  fixture.merge('a', setOf([3, 1, 'here']))
  assert.equal(root(), undefined)
  fixture.begin({ b: setOf([2, 1, 'sent']) })
  assert.equal(fixture.request(CompareVerb.joinStable, []).error?.code, 'NOT_READY')
  assert.equal(fixture.request(CompareVerb.attest, []).response?.length, 0)
  assert.equal(root(), 'NOT_READY')
  fixture.work()
  assert.equal(root(), undefined)
  assert.ok(store.partitions.trees.treeOf(partition)!.equals(treeFromScratch(store, hashSeed, partition)))
})

test('Ingests: a partition that is dropped meanwhile keeps nothing', () => {
  const drop = ({ node }: Fixture): void => {
    node.replica.drop([partition], 1000, () => {})
    node.iterate()
  }
  const writing = new Fixture()
  writing.begin({ key: setOf([2, 1, 'sent']) })
  drop(writing)
  writing.tick(10)
  writing.work()
  assert.ok(writing.node.store.partitions.dropped.isGone(partition))
  assert.equal(writing.held('key'), '')

  const receiving = new Fixture()
  receiving.add(chunkOf({ key: setOf([2, 1, 'sent']) }))
  drop(receiving)
  receiving.work()
  assert.ok(receiving.node.store.partitions.track([partition], true))
  assert.equal(receiving.request(CompareVerb.ingest, [7]).error?.code, 'NOT_READY')
})

test('Ingests: a damaged, misplaced or missing chunk stores nothing', () => {
  const fixture = new Fixture()
  const sets = { a: setOf([2, 1, 'a']), b: setOf([2, 2, 'b']) }
  const good = chunkOf(sets)
  const refuses = (chunk: Uint8Array, checksum?: number): void => {
    fixture.add(chunk, checksum)
    const result = fixture.request(CompareVerb.ingest, [7])
    fixture.jobs.runNext(fixture.random)
    fixture.node.iterate()
    assert.equal(result.error?.code, 'UNPROCESSABLE')
  }
  for (const at of good.keys()) refuses(good.with(at, good[at]! ^ 1), crc32(good, 0, good.length))
  refuses(good.subarray(0, -1))
  refuses(good.with(6 + keyOf('a').length, 0xff))
  refuses(chunkOf({ b: sets.b, a: sets.a }))
  refuses(chunkOf(sets, (name) => Buffer.from(`{other}${name}`)))
  assert.match(fixture.node.reports[0]!.message, /its checksum is wrong/)
  fixture.add(good)
  assert.equal(fixture.add(good, undefined, 2).error?.code, 'NOT_READY')
  assert.deepEqual(fixture.disk.listNow('tables'), [])
})

test('Ingests: the log shows that a table arrived', () => {
  const fixture = new Fixture()
  const before = fixture.node.replica.syncedPosition
  fixture.ingest({ key: setOf([2, 1, 'sent']) })
  assert.ok(fixture.node.replica.syncedPosition > before, 'Other nodes notice if the disk loses the table')
})

test('Ingests: the keys that are left to a merge come bucket by bucket', () => {
  const fixture = new Fixture()
  const chunk = chunkOf({ own: setOf([1, 1, 'lost']) })
  for (const index of [0, 1]) {
    fixture.request(CompareVerb.addChunk, [7, index, 1 + index, crc32(chunk, 0, chunk.length)], chunk)
  }
  fixture.request(CompareVerb.ingest, [7])
  fixture.work()
  const next = (): number[] => [...fixture.request(CompareVerb.unmerged, [7]).response!]
  assert.deepEqual([next(), next(), next()], [[1, 0, 0, 0, ...chunk], [2, 0, 0, 0, ...chunk], []])
})

test('Ingests: lasting compaction debt slows tables down, and stops them only where it stops writers', (t) => {
  const fixture = new Fixture()
  let debt = 0.5
  t.mock.getter(fixture.node.store.tables, 'debt', () => debt)
  fixture.begin({ a: setOf([2, 1, 'first']) })
  fixture.jobs.runNext(fixture.random)
  fixture.tick(2)
  fixture.begin({ b: setOf([2, 2, 'second']) })
  assert.deepEqual([fixture.held('a'), fixture.jobs.waitingCount], ['first', 0])
  fixture.work()
  assert.equal(fixture.held('b'), 'second')
  debt = 1
  fixture.begin({ c: setOf([2, 3, 'third']) })
  fixture.work()
  assert.equal(fixture.held('c'), '')
})

test('Ingests: an urgent table pauses only briefly for compaction debt', (t) => {
  const fixture = new Fixture()
  t.mock.getter(fixture.node.store.tables, 'debt', () => 0.75)
  fixture.begin({ a: setOf([2, 1, 'first']) })
  fixture.jobs.runNext(fixture.random)
  fixture.tick(2)
  fixture.begin({ b: setOf([2, 2, 'second']) }, IngestFlag.urgent)
  assert.equal(fixture.jobs.waitingCount, 1)
})

/** How a shard stores hints: merging, durability, isolation from other data, and cleanup. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { HintCursor, HintPage, ListedHint, StoredHint } from '../../../src/cluster/repair/local-hints.ts'
import { hintBucketId, Limits, RepairLimits, StorageLimits } from '../../../src/config.ts'
import { decodeHintKey, encodeHintKey, mergeHintValues } from '../../../src/engine/shard/hint-record.ts'
import { reshardLogs } from '../../../src/engine/storage/log/log-resharder.ts'
import { decodeSet, encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { partitionOfSlot, shardOfPartition, slotOfKey } from '../../../src/model/slots.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { add, emptyVersionSet } from '../../../src/model/versions/version-set.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { SimJobs } from '../../sim/sim-jobs.ts'
import { textOf, toBytes, toHex } from '../../support/bytes.ts'
import {
  bucketOf,
  directoryOf,
  ShardFixture,
  type ShardFixtureOptions,
  send,
} from '../../support/engine/shard-fixture.ts'
import { seal, tableJobs } from '../../support/engine/sim-store.ts'

const key = toBytes('key')
const partition = partitionOfSlot(slotOfKey(key, 0, key.length))
const about = { target: 'n1', bucketId: 7, key }

/** A version set with one value, written by the given actor. */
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

type Durable = { readonly isDurable: boolean }

function keep(fixture: ShardFixture, hint = about, set?: Uint8Array, durability: 'sync' | 'os' = 'sync'): boolean {
  const { error, response } = fixture.wait<Durable>((done) => fixture.hints.keep(hint, set, durability, 1000, done))
  if (error !== undefined) throw error
  return response!.isDurable
}

function drop(fixture: ShardFixture, hint = about): void {
  const { error } = fixture.wait<true>((done) =>
    fixture.hints.drop(hint, 1000, (failure) => done(failure, failure ? undefined : true)),
  )
  if (error !== undefined) throw error
}

function read(fixture: ShardFixture, hint = about): StoredHint | undefined {
  const { error, response } = fixture.wait<{ readonly hint: StoredHint | undefined }>((done) =>
    fixture.hints.read(hint, 1000, done),
  )
  if (error !== undefined) throw error
  return response!.hint
}

/** Returns all hints, read in small pages. */
function listed(fixture: ShardFixture): ListedHint[] {
  const hints: ListedHint[] = []
  let cursor: HintCursor | undefined = { partition: 0, after: undefined }
  while (cursor !== undefined) {
    const from: HintCursor = cursor
    const { error, response } = fixture.wait<HintPage>((done) => fixture.hints.list(from, false, 200, 1000, done))
    if (error !== undefined) throw error
    hints.push(...response!.hints)
    cursor = response!.next
  }
  return hints
}

function fixtureOf(disk: SimDisk, options: Partial<ShardFixtureOptions> = {}): ShardFixture {
  return new ShardFixture({ disk, clock: new SimClock(), ...options }).open()
}

const diskOf = (seed: string): SimDisk => new SimDisk({ random: new SeededRandom(seed) })

test('Hint keys: have a fixed encoding, the longest round-trips, and invalid bytes are rejected', () => {
  const longest = {
    target: 'n'.repeat(RepairLimits.hintTargetBytesMax),
    bucketId: 0xffff_fffd,
    key: new Uint8Array(Limits.keyBytesMax).fill(0xff),
  }
  const bytes = encodeHintKey(longest)
  assert.equal(bytes.length, StorageLimits.storedKeyBytesMax)
  assert.deepEqual(decodeHintKey(bytes), longest)
  assert.equal(toHex(encodeHintKey(about)), `026e3100000007${Buffer.from(key).toString('hex')}`)
  for (const wrong of [[], [0, 1, 2, 3, 4, 5], [2, 0x6e, 0x31, 0, 0, 0, 7]]) {
    assert.equal(decodeHintKey(Uint8Array.from(wrong)), undefined)
  }
})

test('Hint values: merging keeps all versions, and reuses the bytes when nothing is new', () => {
  const a = setOf('a', 1)
  const none = new Uint8Array(0)
  assert.equal(mergeHintValues(a, none), a)
  assert.equal(mergeHintValues(none, a), a)
  assert.equal(mergeHintValues(a, a.slice()), a)
  assert.deepEqual(valuesOf(mergeHintValues(a, setOf('b', 2))), ['a', 'b'])
})

test('Shard: hints survive a power cut, merge later versions, and can be dropped', () => {
  const disk = diskOf('hints survive')
  const random = new SeededRandom('power')
  let fixture = fixtureOf(disk)
  assert.equal(keep(fixture), true)
  assert.deepEqual(read(fixture), { set: undefined })
  assert.equal(keep(fixture, about, setOf('a', 1)), true)
  keep(fixture, { ...about, target: 'n2' })
  disk.crash(random)
  fixture = fixtureOf(disk)
  keep(fixture, about, setOf('b', 2))
  keep(fixture)
  assert.deepEqual(valuesOf(read(fixture)!.set!), ['a', 'b'])
  assert.deepEqual(
    listed(fixture).map(({ target }) => target),
    ['n1', 'n2'],
  )
  drop(fixture)
  drop(fixture)
  assert.equal(read(fixture), undefined)
  assert.deepEqual(
    listed(fixture).map(({ target }) => target),
    ['n2'],
  )
  keep(fixture)
  assert.deepEqual(read(fixture), { set: undefined }, 'A dropped hint leaves no versions')
  disk.kill(random)
  fixture = fixtureOf(disk)
  assert.deepEqual(
    listed(fixture).map(({ target, set }) => [target, set.length]),
    [
      ['n1', 0],
      ['n2', 0],
    ],
  )
})

test('Shard: a hint reports correctly whether it is durable', () => {
  const disk = diskOf('hints durable')
  const fixture = fixtureOf(disk, { unsyncedRecorded: true })
  const syncs = fixture.store.log.syncs
  assert.equal(keep(fixture, about, undefined, 'os'), false)
  assert.equal(fixture.store.log.syncs, syncs)
  assert.equal(keep(fixture, about, undefined, 'sync'), true)
  assert.equal(fixture.store.log.syncs, syncs + 1)
  drop(fixture)
  assert.equal(fixture.store.log.syncs, syncs + 1, 'Dropping a hint needs no sync')
  disk.crash(new SeededRandom('late'))
  assert.ok(listed(fixtureOf(disk)).length <= 1)
})

test('Shard: a hint and the write after it share one log group and one sync', () => {
  const fixture = fixtureOf(diskOf('hints group'))
  fixture.wait((done) =>
    fixture.replica.track([partition], true, 1000, (error) => done(error, error ? undefined : true)),
  )
  const { groups, syncs } = fixture.store.log
  const hint = send<Durable>((done) => fixture.hints.keep(about, undefined, 'sync', 1000, done))
  assert.equal(fixture.put(key, toBytes('value')).error, undefined)
  assert.equal(hint.response?.isDurable, true)
  assert.equal(fixture.store.log.groups, groups + 1)
  assert.equal(fixture.store.log.syncs, syncs + 1)
})

test('Shard: storing a hint does not change the counter or the dot set of its partition', () => {
  const disk = diskOf('hints dots')
  let fixture = fixtureOf(disk)
  const track = (): void => {
    fixture.wait((done) =>
      fixture.replica.track([partition], false, 1000, (error) => done(error, error ? undefined : true)),
    )
  }
  track()
  fixture.put(key, toBytes('value'))
  const statsOf = (): unknown => {
    const { store } = fixture
    const dotSet = store
      .dotSetOf(partition)!
      .encode({ lowOf: (index) => store.actors.lowOf(index), highOf: (index) => store.actors.highOf(index) })
    return [store.nextCounter(partition), toHex(dotSet), fixture.get(key)]
  }
  const before = statsOf()
  keep(fixture)
  keep(fixture, { ...about, target: 'n2' }, setOf('a', 1))
  drop(fixture)
  assert.deepEqual(statsOf(), before)
  disk.kill(new SeededRandom('kill'))
  fixture = fixtureOf(disk)
  track()
  assert.deepEqual(statsOf(), before)
  assert.equal(listed(fixture).length, 1)
})

test('Shard: lists omit hints, and a hint with an invalid version set is refused', () => {
  const fixture = fixtureOf(diskOf('hints lists'))
  fixture.put(key, toBytes('value'))
  keep(fixture)
  const { response } = fixture.wait<{ readonly keys: readonly unknown[] }>((done) =>
    fixture.router.list(bucketOf(), { limit: 10, values: false }, done),
  )
  assert.equal(response!.keys.length, 1)
  assert.throws(() => keep(fixture, about, toBytes('nonsense')), { code: 'UNPROCESSABLE' })
  assert.deepEqual(read(fixture), { set: undefined })
})

test('Shard: a hint that would grow too large is refused, and keeps its earlier versions', () => {
  const fixture = fixtureOf(diskOf('hints large'))
  const value = 'v'.repeat(0.6 * fixture.store.recordBytesMax)
  keep(fixture, about, setOf(`1${value}`, 1))
  assert.throws(() => keep(fixture, about, setOf(`2${value}`, 2)), { code: 'VERSION_SET_TOO_LARGE', outcome: 'none' })
  assert.deepEqual(valuesOf(read(fixture)!.set!), [`1${value}`])
})

test('Shard: memory and log reclaim the space of dropped hints (slow)', () => {
  const disk = diskOf('hints go')
  const fixture = fixtureOf(disk, { segmentBytes: 16384, segments: 48, budgetBytes: 16 * 16384 })
  const all = Array.from({ length: Limits.partitions }, (_, index) => index)
  fixture.wait((done) => fixture.replica.track(all, true, 1000, (error) => done(error, error ? undefined : true)))
  const set = setOf('v'.repeat(400), 1)
  for (let index = 0; index < 4000; index++) {
    const hint = { ...about, key: toBytes(`key ${index}`) }
    keep(fixture, hint, set)
    drop(fixture, hint)
    if (index % 20 === 0) {
      fixture.options.clock.advance(100)
      fixture.tick()
    }
  }
  const { store } = fixture
  assert.ok(store.recycler.segments > 20, `${store.recycler.segments} segments were recycled`)
  assert.ok(store.index.entries < 100, `${store.index.entries} tombstones are left of 4000`)
  assert.deepEqual(listed(fixture), [])
})

test('Shard: hints are flushed to tables and read from them, and merges remove dropped hints (nightly)', () => {
  const random = new SeededRandom('hints tables')
  const disk = diskOf('hints tables')
  const catalog = new SimCatalog({ random: random.fork('catalog'), completions: 'immediate' })
  const jobs = new SimJobs(disk, tableJobs)
  const segmentBytes = 32768
  const fixture = fixtureOf(disk, {
    segmentBytes,
    segments: 48,
    budgetBytes: 16 * segmentBytes,
    tables: { catalog, jobs, random: random.fork('tables') },
  })
  const go = <Response>(start: Parameters<typeof fixture.wait<Response>>[0]): Response => {
    const result = send<Response>(start)
    for (let round = 0; result.calls === 0; round++) {
      assert.ok(round < 5000)
      fixture.iterate()
      jobs.runNext(random)
      fixture.options.clock.advance(20)
      fixture.tick()
    }
    if (result.error !== undefined) throw result.error
    return result.response!
  }
  const target = 'n'.repeat(RepairLimits.hintTargetBytesMax)
  const hintOf = (index: number): typeof about => ({
    target,
    bucketId: 7,
    key: toBytes(`${'k'.repeat(Limits.keyBytesMax - 5)}${String(index).padStart(5, '0')}`),
  })
  const count = 600
  for (let index = 0; index < count; index++) {
    go((done) => fixture.hints.keep(hintOf(index), setOf(`value ${index}`, 1), 'sync', 1000, done))
  }
  const { tables, index: inMemory } = fixture.store
  assert.ok(tables!.flushes > 0)
  assert.ok(inMemory.entries < count)
  const list = (): number => {
    let found = 0
    let cursor: HintCursor | undefined = { partition: 0, after: undefined }
    while (cursor !== undefined) {
      const from: HintCursor = cursor
      const page: HintPage = go((done) => fixture.hints.list(from, false, 64 * 1024, 1000, done))
      found += page.hints.length
      cursor = page.next
    }
    return found
  }
  assert.equal(list(), count)
  const fullBytes = tables!.fileBytes
  for (let index = 0; index < count; index++) {
    go((done) => fixture.hints.keep(hintOf(index), setOf(`more ${index}`, 2), 'sync', 1000, done))
    const { hint } = go<{ readonly hint: StoredHint | undefined }>((done) =>
      fixture.hints.read(hintOf(index), 1000, done),
    )
    assert.deepEqual(valuesOf(hint!.set!), [`more ${index}`, `value ${index}`])
    go((done) => fixture.hints.drop(hintOf(index), 1000, (error) => done(error, error ? undefined : true)))
  }
  assert.equal(list(), 0)
  // Other data makes the shard flush and merge.
  for (let index = 0; index < 1500; index++) {
    go((done) =>
      fixture.router.mutate(
        bucketOf(),
        { op: 'put', key: toBytes(`other ${index % 50}`), value: new Uint8Array(1000) },
        done,
      ),
    )
  }
  assert.ok(tables!.fileBytes < fullBytes / 4, `${tables!.fileBytes} of ${fullBytes} bytes are left`)
  assert.equal(list(), 0)
  assert.equal(hintBucketId, 0xffff_fffe)
})

test('Shard: changing the number of shards moves each hint with its key', () => {
  const disk = diskOf('hints dealt')
  const fixture = fixtureOf(disk)
  const keys = Array.from({ length: 60 }, (_, index) => `key ${index}`)
  for (const text of keys) keep(fixture, { ...about, key: toBytes(text) }, setOf(text, 1))
  for (const text of keys.slice(0, 10)) drop(fixture, { ...about, key: toBytes(text) })
  fixture.close()
  const newDirectories = [0, 1, 2].map((shard) => directoryOf(shard, 1))
  for (const directory of newDirectories) disk.makeDirectoryNow(directory)
  let failure: unknown = 'not dealt'
  reshardLogs(
    {
      disk,
      seal,
      oldDirectories: [directoryOf(0)],
      oldSegmentBytes: 8192,
      newDirectories,
      newSegmentBytes: 8192,
      salvage: false,
      actor: undefined,
      skipped: () => assert.fail('Nothing is damaged'),
      shardOfSlot: (slot) => shardOfPartition(partitionOfSlot(slot), 3),
      partitionOfSlot,
    },
    (error) => {
      failure = error
    },
  )
  assert.equal(failure, undefined)
  const dealt = fixtureOf(disk, { shards: 3, generation: 1 })
  const found = listed(dealt).map(({ key: of }) => textOf(of))
  assert.deepEqual(found.sort(), keys.slice(10).sort())
  for (const text of keys.slice(10)) {
    assert.deepEqual(valuesOf(read(dealt, { ...about, key: toBytes(text) })!.set!), [text])
  }
  for (let of = 0; of < Limits.partitions; of++) {
    assert.equal(dealt.shards[shardOfPartition(of, 3)]!.store.nextCounter(of), 1)
  }
})

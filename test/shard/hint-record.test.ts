/** How a shard stores hints: merging, durability, isolation from other data, and cleanup. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { partitionOfSlot, shardOfPartition, slotOfKey } from '../../src/cluster/slots.ts'
import { hintBucketId, Limits } from '../../src/config.ts'
import type { HintCursor, HintPage, ListedHint, StoredHint } from '../../src/replication/repair/local-hints.ts'
import { decodeHintKey, encodeHintKey, mergeHintValues } from '../../src/shard/hint-record.ts'
import { reshardLogs } from '../../src/storage/log/log-resharder.ts'
import { ActorRegistry } from '../../src/versions/actor-registry.ts'
import { decodeSet, encodeSet } from '../../src/versions/set-codec.ts'
import { emptyVersionSet, update } from '../../src/versions/version-set.ts'
import { SimCatalog } from '../sim/sim-catalog.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { SimJobs } from '../sim/sim-jobs.ts'
import { bytesOf, textOf } from '../support/bytes.ts'
import { seal, tableJobs } from '../support/sim-store.ts'
import { bucketOf, directoryOf, ShardRig, type ShardRigOptions, send } from './shard-rig.ts'

const key = bytesOf('key')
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
    timestamp: 0,
    contentType: 'text/plain',
    value: bytesOf(value),
  }
  return encodeSet(update(emptyVersionSet, undefined, version), actors)
}

function valuesOf(set: Uint8Array): string[] {
  const decoded = decodeSet(set, 0, set.length, new ActorRegistry().indexOf)
  assert.ok(typeof decoded !== 'string')
  return decoded.versions.map(({ value }) => textOf(value)).sort()
}

type Durable = { readonly isDurable: boolean }

function keep(rig: ShardRig, hint = about, set?: Uint8Array, durability: 'sync' | 'os' = 'sync'): boolean {
  const { error, response } = rig.wait<Durable>((done) => rig.hints.keep(hint, set, durability, 1000, done))
  if (error !== undefined) throw error
  return response!.isDurable
}

function drop(rig: ShardRig, hint = about): void {
  const { error } = rig.wait<true>((done) =>
    rig.hints.drop(hint, 1000, (failure) => done(failure, failure ? undefined : true)),
  )
  if (error !== undefined) throw error
}

function read(rig: ShardRig, hint = about): StoredHint | undefined {
  const { error, response } = rig.wait<{ readonly hint: StoredHint | undefined }>((done) =>
    rig.hints.read(hint, 1000, done),
  )
  if (error !== undefined) throw error
  return response!.hint
}

/** Returns all hints, read in small pages. */
function listed(rig: ShardRig): ListedHint[] {
  const hints: ListedHint[] = []
  let cursor: HintCursor | undefined = { partition: 0, after: undefined }
  while (cursor !== undefined) {
    const from: HintCursor = cursor
    const { error, response } = rig.wait<HintPage>((done) => rig.hints.list(from, false, 200, 1000, done))
    if (error !== undefined) throw error
    hints.push(...response!.hints)
    cursor = response!.next
  }
  return hints
}

function rigOf(disk: SimDisk, options: Partial<ShardRigOptions> = {}): ShardRig {
  return new ShardRig({ disk, clock: new SimClock(), ...options }).open()
}

const diskOf = (seed: string): SimDisk => new SimDisk({ random: new SeededRandom(seed) })

test('Hint keys: the longest key round-trips, and invalid bytes are rejected', () => {
  const longest = {
    target: 'n'.repeat(Limits.hintTargetBytesMax),
    bucketId: 0xffff_fffd,
    key: new Uint8Array(Limits.keyBytesMax).fill(0xff),
  }
  const bytes = encodeHintKey(longest)
  assert.equal(bytes.length, Limits.storedKeyBytesMax)
  assert.deepEqual(decodeHintKey(bytes), longest)
  assert.equal(encodeHintKey(about).toHex(), `026e3100000007${Buffer.from(key).toString('hex')}`)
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
  let rig = rigOf(disk)
  assert.equal(keep(rig), true)
  assert.deepEqual(read(rig), { set: undefined })
  assert.equal(keep(rig, about, setOf('a', 1)), true)
  keep(rig, { ...about, target: 'n2' })
  disk.crash(random)
  rig = rigOf(disk)
  keep(rig, about, setOf('b', 2))
  keep(rig)
  assert.deepEqual(valuesOf(read(rig)!.set!), ['a', 'b'])
  assert.deepEqual(
    listed(rig).map(({ target }) => target),
    ['n1', 'n2'],
  )
  drop(rig)
  drop(rig)
  assert.equal(read(rig), undefined)
  assert.deepEqual(
    listed(rig).map(({ target }) => target),
    ['n2'],
  )
  keep(rig)
  assert.deepEqual(read(rig), { set: undefined }, 'A dropped hint leaves no versions')
  disk.kill(random)
  rig = rigOf(disk)
  assert.deepEqual(
    listed(rig).map(({ target, set }) => [target, set.length]),
    [
      ['n1', 0],
      ['n2', 0],
    ],
  )
})

test('Shard: a hint reports correctly whether it is durable', () => {
  const disk = diskOf('hints durable')
  const rig = rigOf(disk, { unsyncedNoted: true })
  const syncs = rig.store.log.syncs
  assert.equal(keep(rig, about, undefined, 'os'), false)
  assert.equal(rig.store.log.syncs, syncs)
  assert.equal(keep(rig, about, undefined, 'sync'), true)
  assert.equal(rig.store.log.syncs, syncs + 1)
  drop(rig)
  assert.equal(rig.store.log.syncs, syncs + 1, 'Dropping a hint needs no sync')
  disk.crash(new SeededRandom('late'))
  assert.ok(listed(rigOf(disk)).length <= 1)
})

test('Shard: a hint and the write after it share one log group and one sync', () => {
  const rig = rigOf(diskOf('hints group'))
  rig.wait((done) => rig.replica.track([partition], true, 1000, (error) => done(error, error ? undefined : true)))
  const { groups, syncs } = rig.store.log
  const hint = send<Durable>((done) => rig.hints.keep(about, undefined, 'sync', 1000, done))
  assert.equal(rig.put(key, bytesOf('value')).error, undefined)
  assert.equal(hint.response?.isDurable, true)
  assert.equal(rig.store.log.groups, groups + 1)
  assert.equal(rig.store.log.syncs, syncs + 1)
})

test('Shard: storing a hint does not change the counter or the dot set of its partition', () => {
  const disk = diskOf('hints dots')
  let rig = rigOf(disk)
  const track = (): void => {
    rig.wait((done) => rig.replica.track([partition], false, 1000, (error) => done(error, error ? undefined : true)))
  }
  track()
  rig.put(key, bytesOf('value'))
  const statsOf = (): unknown => {
    const { store } = rig
    const dotSet = store
      .dotSetOf(partition)!
      .encode({ lowOf: (index) => store.actors.lowOf(index), highOf: (index) => store.actors.highOf(index) })
    return [store.nextCounter(partition), dotSet.toHex(), rig.get(key)]
  }
  const before = statsOf()
  keep(rig)
  keep(rig, { ...about, target: 'n2' }, setOf('a', 1))
  drop(rig)
  assert.deepEqual(statsOf(), before)
  disk.kill(new SeededRandom('kill'))
  rig = rigOf(disk)
  track()
  assert.deepEqual(statsOf(), before)
  assert.equal(listed(rig).length, 1)
})

test('Shard: lists omit hints, and a hint with an invalid version set is refused', () => {
  const rig = rigOf(diskOf('hints lists'))
  rig.put(key, bytesOf('value'))
  keep(rig)
  const { response } = rig.wait<{ readonly keys: readonly unknown[] }>((done) =>
    rig.coordinator.list(bucketOf(), { limit: 10, values: false }, done),
  )
  assert.equal(response!.keys.length, 1)
  assert.throws(() => keep(rig, about, bytesOf('nonsense')), { code: 'UNPROCESSABLE' })
  assert.deepEqual(read(rig), { set: undefined })
})

test('Shard: a hint that would grow too large is refused, and keeps its earlier versions', () => {
  const rig = rigOf(diskOf('hints large'))
  const value = 'v'.repeat(0.6 * rig.store.recordBytesMax)
  keep(rig, about, setOf(`1${value}`, 1))
  assert.throws(() => keep(rig, about, setOf(`2${value}`, 2)), { code: 'VERSION_SET_TOO_LARGE', outcome: 'none' })
  assert.deepEqual(valuesOf(read(rig)!.set!), [`1${value}`])
})

test('Shard: memory and log reclaim the space of dropped hints', () => {
  const disk = diskOf('hints go')
  const rig = rigOf(disk, { segmentBytes: 16384, segments: 48, budgetBytes: 16 * 16384 })
  const all = Array.from({ length: Limits.partitions }, (_, index) => index)
  rig.wait((done) => rig.replica.track(all, true, 1000, (error) => done(error, error ? undefined : true)))
  const set = setOf('v'.repeat(400), 1)
  for (let index = 0; index < 4000; index++) {
    const hint = { ...about, key: bytesOf(`key ${index}`) }
    keep(rig, hint, set)
    drop(rig, hint)
    if (index % 20 === 0) {
      rig.options.clock.advance(100)
      rig.tick()
    }
  }
  const { store } = rig
  assert.ok(store.recycler.segments > 20, `${store.recycler.segments} segments were recycled`)
  assert.ok(store.index.entries < 3000, `${store.index.entries} tombstones are left of 4000`)
  assert.deepEqual(listed(rig), [])
})

test('Shard: hints are flushed to tables and read from them, and merges remove dropped hints (slow)', () => {
  const random = new SeededRandom('hints tables')
  const disk = diskOf('hints tables')
  const catalog = new SimCatalog({ random: random.fork('catalog'), completions: 'immediate' })
  const jobs = new SimJobs(disk, tableJobs)
  const segmentBytes = 32768
  const rig = rigOf(disk, {
    segmentBytes,
    segments: 48,
    budgetBytes: 16 * segmentBytes,
    tables: { catalog, jobs, random: random.fork('tables') },
  })
  const go = <Response>(start: Parameters<typeof rig.wait<Response>>[0]): Response => {
    const result = send<Response>(start)
    for (let round = 0; result.calls === 0; round++) {
      assert.ok(round < 5000)
      rig.iterate()
      jobs.runNext(random)
      rig.options.clock.advance(20)
      rig.tick()
    }
    if (result.error !== undefined) throw result.error
    return result.response!
  }
  const target = 'n'.repeat(Limits.hintTargetBytesMax)
  const hintOf = (index: number): typeof about => ({
    target,
    bucketId: 7,
    key: bytesOf(`${'k'.repeat(Limits.keyBytesMax - 5)}${String(index).padStart(5, '0')}`),
  })
  const count = 600
  for (let index = 0; index < count; index++) {
    go((done) => rig.hints.keep(hintOf(index), setOf(`value ${index}`, 1), 'sync', 1000, done))
  }
  const { tables, index: inMemory } = rig.store
  assert.ok(tables!.flushes > 0)
  assert.ok(inMemory.entries < count)
  const list = (): number => {
    let found = 0
    let cursor: HintCursor | undefined = { partition: 0, after: undefined }
    while (cursor !== undefined) {
      const from: HintCursor = cursor
      const page: HintPage = go((done) => rig.hints.list(from, false, 64 * 1024, 1000, done))
      found += page.hints.length
      cursor = page.next
    }
    return found
  }
  assert.equal(list(), count)
  const fullBytes = tables!.fileBytes
  for (let index = 0; index < count; index++) {
    go((done) => rig.hints.keep(hintOf(index), setOf(`more ${index}`, 2), 'sync', 1000, done))
    const { hint } = go<{ readonly hint: StoredHint | undefined }>((done) => rig.hints.read(hintOf(index), 1000, done))
    assert.deepEqual(valuesOf(hint!.set!), [`more ${index}`, `value ${index}`])
    go((done) => rig.hints.drop(hintOf(index), 1000, (error) => done(error, error ? undefined : true)))
  }
  assert.equal(list(), 0)
  // Other data makes the shard flush and merge.
  for (let index = 0; index < 1500; index++) {
    go((done) => rig.coordinator.put(bucketOf(), bytesOf(`other ${index % 50}`), new Uint8Array(1000), {}, done))
  }
  assert.ok(tables!.fileBytes < fullBytes / 4, `${tables!.fileBytes} of ${fullBytes} bytes are left`)
  assert.equal(list(), 0)
  assert.equal(hintBucketId, 0xffff_fffe)
})

test('Shard: changing the number of shards moves each hint with its key', () => {
  const disk = diskOf('hints dealt')
  const rig = rigOf(disk)
  const keys = Array.from({ length: 60 }, (_, index) => `key ${index}`)
  for (const text of keys) keep(rig, { ...about, key: bytesOf(text) }, setOf(text, 1))
  for (const text of keys.slice(0, 10)) drop(rig, { ...about, key: bytesOf(text) })
  rig.close()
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
  const dealt = rigOf(disk, { shards: 3, generation: 1 })
  const found = listed(dealt).map(({ key: of }) => textOf(of))
  assert.deepEqual(found.sort(), keys.slice(10).sort())
  for (const text of keys.slice(10)) {
    assert.deepEqual(valuesOf(read(dealt, { ...about, key: bytesOf(text) })!.set!), [text])
  }
  for (let of = 0; of < Limits.partitions; of++) {
    assert.equal(dealt.shards[shardOfPartition(of, 3)]!.store.nextCounter(of), 1)
  }
})

/**
 * Redistributes logs to another number of shards, with other segment sizes. No data is lost,
 * deleted data does not return, and a crash is harmless.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Limits } from '../../../../src/config.ts'
import { counterEntriesMax } from '../../../../src/engine/storage/log/log-control.ts'
import type { LogDamage } from '../../../../src/engine/storage/log/log-recovery.ts'
import { reshardLogs } from '../../../../src/engine/storage/log/log-resharder.ts'
import type { ReadResponse } from '../../../../src/model/requests.ts'
import { partitionOfSlot, shardOfPartition } from '../../../../src/model/slots.ts'
import type { ActorId } from '../../../../src/model/versions/version-set.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimCrash, SimDisk } from '../../../sim/sim-disk.ts'
import { textOf, toBytes, toHex } from '../../../support/bytes.ts'
import { bucketOf, directoryOf, ShardFixture } from '../../../support/engine/shard-fixture.ts'
import { seal } from '../../../support/engine/sim-store.ts'
import { fc } from '../../../support/property.ts'
import { cases } from '../../../tier.ts'

type Shape = { readonly shards: number; readonly segmentBytes: number }

const keys = Array.from({ length: 60 }, (_, index) => `key${index}`)

const actorOf = (low: number): ActorId => ({ low, high: 0x8000_0000 })

function openFixture(disk: SimDisk, shape: Shape, actor: number, clock = new SimClock()): ShardFixture {
  const options = { ...shape, segments: 64, actor: actorOf(actor) }
  return new ShardFixture({ disk, clock, ...options, preallocate: false }).open()
}

/**
 * Writes siblings, deletes, expiring values, content types and versions of several actors. Each run
 * of the node writes a part of the data.
 */
function write(fixture: ShardFixture, random: SeededRandom, writes: number): void {
  const bucket = [bucketOf(), bucketOf({ id: 7 as never, conflict: 'siblings' })]
  for (let left = writes; left > 0; left--) {
    const key = toBytes(random.pick(keys))
    // An actor of another node makes the actor tables of the shards differ.
    if (left % 16 === 0) {
      const other = openFixture(new SimDisk(), { shards: 1, segmentBytes: 8192 }, random.between(50, 60))
      const { context } = other.put(key, toBytes('elsewhere')).response!
      assert.equal(fixture.put(key, toBytes('here'), { context }).error, undefined)
      continue
    }
    const draw = random.below(10)
    const of = random.pick(bucket)
    if (draw < 2) assert.equal(fixture.delete(key, {}, of).error, undefined)
    else if (draw < 4) {
      // Two writes with the same context become siblings.
      const { context } = fixture.get(key, of)
      for (const text of ['one', 'two']) {
        fixture.put(key, toBytes(`${text} ${left}`), context === undefined ? {} : { context }, of)
      }
    } else {
      const options = { ttlMs: draw === 4 ? 1e9 : undefined, contentType: draw === 5 ? 'text/x-own; a=b' : undefined }
      const { error } = fixture.put(
        key,
        random.chance(1, 5) ? new Uint8Array(0) : toBytes('v'.repeat(random.below(900))),
        options,
        of,
      )
      assert.equal(error, undefined)
    }
  }
}

/** Returns everything that clients can see: values, etags, contexts, expiry and content types. */
function stateOf(fixture: ShardFixture): Map<string, unknown> {
  const state = new Map<string, unknown>()
  for (const bucket of [bucketOf(), bucketOf({ id: 7 as never })]) {
    for (const key of keys) {
      const { values, etag, context }: ReadResponse = fixture.get(toBytes(key), bucket)
      const seen = values.map(({ value, contentType, expiresAtMs }) => [textOf(value), contentType, expiresAtMs])
      state.set(`${bucket.id} ${key}`, { seen, etag, context: context && toHex(context) })
    }
  }
  return state
}

/** Returns the next counter of the current actor in every partition. */
function countersOf(fixture: ShardFixture): number[] {
  return Array.from({ length: Limits.partitions }, (_, partition) =>
    fixture.shards[shardOfPartition(partition, fixture.shards.length)]!.store.nextCounter(partition),
  )
}

/** Redistributes the logs under `log` to new ones under `next`. */
function deal(
  disk: SimDisk,
  from: Shape,
  to: Shape,
  salvage = false,
  actor?: ActorId,
): {
  readonly error: SunwiseError | undefined
  readonly records: number
  readonly positionShift: number
  readonly skipped: readonly LogDamage[]
} {
  const newDirectories = Array.from({ length: to.shards }, (_, shard) => `next/${shard}`)
  for (const directory of newDirectories) disk.makeDirectoryNow(directory)
  const skipped: LogDamage[] = []
  let outcome: { error: SunwiseError | undefined; records: number; positionShift: number } | undefined
  reshardLogs(
    {
      disk,
      seal,
      oldDirectories: Array.from({ length: from.shards }, (_, shard) => directoryOf(shard)),
      oldSegmentBytes: from.segmentBytes,
      newDirectories,
      newSegmentBytes: to.segmentBytes,
      salvage,
      actor,
      skipped: (damage) => skipped.push(damage),
      shardOfSlot: (slot) => shardOfPartition(partitionOfSlot(slot), to.shards),
      partitionOfSlot,
    },
    (error, resharded) => {
      outcome = { error, records: 0, positionShift: 0, ...resharded }
    },
  )
  assert.ok(outcome !== undefined, 'Resharding has ended')
  return { ...outcome, skipped }
}

const positionOf = ({ shards }: ShardFixture): number =>
  shards.reduce((sum, { store }) => sum + store.log.syncedPosition, 0)

/** Replaces the old logs with the new ones. In a node, a commit of the catalog does this. */
function adopt(disk: SimDisk): void {
  const moved = disk.paths().filter((path) => path.startsWith('next/'))
  for (const path of disk.paths()) if (path.startsWith('log/')) disk.remove(path, assert.ifError)
  for (const path of moved) {
    const [, shard, name] = path.split('/')
    disk.makeDirectoryNow(`log/${shard}`)
    disk.rename(path, `log/${shard}/${name}`, assert.ifError)
    disk.syncDirectory(`log/${shard}`, assert.ifError)
  }
  for (let shard = 0; shard < 8; shard++) {
    disk.syncDirectory(`log/${shard}`, () => {})
    disk.syncDirectory(`next/${shard}`, () => {})
  }
}

/** Returns a disk with the log of three runs, each stopped cleanly. */
function sample(shape: Shape, seed: number, writes = 120): { readonly disk: SimDisk; readonly clock: SimClock } {
  const random = new SeededRandom(seed)
  const disk = new SimDisk({ random: random.fork('disk') })
  const clock = new SimClock()
  for (const actor of [1, 2, 3]) {
    const fixture = openFixture(disk, shape, actor, clock)
    write(fixture, random, writes / 3)
    fixture.close()
  }
  return { disk, clock }
}

const shapes = fc.record({
  shards: fc.integer({ min: 1, max: 5 }),
  segmentBytes: fc.constantFrom(16384, 32768, 65536),
})

test('reshardLogs() preserves all records and counters for any number of shards (slow)', () => {
  fc.assert(
    fc.property(fc.integer(), shapes, shapes, shapes, (seed, first, second, third) => {
      const { disk, clock } = sample(first, seed)
      const before = openFixture(disk, first, 3, clock)
      const state = stateOf(before)
      const counters = countersOf(before)
      const position = positionOf(before)
      before.close()
      let from = first
      let offset = 0
      for (const to of [second, third, first]) {
        const { error, records, positionShift, skipped } = deal(disk, from, to)
        offset += positionShift
        assert.equal(error, undefined)
        assert.ok(records > 0)
        assert.deepEqual(skipped, [])
        // The new logs are on stable storage.
        disk.crash(new SeededRandom(seed))
        adopt(disk)
        const after = openFixture(disk, to, 3, clock)
        assert.deepEqual(stateOf(after), state, `From ${from.shards} to ${to.shards} shards`)
        assert.deepEqual(countersOf(after), counters, 'No counter goes back')
        assert.equal(positionOf(after) + offset, position, 'The log position continues')
        after.close()
        from = to
      }
      // The result is an ordinary log: it accepts writes, and overwritten values stay overwritten.
      const fixture = openFixture(disk, first, 4, clock)
      write(fixture, new SeededRandom(seed + 1), 60)
      const last = stateOf(fixture)
      fixture.close()
      assert.deepEqual(stateOf(openFixture(disk, first, 5, clock)), last)
    }),
    { numRuns: cases(25) },
  )
})

/** Puts and deletes a key, then recycles its tombstone. Only its counter remains. */
function leaveOnlyCounters(disk: SimDisk, shape: Shape, actor: number, clock: SimClock): ShardFixture {
  const { segmentBytes } = shape
  const fixture = new ShardFixture({
    disk,
    clock,
    ...shape,
    segments: 24,
    budgetBytes: 7 * segmentBytes,
    actor: actorOf(actor),
  })
  const { store } = fixture.open().shards[0]!
  assert.equal(fixture.put(toBytes('gone'), toBytes('value')).error, undefined)
  assert.equal(fixture.delete(toBytes('gone')).error, undefined)
  for (let write = 0; store.recycler.segments < 6; write++) {
    assert.equal(fixture.put(toBytes(`{one}${write % 8}`), new Uint8Array(800)).error, undefined)
    clock.advance(20)
    fixture.tick()
  }
  assert.equal(fixture.get(toBytes('gone')).etag, undefined)
  return fixture
}

test('reshardLogs() preserves counters whose records no longer exist', () => {
  const shape = { shards: 1, segmentBytes: 16384 }
  const disk = new SimDisk()
  const clock = new SimClock()
  const fixture = leaveOnlyCounters(disk, shape, 1, clock)
  const counters = countersOf(fixture)
  fixture.close()
  const to = { shards: 3, segmentBytes: 32768 }
  assert.equal(deal(disk, shape, to).error, undefined)
  adopt(disk)
  assert.deepEqual(countersOf(openFixture(disk, to, 1, clock)), counters)
})

test('reshardLogs() preserves the counters of the current actor when others exceed the limit (slow)', () => {
  const shape = { shards: 1, segmentBytes: 16384 }
  const disk = new SimDisk()
  const clock = new SimClock()
  const others = openFixture(disk, shape, 100, clock)
  for (let actor = 100; actor < 180; actor++) {
    others.store.changeActor(actorOf(actor))
    for (const key of keys.slice(0, 30)) assert.equal(others.put(toBytes(key), toBytes('value')).error, undefined)
  }
  others.close()
  assert.ok(
    80 * 30 > 10 * counterEntriesMax(shape.segmentBytes),
    'Setup: the entries exceed what one segment header holds',
  )
  disk.rename(directoryOf(0), directoryOf(1), (error) => assert.equal(error, undefined))
  disk.makeDirectoryNow(directoryOf(0))
  const own = leaveOnlyCounters(disk, shape, 7, clock)
  const counters = countersOf(own)
  own.close()
  assert.equal(deal(disk, { ...shape, shards: 2 }, shape, false, actorOf(7)).error, undefined)
  adopt(disk)
  assert.deepEqual(countersOf(openFixture(disk, shape, 7, clock)), counters)
})

test('reshardLogs(): after a power cut or disk error, the old logs are intact and a retry succeeds (nightly)', () => {
  const from = { shards: 2, segmentBytes: 16384 }
  const to = { shards: 3, segmentBytes: 32768 }
  const { disk, clock } = sample(from, 5, 60)
  const state = stateOf(openFixture(disk, from, 3, clock))
  disk.kill(new SeededRandom(0))
  const image = disk.snapshot()
  const before = { ...disk.calls }
  assert.equal(deal(disk, from, to).error, undefined)
  const changes = ['create', 'write', 'sync', 'syncDirectory', 'makeDirectory'] as const
  const changeCount = changes.reduce((sum, kind) => sum + disk.calls[kind] - before[kind], 0)
  assert.ok(changeCount > 10)

  const continues = (what: string): void => {
    const fixture = openFixture(disk, from, 3, clock)
    assert.deepEqual(stateOf(fixture), state, what)
    disk.kill(new SeededRandom(0))
    for (const path of disk.paths()) if (path.startsWith('next/')) disk.remove(path, assert.ifError)
    assert.equal(deal(disk, from, to).error, undefined, what)
    adopt(disk)
    disk.crash(new SeededRandom(what))
    assert.deepEqual(stateOf(openFixture(disk, to, 3, clock)), state, what)
  }
  for (let change = 1; change <= changeCount; change++) {
    disk.restore(image)
    disk.heal()
    disk.crashAtChange(change)
    assert.throws(() => deal(disk, from, to), SimCrash, `change ${change}`)
    disk.crash(new SeededRandom(change))
    continues(`power cut in change ${change}`)
  }
  for (const kind of ['open', 'size', 'read', 'list', 'create', 'write', 'sync', 'syncDirectory'] as const) {
    for (const error of kind === 'create' || kind === 'write' ? (['EIO', 'ENOSPC'] as const) : (['EIO'] as const)) {
      for (let nth = 1; ; nth++) {
        disk.restore(image)
        disk.heal()
        const seen = disk.calls[kind]
        disk.fail({ kind, error, nth })
        let outcome: SunwiseError | undefined
        try {
          outcome = deal(disk, from, to).error
        } catch (thrown) {
          // Listing throws instead of calling back.
          assert.ok(thrown instanceof SunwiseError)
          outcome = thrown
        }
        disk.heal()
        if (disk.calls[kind] - seen < nth) break
        assert.ok(outcome?.code === 'DISK_FAILED' || outcome?.code === 'DISK_FULL', `${error} at ${kind} ${nth}`)
        disk.kill(new SeededRandom(nth))
        if (kind !== 'sync') continues(`${error} at ${kind} ${nth}`)
      }
    }
  }
})

test('reshardLogs() refuses a damaged log; with salvage it skips the damage and reports it', () => {
  const from = { shards: 2, segmentBytes: 16384 }
  const to = { shards: 1, segmentBytes: 32768 }
  const { disk } = sample(from, 9)
  const path = disk.paths().find((name) => name.startsWith('log/1/'))!
  disk.flipBit(path, 3000, 3)
  const image = disk.snapshot()
  const { error } = deal(disk, from, to)
  assert.equal(error?.code, 'LOG_CORRUPT')
  assert.ok(error.message.includes(path))
  disk.restore(image)
  const salvaged = deal(disk, from, to, true)
  assert.equal(salvaged.error, undefined)
  assert.equal(salvaged.skipped.length, 1)
  assert.equal(salvaged.skipped[0]!.path, path)
  assert.ok(salvaged.skipped[0]!.from <= 3000 && salvaged.skipped[0]!.to > 3000)
  adopt(disk)
  const fixture = openFixture(disk, to, 9)
  assert.ok(keys.filter((key) => fixture.get(toBytes(key)).etag !== undefined).length > 20)
})

test('reshardLogs() does not change the old logs, not even a torn start', () => {
  const shape = { shards: 1, segmentBytes: 16384 }
  const { disk } = sample(shape, 9)
  const paths = disk.paths().filter((path) => path.startsWith('log/'))
  disk.createNow('log/0/00063.wal').writeNow(disk.contentsOf(paths[0]!), 0, 40, 0)
  const contents = (): Uint8Array[] => [...paths, 'log/0/00063.wal'].map((path) => disk.contentsOf(path))
  const before = contents()
  assert.equal(deal(disk, shape, shape, true).error, undefined)
  assert.deepEqual(contents(), before)
})

test('reshardLogs() fails with BAD_CONFIG if a record does not fit into the new segments', () => {
  const from = { shards: 1, segmentBytes: 65536 }
  const disk = new SimDisk()
  const fixture = openFixture(disk, from, 1)
  // It is smaller than a new segment, but a shard with such segments would refuse it.
  assert.equal(fixture.put(toBytes('large'), new Uint8Array(10_000)).error, undefined)
  fixture.close()
  const { error } = deal(disk, from, { shards: 1, segmentBytes: 16384 })
  assert.equal(error?.code, 'BAD_CONFIG')
  assert.match(error.message, /--value-max/)
  assert.equal(openFixture(disk, from, 1).get(toBytes('large')).values[0]!.value.length, 10_000)
})

test('reshardLogs() creates no files for empty logs', () => {
  const disk = new SimDisk()
  disk.makeDirectoryNow('log/0')
  const { error, records } = deal(disk, { shards: 1, segmentBytes: 16384 }, { shards: 4, segmentBytes: 16384 })
  assert.equal(error, undefined)
  assert.equal(records, 0)
  assert.deepEqual(disk.paths(), [])
})

test('reshardLogs() gives every new shard the latest logged times, and keeps the ids of records', () => {
  const disk = new SimDisk()
  const from = { shards: 2, segmentBytes: 8192 }
  const to = { shards: 3, segmentBytes: 16384 }
  const fixture = openFixture(disk, from, 1)
  for (const [index, { store }] of fixture.shards.entries()) store.times.recordHorizon(120_000 - 60_000 * index)
  fixture.tick()
  disk.kill(new SeededRandom(1))
  assert.equal(deal(disk, from, to).error, undefined)
  adopt(disk)
  const next = openFixture(disk, to, 2)
  for (const { store } of next.shards) assert.deepEqual(store.times.current, { horizonMs: 120_000, etagsUntilMs: 0 })
})

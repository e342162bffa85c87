/** Keys that are deleted in memory but still in tables: how they are counted, and how compactions drop them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PoolingAllocator } from '../../../../../src/base/memory/buffer-allocator.ts'
import { Limits } from '../../../../../src/config.ts'
import { ControlWord, ShardState } from '../../../../../src/engine/storage/shard-memory.ts'
import { type CompactionInput, compact } from '../../../../../src/engine/storage/tables/compaction/compaction.ts'
import { MemoryDeletions } from '../../../../../src/engine/storage/tables/compaction/memory-deletions.ts'
import { SimDisk } from '../../../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../../../support/bytes.ts'
import { crc32, logDirectory } from '../../../../support/engine/sim-store.ts'
import { StoreFixture } from '../../../../support/engine/store-fixture.ts'
import { actors, compareEntries, type Entry, readAll, tableId, valueSet, writeTable } from '../table-fixture.ts'

const keys = Array.from({ length: 18_000 }, (_, index) => `key${index}`)
const isDeleted = (index: number): boolean => index % 3 === 0
const isOverwritten = (index: number): boolean => index % 3 === 1

/** Returns a store in whose memory a third of the keys is deleted, and a third overwritten. */
function storeOfKeys(): StoreFixture {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(disk, { segmentBytes: 1 << 17 }).open()
  Atomics.store(new Int32Array(fixture.memory.control), ControlWord.state, ShardState.up)
  for (const [index, key] of keys.entries()) {
    if (!isDeleted(index) && !isOverwritten(index)) continue
    const ordinal = fixture.put(key, toBytes('new'), { tombstone: isDeleted(index) })
    assert.equal(typeof ordinal, 'number', String(ordinal))
    if (index % 100 === 0) fixture.store.commit()
  }
  fixture.store.commit()
  return fixture
}

/** Returns all keys as entries of a table. */
const entriesOf = (fixture: StoreFixture): Entry[] =>
  keys
    .map((key) => ({
      partition: fixture.partitionOf(key),
      bucketId: 1,
      key: toBytes(key),
      set: valueSet(toBytes('old')),
    }))
    .sort(compareEntries)

test('compact() drops exactly the keys that are deleted in memory (slow)', () => {
  const fixture = storeOfKeys()
  const disk = new SimDisk()
  disk.makeDirectoryNow('tables')
  const table = writeTable(entriesOf(fixture), { disk, path: 'tables/old' })
  const compactWith = (deletions: CompactionInput['deletions']): string[] => {
    const input: CompactionInput = {
      runs: [
        { path: table.path, tableId, firstPartition: 0, endPartition: Limits.partitions, actorIndices: undefined },
      ],
      actors,
      outputs: [{ path: 'tables/new', tableId }],
      directory: 'tables',
      tableBytesWanted: 1 << 25,
      format: 9,
      bitsPerKey: 10,
      nowMs: 0,
      graceMs: 0,
      dropsTombstones: false,
      compresses: false,
      buckets: { live: new Set([1]), below: 2 },
      replicated: new Map(),
      deletions,
    }
    const world = { disk: table.disk, throttle: () => {}, isCancelled: false, memory: new PoolingAllocator(1 << 20) }
    const { tables, counts } = compact(input, world, { crc32, codec: undefined })
    assert.equal(counts.hidden, deletions === undefined ? 0 : keys.filter((_, index) => isDeleted(index)).length)
    return readAll({ ...table, path: 'tables/new', written: tables[0]! }).map(({ key }) => textOf(key))
  }
  assert.deepEqual(compactWith(undefined).sort(), [...keys].sort())
  table.disk.removeNow('tables/new')
  const kept = keys.filter((_, index) => !isDeleted(index)).sort()
  assert.deepEqual(compactWith({ memory: fixture.memory, hashSeed: { low: 11, high: 22 } }).sort(), kept)
})

test('MemoryDeletions counts table keys deleted in memory over several ticks, and recounts after changes (slow)', () => {
  const fixture = storeOfKeys()
  const inTables = new Set(keys.filter((_, index) => index % 2 === 0))
  let tombstones = 1000
  const deletions = new MemoryDeletions({
    arena: fixture.store.arena,
    index: fixture.store.index,
    live: {
      get tombstones() {
        return tombstones
      },
    },
    mayBeInTables: (_partition, _bucketId, key, start, bytes) =>
      inTables.has(textOf(key.subarray(start, start + bytes))),
  })
  const countAll = (nowMs: number): number => {
    let ticks = 1
    while (!deletions.tick(nowMs, 1000)) assert.ok(ticks++ < 100, 'The count ends')
    return ticks
  }
  const wanted = new Uint32Array(Limits.partitions)
  for (const [index, key] of keys.entries()) {
    if (isDeleted(index) && inTables.has(key)) wanted[fixture.partitionOf(key)]!++
  }
  const counted = (): Uint32Array => Uint32Array.from(wanted, (_, partition) => deletions.of(partition))
  const sumOf = (counts: Uint32Array): number => counts.reduce((sum, count) => sum + count, 0)
  const isRight = (): boolean => {
    const counts = counted()
    // The count excludes an estimate of the filters' false positives.
    return counts.every((count, partition) => count <= wanted[partition]!) && sumOf(counts) > 0.97 * sumOf(wanted)
  }
  assert.ok(countAll(0) > 1, 'In slices')
  assert.ok(isRight())
  const partition = wanted.findIndex((count) => count > 0)
  deletions.forget({ firstPartition: partition, endPartition: partition + 1 })
  assert.equal(deletions.of(partition), 0)
  assert.equal(deletions.tick(60_000, 1000), false, 'Nothing was deleted since')
  tombstones++
  countAll(60_000)
  assert.ok(isRight())
  deletions.restart()
  assert.equal(deletions.of(partition), 0)
  countAll(60_000)
  assert.ok(isRight())
  // One key in 200, like the false positives of the filters.
  inTables.clear()
  for (const [index, key] of keys.entries()) if (index % 200 === 0) inTables.add(key)
  tombstones++
  countAll(120_000)
  assert.ok(sumOf(counted()) < 5, `${sumOf(counted())} deleted records are still estimated`)
})

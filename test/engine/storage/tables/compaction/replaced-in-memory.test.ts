/** Compactions drop the records of keys that memory replaces or deletes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PoolingAllocator } from '../../../../../src/base/memory/buffer-allocator.ts'
import { Limits } from '../../../../../src/config.ts'
import { ControlWord, ShardState } from '../../../../../src/engine/storage/shard-memory.ts'
import { type CompactionInput, compact } from '../../../../../src/engine/storage/tables/compaction/compaction.ts'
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

test('compact() drops exactly the keys that are deleted or overwritten in memory (slow)', () => {
  const fixture = storeOfKeys()
  const disk = new SimDisk()
  disk.makeDirectoryNow('tables')
  const table = writeTable(entriesOf(fixture), { disk, path: 'tables/old' })
  const compactWith = (memtable: CompactionInput['memtable']): string[] => {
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
      memtable,
    }
    const world = { disk: table.disk, throttle: () => {}, isCancelled: false, memory: new PoolingAllocator(1 << 20) }
    const { tables, counts } = compact(input, world, { crc32, codec: undefined })
    assert.equal(counts.hidden, memtable === undefined ? 0 : (2 * keys.length) / 3)
    return readAll({ ...table, path: 'tables/new', written: tables[0]! }).map(({ key }) => textOf(key))
  }
  assert.deepEqual(compactWith(undefined).sort(), [...keys].sort())
  table.disk.removeNow('tables/new')
  const kept = keys.filter((_, index) => !isDeleted(index) && !isOverwritten(index)).sort()
  assert.deepEqual(compactWith({ memory: fixture.memory, hashSeed: { low: 11, high: 22 } }).sort(), kept)
})

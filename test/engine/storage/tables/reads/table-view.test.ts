/** The view of a shard's tables. Readers on any thread find published tables. No table closes while in use. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { SunwiseError } from '../../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../../src/base/seeded-random.ts'
import { Limits } from '../../../../../src/config.ts'
import { decodeRecord } from '../../../../../src/engine/storage/record.ts'
import { runsMax } from '../../../../../src/engine/storage/tables/compaction/compaction-parameters.ts'
import { TableWriter } from '../../../../../src/engine/storage/tables/format/sstable-writer.ts'
import { Seek, TableFinder } from '../../../../../src/engine/storage/tables/reads/table-finder.ts'
import {
  createTableMemory,
  type OpenTable,
  pinWords,
  readersMax,
  type TableMemory,
  TableView,
  ViewWord,
} from '../../../../../src/engine/storage/tables/reads/table-view.ts'
import { HostDisk } from '../../../../../src/os/disk/disk.ts'
import { nativeCrc32 } from '../../../../../src/os/native-codecs.ts'
import { hasCode } from '../../../../support/errors.ts'
import { temporaryDirectory } from '../../../../support/temporary-directory.ts'
import { scale } from '../../../../tier.ts'
import { actors, recordOf, valueSet } from '../table-fixture.ts'
import { keysOfTable, partitionOfTables, type ReaderReport, type ReaderThreadInit } from './table-reader-thread.ts'

const directory = temporaryDirectory()
const disk = new HostDisk(directory)
const tableCount = 6

/** Writes a table with one value per key. `keys` must be sorted. */
function writeTable(
  path: string,
  number: number,
  keys: readonly Uint8Array[],
  valueAt: (index: number) => Uint8Array,
): void {
  const file = disk.createNow(path)
  const writer = new TableWriter({
    file,
    tableId: { low: number, high: 7 },
    crc32: nativeCrc32,
    bitsPerKey: 10,
    actors,
    throttle: () => {},
  })
  for (const [index, key] of keys.entries()) {
    const entry = { partition: partitionOfTables, bucketId: 1, key, set: valueSet(valueAt(index)) }
    const { u8, i32 } = recordOf(entry)
    writer.add(partitionOfTables, u8, i32, 0)
  }
  writer.finish()
  file.close()
}

/** All tables have the same keys. Values consist of the table number. */
for (let number = 0; number < tableCount; number++) {
  writeTable(`${number}.sst`, number, keysOfTable, () => new Uint8Array(50).fill(number))
}

function makeView(memory: TableMemory): TableView {
  return new TableView({ disk, memory, crc32: nativeCrc32, actorIndex: (low) => low - 1 })
}

const openTable = (view: TableView, number: number): OpenTable => view.open({ low: number, high: 7 }, `${number}.sst`)

test('TableView: each run of each partition can be a table of its own', () => {
  const view = makeView(createTableMemory(4096, 256 * 1024))
  const tables = Array.from({ length: Limits.partitions * runsMax }, (_, low) =>
    view.openUnreadable({ low, high: 7 }, ''),
  )
  assert.equal(new Set(tables.map(({ slot }) => slot)).size, tables.length)
})

test('TableView: a table that a reader may still use stays open and keeps its memory', () => {
  const memory = createTableMemory(1024 * 1024, 256 * 1024)
  const view = makeView(memory)
  const pins = new Int32Array(memory.pins)
  const version = (): number => Atomics.load(new Int32Array(memory.control), ViewWord.version)
  const closed: OpenTable[] = []
  const reclaim = (): void => view.reclaim((table) => closed.push(table))
  const first = openTable(view, 0)
  view.publish(() => [first], 1)
  // Pins this version and the next one for two readers.
  pins[3 * pinWords] = version()
  const second = openTable(view, 1)
  assert.notEqual(second.start, first.start)
  view.publish(() => [second], 1)
  pins[5 * pinWords] = version()
  view.leave(first)
  reclaim()
  assert.deepEqual(closed, [])
  assert.notEqual(
    openTable(view, 2).start,
    first.start,
    'The memory of a table is not reused while a reader may use it',
  )
  pins[3 * pinWords] = 0
  reclaim()
  assert.deepEqual(closed, [first], 'The table is closed when only readers of later versions remain')
  assert.throws(() => disk.readHandleNow(first.file!.handle, new Uint8Array(4), 0, 4, 0), SunwiseError)
  assert.equal(openTable(view, 3).start, first.start, 'The memory of the closed table is reused')
})

test('TableFinder: a reader does not spin forever if the shard thread died while changing the view (slow)', () => {
  const memory = createTableMemory(1024 * 1024, 256 * 1024)
  const view = makeView(memory)
  const table = openTable(view, 0)
  view.publish(() => [table], 1)
  const finder = new TableFinder({ disk, memory, crc32: nativeCrc32, codec: undefined, reader: 0 })
  const [key] = keysOfTable
  const seek = (): number => finder.seek(partitionOfTables, 1, key!, 0, key!.length)
  assert.equal(seek(), Seek.found)
  assert.throws(() => view.publish(() => assert.fail('It ends here'), 1))
  assert.equal(seek(), Seek.changing, 'The reader cannot decide, so it must query the shard')
  assert.ok(finder.mayHold(partitionOfTables, 1, key!, 0, key!.length))
  assert.equal(Atomics.load(new Int32Array(memory.pins), 0), 0, 'The reader has released its pin')
})

test('TableView: remaps the actor indices of a table with 60,000 actors', () => {
  const many = 60_000
  const tableId = { low: 99, high: 7 }
  const file = disk.createNow('actors.sst')
  const writer = new TableWriter({
    file,
    tableId,
    crc32: nativeCrc32,
    bitsPerKey: 10,
    actors: Array.from({ length: many }, (_, index) => ({ low: index, high: 1 })),
    throttle: () => {},
  })
  const written = [0, 1, 2047, 2048, 2049, many - 1]
  const keys = written.map((actor) => new TextEncoder().encode(`by ${String(actor).padStart(5, '0')}`))
  for (const [position, actor] of written.entries()) {
    const { versions } = valueSet(new Uint8Array(5))
    const set = {
      versions: [{ ...versions[0]!, actor }],
      vector: [{ actor, counter: 1 }],
      lastBlindStamp: undefined,
      dedupIds: [],
    }
    const { u8, i32 } = recordOf({ partition: partitionOfTables, bucketId: 1, key: keys[position]!, set })
    writer.add(partitionOfTables, u8, i32, 0)
  }
  writer.finish()
  file.close()
  const memory = createTableMemory(1024 * 1024, 256 * 1024)
  const actorIndex = (low: number): number => many - 1 - low
  const view = new TableView({ disk, memory, crc32: nativeCrc32, actorIndex })
  const table = view.open(tableId, 'actors.sst')
  const next = openTable(view, 1)
  view.publish(() => [table], 1)
  const finder = new TableFinder({ disk, memory, crc32: nativeCrc32, codec: undefined, reader: 0 })
  for (const [position, actor] of written.entries()) {
    const key = keys[position]!
    assert.equal(finder.seek(partitionOfTables, 1, key, 0, key.length), Seek.found)
    assert.equal(decodeRecord(finder.u8, finder.i32, finder.at).versions[0]!.actor, actorIndex(actor))
  }
  // The memory after the actor map is intact.
  view.publish(() => [next], 1)
  const [first] = keysOfTable
  assert.equal(finder.seek(partitionOfTables, 1, first!, 0, first!.length), Seek.found)
})

test('TableView: reuses the memory of closed tables and throws STORE_FULL when it is full', () => {
  const memory = createTableMemory(64 * 1024, 256 * 1024)
  const view = makeView(memory)
  const tables: OpenTable[] = []
  assert.throws(() => {
    for (;;) tables.push(openTable(view, tables.length % tableCount))
  }, hasCode('STORE_FULL'))
  assert.ok(tables.length > 2)
  const { bytesUsed } = view
  for (const which of [1, 0, 2]) view.leave(tables[which]!)
  view.publish(() => [], 0)
  view.reclaim(() => {})
  assert.ok(view.bytesUsed < bytesUsed)
  const again = [0, 1, 2].map((number) => openTable(view, number))
  assert.deepEqual(again.map(({ start }) => start).sort(), [0, 1, 2].map((which) => tables[which]!.start).sort())
  assert.equal(view.bytesUsed, bytesUsed)
})

test('TableFinder on other threads finds every key while tables are replaced (slow)', {
  timeout: 60_000 * scale,
}, async (t) => {
  const memory = createTableMemory(1024 * 1024, 256 * 1024)
  const view = makeView(memory)
  let present = openTable(view, 0)
  view.publish(() => [present], 1)
  const stop = new SharedArrayBuffer(12)
  const words = new Int32Array(stop)
  const readers = [1, 2].map((reader) => {
    const init: ReaderThreadInit = { memory, reader, stop, tables: tableCount }
    const worker = new Worker(new URL('./table-reader-thread.ts', import.meta.url), { workerData: init })
    return new Promise<ReaderReport>((resolve, reject) => {
      worker.once('message', resolve)
      worker.once('error', reject)
    })
  })
  const beganMs = performance.now()
  // A busy machine may start threads late. Waits until all readers have done some lookups.
  const isThrough = (): boolean => {
    const passedMs = performance.now() - beganMs
    const isBusy = [1, 2].every((reader) => Atomics.load(words, reader) > 200)
    return passedMs > (isBusy ? 1500 * scale : 30_000 * scale)
  }
  let changes = 0
  let closed = 0
  while (!isThrough()) {
    const next = openTable(view, ++changes % tableCount)
    const before = present
    present = next
    view.publish(() => [present], 1)
    view.leave(before)
    view.reclaim(() => closed++)
    // A reader that is not scheduled may hold a pin for a while.
    while (changes - closed > 50) {
      await new Promise((resolve) => setImmediate(resolve))
      view.reclaim(() => closed++)
    }
  }
  Atomics.store(words, 0, 1)
  const reports = await Promise.all(readers)
  t.diagnostic(JSON.stringify({ changes, closed, reports }))
  for (const { wrong, finds } of reports) {
    assert.deepEqual(wrong, [])
    assert.ok(finds > 100)
  }
  assert.ok(closed > 100, `${closed} tables were closed under the readers`)
  assert.ok(readersMax > 2)
  const finder = new TableFinder({ disk, memory, crc32: nativeCrc32, codec: undefined, reader: 0 })
  assert.equal(finder.seek(partitionOfTables, 1, keysOfTable[0]!, 0, keysOfTable[0]!.length), Seek.found)
})

test('TableFinder: a new finder reads intact records from caches that another finder filled', () => {
  const memory = createTableMemory(1024 * 1024, 8 * 1024 * 1024)
  const view = makeView(memory)
  for (let way = 0; way < 8; way++) view.growCaches()
  const table = openTable(view, 3)
  view.publish(() => [table], 1)
  const options = { disk, memory, crc32: nativeCrc32, codec: undefined }
  const first = new TableFinder({ ...options, reader: 1 })
  let recordHits = 0
  let blockHits = 0
  for (const [index, key] of keysOfTable.entries()) {
    assert.equal(first.seek(partitionOfTables, 1, key, 0, key.length), Seek.found)
    // The next key may be in the block that was read for this one.
    for (const wanted of [key, keysOfTable[(index + 1) % keysOfTable.length]!]) {
      const fresh = new TableFinder({ ...options, reader: 2 })
      assert.equal(fresh.seek(partitionOfTables, 1, wanted, 0, wanted.length), Seek.found)
      assert.deepEqual(decodeRecord(fresh.u8, fresh.i32, fresh.at).versions[0]?.value, new Uint8Array(50).fill(3))
      recordHits += fresh.recordHits
      blockHits += fresh.blockHits
    }
  }
  assert.ok(recordHits > 100, `${recordHits} came from the cache of records`)
  assert.ok(blockHits > 0, `${blockHits} came from the cache of blocks`)
})

test('TableFinder: large values from a slow disk are served intact from the cache (slow)', () => {
  const sizes = [3000, 4096, 20_000, 65_536, 200_000]
  const random = new SeededRandom('large values')
  const values = Array.from({ length: 60 }, (_, index) => {
    const value = new Uint8Array(sizes[index % sizes.length]!)
    random.fill(value)
    return value
  })
  const keys = values.map((_, index) => Buffer.from(`large ${String(index).padStart(3, '0')}`))
  writeTable('large.sst', 99, keys, (index) => values[index]!)
  const memory = createTableMemory(1024 * 1024, 32 * 1024 * 1024)
  const view = makeView(memory)
  for (let way = 0; way < 8; way++) view.growCaches()
  const table = view.open({ low: 99, high: 7 }, 'large.sst')
  view.publish(() => [table], 1)
  const readPolicy = { mayWait: () => false, begin: () => 0, end: () => false }
  const options = { disk, memory, crc32: nativeCrc32, codec: undefined, readPolicy }
  const writer = new TableFinder({ ...options, reader: 1 })
  const reader = new TableFinder({ ...options, reader: 2 })
  /**
   * Reads all values. Reads cache misses from the file and passes them to the shard thread. Returns
   * the number of misses.
   */
  const readAll = (): number => {
    let given = 0
    for (const [index, key] of keys.entries()) {
      if (writer.seek(partitionOfTables, 1, key, 0, key.length) === Seek.waits) {
        const { opening, block, offset, bytes } = writer.wanted
        const u8 = new Uint8Array(bytes)
        assert.equal(table.file!.readNow(u8, 0, bytes, offset), bytes)
        given++
        assert.equal(
          writer.seek(partitionOfTables, 1, key, 0, key.length, [{ version: writer.version, opening, block, u8 }]),
          Seek.found,
        )
      }
      const { value } = decodeRecord(writer.u8, writer.i32, writer.at).versions[0]!
      assert.ok(Buffer.compare(value, values[index]!) === 0)
    }
    return given
  }
  assert.equal(readAll(), keys.length - keys.length / sizes.length, 'The two smallest values share a block')
  for (let round = 0; round < 20; round++) readAll()
  assert.ok(readAll() < keys.length / 10, 'Few reads miss the cache')
  // Readers on other threads find the cached values immediately.
  const found = keys.filter((key) => reader.seek(partitionOfTables, 1, key, 0, key.length) === Seek.found)
  assert.ok(found.length > 0.9 * keys.length, `${found.length} of ${keys.length}`)
})

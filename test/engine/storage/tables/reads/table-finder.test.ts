/** The caches of a finder save reads, and never return the record of another key or table. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { KeyHash } from '../../../../../src/base/hashing/key-hash.ts'
import { SeededRandom } from '../../../../../src/base/seeded-random.ts'
import { decodeRecord } from '../../../../../src/engine/storage/record.ts'
import { filterSeed } from '../../../../../src/engine/storage/tables/format/bloom-filter.ts'
import { TableWriter } from '../../../../../src/engine/storage/tables/format/sstable-writer.ts'
import { Seek, TableFinder } from '../../../../../src/engine/storage/tables/reads/table-finder.ts'
import {
  createTableMemory,
  type OpenTable,
  TableView,
} from '../../../../../src/engine/storage/tables/reads/table-view.ts'
import { nativeCrc32 as crc32 } from '../../../../../src/os/native-codecs.ts'
import { SimDisk } from '../../../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../../../support/bytes.ts'
import { scale } from '../../../../tier.ts'
import { actors, compareEntries, recordOf, valueSet, zstd } from '../table-fixture.ts'

const partition = 0
/** The index that the shard has for the writer of all records. In the tables it is 0. */
const writerIndex = 2

type Stored = { readonly bucketId: number; readonly name: string; readonly value: string }

/** The tables of one partition, and a finder for them. */
class Stack {
  readonly disk = new SimDisk()
  readonly #view: TableView
  readonly #finder: TableFinder
  /** Newest first. */
  readonly #tables: OpenTable[] = []
  #written = 0

  constructor(cacheBytes: number) {
    const { disk } = this
    const memory = createTableMemory(1024 * 1024, cacheBytes)
    // A rotation, so that translating an index twice gives a wrong one.
    this.#view = new TableView({ disk, memory, crc32, actorIndex: (low) => (low - 1 + writerIndex) % actors.length })
    while (this.#view.cacheGrowthBytes > 0) this.#view.growCaches()
    this.#finder = new TableFinder({ disk, memory, crc32, codec: zstd, reader: 0 })
  }

  /** Adds a newest table, and keeps only `kept` older ones. */
  add(records: readonly Stored[], kept = 0, compresses = false): void {
    const tableId = { low: ++this.#written, high: 7 }
    const path = `${tableId.low}.sst`
    const file = this.disk.createNow(path)
    const codec = compresses ? zstd : undefined
    // A weak filter also lets searches read blocks that lack their key.
    const writer = new TableWriter({ file, tableId, crc32, codec, bitsPerKey: 4, actors, throttle: () => {} })
    const entries = records.map(({ bucketId, name, value }) => ({
      partition,
      bucketId,
      key: toBytes(name),
      set: valueSet(toBytes(value)),
    }))
    for (const { u8, i32 } of entries.sort(compareEntries).map(recordOf)) writer.add(partition, u8, i32, 0)
    writer.finish()
    file.close()
    const removed = this.#tables.splice(kept)
    this.#tables.unshift(this.#view.open(tableId, path))
    this.#view.publish(() => this.#tables, this.#tables.length)
    for (const table of removed) this.#view.leave(table)
    this.#view.reclaim(() => {})
  }

  get({ bucketId, name }: Omit<Stored, 'value'>): string | undefined {
    const finder = this.#finder
    const key = toBytes(name)
    if (finder.seek(partition, bucketId, key, 0, key.length) === Seek.absent) return undefined
    const { actor, value } = decodeRecord(finder.u8, finder.i32, finder.at).versions[0]!
    assert.equal(actor, writerIndex)
    return textOf(value)
  }

  /** Checks the values of records. Returns how many reads of files that took. */
  readsFor(t: TestContext, records: readonly Stored[]): number {
    const reads = t.mock.method(this.disk, 'readHandleNow')
    for (const record of records) assert.equal(this.get(record), record.value)
    const count = reads.mock.callCount()
    reads.mock.restore()
    return count
  }
}

const storedOf = (name: string, bytes = 1000): Stored => ({ bucketId: 1, name, value: name.padEnd(bytes, '.') })

/** Returns two keys of the bucket 1 whose hashes have the same low half. */
function collidingNames(): [string, string] {
  const hash = new KeyHash(filterSeed)
  const names = new Map<number, string>()
  for (let index = 0; index < 1_000_000; index++) {
    const key = Buffer.from(`key${index}`)
    hash.update(1, key, 0, key.length)
    const other = names.get(hash.low)
    if (other !== undefined) return [other, `key${index}`]
    names.set(hash.low, `key${index}`)
  }
  return assert.fail('No two keys have the same hash')
}

test('TableFinder: a cached record of 1 KB takes one frame, also from a compressed table', (t) => {
  const records = Array.from({ length: 800 }, (_, index) => storedOf(`key${1000 + index}`))
  // The block cache has 192 frames. The blocks of these records would take 300.
  const hot = records.filter((_, index) => index % 8 === 0)
  for (const compresses of [false, true]) {
    const stack = new Stack(512 * 1024)
    stack.add(records, 0, compresses)
    assert.equal(stack.readsFor(t, hot), hot.length)
    const reads = stack.readsFor(t, hot)
    assert.ok(reads < hot.length / 10, `${reads} reads`)
  }
})

test('TableFinder: keys with the same hash do not get the cached record of each other', (t) => {
  const colliding = collidingNames()
  for (const bytes of [50, 1000]) {
    const stack = new Stack(512 * 1024)
    const records = [...colliding, 'a', 'b'].map((name) => storedOf(name, bytes))
    stack.add(records)
    assert.ok(stack.readsFor(t, [...records, ...records]) < 2 * records.length, 'Some records come from a cache')
  }
})

test('TableFinder: cached records equal a model while tables are added and replaced (slow)', () => {
  for (let seed = 1; seed <= 2 * scale; seed++) {
    const random = new SeededRandom(seed)
    // The smaller cache evicts all the time.
    const stack = new Stack(seed % 2 === 0 ? 128 * 1024 : 2048 * 1024)
    const keys = Array.from({ length: 100 }, (_, index) => ({ bucketId: 1 + (index % 2), name: `key${index >>> 1}` }))
    let model: Stored[][] = []
    for (let round = 0; round < 20; round++) {
      const table = keys
        .filter(() => random.chance(1, 2))
        .map((key) => {
          const bytes = random.pick([20, 200, 700, 1000, 1000, random.between(1980, 2050), 3000])
          return { ...key, value: `${round} ${key.bucketId} ${key.name}`.padEnd(bytes, '.') }
        })
      const kept = random.below(4)
      stack.add(table, kept, random.chance(1, 3))
      model = [table, ...model.slice(0, kept)]
      const newestFirst = model.flat()
      for (let left = 300; left > 0; left--) {
        const key = random.pick(keys)
        const wanted = newestFirst.find(({ bucketId, name }) => bucketId === key.bucketId && name === key.name)
        assert.equal(stack.get(key), wanted?.value, `Seed ${seed}, round ${round}`)
      }
    }
  }
})

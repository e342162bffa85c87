/** Tests the order of a flush and the log's syncs and retirements, one disk operation at a time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KeyHash } from '../../../../src/base/hashing/key-hash.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { slabWordMask, wordsPerSlabBits } from '../../../../src/engine/storage/memory/arena.ts'
import { decodeRecord, encodeRecord, sizeOfRecord } from '../../../../src/engine/storage/record.ts'
import { ShardStore } from '../../../../src/engine/storage/store.ts'
import { Seek } from '../../../../src/engine/storage/tables/reads/table-finder.ts'
import { commitTables } from '../../../../src/engine/storage/tables/table-catalog.ts'
import { partitionOfSlot, slotOfKey } from '../../../../src/model/slots.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import {
  logDirectory,
  recoverStore,
  storeOptions,
  tableJobs,
  tablesOptions,
} from '../../../support/engine/sim-store.ts'
import { valueSet } from './table-fixture.ts'

const segmentBytes = 16_384
/** Space for 12 segments besides the memory of tables. */
const budgetBytes = Math.ceil((12.2 * segmentBytes * 8) / 5)
const hashSeed = { low: 11, high: 22 }

/** A store with tables. The test controls when its disk and catalog respond. */
class SlowStore {
  readonly #random = new SeededRandom(1)
  readonly #disk = new SimDisk({ random: this.#random.fork('disk'), completions: 'queued' })
  readonly #catalog = new SimCatalog({ completions: 'queued' })
  readonly #hash = new KeyHash(hashSeed)
  readonly #model = new Map<string, string>()
  readonly jobs = new SimJobs(this.#disk, tableJobs)
  readonly store: ShardStore
  /** For each commit of tables: whether the whole log was on stable storage. */
  readonly syncedAtCommit: boolean[] = []
  #writes = 0
  #nowMs = 1000

  constructor() {
    this.#disk.makeDirectoryNow(logDirectory)
    this.#disk.makeDirectoryNow('tables')
    const tables = tablesOptions(this.#catalog, {
      jobs: this.jobs,
      random: this.#random.fork('tables'),
      commit: (edits, unnamed, done) => {
        this.syncedAtCommit.push(!this.store.log.hasUnsynced)
        commitTables(this.#catalog, 1, 0, edits, unnamed, done)
      },
      buckets: () => ({ live: new Set([1]), below: 2 }),
    })
    const sizes = { segmentBytes, segments: 32, budgetBytes, indexBytesMax: 1e6 }
    this.store = new ShardStore(
      storeOptions(this.#disk, { ...sizes, hashSeed, actor: { low: 1, high: 2 }, syncIntervalMs: 1e9, tables }),
      { published: () => {}, failed: (_from, error) => assert.fail(error) },
    )
    recoverStore(this.store, () => this.settleDisk())
  }

  /** Writes a key and waits for the acknowledgement. All keys are in one partition. */
  put(name: string): void {
    const key = toBytes(`{one}${name}`)
    const text = `${++this.#writes}:`.padEnd(900, 'x')
    const slot = slotOfKey(key, 0, key.length)
    const partition = partitionOfSlot(slot)
    this.#hash.update(1, key, 0, key.length)
    const counter = this.store.nextCounter(partition)
    const set = valueSet(toBytes(text), { counter })
    const named = {
      ...set,
      versions: set.versions.map((version) => ({ ...version, actor: this.store.actor })),
      vector: [{ actor: this.store.actor, counter }],
    }
    const isNew = this.store.find(partition, this.#hash.low, 1, key, 0, key.length) === 0
    const bytes = sizeOfRecord(named, key.length)
    const address = this.store.allocate(bytes, isNew ? bytes : 0, isNew ? 'grow' : 'delete')
    assert.notEqual(address, 0, 'There is space')
    this.store.useCounter(partition, counter)
    const { u8, i32, at } = this.#locationOf(address)
    encodeRecord(u8, i32, at, slot, 1, key, 0, key.length, named)
    this.store.stage(address, this.#hash.low, false)
    this.store.commit()
    this.settleDisk()
    this.#model.set(name, text)
  }

  puts(prefix: string, count: number): void {
    for (let index = 0; index < count; index++) this.put(`${prefix}${index}`)
  }

  /** Returns the keys whose last acknowledged value is not visible. */
  lost(): string[] {
    return [...this.#model].filter(([name, text]) => this.#get(name) !== text).map(([name]) => name)
  }

  /** Runs one tick of the shard. */
  step(): void {
    this.#nowMs += 20
    this.store.tick(this.#nowMs, 1)
    this.store.commit()
  }

  /** Completes one disk operation. */
  stepDisk(): void {
    this.#disk.step(this.#random)
  }

  settleDisk(): void {
    this.#disk.drain(this.#random)
  }

  runJob(): void {
    assert.ok(this.jobs.runNext(this.#random))
  }

  /** Completes all pending work. */
  settle(): void {
    for (let round = 0; round < 60; round++) {
      this.step()
      this.settleDisk()
      while (this.#catalog.step());
    }
  }

  #locationOf(address: number): { readonly u8: Uint8Array; readonly i32: Int32Array; readonly at: number } {
    const { arena } = this.store
    const slab = address >>> wordsPerSlabBits
    return { u8: arena.u8[slab]!, i32: arena.i32[slab]!, at: (address & slabWordMask) << 2 }
  }

  #get(name: string): string | undefined {
    const key = toBytes(`{one}${name}`)
    const partition = partitionOfSlot(slotOfKey(key, 0, key.length))
    this.#hash.update(1, key, 0, key.length)
    const address = this.store.index.find(partition, this.#hash.low, 1, key, 0, key.length)
    const { finder } = this.store.tables
    if (address === 0 && finder.seek(partition, 1, key, 0, key.length) === Seek.absent) return undefined
    const { u8, i32, at } = address === 0 ? finder : this.#locationOf(address)
    return textOf(decodeRecord(u8, i32, at).versions[0]!.value)
  }
}

// The log reuses the retiring segment before the flush ends.
test('Store: a flush that starts during a retirement leaves the retiring segment alone', () => {
  const run = new SlowStore()
  const { store } = run
  run.puts('a', 16)
  run.puts('a', 14)
  run.puts('b', 2)
  for (const prefix of ['c', 'd', 'e', 'f']) {
    run.puts('a', 6)
    run.puts(prefix, 10)
  }
  run.puts('g', 3)
  // A long list keeps an order of keys, which takes memory from the log. Recycling begins.
  store.budget.listBytes = 10 * segmentBytes
  for (let steps = 0; !store.log.retiring; steps++) {
    assert.ok(steps < 200, 'The oldest segment is retired in the end')
    run.step()
    if (!store.log.retiring) run.stepDisk()
  }
  // The list ends and frees this memory, so a flush pays off. The markers of the retired segment
  // are not written yet.
  store.budget.listBytes = 0
  run.step()
  assert.equal(run.jobs.waitingCount, 1, 'A flush has begun')
  run.settleDisk()
  run.runJob()
  for (let index = 0; index < 40; index++) run.put(`a${index % 8}`)
  assert.deepEqual(run.lost(), [])
  run.settle()
  assert.equal(store.tables.flushes, 1)
  assert.deepEqual(run.lost(), [], 'Acknowledged writes are missing')
})

/** Returns a store whose first flush waits for its job. */
function flushingStore(): SlowStore {
  const run = new SlowStore()
  for (let index = 0; run.jobs.waitingCount === 0; index++) {
    assert.ok(index < 1000, 'A flush begins')
    run.put(`a${index}`)
    run.step()
  }
  return run
}

test('Store: a flush is committed only after the writes that replaced its records are synced', () => {
  const run = flushingStore()
  // The table will lack this key. If a power cut lost the new value, the old one would be gone too.
  run.put('a0')
  assert.ok(run.store.log.hasUnsynced)
  run.runJob()
  run.settle()
  assert.deepEqual(run.syncedAtCommit, [true])
})

test('Store: flushed segments leave the log and the index, but only after their table is committed', () => {
  const run = flushingStore()
  const { log, index } = run.store
  const [sequence, entries] = [log.oldest!.sequence, index.entries]
  run.runJob()
  for (let steps = 0; steps < 20; steps++) {
    run.step()
    run.settleDisk()
  }
  assert.equal(run.syncedAtCommit.length, 1, 'The commit waits for the catalog')
  assert.deepEqual([log.oldest!.sequence, index.entries], [sequence, entries])
  run.settle()
  assert.notEqual(log.oldest?.sequence, sequence, 'The segments are retired')
  assert.ok(index.entries < entries, 'The index must not point into retired segments')
  assert.deepEqual(run.lost(), [])
})

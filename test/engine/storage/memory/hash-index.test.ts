/**
 * Compares the index with a Map, using heavily skewed hashes. Lock-free readers must see what the
 * shard thread sees.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Limits } from '../../../../src/config.ts'
import { Arena, slabWordMask, wordsPerSlabBits } from '../../../../src/engine/storage/memory/arena.ts'
import {
  bucketsPerChunk,
  chunkBytes,
  entriesPerBucket,
  HashIndex,
  probeReachMax,
} from '../../../../src/engine/storage/memory/hash-index.ts'
import { MemtableReader, ReadResult } from '../../../../src/engine/storage/memory/memtable-reader.ts'
import { simpleRecordBytes, sizeAt } from '../../../../src/engine/storage/record.ts'
import {
  ControlWord,
  createShardMemory,
  type ShardMemory,
  ShardState,
} from '../../../../src/engine/storage/shard-memory.ts'
import { toBytes } from '../../../support/bytes.ts'
import { encodeSimple } from '../../../support/engine/simple-record.ts'
import { fc } from '../../../support/property.ts'
import { scale } from '../../../tier.ts'

const segmentBytes = 65536
const noBytes = new Uint8Array(0)

/** Number of keys with equal hashes that fit into one chunk. */
const equalHashesMax = (probeReachMax + 1) * entriesPerBucket

type Entry = { readonly key: string; readonly partition: number; readonly hash: number; address: number }

class Fixture {
  readonly memory: ShardMemory
  readonly arena: Arena
  readonly index: HashIndex
  readonly reader: MemtableReader
  readonly entries = new Map<string, Entry>()
  readonly #copy = new Int32Array(1024)
  #next = 64

  constructor(chunksMax = 4096, segments = 64) {
    this.memory = createShardMemory({ segmentBytes, segments, chunksMax, budgetBytes: segments * segmentBytes })
    this.arena = new Arena(this.memory.arena)
    this.index = new HashIndex(this.memory.index, this.arena)
    Atomics.store(new Int32Array(this.memory.control), ControlWord.state, ShardState.up)
    this.reader = new MemtableReader(this.memory, false)
  }

  /** Writes a record with a key and no value. */
  record(key: string, bucketId = 1): number {
    const keyBytes = toBytes(key)
    const bytes = simpleRecordBytes(0, keyBytes.length, 0, 0)
    if ((this.#next % segmentBytes) + bytes > segmentBytes)
      this.#next += segmentBytes - (this.#next % segmentBytes) + 64
    const address = this.arena.address(Math.floor(this.#next / segmentBytes), this.#next % segmentBytes)
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const { u8, i32 } = this.arena
    encodeSimple(
      u8[slab]!,
      i32[slab]!,
      at,
      0,
      bucketId,
      0,
      0,
      0,
      1,
      0,
      undefined,
      keyBytes,
      0,
      keyBytes.length,
      noBytes,
      0,
      0,
      noBytes,
      0,
      0,
    )
    assert.equal(sizeAt(i32[slab]!, at), bytes)
    this.#next += bytes
    return address
  }

  find(partition: number, hash: number, key: string, bucketId = 1): number {
    const keyBytes = toBytes(key)
    return this.index.find(partition, hash, bucketId, keyBytes, 0, keyBytes.length)
  }

  insert(key: string, partition: number, hash: number): boolean {
    const address = this.record(key)
    if (!this.index.insert(partition, hash, address)) return false
    this.entries.set(key, { key, partition, hash, address })
    return true
  }

  replace(entry: Entry): void {
    assert.equal(this.find(entry.partition, entry.hash, entry.key), entry.address)
    entry.address = this.record(entry.key)
    this.index.replaceFound(entry.address)
  }

  remove(entry: Entry): void {
    assert.equal(this.find(entry.partition, entry.hash, entry.key), entry.address)
    this.index.removeFound(entry.partition, entry.hash)
    this.entries.delete(entry.key)
  }

  /** Reads a key as a reader on another thread does. */
  read(partition: number, hash: number, key: string): number {
    const keyBytes = toBytes(key)
    return this.reader.readRecord(partition, hash, 1, keyBytes, 0, keyBytes.length, this.#copy)
  }

  /** Checks that the shard thread and readers find every entry, and that a walk visits each entry once. */
  check(): void {
    assert.equal(this.index.entries, this.entries.size)
    const partitions = new Map<number, number>()
    for (const { key, partition, hash, address } of this.entries.values()) {
      assert.equal(this.find(partition, hash, key), address, key)
      assert.ok(this.read(partition, hash, key) > 0, key)
      partitions.set(partition, (partitions.get(partition) ?? 0) + 1)
    }
    const byAddress = new Map([...this.entries.values()].map((entry) => [entry.address, entry]))
    for (const [partition, count] of partitions) {
      assert.equal(this.index.entriesOf(partition), count)
      let visited = 0
      for (let position = 0; position < this.index.directorySize(partition); ) {
        const next = this.index.visitChunk(partition, position, (address, hash) => {
          const entry = byAddress.get(address)
          assert.ok(
            entry !== undefined && entry.partition === partition && entry.hash === hash >>> 0,
            'The iterator returns entries of the partition',
          )
          byAddress.delete(address)
          visited++
        })
        assert.ok(next > position, 'The iterator makes progress')
        position = next
      }
      assert.equal(visited, count, 'The iterator returns every entry once')
    }
  }
}

/** Distributions of hashes, from even to heavily skewed. */
const skews = {
  even: (random: SeededRandom) => random.u32(),
  'one bucket': (random: SeededRandom) => (random.u32() & ~(bucketsPerChunk - 1)) >>> 0,
  'neighbouring buckets': (random: SeededRandom) =>
    ((random.u32() & ~(bucketsPerChunk - 1)) | (62 + random.below(2))) >>> 0,
  'equal upper bits': (random: SeededRandom) => (0xab00_0000 | random.below(1 << 24)) >>> 0,
  'upper bits all ones or zeros': (random: SeededRandom) =>
    ((random.chance(1, 2) ? 0xff00_0000 : 0) | random.below(1 << 24)) >>> 0,
  'a few hashes': (random: SeededRandom) => Math.imul(random.below(60), 0x9e37_79b1) >>> 0,
} as const

test('HashIndex matches a Map for every distribution of hashes (slow)', () => {
  for (const [name, draw] of Object.entries(skews)) {
    fc.assert(
      fc.property(fc.integer(), fc.integer({ min: 10, max: 3000 }), (seed, steps) => {
        const random = new SeededRandom(seed)
        const fixture = new Fixture()
        const perHash = new Map<number, number>()
        for (let step = 0; step < steps; step++) {
          const known = [...fixture.entries.values()]
          if (known.length > 0 && random.chance(1, 4)) {
            const entry = random.pick(known)
            if (random.chance(1, 2)) fixture.replace(entry)
            else {
              fixture.remove(entry)
              perHash.set(entry.hash, perHash.get(entry.hash)! - 1)
            }
          } else {
            const hash = draw(random)
            const partition = random.below(2)
            const count = perHash.get(hash) ?? 0
            if (count >= equalHashesMax / 2) continue
            assert.ok(fixture.insert(`key ${step}`, partition, hash), 'There is space')
            perHash.set(hash, count + 1)
          }
          if (step % 500 === 0) fixture.check()
          if (random.chance(1, 100)) fixture.index.shrink(random.below(2))
        }
        fixture.check()
        for (const entry of [...fixture.entries.values()]) if (random.chance(19, 20)) fixture.remove(entry)
        for (const partition of [0, 1]) fixture.index.shrink(partition)
        fixture.check()
        for (const entry of [...fixture.entries.values()]) fixture.remove(entry)
        fixture.check()
      }),
      { numRuns: Math.ceil(6 * scale) },
    )
    assert.ok(name.length > 0)
  }
})

test('HashIndex.shrink(): partitions that grow in turn reuse the same memory (slow)', (t) => {
  const fixture = new Fixture(4096, 600)
  const random = new SeededRandom('in turn')
  const used: number[] = []
  for (let iteration = 0; iteration < 12; iteration++) {
    const partition = iteration * 5
    for (let key = 0; key < 6000; key++)
      assert.ok(fixture.insert(`${iteration} ${key}`, partition, random.u32()), 'There is space')
    // Most entries of the previous iteration are removed now, and the rest of them later.
    for (const entry of [...fixture.entries.values()]) {
      const age = iteration - entry.partition / 5
      if (age > 2 || (age === 1 && random.chance(19, 20))) fixture.remove(entry)
    }
    for (let each = 0; each < Limits.partitions; each++) fixture.index.shrink(each)
    if (iteration % 4 === 3) fixture.check()
    used.push(fixture.index.bytesUsed)
  }
  t.diagnostic(used.map((bytes) => `${bytes >> 10} KiB`).join(', '))
  assert.ok(used.at(-1)! < 1.2 * used[3]!, `${used}`)
  for (const entry of [...fixture.entries.values()]) fixture.remove(entry)
  for (let each = 0; each < Limits.partitions; each++) fixture.index.shrink(each)
  fixture.check()
  assert.ok(fixture.insert('one more', 3, 7))
  fixture.check()
})

test('HashIndex.shrink(): keeps the index intact if there is no space for a new table', () => {
  const fixture = new Fixture(70)
  const random = new SeededRandom('no room')
  for (let key = 0; fixture.insert(`key ${key}`, 1, random.u32()); key++);
  for (const entry of [...fixture.entries.values()].slice(40)) fixture.remove(entry)
  for (let key = 0; fixture.insert(`other ${key}`, 100 + key, 1); key++);
  const { bytesUsed } = fixture.index
  fixture.index.shrink(1)
  fixture.check()
  assert.ok(fixture.index.bytesUsed <= bytesUsed)
})

test('HashIndex.find() distinguishes keys with equal hashes, and buckets and partitions', () => {
  const fixture = new Fixture()
  for (let index = 0; index < equalHashesMax; index++) assert.ok(fixture.insert(`key ${index}`, 7, 0x1234_5678))
  fixture.check()
  assert.equal(fixture.find(7, 0x1234_5678, 'key 28'), 0)
  assert.equal(fixture.find(7, 0x1234_5678, 'key 1', 2), 0)
  assert.equal(fixture.find(7, 0x1234_5678 ^ 64, 'key 1'), 0)
  assert.equal(fixture.find(8, 0x1234_5678, 'key 1'), 0)
  assert.equal(fixture.read(7, 0x1234_5678, 'key 28'), ReadResult.absent)
  assert.equal(fixture.read(8, 0x1234_5678, 'key 1'), ReadResult.absent)
})

test('HashIndex: splits double the directory and keep every key visible to readers (slow)', () => {
  const fixture = new Fixture()
  const random = new SeededRandom('splits')
  const sizes = new Set<number>()
  for (let index = 0; index < 20_000; index++) {
    assert.ok(fixture.insert(`key ${index}`, 3, random.u32()))
    const size = fixture.index.directorySize(3)
    if (!sizes.has(size)) fixture.check()
    sizes.add(size)
  }
  assert.deepEqual(
    [...sizes],
    [...sizes].sort((a, b) => a - b),
  )
  assert.ok(sizes.size >= 6 && sizes.has(1), `Directories of ${[...sizes]} chunks`)
  for (const size of sizes) assert.equal(Math.log2(size) % 1, 0)
  fixture.check()
  const chunks = fixture.index.bytesUsed / chunkBytes
  const filled = 20_000 / (chunks * bucketsPerChunk * entriesPerBucket)
  assert.ok(filled > 0.4, `Chunks are ${(filled * 100).toFixed(0)}% full`)
})

test('HashIndex.replaceAt() replaces an entry in place, and returns false if it has moved', () => {
  const fixture = new Fixture()
  const random = new SeededRandom('places')
  for (let index = 0; index < 300; index++) fixture.insert(`key ${index}`, 0, random.u32())
  let moved = 0
  const locations = [...fixture.entries.values()].map((entry) => {
    fixture.find(entry.partition, entry.hash, entry.key)
    return { entry, slab: fixture.index.foundSlab, word: fixture.index.foundWord, from: entry.address }
  })
  // Splits move about half of them.
  for (let index = 300; index < 2000; index++) fixture.insert(`key ${index}`, 0, random.u32())
  for (const { entry, slab, word, from } of locations) {
    const to = fixture.record(entry.key)
    if (fixture.index.replaceAt(slab, word, from, to)) entry.address = to
    else moved++
    assert.equal(fixture.index.replaceAt(slab, word, from, to), false, 'The entry was replaced meanwhile')
  }
  assert.ok(moved > 30 && moved < 270, `${moved} moved`)
  fixture.check()
})

test('HashIndex: removing frees the place for another key', () => {
  const fixture = new Fixture()
  const random = new SeededRandom('churn')
  for (let round = 0; round < 20_000; round++) {
    const key = `key ${round % 200}`
    const present = fixture.entries.get(key)
    if (present !== undefined) fixture.remove(present)
    assert.ok(fixture.insert(key, 5, random.u32()))
    if (round === 2000) assert.ok(fixture.index.bytesUsed < 8 * chunkBytes)
  }
  assert.ok(fixture.index.bytesUsed < 8 * chunkBytes, 'No more chunks than the keys need')
  fixture.check()
})

test('HashIndex.hasCapacity(): guarantees space for a key in each partition; a full index stays intact (nightly)', () => {
  // The index reserves two chunks for every partition.
  const fixture = new Fixture(2 * Limits.partitions + 40, 1024)
  const random = new SeededRandom('room')
  let index = 0
  while (fixture.index.hasCapacity()) assert.ok(fixture.insert(`key ${index++}`, random.below(4), random.u32()))
  assert.ok(index > 40 * 100, `${index} keys`)
  // After the last check, a key may still be staged in each partition.
  for (let partition = 0; partition < Limits.partitions; partition++) {
    assert.ok(fixture.insert(`key ${index++}`, partition, random.u32()), `A key in partition ${partition}`)
  }
  fixture.check()
  let refused = 0
  while (refused < 100) {
    if (fixture.insert(`key ${index++}`, random.below(4), random.u32())) continue
    refused++
  }
  fixture.check()
  // Free places are still used, and existing entries can be replaced and removed.
  for (const entry of [...fixture.entries.values()].slice(0, 100)) fixture.replace(entry)
  const gone = [...fixture.entries.values()].slice(200, 300)
  for (const entry of gone) fixture.remove(entry)
  for (const { key, partition, hash } of gone) assert.ok(fixture.insert(key, partition, hash))
  fixture.check()
})

test('HashIndex.hasCapacity(): directories never run out before chunks, not even with all keys in one partition (slow)', () => {
  const fixture = new Fixture(2 * Limits.partitions + 600, 1024)
  const random = new SeededRandom('one partition')
  let index = 0
  while (fixture.index.hasCapacity()) assert.ok(fixture.insert(`key ${index++}`, 1023, random.u32()), `Key ${index}`)
  assert.ok(index > 600 * 150, `${index} keys`)
  fixture.check()
})

test('HashIndex.insert() refuses more equal hashes than a chunk holds, and stays intact', () => {
  const fixture = new Fixture(8192)
  for (let index = 0; index < equalHashesMax; index++) assert.ok(fixture.insert(`key ${index}`, 0, 0xdead_beef))
  assert.equal(fixture.insert('one more', 0, 0xdead_beef), false)
  fixture.check()
  for (let index = 0; index < 500; index++)
    assert.ok(fixture.insert(`other ${index}`, 1, Math.imul(index, 0x9e37_79b1) >>> 0))
  fixture.check()
})

test('HashIndex: an untouched partition is empty, and a walk of it visits nothing', () => {
  const fixture = new Fixture()
  assert.equal(fixture.index.directorySize(9), 0)
  assert.equal(fixture.index.entriesOf(9), 0)
  assert.equal(
    fixture.index.visitChunk(9, 0, () => assert.fail('Nothing is there')),
    0,
  )
  fixture.insert('key', 9, 1)
  assert.equal(
    fixture.index.visitChunk(9, 1, () => assert.fail('Nothing is there')),
    1,
  )
})

/**
 * Publishes and reads records of one blind version in replicated partitions with hash trees. Prints
 * the median of the bytes allocated per record, as JSON. It runs as its own process, because
 * other tests would change how the code is optimised.
 */
import assert from 'node:assert/strict'
import { getHeapStatistics } from 'node:v8'
import { copyWords } from '../../../src/base/bytes.ts'
import { KeyHash } from '../../../src/base/hashing/key-hash.ts'
import { Limits } from '../../../src/config.ts'
import { slabWordMask } from '../../../src/engine/storage/memory/arena.ts'
import { MemtableReader } from '../../../src/engine/storage/memory/memtable-reader.ts'
import { encodeRecord, firstVersionAt, sizeOfRecord } from '../../../src/engine/storage/record.ts'
import { ControlWord, ShardState } from '../../../src/engine/storage/shard-memory.ts'
import { noBlocks } from '../../../src/engine/storage/tables/reads/loaded-blocks.ts'
import { partitionOfSlot, slotOfKey } from '../../../src/model/slots.ts'
import { emptyKeyMetadata, encodeKeyMetadata } from '../../../src/model/versions/strong/key-metadata.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { toBytes } from '../../support/bytes.ts'
import { logDirectory } from '../../support/engine/sim-store.ts'
import { StoreFixture } from '../../support/engine/store-fixture.ts'

const nowMs = 1_800_000_000_000
const disk = new SimDisk()
disk.makeDirectoryNow(logDirectory)
const { store, memory } = new StoreFixture(disk, { segmentBytes: 1 << 22, segments: 8 }).open()
const actors = [1, 2, 3].map((index) => store.actors.indexOf(0xffff_fff0 + index, 0xffff_ff00))
const partitions = Array.from({ length: Limits.partitions }, (_, partition) => partition)
assert.ok(store.partitions.track(partitions, true))
for (const partition of partitions) {
  store.partitions.trees.joinStable(partition, { vector: [{ actor: actors[0]!, counter: 1 }], horizonMs: nowMs })
  store.partitions.trees.build(partition, assert.ifError)
  while (store.partitions.trees.treeOf(partition) === undefined) store.passes.advance(() => {})
}
Atomics.store(new Int32Array(memory.control), ControlWord.state, ShardState.up)
const reader = new MemtableReader(memory, false)
const keyHash = new KeyHash(store.options.hashSeed)
const counters = new Int32Array(Limits.partitions)
const target = new Int32Array(256)

const records = Array.from({ length: 8192 }, (_, index) => {
  const key = toBytes(`key ${index}`)
  const stamp = { timeUs: 1000 * nowMs, id: 2 ** 50 }
  const tombstone = index % 3 === 1
  const expiresAtMs = index % 3 === 2 ? 2 * nowMs : 0
  const content = { tombstone, expiresAtMs, contentType: 'text/plain', value: new Uint8Array(tombstone ? 0 : 100) }
  const set = {
    versions: [{ actor: actors[0]!, counter: 1, stamp, isBlind: true, ...content }],
    vector: actors.map((actor) => ({ actor, counter: 2 ** 30 })),
    lastBlindStamp: stamp,
    dedupIds: [],
    ...(index % 2 === 0 && { metadata: encodeKeyMetadata({ ...emptyKeyMetadata, forgottenMs: nowMs }) }),
  }
  const u8 = new Uint8Array(sizeOfRecord(set, key.length))
  const i32 = new Int32Array(u8.buffer)
  const slot = slotOfKey(key, 0, key.length)
  encodeRecord(u8, i32, 0, slot, 1, key, 0, key.length, set)
  keyHash.update(1, key, 0, key.length)
  return { key, i32, hash: keyHash.low, partition: partitionOfSlot(slot), counterWord: firstVersionAt(u8, 0) / 4 + 1 }
})

function write({ key, i32, hash, partition, counterWord }: (typeof records)[number]): void {
  i32[counterWord] = ++counters[partition]!
  assert.ok(!store.dotSetOf(partition)!.covers(actors[0]!, i32[counterWord]!))
  store.lookup(partition, hash, 1, key, 0, key.length, noBlocks)
  const address = store.allocate(i32.byteLength, 0, 'grow')
  assert.ok(address !== 0)
  copyWords(i32, 0, store.arena.i32[0]!, address & slabWordMask, i32.length)
  store.stage(address, hash, false)
}

function read({ key, hash, partition }: (typeof records)[number]): void {
  assert.ok(reader.readRecord(partition, hash, 1, key, 0, key.length, target) > 0)
  const actor = actors[hash & 1]!
  assert.ok(store.actors.indexOf(reader.actors.lowOf(actor) | 0, reader.actors.highOf(actor) | 0) === actor)
}

const batchSize = 1024
const samples = { stage: [] as number[], publish: [] as number[], read: [] as number[] }
const allocated = (): number => getHeapStatistics().used_heap_size

function measure(name: keyof typeof samples, work: () => void): void {
  const before = allocated()
  work()
  const bytes = (allocated() - before) / batchSize
  // Less than 0 means that garbage was collected.
  if (bytes >= 0) samples[name].push(bytes)
}

for (let round = 0; round < 200; round++) {
  const batch = records.slice((round * batchSize) % records.length).slice(0, batchSize)
  measure('stage', () => batch.forEach(write))
  // The simulated disk allocates.
  store.log.write()
  measure('publish', () => store.commit())
  measure('read', () => batch.forEach(read))
  store.tick(20 * round, nowMs)
  store.maintenance.freeMemoryIfDue()
  store.commit()
}
const medianOf = (all: number[]): number => all.slice(-51).sort((a, b) => a - b)[25]!
console.log(JSON.stringify(Object.fromEntries(Object.entries(samples).map(([name, all]) => [name, medianOf(all)]))))

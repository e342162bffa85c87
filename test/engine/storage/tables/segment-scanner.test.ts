/** What a flush reads from the hash index while its writer moves entries. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Arena, slabWordMask, wordsPerSlabBits } from '../../../../src/engine/storage/memory/arena.ts'
import { HashIndex } from '../../../../src/engine/storage/memory/hash-index.ts'
import { keyBytesAt, recordHeaderBytes, simpleRecordBytes } from '../../../../src/engine/storage/record.ts'
import { createShardMemory } from '../../../../src/engine/storage/shard-memory.ts'
import { SegmentScanner } from '../../../../src/engine/storage/tables/flush.ts'
import { encodeSimple } from '../../../support/engine/simple-record.ts'

const segmentBytes = 65536
const partition = 7
const noBytes = new Uint8Array(0)

test('SegmentScanner: returns each record once and in key order, even during a split', () => {
  const random = new SeededRandom('doubles')
  const memory = createShardMemory({ segmentBytes, segments: 4, chunksMax: 4096, budgetBytes: 4 * segmentBytes })
  const arena = new Arena(memory.arena)
  const index = new HashIndex(memory.index, arena)
  const keys = Array.from({ length: 300 }, (_, number) => `key ${String(number).padStart(4, '0')}`)
  let at = 64
  let doubles = 0
  for (const key of random.shuffle([...keys])) {
    const bytes = new TextEncoder().encode(key)
    const address = arena.address(0, at)
    const slab = address >>> wordsPerSlabBits
    const word = (address & slabWordMask) << 2
    const head = [arena.u8[slab]!, arena.i32[slab]!, word, 0, 1, 0, 0, 0, 1, 0, undefined] as const
    encodeSimple(...head, bytes, 0, bytes.length, noBytes, 0, 0, noBytes, 0, 0)
    at += simpleRecordBytes(0, bytes.length, 0, 0)
    const hash = random.u32() | 0
    assert.ok(index.insert(partition, hash, address))
    if (!random.chance(1, 3)) continue
    // A split fills the new chunk before it clears the old one.
    assert.ok(index.insert(partition, hash, address))
    doubles++
  }
  assert.ok(doubles > 50)
  const buckets = { live: new Set([1]), below: 2 }
  const input = { memory, segments: [0], buckets, dropsTombstones: false, replicated: new Map() }
  const scanner = new SegmentScanner(input)
  assert.equal(scanner.collect(partition), keys.length)
  const found = keys.map((_, position) => {
    scanner.moveTo(position)
    const start = scanner.at + recordHeaderBytes
    return new TextDecoder().decode(scanner.u8.slice(start, start + keyBytesAt(scanner.u8, scanner.at)))
  })
  assert.deepEqual(found, keys)
})

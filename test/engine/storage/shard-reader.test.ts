import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KeyHash } from '../../../src/base/hashing/key-hash.ts'
import { ShardReader } from '../../../src/engine/storage/shard-reader.ts'
import { TableFinder } from '../../../src/engine/storage/tables/reads/table-finder.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf } from '../../support/engine/shard-fixture.ts'
import { crc32, hashSeed } from '../../support/engine/sim-store.ts'
import { SpaceRun } from './tables/space-run.ts'

for (const method of ['readRecord', 'readValue'] as const) {
  test(`ShardReader.${method}() finds a key that moves from the last table to memory during the read (slow)`, (t) => {
    const run = new SpaceRun()
    const keys = Array.from({ length: 30 }, (_, index) => `{one} ${index}`)
    for (const key of keys) run.put(key, undefined, bucketOf(), run.randomValue(50_000))
    const memory = run.fixture.memories[0]!
    const finder = new TableFinder({ disk: run.disk, memory: memory.tables, crc32, codec: undefined, reader: 0 })
    const reader = new ShardReader(memory, false, finder)
    // The reader asks this after it has missed the key in memory.
    const isEmpty = t.mock.getter(finder, 'isEmpty')
    isEmpty.mock.mockImplementationOnce(() => {
      for (const key of keys) run.put(key, undefined, bucketOf(), toBytes('newer'))
      run.settle()
      return finder.isEmpty
    })
    const key = toBytes(keys[0]!)
    const hash = new KeyHash(hashSeed)
    hash.update(1, key, 0, key.length)
    const target = [partitionOfKey(key), hash.low, 1, key, 0, key.length] as const
    const i32 = new Int32Array(64)
    const u8 = new Uint8Array(i32.buffer)
    const bytes = method === 'readRecord' ? reader.readRecord(...target, i32) : reader.readValue(...target, u8, i32, 0)
    assert.equal(run.fixture.store.tables.tableCount, 0)
    assert.ok(bytes > 0, `The result is ${bytes}`)
    assert.match(textOf(u8.subarray(0, bytes)), /newer/)
  })
}

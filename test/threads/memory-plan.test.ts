/** Memory checks at startup: what a node reports if its memory is too small for its tables. */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { SunwiseError } from '../../src/base/errors.ts'
import { ConfigDefaults, Limits, PeerLimits, ThreadLimits, versionSetBytesMax } from '../../src/config.ts'
import { sizeOfLargestRecord } from '../../src/engine/storage/log/log-control.ts'
import { planShard } from '../../src/engine/storage/shard-memory.ts'
import { encodeRow, rowKey } from '../../src/engine/storage/tables/table-manifest.ts'
import { indexBytesMax, indexBytesOf } from '../../src/engine/storage/tables/table-memory.ts'
import { encodeStats, statsKey } from '../../src/engine/storage/tables/table-stats.ts'
import type { CatalogEdit } from '../../src/env.ts'
import { open } from '../../src/index.ts'
import { checkTableMemory } from '../../src/node/data-directory/table-memory-check.ts'
import { HostCatalog } from '../../src/os/catalog.ts'
import { segmentBytesOf, shardBudgetOf } from '../../src/threads/memory-plan.ts'
import { defaultStats } from '../engine/storage/tables/default-stats.ts'
import { valueSet, writeTable } from '../engine/storage/tables/table-fixture.ts'
import { SimCatalog } from '../sim/sim-catalog.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const MiB = 2 ** 20

test('planShard() allows for every log segment on disk, whatever the current budget', () => {
  const segmentBytes = 4 * MiB
  const before = planShard(1024 * MiB, segmentBytes, 0)
  const now = planShard(64 * MiB, segmentBytes, 256)
  assert.ok(now.segments >= 256 && now.chunksMax >= before.chunksMax)
  assert.equal(now.budgetBytes, 64 * MiB)
})

test('segmentBytesOf(): a record has space for the versions that all replicas may accept', () => {
  for (const valueBytesMax of [1000, MiB, 1.1 * MiB, 3 * MiB, 9 * MiB, Limits.valueBytesMax]) {
    const least = 64 * Math.max(valueBytesMax, MiB)
    const records = [1, 2, 8, 100].flatMap((times) =>
      [1, 3].map((shards) => {
        const memoryBytes = 2 * times * least * shards
        const config = { ...ConfigDefaults, directory: '', memoryBytes, shards, valueBytesMax }
        return sizeOfLargestRecord(segmentBytesOf(config))
      }),
    )
    assert.ok(Math.max(...records) + MiB <= Math.min(ThreadLimits.ringMessageBytesMax, PeerLimits.messageBytesMax))
    for (let replicas = 1; replicas <= Limits.replicasMax; replicas++) {
      const share = versionSetBytesMax(valueBytesMax, replicas)
      assert.ok(share >= valueBytesMax + 16 * 1024, 'One value of the maximum size always fits')
      assert.ok(replicas * share + 32 * 1024 <= Math.min(...records), `${replicas} replicas, ${valueBytesMax} bytes`)
    }
  }
})

/** Returns the catalog rows of a table over all partitions whose filter and index take `indexBytes`. */
function tableWith(indexBytes: number): CatalogEdit[] {
  const tableId = indexBytes.toString(16).padStart(16, '0')
  const range = { firstPartition: 0, endPartition: 1024 }
  const bandBytes = new Array<number>(64).fill(1_000_000)
  const stats = {
    ...defaultStats,
    ...range,
    tableId,
    fileBytes: 64 * 1_000_000 + indexBytes + 64,
    records: 1_000_000,
    bandBytes,
  }
  const row = { ...range, tableId, sequence: indexBytes, level: 1 }
  return [
    { op: 'put', key: rowKey(0, row), value: encodeRow(row) },
    { op: 'put', key: statsKey(tableId), value: encodeStats(stats) },
  ]
}

const member = { frontEnd: true, isMember: true }

test('The shards of a member leave memory to its node thread, unless they have the least that works', () => {
  const leftMiB = (memoryMiB: number, shards: number): number => {
    const memory = { memoryBytes: memoryMiB * MiB, shards }
    return (shards * (shardBudgetOf(memory, { frontEnd: true }) - shardBudgetOf(memory, member))) / MiB
  }
  assert.deepEqual([leftMiB(128, 2), leftMiB(256, 2), leftMiB(4096, 4), leftMiB(256, 1)], [0, 48, 48, 0])
})

test('checkTableMemory() refuses too little memory, warns if tight, and advises a size', () => {
  for (const shards of [1, 2, 4]) {
    for (const memoryBytes of [128 * MiB, 2048 * MiB]) {
      const budgetBytes = shardBudgetOf({ memoryBytes, shards }, member)
      const check = (indexBytes: number, memory: number): string | undefined => {
        const catalog = new SimCatalog()
        // Two tables. Each shard loads both completely.
        const half = Math.ceil(indexBytes / 2)
        catalog.commit([...tableWith(half), ...tableWith(half + 1)], () => {})
        return checkTableMemory(catalog, 1, { memoryBytes: memory, shards }, member)
      }
      const advised = (text: string): number => Number(/--memory (\d+)mb/.exec(text)![1]) * MiB
      assert.equal(check(budgetBytes / 4, memoryBytes), undefined)
      const tight = Math.max(budgetBytes / 2, 9 * MiB)
      const warning = check(tight, memoryBytes)
      assert.match(warning ?? '', /Writes that add data are refused/)
      assert.equal(check(tight, advised(warning!)), undefined)
      const tooMuch = Math.max(budgetBytes, 16 * MiB) + 1
      assert.throws(
        () => check(tooMuch, memoryBytes),
        (error) => {
          assert.ok(error instanceof SunwiseError && error.code === 'BAD_CONFIG', String(error))
          assert.equal(check(tooMuch, advised(error.message)), undefined)
          return true
        },
      )
    }
  }
})

test('1 GiB of memory serves 100 million records of 100 bytes or 20 million larger ones (slow)', () => {
  const memory = { memoryBytes: 1024 * MiB, shards: 2 }
  const indexBytes = memory.shards * indexBytesMax(shardBudgetOf(memory, { frontEnd: true }))
  for (const [valueBytes, millions] of [
    [100, 100],
    [1_000, 20],
    [10_000, 20],
  ] as const) {
    // At least 4 MB, the size of a small table. Its key sample grows more slowly than its records.
    const entries = Array.from({ length: Math.max(2_000, 4e6 / valueBytes) }, (_, index) => ({
      partition: 1,
      bucketId: 1,
      key: new TextEncoder().encode(`key ${String(index * 7919).padStart(12, '0')}`),
      set: valueSet(new Uint8Array(valueBytes)),
    }))
    // Newly flushed tables take the most memory.
    const { written } = writeTable(entries, { bitsPerKey: 16 })
    const bytesOfRecord = indexBytesOf(written) / entries.length
    assert.ok(
      indexBytes / bytesOfRecord >= millions * 1e6,
      `${bytesOfRecord} bytes of memory for ${valueBytes} on disk`,
    )
  }
})

test('A start with too little memory for its tables changes nothing and reports the size needed (slow)', async (t) => {
  const dir = temporaryDirectory(t)
  const options = { dir, shards: 1, memoryBytes: 72 * MiB }
  {
    await using store = await open(options)
    await store.put('a', 'b')
  }
  const catalog = await HostCatalog.open(join(dir, 'catalog'))
  await new Promise<void>((resolve, reject) => {
    catalog.commit(tableWith(200 * MiB), (error) => (error === undefined ? resolve() : reject(error)))
  })
  await catalog.close()
  const logs = readdirSync(join(dir, 'log'))
  await assert.rejects(open({ ...options, shards: 2, memoryBytes: 140 * MiB }), (error) => {
    assert.ok(error instanceof SunwiseError && error.code === 'BAD_CONFIG', String(error))
    assert.match(error.message, /Cannot start with \d+ bytes of memory: .*; start with `memoryBytes: \d+/)
    return true
  })
  assert.deepEqual(readdirSync(join(dir, 'log')), logs)
})

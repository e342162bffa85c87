/** JobPool with real threads and real files. */
import assert from 'node:assert/strict'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { getPriority } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { SunwiseError } from '../../src/base/errors.ts'
import type { CompactionInput, CompactionOutput } from '../../src/engine/storage/tables/compaction/compaction.ts'
import { tableIdText } from '../../src/engine/storage/tables/format/sstable.ts'
import { TableWriter } from '../../src/engine/storage/tables/format/sstable-writer.ts'
import { HostDisk } from '../../src/os/disk/disk.ts'
import { nativeCrc32 } from '../../src/os/native-codecs.ts'
import { JobPool } from '../../src/threads/job-pool.ts'
import { actors, recordOf, valueSet } from '../engine/storage/tables/table-fixture.ts'
import { lacksFile } from '../support/facilities.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const directory = temporaryDirectory()
mkdirSync(join(directory, 'tables'))

/** Writes a table of `records` values of 1 KiB; returns its path. */
function makeTable(low: number, records: number): string {
  const tableId = { low, high: 1 }
  const path = `tables/${tableIdText(tableId)}.sst`
  const file = new HostDisk(directory).createNow(path)
  const writer = new TableWriter({
    file,
    tableId,
    crc32: nativeCrc32,
    bitsPerKey: 10,
    actors,
    throttle: () => {},
  })
  for (let index = 0; index < records; index++) {
    const key = Buffer.from(`key ${String(index).padStart(8, '0')}`)
    const { u8, i32 } = recordOf({ partition: 1, bucketId: 1, key, set: valueSet(new Uint8Array(1024).fill(low)) })
    writer.add(1, u8, i32, 0)
  }
  writer.finish()
  file.close()
  return path
}

/** Returns the input of a compaction of tables, newest first, into one with the id `low`. */
function compactionOf(lows: readonly number[], low: number): CompactionInput {
  const pathOf = (id: number): string => `tables/${tableIdText({ low: id, high: 1 })}.sst`
  const range = { firstPartition: 0, endPartition: 1024, actorIndices: undefined }
  return {
    runs: lows.map((id) => ({ path: pathOf(id), tableId: { low: id, high: 1 }, ...range })),
    actors,
    outputs: [{ path: pathOf(low), tableId: { low, high: 1 } }],
    directory: 'tables',
    tableBytesWanted: 2 ** 30,
    format: 9,
    bitsPerKey: 10,
    nowMs: 0,
    graceMs: 0,
    dropsTombstones: true,
    compresses: false,
    buckets: { live: new Set([1]), below: 2 },
    replicated: new Map(),
  }
}

const run = <Output>(pool: JobPool, kind: string, input: unknown): Promise<Output> =>
  new Promise((resolve, reject) => {
    pool.run(kind, input, (error, output) => (error === undefined ? resolve(output as Output) : reject(error)))
  })

test('JobPool runs a compaction on its own thread and reports the tables written (slow)', async () => {
  const pool = new JobPool(directory)
  makeTable(1, 100)
  makeTable(2, 50)
  const output = await run<CompactionOutput>(pool, 'compact', compactionOf([2, 1], 3))
  assert.equal(output.tables.length, 1)
  assert.equal(output.tables[0]!.records, 100)
  assert.equal(output.counts.superseded, 50)
  assert.ok(readdirSync(join(directory, 'tables')).includes(`${tableIdText({ low: 3, high: 1 })}.sst`))
  await pool.close()
})

const needsPriorities = {
  skip: lacksFile('/proc/thread-self') || (getPriority() >= 10 && 'the priority of this process is already low'),
}

/** Returns the ids of the threads that have run a compaction. */
const lowered = (): string[] => readdirSync('/proc/self/task').filter((id) => getPriority(Number(id)) > getPriority())

test('JobPool lowers the priority of compactions, but not of ingests (slow)', needsPriorities, async (t) => {
  const pool = new JobPool(directory)
  t.after(() => pool.close())
  await assert.rejects(run(pool, 'ingest', {}))
  assert.equal(lowered().length, 0)
  await assert.rejects(run(pool, 'compact', {}))
  assert.equal(lowered().length, 1)
})

test('JobPool runs jobs that are half a minute apart on the same thread (slow)', needsPriorities, async (t) => {
  const pool = new JobPool(directory)
  t.after(() => pool.close())
  t.mock.timers.enable({ apis: ['setTimeout'] })
  await assert.rejects(run(pool, 'compact', {}))
  const [thread] = lowered()
  t.mock.timers.tick(30_000)
  await assert.rejects(run(pool, 'compact', {}))
  assert.deepEqual(lowered(), [thread])
})

test('JobPool compresses compacted tables on request and compacts compressed tables (slow)', async () => {
  const pool = new JobPool(directory)
  makeTable(11, 200)
  const packed = await run<CompactionOutput>(pool, 'compact', { ...compactionOf([11], 12), compresses: true })
  const plain = await run<CompactionOutput>(pool, 'compact', compactionOf([12], 13))
  assert.equal(packed.tables[0]!.records, 200)
  assert.equal(plain.tables[0]!.records, 200)
  const [packedBytes, plainBytes] = [packed, plain].map((output) => output.tables[0]!.fileBytes)
  assert.ok(packedBytes! < plainBytes! / 4, `${packedBytes} against ${plainBytes} bytes`)
  const [before, after] = [11, 13].map((low) =>
    readFileSync(join(directory, `tables/${tableIdText({ low, high: 1 })}.sst`)),
  )
  assert.equal(after!.length, before!.length)
  await pool.close()
})

test('JobPool reports job errors by code and crashes as INTERNAL, and the next job runs (slow)', async () => {
  const pool = new JobPool(directory)
  const path = makeTable(4, 10)
  writeFileSync(join(directory, path), 'no table')
  await assert.rejects(run(pool, 'compact', compactionOf([4], 5)), { code: 'TABLE_CORRUPT' })
  await assert.rejects(run(pool, 'compact', compactionOf([99], 5)), { code: 'DISK_FAILED' })
  await assert.rejects(run(pool, 'no such job', {}), { code: 'INTERNAL', message: /no such job/ })
  await assert.rejects(run(pool, 'compact', {}), { code: 'INTERNAL', message: /failed unexpectedly/ })
  makeTable(6, 10)
  const output = await run<CompactionOutput>(pool, 'compact', compactionOf([6], 7))
  assert.equal(output.tables[0]!.records, 10)
  const left = readdirSync(join(directory, 'tables'))
  assert.ok(!left.includes(`${tableIdText({ low: 5, high: 1 })}.sst`), 'A failed job leaves no file')
  await pool.close()
})

test('JobPool throttles non-urgent jobs, and close() aborts them without leftover files (slow)', {
  timeout: 120_000,
}, async () => {
  const pool = new JobPool(directory)
  makeTable(8, 4000)
  // Reading and writing 8 MiB at 256 KiB/s would take more than half a minute.
  pool.setRate({ bytesPerSecond: 256 * 1024, pauses: false })
  const outcome = run(pool, 'compact', compactionOf([8], 9)).then(
    () => 'done',
    (error: SunwiseError) => error.code,
  )
  // Urgent jobs have their own thread, so this one does not wait for the compaction.
  await assert.rejects(run(pool, 'flush', {}), { code: 'INTERNAL' })
  await pool.close()
  assert.equal(await outcome, 'CLOSED')
  await assert.rejects(run(pool, 'compact', compactionOf([8], 9)), { code: 'CLOSED' })
  assert.ok(!readdirSync(join(directory, 'tables')).includes(`${tableIdText({ low: 9, high: 1 })}.sst`))
})

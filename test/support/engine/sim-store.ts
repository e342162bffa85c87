/** Builds, recovers and closes a store on a simulated disk. All storage fixtures start here. */
import assert from 'node:assert/strict'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import type { LogSeal, LogSecret } from '../../../src/engine/storage/log/log-group.ts'
import type { RecoveredLog } from '../../../src/engine/storage/log/log-recovery.ts'
import { ControlWord, createShardMemory } from '../../../src/engine/storage/shard-memory.ts'
import type { ShardStore, ShardStoreOptions } from '../../../src/engine/storage/store.ts'
import { checkTableFile } from '../../../src/engine/storage/tables/checks/table-check.ts'
import { readChunk } from '../../../src/engine/storage/tables/chunk.ts'
import { sampleTables } from '../../../src/engine/storage/tables/compaction/byte-sample.ts'
import { type CompactionInput, compact } from '../../../src/engine/storage/tables/compaction/compaction.ts'
import { flush } from '../../../src/engine/storage/tables/flush.ts'
import { ingest } from '../../../src/engine/storage/tables/ingest.ts'
import { sealTable } from '../../../src/engine/storage/tables/seal.ts'
import { commitTables, loadTables } from '../../../src/engine/storage/tables/table-catalog.ts'
import type { TablesOptions } from '../../../src/engine/storage/tables/tables.ts'
import type { Disk, JobWorld } from '../../../src/env.ts'
import { firstPartitionOfShard, partitionOfSlot, slotInPartition } from '../../../src/model/slots.ts'
import { nativeCrc32 as crc32, zstd } from '../../../src/os/native-codecs.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'

export { crc32 }
export const logSecret: LogSecret = { low: 0x9abc_def0, high: 0x8765_4321 }
export const seal: LogSeal = { crc32, ...logSecret }
export const hashSeed = { low: 5, high: 6 }
export const logDirectory = 'log'
export const tablesDirectory = 'tables'

const tools = { crc32, codec: zstd }

/** The jobs of a store, for `SimJobs`. */
export const tableJobs = {
  flush: (input: never, world: JobWorld) => flush(input, world, tools),
  ingest: (input: never, world: JobWorld) => ingest(input, world, tools, slotInPartition),
  chunk: (input: never, world: JobWorld) => readChunk(input, world, tools, slotInPartition),
  compact: (input: CompactionInput, world: JobWorld) => compact(input, world, tools),
  sample: (input: never, world: JobWorld) => sampleTables(input, world, tools),
  seal: (input: never, world: JobWorld) => sealTable(input, world, tools),
  check: (input: never, world: JobWorld) => checkTableFile(input, world, tools),
}

/** Returns the options for a shard's tables. Without `jobs` among the `overrides`, a flush fails. */
export function tablesOptions(
  catalog: SimCatalog,
  overrides: Partial<TablesOptions> = {},
  shard = 0,
  shards = 1,
): TablesOptions {
  const firstPartition = firstPartitionOfShard(shard, shards)
  return {
    ...loadTables(catalog, shard, { firstPartition, endPartition: firstPartitionOfShard(shard + 1, shards) }),
    directory: tablesDirectory,
    jobs: { run: (kind) => assert.fail(`The data must fit into memory, but a ${kind} job was started`) },
    random: new SeededRandom('tables'),
    codec: zstd,
    commit: (edits, unnamed, done) => commitTables(catalog, shards, shard, edits, unnamed, done),
    reader: shard + 1,
    readPolicy: undefined,
    compresses: false,
    scrubBytesPerSecond: 0,
    buckets: () => ({ live: new Set(), below: 0 }),
    report: (error) => assert.fail(error),
    ...overrides,
  }
}

/** Returns tables for a store whose data fits into memory. */
export const emptyTables = (): TablesOptions => tablesOptions(new SimCatalog())

export type StoreOverrides = Partial<ShardStoreOptions> & { readonly segmentBytes?: number; readonly segments?: number }

/** Returns the options for a `ShardStore` or `Shard`. */
export function storeOptions(disk: Disk, overrides: StoreOverrides = {}): ShardStoreOptions {
  const { segmentBytes = 8192, segments = 64, budgetBytes = segments * segmentBytes, ...rest } = overrides
  const memory = createShardMemory({ segmentBytes, segments, chunksMax: 4096, budgetBytes })
  new Int32Array(memory.control)[ControlWord.clusterVersion] = supportedVersions.newest
  return {
    disk,
    directory: logDirectory,
    memory,
    budgetBytes,
    crc32,
    logSecret,
    hashSeed,
    shard: 0,
    shards: 1,
    actor: { low: 1, high: 1 },
    preallocate: true,
    syncIntervalMs: 100,
    partitionOfSlot,
    isRetiredBucket: () => false,
    tables: rest.tables ?? emptyTables(),
    ...rest,
  }
}

/**
 * Returns the arguments of the callback that `start` gets. With a `queued` disk, `settle` must
 * complete the pending operations.
 */
export function resultOf<Value>(
  start: (done: (error: SunwiseError | undefined, value?: Value) => void) => void,
  settle?: () => void,
): { readonly error: SunwiseError | undefined; readonly value: Value | undefined } {
  let result: ReturnType<typeof resultOf<Value>> | undefined
  start((error, value) => {
    result = { error, value }
  })
  settle?.()
  assert.ok(result !== undefined, 'The operation must have called back')
  return result
}

/** Recovers a store, or throws the error. */
export function recoverStore(store: ShardStore, settle?: () => void): RecoveredLog | undefined {
  const { error, value } = resultOf<RecoveredLog>((done) => store.recover(() => {}, done), settle)
  if (error !== undefined) throw error
  return value
}

/** Closes a store, and returns the error. */
export const closeStore = (store: ShardStore, settle?: () => void): SunwiseError | undefined =>
  resultOf((done) => store.close(done), settle).error

/** Tables for a store in a test that does not control their catalog and jobs itself. */
import assert from 'node:assert/strict'
import { crc32 as nativeCrc32 } from 'node:zlib'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Disk } from '../../src/env.ts'
import { compact } from '../../src/storage/tables/compaction.ts'
import { flush } from '../../src/storage/tables/flush.ts'
import { commitTables, loadTables } from '../../src/storage/tables/table-catalog.ts'
import type { TablesOptions } from '../../src/storage/tables/tables.ts'
import { SimCatalog } from '../sim/sim-catalog.ts'
import { SimJobs } from '../sim/sim-jobs.ts'

export const tablesDirectory = 'tables'

const crc32 = (bytes: Uint8Array, start: number, end: number): number => nativeCrc32(bytes.subarray(start, end))
const catalogs = new WeakMap<Disk, SimCatalog>()

/** Returns a catalog and jobs. A later run on the same disk gets the same catalog. */
export function simTables(disk: Disk): { catalog: SimCatalog; jobs: SimJobs; random: SeededRandom } {
  const catalog = catalogs.get(disk) ?? new SimCatalog()
  catalogs.set(disk, catalog)
  const jobs = new SimJobs(disk, {
    flush: (input, world) => flush(input, world, { crc32, codec: undefined }),
    compact: (input, world) => compact(input, world, { crc32, codec: undefined }),
  })
  return { catalog, jobs, random: new SeededRandom(`tables ${catalog.commits}`) }
}

/** Returns empty tables for a store whose data fits into memory. A flush fails the test. */
export function emptyTables(): TablesOptions {
  const catalog = new SimCatalog()
  return {
    ...loadTables(catalog, 0, { firstPartition: 0, endPartition: 1024 }),
    directory: tablesDirectory,
    jobs: { run: (kind) => assert.fail(`The data must fit into memory, but a ${kind} job was started`) },
    random: new SeededRandom('tables'),
    codec: undefined,
    commit: (edits, unnamed, done) => commitTables(catalog, 1, 0, edits, unnamed, done),
    reader: 1,
    readPolicy: undefined,
    compresses: false,
    scrubBytesPerSecond: 0,
    buckets: () => ({ live: new Set(), below: 0 }),
    report: (error) => assert.fail(error),
  }
}

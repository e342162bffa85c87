/**
 * Calculates the memory for table filters and indexes. Both are held entirely in memory while a
 * table is open. These functions return how much a shard may use, how much its tables will need,
 * and how much memory a node should have.
 *
 *   up to `indexBytesMax`        no restriction
 *   beyond                       writes that grow are refused; the rest is for the data already in
 *                                memory, for deletes and for compactions
 *   up to `indexBytesReserved`   reserved address space; a start fails if its tables need more
 */
import { StorageLimits } from '../../../config.ts'
import { tableFootBytes, tableHeadBytes } from './format/sstable.ts'
import type { TableStats } from './table-stats.ts'

const MiB = 1024 * 1024
/** Minimum sizes, for small budgets. */
const reservedBytesMin = 16 * MiB
const indexBytesMin = 8 * MiB
/** Recommended memory, relative to what the current data needs. */
const advisedGrowth = 1.25

/** Returns the limit for a shard's table filters and indexes, in bytes. Beyond it, growth is refused. */
export function indexBytesMax(budgetBytes: number): number {
  return Math.max(indexBytesMin, Math.floor(budgetBytes * StorageLimits.tableIndexShare))
}

/** Returns the address space reserved for table filters and indexes, in bytes. */
export function indexBytesReserved(budgetBytes: number): number {
  return Math.max(reservedBytesMin, budgetBytes)
}

/** Returns the memory of an open table: its file without the blocks, head and foot. */
export function indexBytesOf({ fileBytes, bandBytes }: Pick<TableStats, 'fileBytes' | 'bandBytes'>): number {
  return bandBytes.reduce((rest, bytes) => rest - bytes, fileBytes - tableHeadBytes - tableFootBytes)
}

/**
 * Estimates the memory that filters and indexes will need once compactions have dropped all dead
 * records, in total and per record.
 */
export function liveIndex(tables: Iterable<TableStats>): { readonly bytes: number; readonly bytesOfRecord: number } {
  let bytes = 0
  let records = 0
  let deadRecords = 0
  for (const table of tables) {
    bytes += indexBytesOf(table)
    records += table.records
    deadRecords += table.tombstones - table.retainedTombstones + table.records * (table.deadBytes / table.fileBytes)
  }
  if (records === 0) return { bytes: 0, bytesOfRecord: 0 }
  return { bytes: bytes * Math.max(0, 1 - deadRecords / records), bytesOfRecord: bytes / records }
}

/**
 * Returns the recommended memory of a node in MiB, if a shard's filters and indexes need
 * `indexBytes`. `budgetBytes` is the shard's current share of the node's `memoryBytes`. The node's
 * other needs grow hardly faster than its memory, and `advisedGrowth` covers the difference.
 */
export function memoryMiBFor(indexBytes: number, budgetBytes: number, memoryBytes: number): number {
  const wantedBytes = (indexBytes * advisedGrowth) / StorageLimits.tableIndexShare
  return Math.ceil((memoryBytes * Math.max(1, wantedBytes / budgetBytes)) / MiB)
}

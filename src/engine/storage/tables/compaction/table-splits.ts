/**
 * Prepares a manual compaction on a disk with little space, by rewriting one table at a time.
 *
 * Say ten flushed tables of 60 MB each span all partitions. A pass through the partitions frees none
 * of them before its last slice, and so needs up to 600 MB. But each table alone needs at most 60 MB
 * to be cut into small ones, which the pass can then free as it goes. That also drops the records
 * that are deleted in memory.
 */
import { sumOf } from '../../../../base/collections/sum.ts'
import { partitionsOf } from '../partition-range.ts'
import type { TableManifest } from '../table-manifest.ts'
import { deadSharesOf, type StatsById, statsOf, type TableStats } from '../table-stats.ts'
import { type Compaction, fullCompaction } from './compaction-policy.ts'

/** Share of the free space that the tables of one partition may take together. */
const stackSpaceShare = 1 / 2
const pieceBytesMin = 256 * 1024
/** On a full disk, a table with this share of dead bytes is rewritten even if it is small enough. */
const deadShareMin = 0.05
const failuresMax = 2
/** After this many failures in a row, the other tables will not fit either. */
const failuresInRowMax = 3

export class TableSplits {
  readonly #stats: StatsById
  /** The tables from the start, with the number of times that each did not fit. */
  readonly #failures: Map<string, number>
  #failuresInRow = 0

  constructor(manifest: TableManifest, stats: StatsById) {
    this.#stats = stats
    this.#failures = new Map([...manifest.tableIds()].map((tableId) => [tableId, 0]))
  }

  /** Returns the rewrite of the table that gains most, or undefined if the space is enough or nothing helps. */
  next(manifest: TableManifest, freeBytes: number, isFull: boolean): Compaction | undefined {
    if (this.#failuresInRow >= failuresInRowMax) return undefined
    const stats = this.#stats
    const stackBytesMax = freeBytes * stackSpaceShare
    const tableBytes = Math.max(pieceBytesMin, stackBytesMax / manifest.runs / 2)
    const isTooLarge = (partition: number): boolean =>
      sumOf(manifest.stackOf(partition).map((entry) => statsOf(stats, entry).fileBytes)) > stackBytesMax
    const large = new Set(partitionsOf(manifest).filter(isTooLarge))
    const candidates = manifest.entries.flatMap((entry) => {
      const table = statsOf(stats, entry)
      const failures = this.#failures.get(entry.tableId) ?? failuresMax
      const partitions = partitionsOf(entry)
      const isWide = table.endPartition > table.firstPartition + 1 && table.fileBytes > 2 * tableBytes
      const helps =
        (isWide && partitions.some((each) => large.has(each))) || (isFull && deadShareOf(table) >= deadShareMin)
      return helps && failures < failuresMax ? { entry, failures, deadShare: deadShareOf(table) } : []
    })
    const [best] = candidates.sort((a, b) => a.failures - b.failures || b.deadShare - a.deadShare)
    if (best === undefined) return undefined
    const { firstPartition, endPartition } = best.entry
    const compaction = fullCompaction('manual', [best.entry], stats, { firstPartition, endPartition })
    return { ...compaction, isLast: false, tableBytes }
  }

  committed(): void {
    this.#failuresInRow = 0
  }

  /** Call when a rewrite has filled the disk. It is tried again after the others, which may free space. */
  failed({ inputs }: Compaction): void {
    const { tableId } = inputs[0]!
    this.#failuresInRow++
    this.#failures.set(tableId, this.#failures.get(tableId)! + 1)
  }
}

/** Returns the share of a table's file that a rewrite of this table alone frees. */
function deadShareOf(table: TableStats): number {
  const { waste, obsolete, hidden } = deadSharesOf(table)
  return waste + obsolete + hidden
}

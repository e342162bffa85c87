/**
 * Selects compactions that rewrite all tables of some partitions. A `drop` compaction removes
 * partitions that have moved to other nodes, but keeps their hints. A `salvage` compaction removes
 * damaged blocks and keeps everything that is readable. An `index` compaction adds the leaf index
 * (leaf-index.ts) to tables from before the store became a cluster member. No other compaction runs
 * meanwhile.
 */

import { noBytes } from '../../../../base/bytes.ts'
import type { SunwiseError } from '../../../../base/errors.ts'
import { hintBucketId } from '../../../../config.ts'
import { hasLeafIndex } from '../format/leaf-index.ts'
import { RangeProbe } from '../format/range-filter.ts'
import { clip, type PartitionRange, partitionsOf } from '../partition-range.ts'
import type { ReadTables } from '../reads/table-reads.ts'
import type { Damage } from '../table-health.ts'
import type { ManifestEntry, TableManifest } from '../table-manifest.ts'
import { rangeBytes, type StatsById } from '../table-stats.ts'
import { compactionDefaults } from './compaction-parameters.ts'
import { type Compaction, fullCompaction } from './compaction-policy.ts'
import { compactionSpaceBytes } from './compaction-space.ts'

/** What the shard knows about partitions that have moved away, or are damaged. */
export type RewrittenPartitions = {
  /** Damaged partitions whose loss is in the catalog, so that their bad blocks may be removed. */
  readonly salvageable: ReadonlySet<number>
  /** Called when a table turns out to be unreadable. Its salvage needs a new permission. */
  recordUnreadable(): void
  /** Called in the iteration in which readers get the salvaged tables. */
  onSalvaged(partitions: readonly number[]): void
  readonly dotSets: { readonly isAnyTracked: boolean }
  readonly dropped: {
    /** Partitions that have moved to other nodes. Tables should keep only their hints. */
    readonly inTables: readonly number[]
    /** Called when a dropped partition has no data left in tables except hints. */
    cut(partition: number): void
  }
}

export type TableRewritesOptions = Pick<ReadTables, 'manifest' | 'open' | 'health'> & {
  readonly stats: StatsById
  readonly partitions: RewrittenPartitions
  /** Whether a table may have records of a partition, or only those of `probe`. */
  readonly hasAnyOf: (partition: number, probe?: RangeProbe) => boolean
}

/** Time that a salvage waits for more damaged partitions to become salvageable. */
const groupDelayMs = 5_000
/** Pause after a failed compaction. */
const retryMs = 10_000
/** Above this compaction debt, `index` compactions give way to the others. */
const indexDebtMax = 0.25

export class TableRewrites {
  readonly #options: TableRewritesOptions
  #notBeforeMs = 0
  /** Number of salvageable partitions, and when it last grew. */
  #ready = 0
  #readySinceMs = 0
  /** The next rewrite starts at this partition if it can, so a failing range cannot block others. */
  #firstChoice = 0
  /** The last manifest whose tables all had a leaf index. */
  #indexedManifest: TableManifest | undefined
  /** Partitions that do not fit into a table together with a leaf index. They are tried once per start. */
  readonly #tooLarge = new Set<number>()

  constructor(options: TableRewritesOptions) {
    this.#options = options
  }

  /** Returns the compaction to run now, if any. When disk space is low, only one that needs at most `freeBytes`. */
  next(monotonicMs: number, freeBytes: number | undefined, debt: number): Compaction | undefined {
    if (monotonicMs < this.#notBeforeMs) return undefined
    const urgent = this.#dropping() ?? this.#salvaging(monotonicMs, freeBytes)
    return urgent ?? (debt > indexDebtMax ? undefined : this.#indexing(freeBytes))
  }

  failed({ endPartition }: PartitionRange, { code }: SunwiseError, monotonicMs: number): void {
    if (code === 'TABLE_TOO_LARGE') this.#tooLarge.add(endPartition - 1)
    this.#firstChoice = endPartition
    this.#notBeforeMs = monotonicMs + retryMs
  }

  /**
   * Returns the dropped partitions that need no `drop` compaction, only the removal of their
   * entries. Their tables have no hints to keep and no recorded damage to narrow, and are not
   * growing.
   */
  removablePartitions(): number[] {
    const { manifest, stats, partitions, hasAnyOf } = this.#options
    const growing = manifest().entries.filter(({ tableId }) => stats.get(tableId)!.isGrowing)
    const excluded = new Set([...this.damagedPartitions(), ...growing.flatMap(partitionsOf)])
    const hints = new RangeProbe(hintBucketId, { low: noBytes, high: undefined })
    return partitions.dropped.inTables.filter((each) => hasAnyOf(each) && !hasAnyOf(each, hints) && !excluded.has(each))
  }

  /** Returns the partitions with known damage in one of their tables. */
  damagedPartitions(): number[] {
    const { health, manifest } = this.#options
    return [...new Set(health.damagedRanges(manifest()).flatMap(partitionsOf))]
  }

  /** Returns the damage that is left in the compaction's input tables, in partitions outside its range. */
  leftBehind(range: Compaction): { readonly tableId: string; readonly left: readonly Damage[] }[] {
    const { health, manifest } = this.#options
    return [...new Set(range.inputs.map(({ tableId }) => tableId))].flatMap((tableId) => {
      const own = manifest().entries.filter((entry) => entry.tableId === tableId)
      const rest = own.flatMap((entry: ManifestEntry) => [
        { firstPartition: entry.firstPartition, endPartition: Math.min(entry.endPartition, range.firstPartition) },
        { firstPartition: Math.max(entry.firstPartition, range.endPartition), endPartition: entry.endPartition },
      ])
      const isLeft = rest.some((part) => part.firstPartition < part.endPartition)
      const damage = health.damageOf(tableId)
      if (!isLeft || damage.length === 0) return []
      return [{ tableId, left: damage.filter((one) => clip(rest, one).length > 0) }]
    })
  }

  /**
   * Returns a compaction that removes dropped partitions from the tables and keeps only their
   * hints. Adjacent partitions are compacted together.
   */
  #dropping(): Compaction | undefined {
    const { manifest, stats, hasAnyOf, partitions } = this.#options
    const dropped = new Set(partitions.dropped.inTables)
    for (const partition of dropped) {
      if (!hasAnyOf(partition)) {
        partitions.dropped.cut(partition)
        continue
      }
      let endPartition = partition + 1
      while (dropped.has(endPartition)) endPartition++
      return fullCompaction('drop', manifest().entries, stats, { firstPartition: partition, endPartition })
    }
    return undefined
  }

  /**
   * Returns a compaction that rewrites salvageable partitions, including intact ones between them.
   * While more become salvageable, it waits. Otherwise each would need its own compaction.
   */
  #salvaging(monotonicMs: number, freeBytes: number | undefined): Compaction | undefined {
    const { salvageable } = this.#options.partitions
    if (salvageable.size > this.#ready) this.#readySinceMs = monotonicMs
    this.#ready = salvageable.size
    if (salvageable.size === 0) return undefined
    const damaged = new Set(this.damagedPartitions())
    const ready = [...salvageable].filter((partition) => damaged.has(partition)).sort((a, b) => a - b)
    if (ready.length < damaged.size && monotonicMs - this.#readySinceMs < groupDelayMs) return undefined
    const [manifest, { stats }] = [this.#options.manifest(), this.#options]
    for (const first of [...ready.filter((partition) => partition >= this.#firstChoice), ...ready]) {
      let last = first
      let bytes = this.#sizeOfPartition(first)
      for (
        let next = first + 1;
        next < manifest.endPartition && (!damaged.has(next) || salvageable.has(next));
        next++
      ) {
        bytes += this.#sizeOfPartition(next)
        if (bytes > compactionDefaults.sliceBytesMin) break
        if (damaged.has(next)) last = next
      }
      const compaction = fullCompaction('salvage', manifest.entries, stats, {
        firstPartition: first,
        endPartition: last + 1,
      })
      if (freeBytes === undefined || compactionSpaceBytes(compaction, manifest, stats) <= freeBytes) return compaction
    }
    return undefined
  }

  /**
   * Returns a compaction of adjacent partitions that have a table without a leaf index. A damaged
   * partition is left to its salvage, which adds the index too.
   */
  #indexing(freeBytes: number | undefined): Compaction | undefined {
    const { open, stats, partitions } = this.#options
    const manifest = this.#options.manifest()
    if (!partitions.dotSets.isAnyTracked || manifest === this.#indexedManifest) return undefined
    const lacking = manifest.entries.filter(
      ({ tableId }) => !hasLeafIndex(open.get(tableId)!.meta) && !stats.get(tableId)!.isGrowing,
    )
    if (lacking.length === 0) this.#indexedManifest = manifest
    const wanted = new Set(lacking.flatMap(partitionsOf)).difference(
      this.#tooLarge.union(new Set(this.damagedPartitions())),
    )
    if (wanted.size === 0) return undefined
    const later = [...wanted].filter((partition) => partition >= this.#firstChoice)
    const firstPartition = Math.min(...(later.length > 0 ? later : wanted))
    const bytesMax = Math.min(compactionDefaults.sliceBytesMax, freeBytes ?? Number.POSITIVE_INFINITY)
    let endPartition = firstPartition + 1
    for (let bytes = this.#sizeOfPartition(firstPartition); wanted.has(endPartition); endPartition++) {
      bytes += this.#sizeOfPartition(endPartition)
      if (bytes > bytesMax) break
    }
    const compaction = fullCompaction('index', manifest.entries, stats, { firstPartition, endPartition })
    if (freeBytes === undefined || compactionSpaceBytes(compaction, manifest, stats) <= freeBytes) return compaction
    this.#firstChoice = endPartition
    return undefined
  }

  #sizeOfPartition(partition: number): number {
    const { manifest, stats } = this.#options
    return manifest()
      .stackOf(partition)
      .reduce((sum, { tableId }) => sum + rangeBytes(stats.get(tableId)!, partition, partition + 1), 0)
  }
}

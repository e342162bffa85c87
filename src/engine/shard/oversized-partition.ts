/**
 * Finds a partition that is about to outgrow its node, for the status. The usual cause is one
 * `{tag}` with too many keys. A partition cannot be split, and a compaction writes all of it as one
 * table. That needs:
 *
 *   table    a file within the limit of the format
 *   memory   a filter and an index, which the writer holds until the end, outside the budget
 *   disk     space for a second copy
 *
 * The sizes come from the indexes of the tables, so the search reads nothing from the disk.
 */
import { keyText } from '../../base/bytes.ts'
import { SharedText } from '../../base/memory/shared-text.ts'
import { StorageLimits } from '../../config.ts'
import { tagOrKeyOf } from '../../model/slots.ts'
import type { ShardStore } from '../storage/store.ts'
import { readKeySample } from '../storage/tables/format/key-sample.ts'
import { hasLeafIndex, LeafIndex } from '../storage/tables/format/leaf-index.ts'
import { MetaWord } from '../storage/tables/format/sstable.ts'
import { blockOffset, firstBlockOf } from '../storage/tables/format/sstable-meta.ts'
import { partitionsOf } from '../storage/tables/partition-range.ts'

/** The size of a partition in tables, including the records that compactions have yet to drop. */
type PartitionSize = { bytes: number; keys: number }

export type OversizedPartition = Readonly<PartitionSize> & {
  readonly partition: number
  readonly limit: 'table' | 'memory' | 'disk'
  /** The start of the tag that most of the keys have, as printable ASCII. */
  readonly tag?: string | undefined
}

type SizedStore = Pick<ShardStore, 'options' | 'tables' | 'budget'>

const tagBytesMax = 64
const intervalMs = 5000

export function readOversizedPartition(memory: SharedArrayBuffer): OversizedPartition | undefined {
  const text = new SharedText(memory, 0).read()
  return text ? JSON.parse(text) : undefined
}

export class PartitionSizeCheck {
  readonly #store: SizedStore
  readonly #shared: SharedText
  #nextMs = 0

  constructor(store: SizedStore) {
    this.#store = store
    this.#shared = new SharedText(store.options.memory.oversized, 0)
  }

  tick(monotonicMs: number): void {
    if (monotonicMs < this.#nextMs) return
    this.#nextMs = monotonicMs + intervalMs
    const text = JSON.stringify(this.#find()) ?? ''
    // A reader gets nothing during a write, so needless writes would make the warning flicker.
    if (text !== this.#shared.read()) this.#shared.write(text)
  }

  /** Returns the largest partition that is near a limit. */
  #find(): OversizedPartition | undefined {
    let found: OversizedPartition | undefined
    for (const [partition, size] of this.#sizes()) {
      const limit = this.#limitOf(size)
      if (limit !== undefined && size.bytes > (found?.bytes ?? 0)) found = { partition, limit, ...size }
    }
    return found && { ...found, tag: this.#commonTagOf(found.partition) }
  }

  #limitOf({ bytes, keys }: PartitionSize): OversizedPartition['limit'] | undefined {
    const { options, budget } = this.#store
    const { shards, budgetBytes, memoryBytes = shards * budgetBytes } = options
    if (bytes > StorageLimits.partitionBytesWarn) return 'table'
    if (keys * StorageLimits.compactionBytesPerKey > memoryBytes * StorageLimits.jobMemoryShare) return 'memory'
    // The status reports a full disk separately. Every partition would otherwise seem too large for
    // it. `diskBytes` is one shard's share of the free space, so the warning comes when a second
    // copy would take more than half of all free space.
    return !budget.isDiskFull && 2 * bytes > shards * budget.diskBytes ? 'disk' : undefined
  }

  #sizes(): ReadonlyMap<number, PartitionSize> {
    const { reads, snapshot } = this.#store.tables
    const metas = new Map(reads.metas())
    const sizes = new Map<number, PartitionSize>()
    for (const entry of snapshot.entries) {
      const meta = metas.get(entry.tableId)
      // A table that could not be opened has no metadata. The status reports it as damaged instead.
      if (meta === undefined) continue
      for (const partition of partitionsOf(entry)) {
        const [first, end] = [firstBlockOf(meta, 0, partition), firstBlockOf(meta, 0, partition + 1)]
        const size = sizes.get(partition) ?? { bytes: 0, keys: 0 }
        size.bytes += blockOffset(meta, 0, end) - blockOffset(meta, 0, first)
        // A partition without blocks in this table has no part in its leaf index either.
        if (first < end && hasLeafIndex(meta)) size.bytes += new LeafIndex(meta, partition).bytes
        size.keys += Math.round(((end - first) * meta[MetaWord.records]!) / meta[MetaWord.blocks]!)
        sizes.set(partition, size)
      }
    }
    return sizes
  }

  /** Returns the tag that more than half of a partition's keys have, by the samples of its tables. */
  #commonTagOf(partition: number): string | undefined {
    const { tables, options } = this.#store
    const metas = new Map(tables.reads.metas())
    const keysByTag = new Map<string, number>()
    let allKeys = 0
    for (const { tableId, firstPartition, endPartition } of tables.snapshot.entries) {
      const meta = metas.get(tableId)
      if (meta === undefined || partition < firstPartition || partition >= endPartition) continue
      for (const bucketId of options.tables.buckets().live) {
        // Read all samples. There are none if the table has no values of the bucket.
        const { keys = 0, samples = [] } = readKeySample(meta, bucketId, Number.POSITIVE_INFINITY) ?? {}
        for (const { key } of samples.filter((sample) => sample.partition === partition)) {
          allKeys += keys / samples.length
          const tag = tagOrKeyOf(key)
          // The key has no tag.
          if (tag.length === key.length) continue
          const text = keyText(tag.subarray(0, tagBytesMax))
          keysByTag.set(text, (keysByTag.get(text) ?? 0) + keys / samples.length)
        }
      }
    }
    const [tag] = keysByTag.entries().find(([, keys]) => keys > allKeys / 2) ?? []
    return tag?.replace(/[^ -~]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`)
  }
}

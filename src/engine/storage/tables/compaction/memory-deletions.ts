/**
 * Estimates, per partition, how many records in tables are deleted in memory. A compaction can drop
 * them without a flush first (compaction.ts). That frees space on a full disk, and in an idle
 * shard, where no flush writes the tombstones to tables.
 *
 * The count runs in slices and relies on the tables' Bloom filters, so it is approximate and
 * slightly old.
 */
import { Limits } from '../../../../config.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from '../../memory/arena.ts'
import type { HashIndex } from '../../memory/hash-index.ts'
import { bucketIdAt, flagsAt, keyBytesAt, keyStartAt, RecordFlag } from '../../record.ts'
import type { PartitionRange } from '../partition-range.ts'

/** The part of the store that the counts come from. */
export type DeletionsSource = {
  readonly arena: Arena
  readonly index: HashIndex
  /** Counts the tombstones in memory. */
  readonly live: { readonly tombstones: number }
  mayBeInTables(partition: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): boolean
}

/** Index entries counted per slice, which takes one or two milliseconds. */
const sliceEntries = 16_384
/** Cost of visiting a chunk of the hash table, in entries. */
const chunkCost = 4
/** Estimated false-positive rate of filters with 12 bits per key. */
const falseShare = 0.01

export class MemoryDeletions {
  readonly #source: DeletionsSource
  readonly #counts = new Uint32Array(Limits.partitions)
  /** Position of the current count. Past the last partition, no count is running. */
  #partition: number = Limits.partitions
  #position = 0
  #found = 0
  /** Expected false positives that are not subtracted yet. */
  #falsePositives = 0
  #left = 0
  /** Number of tombstones when the last count started. The next count waits until it changes. */
  #tombstonesSeen = 0
  #nextMs = 0

  constructor(source: DeletionsSource) {
    this.#source = source
  }

  get isCounting(): boolean {
    return this.#partition < Limits.partitions
  }

  /** Returns how many records in a partition's tables are deleted in memory. */
  of(partition: number): number {
    return this.#counts[partition]!
  }

  /** Clears the counts of partitions whose deleted records were compacted away. */
  forget({ firstPartition, endPartition }: PartitionRange): void {
    this.#counts.fill(0, firstPartition, endPartition)
  }

  /** Discards all counts and starts again. */
  restart(): void {
    this.#counts.fill(0)
    this.#tombstonesSeen = 0
    this.#partition = Limits.partitions
    this.#nextMs = 0
  }

  /**
   * Counts one slice if tombstones have changed. Returns true when a count is complete and `of` has
   * new results. The next count starts at least `pauseMs` later.
   */
  tick(monotonicMs: number, pauseMs: number): boolean {
    if (!this.isCounting) {
      const { tombstones } = this.#source.live
      if (monotonicMs < this.#nextMs || tombstones === this.#tombstonesSeen) return false
      this.#tombstonesSeen = tombstones
      this.#partition = 0
      this.#position = 0
      this.#found = 0
      this.#falsePositives = 0
    }
    const { index } = this.#source
    for (this.#left = sliceEntries; this.#left > 0; ) {
      if (this.#position < index.directorySize(this.#partition)) {
        this.#position = index.visitChunk(this.#partition, this.#position, this.#visit)
        this.#left -= chunkCost
        continue
      }
      const falseHits = Math.min(this.#found, Math.floor(this.#falsePositives))
      this.#falsePositives -= falseHits
      this.#counts[this.#partition++] = this.#found - falseHits
      this.#position = 0
      this.#found = 0
      this.#left--
      if (this.#partition < Limits.partitions) continue
      this.#nextMs = monotonicMs + pauseMs
      return true
    }
    return false
  }

  readonly #visit = (address: number): void => {
    this.#left--
    const { arena } = this.#source
    const slab = address >>> wordsPerSlabBits
    const u8 = arena.u8[slab]!
    const at = (address & slabWordMask) << 2
    if ((flagsAt(u8, at) & RecordFlag.tombstone) === 0) return
    this.#falsePositives += falseShare
    const bucketId = bucketIdAt(arena.i32[slab]!, at)
    const keyBytes = keyBytesAt(u8, at)
    if (this.#source.mayBeInTables(this.#partition, bucketId, u8, keyStartAt(at), keyBytes)) this.#found++
  }
}

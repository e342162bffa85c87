/**
 * Visits the keys in some leaves of a partition, in slices between which the partition can be
 * written to. At the end of the pass, `collector` holds the newest entry
 * (tables/format/leaf-entry.ts) of every key. It stays current for as long as the pass is notified
 * of changes.
 *
 *   memory   first, in hash order: hashes from `#hashEnd` on are not visited yet
 *   tables   then, leaf by leaf in their leaf indexes; keys in memory are skipped
 *
 * A change at a visited position is applied at once. The pass picks up other changes when it
 * reaches them.
 *
 * Records also move: a flush moves them from memory to tables, and a write moves a key back. A
 * move counts as a removal at the old position and an addition at the new one. Each of them applies
 * only if the pass has visited that position.
 *
 * Hints are left out, because no other node has them. So are records of deleted buckets, and keys
 * without versions, which other replicas treat as absent.
 */
import { type HashSeed, KeyHash } from '../../../base/hashing/key-hash.ts'
import { hintBucketId, RepairLimits } from '../../../config.ts'
import { treeLeaves } from '../../../model/versions/hash-tree.ts'
import type { ActorTable } from '../../../model/versions/version-set.ts'
import type { FoundRecord } from '../found-record.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from '../memory/arena.ts'
import type { HashIndex } from '../memory/hash-index.ts'
import { LeafEntry } from '../tables/format/leaf-entry.ts'
import { type LeafGroup, positionOfLeaf } from '../tables/reads/leaf-reads.ts'
import type { Tables } from '../tables/tables.ts'

/** Collects the entries of a pass, also some of other leaves. An entry is valid only during the call. */
export type EntryCollector = {
  /** Discards everything, because the pass restarts. */
  clear(): void
  add(entry: LeafEntry): void
  /** Removes an entry that was added, because its key has changed. */
  remove(entry: LeafEntry): void
}

/** The part of the store that a pass reads. */
export type PassSource = {
  readonly arena: Arena
  readonly index: HashIndex
  readonly actors: ActorTable
  readonly tables: Tables
  readonly options: { readonly hashSeed: HashSeed; readonly isRetiredBucket: (bucketId: number) => boolean }
}

const allLeaves = Uint16Array.from({ length: treeLeaves }, (_, leaf) => leaf)
const hashes = 2 ** 32
/** Cost of visiting a chunk of the hash table, in records. */
const chunkCost = 4

export class PartitionPass {
  readonly partition: number
  readonly collector: EntryCollector
  readonly #source: PassSource
  readonly #leaves: Uint16Array
  readonly #hash: KeyHash
  readonly #entry = new LeafEntry()
  /** The buckets of which `collector` has received an entry. */
  readonly #buckets = new Set<number>()
  #lastBucketId = -1
  /** Hashes below this are visited in memory. */
  #hashEnd = 0
  /** Number of the pass's leaves that are visited in tables. */
  leavesVisited = 0
  /** The next leaves, while the pass is in the middle of reading them. */
  group: LeafGroup | undefined
  #left = 0

  /** `leaves` must be ascending, and not empty. */
  constructor(source: PassSource, partition: number, collector: EntryCollector, leaves: Uint16Array = allLeaves) {
    this.#source = source
    this.#hash = new KeyHash(source.options.hashSeed)
    this.#leaves = leaves
    this.partition = partition
    this.collector = collector
  }

  /** Whether everything has been visited. */
  get isDone(): boolean {
    return this.leavesVisited === this.#leaves.length
  }

  /** Whether `collector` may have entries of a bucket that was deleted since. */
  get hasRetiredBucket(): boolean {
    return this.#buckets.values().some((bucketId) => this.#source.options.isRetiredBucket(bucketId))
  }

  /** Starts the pass again. */
  restart(): void {
    this.collector.clear()
    this.#buckets.clear()
    this.#lastBucketId = -1
    this.#hashEnd = 0
    this.leavesVisited = 0
    this.group = undefined
  }

  /**
   * Prepares the next slice. Returns false if `group` must be loaded first.
   * @throws TABLE_CORRUPT, NOT_READY
   */
  prepare(): boolean {
    if (this.#hashEnd < hashes) return true
    const leaves = this.#leaves.subarray(this.leavesVisited)
    this.group ??= this.#source.tables.leafReads.groupOf(this.partition, leaves, RepairLimits.repairStepBytes)
    return this.group.refresh()
  }

  /**
   * Visits about `records` more records, right after `prepare` has returned true. If it reaches the
   * end of memory or of the group earlier, returns how many are left.
   */
  advance(records: number): number {
    this.#left = records
    if (this.group === undefined) this.#advanceInMemory()
    else this.#advanceInTables(this.group)
    return this.#left
  }

  #advanceInMemory(): void {
    const { index } = this.#source
    while (this.#hashEnd < hashes && this.#left > 0) {
      const size = index.directorySize(this.partition)
      // The hash table may have been resized. The hash still tells what was visited.
      const position = Math.floor((this.#hashEnd / hashes) * size)
      const next = index.visitChunk(this.partition, position, this.#visitInMemory)
      this.#hashEnd = size === 0 ? hashes : (next / size) * hashes
      this.#left -= chunkCost
    }
  }

  readonly #visitInMemory = (address: number, hash: number): void => {
    if (hash >>> 0 < this.#hashEnd) return
    this.#add(this.#entryAt(address))
    this.#left--
  }

  #advanceInTables(group: LeafGroup): void {
    const lastLeaf = group.leaves.at(-1)!
    while (this.#left > 0 && !this.#isVisited(lastLeaf)) {
      // Most leaves of a small partition are empty.
      const next = Math.min(group.nextLeaf, lastLeaf)
      if (next > this.#leaves[this.leavesVisited]!) this.leavesVisited = positionOfLeaf(this.#leaves, next)
      this.#left -= group.visit(this.#leaves[this.leavesVisited++]!, this.#entry, this.#visitInTables)
    }
    if (this.#isVisited(lastLeaf)) this.group = undefined
  }

  readonly #visitInTables = (): void => {
    const { bucketId, u8, keyStart, keyEnd } = this.#entry
    this.#hash.update(bucketId, u8, keyStart, keyEnd)
    const address = this.#source.index.find(this.partition, this.#hash.low, bucketId, u8, keyStart, keyEnd - keyStart)
    if (address === 0) this.#add(this.#entry)
  }

  /**
   * Updates the pass after a record was published in memory. `gone` is the record that it replaced
   * there. If that is 0, `hidden` is the table record that it now hides, if any.
   */
  published(hash: number, address: number, gone: number, hidden: FoundRecord | undefined): void {
    const isBehind = hash >>> 0 < this.#hashEnd
    if (gone !== 0 && isBehind) this.#remove(this.#entryAt(gone))
    if (hidden !== undefined) {
      const entry = this.#entry.setRecord(hidden.u8, hidden.i32, hidden.at, this.#source.actors)
      if (this.#isVisited(entry.leaf)) this.#remove(entry)
    }
    if (isBehind) this.#add(this.#entryAt(address))
  }

  /** Updates the pass before a record leaves memory because a table has it now. */
  flushed(hash: number, address: number): void {
    // Leaves are visited only after all of memory.
    if (hash >>> 0 >= this.#hashEnd) return
    const entry = this.#entryAt(address)
    if (!this.#isVisited(entry.leaf)) this.#remove(entry)
  }

  #isVisited(leaf: number): boolean {
    return this.isDone || (this.leavesVisited > 0 && leaf < this.#leaves[this.leavesVisited]!)
  }

  #entryAt(address: number): LeafEntry {
    const { arena, actors } = this.#source
    const slab = address >>> wordsPerSlabBits
    return this.#entry.setRecord(arena.u8[slab]!, arena.i32[slab]!, (address & slabWordMask) << 2, actors)
  }

  #add(entry: LeafEntry): void {
    if (!this.#isCompared(entry)) return
    if (entry.bucketId !== this.#lastBucketId) this.#buckets.add(entry.bucketId)
    this.#lastBucketId = entry.bucketId
    this.collector.add(entry)
  }

  #remove(entry: LeafEntry): void {
    if (this.#isCompared(entry)) this.collector.remove(entry)
  }

  #isCompared({ bucketId, hasVersions }: LeafEntry): boolean {
    return hasVersions && bucketId !== hintBucketId && !this.#source.options.isRetiredBucket(bucketId)
  }
}

/**
 * Keeps hash trees of partitions that have replicas on other nodes (model/versions/hash-tree.ts). A
 * tree is built in steps by a pass over the partition (partition-passes.ts), and then kept current.
 * When a record is replaced, its contribution is removed. Records that all replicas may forget are
 * removed as more writes become stable (record-tree.ts). Some changes come without notification,
 * for example when a transfer adds a table. The tree is then dropped, and nothing is read until
 * repair asks for it again.
 */
import { Limits } from '../../../config.ts'
import { type HashTree, treeWords } from '../../../model/versions/hash-tree.ts'
import { joinStable, nothingStable, type Stable } from '../../../model/versions/stability.ts'
import type { HashIndex } from '../memory/hash-index.ts'
import type { StepDone } from '../tables/reads/leaf-reads.ts'
import { RecordTree } from './record-tree.ts'
import { type CheckedStore, type FollowedTree, TreeChecker } from './tree-checker.ts'

/**
 * Share of a shard's memory for the lists of records that will leave hash trees (purge-list.ts). A
 * full list omits the records that leave last, and its tree is rebuilt when they do.
 */
const purgeListShare = 1 / 16

/** The part of the store that this class uses. */
export type TreesStore = CheckedStore & {
  readonly options: { readonly budgetBytes: number }
  readonly index: Pick<HashIndex, 'entriesOf'>
}

/** A build counts as abandoned if no step was requested for this long. */
const abandonedMs = 60_000

export class PartitionTrees {
  readonly #store: TreesStore
  /** Trees that are complete, being built, or dropped. A dropped one is empty. */
  readonly #trees = new Map<number, FollowedTree>()
  readonly #stable = new Map<number, Stable>()
  /** When each unfinished build was last continued. */
  readonly #continuedMs = new Map<number, number>()
  readonly #watchedFromEmpty = new Set<number>()
  readonly checker: TreeChecker
  #nowMs = 0
  /** Records of the shard in memory and tables. They are counted at most once per tick. */
  #records: number | undefined

  constructor(store: TreesStore) {
    this.#store = store
    this.checker = new TreeChecker(store, this)
  }

  /** Returns the tree of a partition if it is complete. */
  treeOf(partition: number): HashTree | undefined {
    const present = this.#trees.get(partition)
    return present?.pass.isDone === true ? present.tree.hashes : undefined
  }

  /**
   * Returns the memory to keep free for trees. They are built one by one over minutes, so the first
   * one reserves the memory of all. A node outside a cluster has none.
   */
  plannedBytes(shards: number): number {
    if (this.#trees.size === 0 && this.#stable.size === 0) return 0
    let bytes = Math.ceil(Limits.partitions / shards) * 4 * treeWords
    for (const { tree } of this.#trees.values()) bytes += tree.purgeList.bytes
    return bytes
  }

  /**
   * Runs one step of building the tree of a partition. Call it until `treeOf` returns the tree.
   * Nothing is read between two steps. Errors: TABLE_CORRUPT, DISK_FAILED, and NOT_READY while a
   * table has no leaf index.
   */
  build(partition: number, done: StepDone): void {
    if (!this.#trees.has(partition)) this.#trees.set(partition, this.follow(partition))
    const { pass } = this.#trees.get(partition)!
    if (pass.isDone) return done(undefined, 0)
    this.#continuedMs.set(partition, this.#nowMs)
    this.#store.passes.step(pass, (error, bytesRead) => {
      if (error !== undefined || pass.isDone) this.#continuedMs.delete(partition)
      done(error, bytesRead)
    })
  }

  /** Whether a build has begun, and has not ended, failed or been abandoned. */
  isBuilding(partition: number): boolean {
    return this.#nowMs < (this.#continuedMs.get(partition) ?? Number.NEGATIVE_INFINITY) + abandonedMs
  }

  /** Returns an empty tree with a new pass. */
  follow(partition: number): FollowedTree {
    const tree = new RecordTree(this.stableOf(partition), () => this.#purgeListBytesMax(partition))
    return { tree, pass: this.#store.passes.follow(partition, tree) }
  }

  /** Divides the memory for purge lists among the partitions, in proportion to their records. */
  #purgeListBytesMax(partition: number): number {
    const { index, tables, options } = this.#store
    if (this.#records === undefined) {
      this.#records = tables.storedRecords
      for (let each = 0; each < Limits.partitions; each++) this.#records += index.entriesOf(each)
    }
    const own = index.entriesOf(partition) + tables.leafReads.entriesOf(partition)
    return purgeListShare * options.budgetBytes * (own / Math.max(1, own, this.#records))
  }

  /**
   * Call when all replicas of a partition have the writes in `stable`, which only grows. Removes
   * what may now be forgotten from the tree.
   */
  joinStable(partition: number, stable: Stable): void {
    const before = this.stableOf(partition)
    const joined = joinStable(before, stable)
    if (joined === before) return
    this.#stable.set(partition, joined)
    const present = this.#trees.get(partition)
    if (present?.tree.growStable(joined) === false) present.pass.restart()
    this.checker.growStable(partition, joined)
  }

  /** Returns the writes that all replicas of a partition are known to have in this process run. */
  stableOf(partition: number): Stable {
    return this.#stable.get(partition) ?? nothingStable
  }

  /** Call when a partition without data gets its dot set. */
  beginEmpty(partition: number): void {
    this.#watchedFromEmpty.add(partition)
  }

  /**
   * Whether all data of a partition has come with a notification in this process run, so that the
   * shard has seen its dots.
   */
  isWatchedFromEmpty(partition: number): boolean {
    return this.#watchedFromEmpty.has(partition)
  }

  /** Drops the tree of a partition, because its data has changed without notification. */
  drop(partition: number): void {
    this.#watchedFromEmpty.delete(partition)
    this.#store.passes.restart(partition)
  }

  /** Call every 20 to 100 ms. */
  tick(nowMs: number): void {
    this.#nowMs = nowMs
    this.#records = undefined
    this.checker.tick(nowMs)
  }
}

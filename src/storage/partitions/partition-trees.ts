/**
 * Keeps hash trees of partitions that have replicas on other nodes (versions/hash-tree.ts). A tree
 * is built at its first use by a pass over the partition (partition-passes.ts), and then kept
 * current. When a record is replaced, its contribution is removed. Records that all replicas may
 * forget are removed as more writes become stable (record-tree.ts). Some changes come without
 * notification, for example when a bucket is deleted. The trees are then dropped, and rebuilt at
 * their next use.
 *
 * Trees are also checked: one at a time is slowly built a second time and compared. If the two
 * differ, a change was missed or the data is corrupt. The difference is reported, and the new tree
 * replaces the old one.
 */
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { type HashTree, treeWords } from '../../versions/hash-tree.ts'
import { joinStable, nothingStable, type Stable } from '../../versions/stability.ts'
import type { PartitionPass } from './partition-pass.ts'
import type { PartitionPasses, StepDone } from './partition-passes.ts'
import type { RecordHasher } from './record-hasher.ts'
import { RecordTree } from './record-tree.ts'

type PartitionTree = { readonly tree: RecordTree; readonly pass: PartitionPass }

/** Pause between two checks. All trees of a node are checked within an hour and a half. */
const checkPauseMs = 5_000
/** Records that a check visits per tick: less than a hundredth of the thread's time. */
const checkRecords = 512

export class PartitionTrees {
  readonly #passes: PartitionPasses
  readonly #recordHasher: RecordHasher
  readonly #report: (error: SunwiseError) => void
  /** Trees that are complete or being built. */
  readonly #trees = new Map<number, PartitionTree>()
  readonly #stable = new Map<number, Stable>()
  #check: PartitionTree | undefined
  #checkedLast = -1
  #nextCheckMs = Number.NEGATIVE_INFINITY

  /** Number of trees compared with their data, and of those that differed. */
  checks = 0
  differences = 0

  constructor(passes: PartitionPasses, recordHasher: RecordHasher, report: (error: SunwiseError) => void) {
    this.#passes = passes
    this.#recordHasher = recordHasher
    this.#report = report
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

  /** Whether a step of a build is waiting to run. */
  isBuilding(partition: number): boolean {
    const present = this.#trees.get(partition)
    return present !== undefined && this.#passes.isWanted(present.pass)
  }

  /**
   * Runs one step of building the tree of a partition. Call it until `treeOf` returns the tree.
   * Nothing is read between two steps. Errors: TABLE_CORRUPT, DISK_FAILED.
   */
  build(partition: number, done: StepDone): void {
    if (this.treeOf(partition) !== undefined) return done(undefined, 0)
    if (!this.#trees.has(partition)) {
      const tree = this.#emptyTree(partition)
      this.#trees.set(partition, { tree, pass: this.#passes.follow(partition, tree) })
    }
    const present = this.#trees.get(partition)!
    this.#passes.step(present.pass, (error, bytesRead) => {
      if (error !== undefined && this.#trees.get(partition) === present) this.#trees.delete(partition)
      done(error, bytesRead)
    })
  }

  #emptyTree(partition: number): RecordTree {
    return new RecordTree(this.#recordHasher, this.stableOf(partition))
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
    if (present?.tree.growStable(joined) === false) this.#invalidate(partition, present)
    if (this.#check?.pass.partition === partition && !this.#check.tree.growStable(joined)) this.#endCheck()
  }

  /** Returns the writes that all replicas of a partition are known to have in this run. */
  stableOf(partition: number): Stable {
    return this.#stable.get(partition) ?? nothingStable
  }

  /** Drops all trees, because the data has changed without notification. */
  clear(): void {
    for (let partition = 0; partition < Limits.partitions; partition++) this.drop(partition)
  }

  /** Drops the tree of a partition, because its data has changed without notification. */
  drop(partition: number): void {
    if (this.#check?.pass.partition === partition) this.#endCheck()
    const present = this.#trees.get(partition)
    if (present !== undefined) this.#invalidate(partition, present)
    this.#passes.restart(partition)
  }

  /** Restarts a tree that is still being built. Drops a complete one until its next use. */
  #invalidate(partition: number, { pass }: PartitionTree): void {
    if (!pass.isDone) return pass.restart()
    this.#passes.leave(pass)
    this.#trees.delete(partition)
  }

  get isChecking(): boolean {
    return this.#check !== undefined
  }

  /** Continues the current check, or starts one if it is due. Call it every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (this.#check === undefined) {
      if (nowMs < this.#nextCheckMs) return
      this.#nextCheckMs = nowMs + checkPauseMs
      this.#beginCheck()
    }
    const check = this.#check
    if (check === undefined) return
    const { pass } = check
    try {
      this.#passes.advanceInBackground(pass, checkRecords)
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      // The check for damaged tables will find the cause.
      return this.#endCheck()
    }
    if (!pass.isDone) return
    this.#nextCheckMs = nowMs + checkPauseMs
    this.#evaluate(check)
  }

  #beginCheck(): void {
    for (let ahead = 1; ahead <= Limits.partitions; ahead++) {
      const partition = (this.#checkedLast + ahead) % Limits.partitions
      if (this.treeOf(partition) === undefined) continue
      this.#checkedLast = partition
      const tree = this.#emptyTree(partition)
      this.#check = { tree, pass: this.#passes.follow(partition, tree) }
      return
    }
  }

  #evaluate(check: PartitionTree): void {
    const { partition } = check.pass
    const present = this.#trees.get(partition)
    this.checks++
    if (present === undefined || present.tree.hashes.equals(check.tree.hashes)) return this.#endCheck()
    this.differences++
    this.#passes.leave(present.pass)
    this.#trees.set(partition, check)
    this.#check = undefined
    const message = `The hash tree of partition ${partition} did not match its data and was rebuilt. Earlier comparisons may have missed differences between replicas`
    this.#report(new SunwiseError('INTERNAL', message))
  }

  #endCheck(): void {
    if (this.#check !== undefined) this.#passes.leave(this.#check.pass)
    this.#check = undefined
  }
}

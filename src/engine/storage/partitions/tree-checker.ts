/**
 * Checks hash trees against their data, as the last part of the scrub (tables/checks/scrubber.ts).
 * After each pass of the scrub over the tables, one tree after the other is built a second time, at
 * the rate of the scrub. If the two differ, a change was missed or memory is corrupt. The
 * difference is reported, and the tree is dropped.
 */

import { SunwiseError } from '../../../base/errors.ts'
import { addTo } from '../../../base/memory/shared-counter.ts'
import { Limits } from '../../../config.ts'
import type { HashTree } from '../../../model/versions/hash-tree.ts'
import type { Stable } from '../../../model/versions/stability.ts'
import type { Tables } from '../tables/tables.ts'
import type { PartitionPass } from './partition-pass.ts'
import type { PartitionPasses } from './partition-passes.ts'
import type { RecordTree } from './record-tree.ts'

/** A tree, and the pass that builds it and keeps it current. */
export type FollowedTree = { readonly tree: RecordTree; readonly pass: PartitionPass }

/** The part of the store that this class uses. */
export type CheckedStore = {
  readonly options: {
    readonly tables: { readonly scrubBytesPerSecond: number; readonly report: (error: SunwiseError) => void }
  }
  readonly passes: PartitionPasses
  readonly tables: Tables
}

export type CheckedTrees = {
  treeOf(partition: number): HashTree | undefined
  follow(partition: number): FollowedTree
  drop(partition: number): void
}

/** Limits the share of the thread's time that steps take if they read little. */
const stepPauseMsMin = 100

export class TreeChecker {
  readonly #store: CheckedStore
  readonly #trees: CheckedTrees
  /** The scrub's passes when the last round began, and the next partition of that round. */
  #scrubPasses = 0
  #nextPartition: number = Limits.partitions
  #check: FollowedTree | undefined
  #nextStepMs = Number.NEGATIVE_INFINITY
  /** Number of trees compared with their data, and of those that differed. */
  checks = 0
  differences = 0

  constructor(store: CheckedStore, trees: CheckedTrees) {
    this.#store = store
    this.#trees = trees
  }

  get isChecking(): boolean {
    return this.#check !== undefined
  }

  /** Runs a step if one is due. Call it every 20 to 100 ms. */
  tick(nowMs: number): void {
    if (nowMs < this.#nextStepMs) return
    const { passes, tables, options } = this.#store
    this.#check ??= this.#next()
    const check = this.#check
    if (check === undefined) return
    this.#nextStepMs = Number.POSITIVE_INFINITY
    passes.step(check.pass, (error, bytesRead) => {
      addTo(tables.scrubber.bytesChecked, bytesRead)
      this.#nextStepMs = nowMs + Math.max(stepPauseMsMin, (1000 * bytesRead) / options.tables.scrubBytesPerSecond)
      if (check !== this.#check || (error === undefined && !check.pass.isDone)) return
      this.#end()
      // After an error, the check of the tables finds the cause.
      if (error === undefined) this.#compare(check)
    })
  }

  /** Keeps the second tree in step with the first. Skips it if it would have to be built again. */
  growStable(partition: number, stable: Stable): void {
    if (this.#check?.pass.partition === partition && !this.#check.tree.growStable(stable)) this.#end()
  }

  #next(): FollowedTree | undefined {
    const { passes } = this.#store.tables.health
    if (this.#nextPartition === Limits.partitions && passes > this.#scrubPasses) {
      this.#scrubPasses = passes
      this.#nextPartition = 0
    }
    while (this.#nextPartition < Limits.partitions) {
      const partition = this.#nextPartition++
      if (this.#trees.treeOf(partition) !== undefined) return this.#trees.follow(partition)
    }
    return undefined
  }

  #compare({ tree, pass: { partition } }: FollowedTree): void {
    const first = this.#trees.treeOf(partition)
    if (first === undefined) return
    this.checks++
    if (first.equals(tree.hashes)) return
    this.differences++
    this.#trees.drop(partition)
    const message = `The hash tree of partition ${partition} did not match its data and is rebuilt. Earlier comparisons may have missed differences between replicas`
    this.#store.options.tables.report(new SunwiseError('INTERNAL', message))
  }

  #end(): void {
    this.#store.passes.leave(this.#check!.pass)
    this.#check = undefined
  }
}

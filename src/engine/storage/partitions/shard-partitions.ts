/**
 * A shard's side of replicated partitions: their dot sets, hash trees, resyncs and drops. It
 * carries out what the state machine decides (cluster/repair/partition-replica.ts). State that
 * must survive a crash is written to the log before the shard acts on it.
 *
 * The shard makes one decision by itself: it starts a resync of a partition that may have lost
 * data. That empties the dot set, so that missing data never looks deleted. A resync is only in
 * memory. Each start begins it again for partitions that the catalog lists as damaged or to resync.
 */

import { Limits } from '../../../config.ts'
import type { DotSet } from '../../../model/versions/dot-set.ts'
import { nothingStable, type Stable } from '../../../model/versions/stability.ts'
import type { CommitLog } from '../log/commit-log.ts'
import type { LogActors } from '../log/log-actors.ts'
import { ControlKind, type DotSetsKind, encodeDropped, encodeTrackedDotSets } from '../log/log-control.ts'
import { PartitionDotSets, type ReplicatedPartitions } from '../log/partition-dot-sets.ts'
import type { ShardMemory } from '../shard-memory.ts'
import { PartitionFlags } from '../tables/reads/partition-flags.ts'
import { DroppedPartitions, type DroppedStore } from './dropped-partitions.ts'
import { PartitionTrees, type TreesStore } from './partition-trees.ts'
import { DotsPublisher } from './shared-dots.ts'

/** The part of the store that this class uses. */
export type PartitionedStore = DroppedStore &
  TreesStore & {
    readonly options: { readonly memory: ShardMemory }
    readonly actors: LogActors
    readonly purger: { forget(partition: number): void }
    readonly ingests: { isChanging(partition: number): boolean }
    readonly log: CommitLog
    logControl(encode: () => Uint8Array): boolean
  }

export class ShardPartitions {
  readonly #store: PartitionedStore
  readonly #flags: PartitionFlags
  readonly dotSets = new PartitionDotSets()
  readonly sharedDots: DotsPublisher
  /** Hash trees of partitions, and what is stable in each partition. */
  readonly trees: PartitionTrees
  readonly dropped: DroppedPartitions
  readonly salvageable = new Set<number>()
  /**
   * Each partition's resync generation. The generation distinguishes exchanges that began before a
   * data loss from exchanges that began after it.
   */
  readonly #resyncGenerations = new Map<number, number>()
  /** Partitions that had writes before a resync emptied their dot sets. */
  readonly #hadWrites = new Set<number>()
  /** Actions that undo the partition changes in the open log group, in case it is not written. */
  readonly #undo: (() => void)[] = []
  #resets = 0
  /**
   * Log position of the new dot set of each partition that was repaired. It supersedes the
   * partition's earlier dot sets in the log.
   */
  readonly #replacedDotSets = new Map<number, number>()
  #damageVersionSeen = -1
  /** Partitions with damage in a table, as of the last `recordDamage`. */
  #damaged: ReadonlySet<number> = new Set()
  /** The shard needs another actor: a partition's dot set no longer covers all dots of the current one. */
  wantsActor = false

  constructor(store: PartitionedStore) {
    this.#store = store
    this.trees = new PartitionTrees(store)
    this.dropped = new DroppedPartitions(store)
    this.#flags = new PartitionFlags(store.options.memory.tables.control)
    this.sharedDots = new DotsPublisher(store.options.memory.dots, {
      actors: () => store.actors,
      completeDotSetOf: (partition) =>
        this.#resyncGenerations.has(partition) || this.dotSets.lagsBehindLog(partition)
          ? undefined
          : this.dotSets.dotSetOf(partition),
      isAhead: (partition) => store.ingests.isChanging(partition),
      stableOf: (partition) => this.trees.stableOf(partition).vector,
    })
  }

  /** Call when the open log group was written. Its partition changes can no longer be undone. */
  onWritten(): void {
    this.#undo.length = 0
  }

  /** Undoes the partition changes of the open log group, which was dropped. */
  dropUnwritten(): void {
    for (const undo of this.#undo.splice(0).reverse()) undo()
    this.#replacedDotSets.clear()
  }

  /**
   * Tracks partitions that have replicas on other nodes from now on. Their dot sets are written to
   * the log before any version from those nodes. `areEmpty`: this replica is new to them and has no
   * data. `needResync`: it had data, and may have lost some. Returns false if the log has no space
   * or if data of a dropped partition is left. Nothing is tracked then: try again later.
   */
  track(partitions: readonly number[], areEmpty: boolean, needResync = false): boolean {
    const fresh = partitions.filter((partition) => this.dotSets.dotSetOf(partition) === undefined)
    // If the node finds that its files are stale, partitions that were already tracked are lost
    // too.
    if (needResync) for (const partition of partitions) if (!fresh.includes(partition)) this.ensureResync(partition)
    if (fresh.length === 0) return true
    if (!fresh.every((partition) => !this.dropped.has(partition) || this.#mayReturn(partition))) return false
    const dotSets = fresh
      .sort((a, b) => a - b)
      .map((partition) => ({
        partition,
        dotSet: this.dotSets.begun(partition, areEmpty || this.dropped.has(partition)),
      }))
    const encode = (): Uint8Array =>
      encodeTrackedDotSets(
        dotSets.map(({ partition, dotSet }) => ({ partition, dotSet: dotSet.encode(this.#store.actors) })),
      )
    if (!this.#store.logControl(encode)) return false
    for (const { partition, dotSet } of dotSets) {
      const isBack = this.dropped.has(partition)
      this.dotSets.take(partition, dotSet)
      if (!this.hasWrites(partition)) this.trees.beginEmpty(partition)
      if (isBack) {
        this.dropped.takeBack(partition)
        this.#store.purger.forget(partition)
        // A pass that was in progress during the drop still counts data that was removed since.
        this.trees.drop(partition)
      }
      this.#undo.push(() => {
        this.#untrack(partition)
        if (isBack) this.dropped.leaveGone(partition)
      })
    }
    for (const partition of fresh) {
      if (needResync || this.#damaged.has(partition)) this.startResync(partition)
      else this.sharedDots.onDotSet(partition)
    }
    return true
  }

  #untrack(partition: number): void {
    this.dotSets.untrack(partition)
    this.sharedDots.onDotSet(partition)
  }

  /** Whether all these partitions have dot sets that were written to the log. */
  areTracked(partitions: readonly number[]): boolean {
    return this.#undo.length === 0 && partitions.every((partition) => this.dotSets.dotSetOf(partition) !== undefined)
  }

  /**
   * Whether other replicas compare a partition with this one, or would if a crash undid its drop.
   * They may still need its tombstones and expired versions.
   */
  isCompared(partition: number): boolean {
    return this.dotSets.dotSetOf(partition) !== undefined || this.dropped.has(partition)
  }

  /**
   * Whether a dropped partition may start again with an empty dot set. None of its data may be
   * left, and it must have no dot of the current actor. Publishing a dot implies that all earlier
   * dots of its actor are here (partition-dot-sets.ts), which would be false. In that case the
   * shard requests another actor.
   */
  #mayReturn(partition: number): boolean {
    const isNamed = this.dotSets.nextCounter(partition) > 1
    if (isNamed) this.wantsActor = true
    return !isNamed && this.dropped.isGone(partition)
  }

  /**
   * Drops partitions whose data other nodes have. Everything in them but hints is deleted: first
   * the log records the drop, then the data in memory and tables is removed in the background
   * (dropped-partitions.ts). Returns false until the drop is on stable storage, or if the log has
   * no space. Call it again then.
   */
  drop(partitions: readonly number[]): boolean {
    const present = partitions.filter((partition) => !this.dropped.has(partition))
    if (present.length > 0 && !this.#store.logControl(() => encodeDropped(present))) return false
    for (const partition of present) {
      const dotSet = this.dotSets.dotSetOf(partition)
      if (dotSet !== undefined) this.#untrack(partition)
      this.#replacedDotSets.delete(partition)
      this.#hadWrites.delete(partition)
      this.salvageable.delete(partition)
      this.trees.drop(partition)
      this.dropped.drop(partition, this.#store.log.position)
      this.#undo.push(() => {
        this.dropped.takeBack(partition)
        if (dotSet !== undefined) this.dotSets.take(partition, dotSet)
      })
    }
    return partitions.every((partition) => this.dropped.mayRemove(partition))
  }

  /** Returns the generation of a partition's resync, or 0 if it has none. */
  resyncGeneration(partition: number): number {
    return this.#resyncGenerations.get(partition) ?? 0
  }

  /**
   * Whether a tracked partition is known to have had any write. An empty dot set proves nothing:
   * the log may have had no space for it (log/partition-dot-sets.ts).
   */
  hasWrites(partition: number): boolean {
    if (this.dotSets.hasDots(partition) || this.#hadWrites.has(partition)) return true
    return this.#store.tables.reads.hasBlocksOf(partition)
  }

  /** Starts a resync of a tracked partition in a new generation, and empties its dot set. */
  startResync(partition: number): void {
    if (this.dotSets.dotSetOf(partition) === undefined) return
    if (this.hasWrites(partition)) this.#hadWrites.add(partition)
    this.dotSets.reset(partition)
    this.#replacedDotSets.delete(partition)
    this.trees.drop(partition)
    if (this.dotSets.isReset(partition)) this.wantsActor = true
    // Derive the generation from the log position, which keeps growing across restarts.
    this.#resyncGenerations.set(partition, (this.#store.log.position + ++this.#resets) % 0x7fff_ffff || 1)
    this.#flags.setResyncing(partition, true)
    this.sharedDots.onDotSet(partition)
  }

  /** Starts a resync of a partition that may have lost data, unless one is in progress. */
  ensureResync(partition: number): void {
    if (!this.#resyncGenerations.has(partition)) this.startResync(partition)
  }

  /** Ends the resync of this generation, unless a salvage may still remove data. */
  completeResync(partition: number, generation: number): void {
    if (generation !== this.resyncGeneration(partition) || this.#damaged.has(partition) || this.#mayLose(partition))
      return
    this.endResync(partition)
  }

  /** Ends any resync. Reads of keys in blocks that are still damaged continue to fail. */
  endResync(partition: number): void {
    this.salvageable.delete(partition)
    this.#resyncGenerations.delete(partition)
    this.#flags.setResyncing(partition, false)
    this.sharedDots.onDotSet(partition)
  }

  /** Starts a resync of the partitions that were found damaged since the last call. */
  recordDamage(): void {
    const { tables } = this.#store
    if (tables.damageVersion === this.#damageVersionSeen) return
    this.#damageVersionSeen = tables.damageVersion
    const before = this.#damaged
    this.#damaged = new Set(tables.rewrites.damagedPartitions())
    for (const partition of this.#damaged) {
      if (!before.has(partition)) this.startResync(partition)
      this.#flags.setDamaged(partition, true)
    }
    for (const partition of before) {
      if (this.#damaged.has(partition)) continue
      this.salvageable.delete(partition)
      this.#flags.setDamaged(partition, false)
    }
  }

  /**
   * Lets a compaction remove the damaged blocks of a partition. The catalog must list it for a
   * resync. Call this again until the damage is gone. A table that cannot be opened or read needs
   * `mayDiscard`.
   */
  salvage(partition: number, { mayDiscard = false } = {}): void {
    if (!this.#damaged.has(partition)) return
    this.ensureResync(partition)
    if (!mayDiscard && this.#store.tables.hasUnreadable(partition)) return
    // Wait for a new actor. A write of the old one would replace its lost versions of the key.
    if (!this.dotSets.isReset(partition)) this.salvageable.add(partition)
  }

  /** Withdraws all permissions to salvage, because they may have been given without `mayDiscard`. */
  recordUnreadable(): void {
    this.salvageable.clear()
  }

  /** Restarts the resync, because the removed blocks may have held writes from after its start. */
  onSalvaged(partitions: readonly number[]): void {
    for (const partition of partitions) this.startResync(partition)
    this.recordDamage()
  }

  #mayLose(partition: number): boolean {
    return this.salvageable.has(partition) || this.#store.tables.salvaging.includes(partition)
  }

  /**
   * Adds the dot set of another replica to this one's, after everything that it covers was merged
   * here. Returns false and changes nothing if the log has no space.
   */
  joinDotSet(partition: number, dotSet: DotSet): boolean {
    const present = this.dotSets.dotSetOf(partition)
    if (present === undefined || !this.#logDotSet(partition, dotSet, ControlKind.trackedDotSets)) return false
    present.join(dotSet)
    this.sharedDots.onDotSet(partition)
    return true
  }

  /** Call when all replicas of a partition have the writes in `stable`. Its tombstones may then be purged. */
  joinStable(partition: number, stable: Stable): void {
    this.trees.joinStable(partition, stable)
    this.sharedDots.publish(partition)
  }

  /** Appends the dot set of a partition to the log. Returns false if there is no space. */
  #logDotSet(partition: number, dotSet: DotSet, kind: DotSetsKind): boolean {
    return this.#store.logControl(() =>
      encodeTrackedDotSets([{ partition, dotSet: dotSet.encode(this.#store.actors) }], kind),
    )
  }

  /**
   * Whether a partition has recovered its lost data, so that the catalog may forget the loss. Until
   * the catalog does, every start resets the partition's dot set. There are two conditions. The new
   * dot set must be on stable storage, so that it supersedes the old one in the log. And the shard
   * must have stopped using the actor whose writes were lost. Call it again until it returns true.
   */
  isComplete(partition: number): boolean {
    const dotSet = this.dotSets.dotSetOf(partition)
    if (this.#mayLose(partition)) return false
    if (dotSet === undefined) return true
    if (this.#resyncGenerations.has(partition) || this.dotSets.isReset(partition)) return false
    const replacedAt = this.#replacedDotSets.get(partition)
    if (replacedAt === undefined) {
      if (this.#logDotSet(partition, dotSet, ControlKind.replacedDotSets))
        this.#replacedDotSets.set(partition, this.#store.log.position)
      return false
    }
    return this.#store.log.isSynced(replacedAt)
  }

  /**
   * Returns the time up to which all replicas of a partition have the same expired versions.
   * Undefined if the partition has no other replicas.
   */
  stableMsOf(partition: number): number | undefined {
    return this.dotSets.dotSetOf(partition) === undefined ? undefined : this.trees.stableOf(partition).horizonMs
  }

  /**
   * Returns the replicated and the dropped partitions. A crash may bring back the data of a dropped
   * one, so its tombstones are still needed. Only those of the range say what is stable, because
   * the result is copied to a job's thread.
   */
  replicated(firstPartition = 0, endPartition: number = Limits.partitions): ReplicatedPartitions {
    const stableOf = (partition: number): Stable =>
      partition >= firstPartition && partition < endPartition ? this.trees.stableOf(partition) : nothingStable
    const dropped = this.dropped.all.map((partition): [number, Stable] => [partition, stableOf(partition)])
    return new Map([...this.dotSets.replicated(stableOf), ...dropped])
  }
}

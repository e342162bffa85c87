/**
 * Tracks the dots of a shard's partitions: the counters that this process run's actor has used, the
 * highest counter of every other actor, and a dot set for each partition with replicas on other
 * nodes (model/versions/dot-set.ts). The dot set says which writes have reached this replica.
 *
 * A partition whose only replica is here has all its writes and needs no dot set. Before the first
 * version from another node arrives, it gets a dot set that covers those writes. From then on, a
 * dot enters the dot set only when its version is published. The dot set must never be ahead of the
 * data: a dot that the dot set covers but the data lacks counts as replaced, and its version is
 * dropped if it arrives later.
 *
 * All of this is written to the head of every log segment (log-control.ts) and restored from the
 * log. Dot sets that do not fit there are left out. Such a dot set lags, which is safe.
 *
 * Hints are local to this node and are not versions of the partition (engine/shard/hint-record.ts).
 * They use no counters and never enter a dot set. Otherwise other nodes would look for dots that no
 * replica has.
 */
import { assert } from '../../../base/assert.ts'
import { hintBucketId, Limits } from '../../../config.ts'
import { DotSet } from '../../../model/versions/dot-set.ts'
import type { Stable } from '../../../model/versions/stability.ts'
import type { ActorTable } from '../../../model/versions/version-set.ts'
import { bucketIdAt, decodeRecord, flagsAt, RecordFlag, simpleActor, simpleCounter } from '../record.ts'
import { RecordVersions } from '../record-versions.ts'
import { type CounterEntry, type TrackedDotSet, trackedDotSetHeadBytes } from './log-control.ts'

/** Partition -> actor -> counter. */
export type HighestCounters = Map<number, Map<number, number>>

export function raiseCounter(highest: HighestCounters, partition: number, actor: number, counter: number): void {
  const counters = highest.get(partition) ?? new Map<number, number>()
  if (counters.size === 0) highest.set(partition, counters)
  if (counter > (counters.get(actor) ?? 0)) counters.set(actor, counter)
}

export class PartitionDotSets {
  /** This process run's actor. -1 before `adopt`. */
  #actor = -1
  /** Highest counter of this process run's actor, per partition. */
  readonly #counters = new Float64Array(Limits.partitions)
  /** Highest counters of other actors. */
  readonly #others: HighestCounters = new Map()
  /** Highest counters of versions that had lost when they arrived. They were acknowledged, but never published. */
  readonly #defeated: HighestCounters = new Map()
  /** Highest counters that recovery found too far ahead of a lagging dot set. */
  readonly #unrecorded: HighestCounters = new Map()
  #trackedCount = 0
  /** 1: some of this actor's data in the partition may be lost. Gaps between its dots may then be lost writes. */
  readonly #isReset = new Uint8Array(Limits.partitions)
  readonly #dotSets: (DotSet | undefined)[] = new Array(Limits.partitions).fill(undefined)
  readonly #versions = new RecordVersions()

  /** Returns the counter for the next write of this process run's actor in a partition. */
  nextCounter(partition: number): number {
    return this.#counters[partition]! + 1
  }

  useCounter(partition: number, counter: number): void {
    assert(counter > this.#counters[partition]!, 'A counter must never decrease')
    this.#counters[partition] = counter
  }

  /** The dot set of a partition with replicas on other nodes. Undefined if it has none. */
  dotSetOf(partition: number): DotSet | undefined {
    return this.#dotSets[partition]
  }

  /** Whether the dot set or a counter of a partition shows a write. */
  hasDots(partition: number): boolean {
    if (this.#dotSets[partition]?.isEmpty === false) return true
    return this.#counters[partition]! > 0 || (this.#others.get(partition)?.size ?? 0) > 0
  }

  /** Whether a tracked partition has seen a dot that its bases do not cover, even if its dot set lacks that dot. */
  hasGap(partition: number): boolean {
    const dotSet = this.#dotSets[partition]!
    const others = [...(this.#others.get(partition) ?? [])]
    return dotSet.hasGap || others.some(([actor, counter]) => counter > dotSet.base(actor))
  }

  /** Returns a dot set whose bases are the highest dots that a tracked partition has seen, also beyond gaps. */
  highestOf(partition: number): DotSet {
    const highest = new DotSet()
    for (const { actor, counter } of this.#dotSets[partition]!.tops()) highest.raiseBase(actor, counter)
    for (const counters of [this.#others, this.#defeated])
      for (const [actor, counter] of counters.get(partition) ?? []) highest.raiseBase(actor, counter)
    return highest
  }

  /** Call for a version that a merge does not store. It may still have replaced others. */
  onDefeated(partition: number, actor: number, counter: number): void {
    raiseCounter(this.#defeated, partition, actor, counter)
  }

  /** Whether any partition has replicas on other nodes. */
  get isAnyTracked(): boolean {
    return this.#trackedCount > 0
  }

  /** Returns the partitions with replicas on other nodes, for jobs on other threads. */
  replicated(stableOf: (partition: number) => Stable): ReplicatedPartitions {
    const partitions = new Map<number, Stable>()
    for (const [partition, dotSet] of this.#dotSets.entries()) {
      if (dotSet !== undefined) partitions.set(partition, stableOf(partition))
    }
    return partitions
  }

  /** Returns the first dot set of a partition. It covers all data written here, or nothing if `isEmpty`. */
  begun(partition: number, isEmpty: boolean): DotSet {
    assert(this.#dotSets[partition] === undefined, 'Only an untracked partition may get its first dot set')
    const dotSet = new DotSet()
    if (isEmpty) return dotSet
    if (this.#counters[partition]! > 0) dotSet.raiseBase(this.#actor, this.#counters[partition]!)
    for (const [actor, counter] of this.#others.get(partition) ?? []) dotSet.raiseBase(actor, counter)
    return dotSet
  }

  /** Adds a dot set from the log. It covers all records before it. */
  take(partition: number, dotSet: DotSet): void {
    const present = this.#dotSets[partition]
    if (present !== undefined) return present.join(dotSet)
    this.#dotSets[partition] = dotSet
    this.#trackedCount++
  }

  /**
   * Clears the dot set of a partition that lost unknown data. The dot set lags until other replicas
   * have restored the data, which is safe. If this process run's actor has written to the
   * partition, the run must switch to a new actor.
   */
  reset(partition: number): void {
    assert(this.#dotSets[partition] !== undefined, 'The partition must be tracked')
    this.#dotSets[partition] = new DotSet()
    if (this.#counters[partition]! > 0) this.#isReset[partition] = 1
  }

  /** Replaces a dot set during recovery. The log has such a dot set where data was lost. */
  replaceDotSet(partition: number, dotSet: DotSet): void {
    if (this.#dotSets[partition] === undefined) this.#trackedCount++
    this.#dotSets[partition] = dotSet
  }

  /** Whether the dot set was reset and the process run has not switched to a new actor since. */
  isReset(partition: number): boolean {
    return this.#isReset[partition] === 1
  }

  /** Removes a dot set that was just started, because the log record for it was not written. */
  untrack(partition: number): void {
    assert(this.#dotSets[partition] !== undefined, 'The partition must be tracked')
    this.#dotSets[partition] = undefined
    this.#trackedCount--
  }

  /** Sets this process run's actor, and continues from its counters. */
  adopt(actor: number): void {
    this.#actor = actor
    for (const [partition, counters] of this.#others) {
      const counter = counters.get(actor) ?? 0
      this.#counters[partition] = counter
      counters.delete(actor)
      // Only this node creates its dots, so gaps below the counter were never written.
      if (counter > 0) this.#dotSets[partition]?.raiseBase(actor, counter)
    }
  }

  /** Switches the process run to a new actor. */
  changeActor(actor: number): void {
    for (let partition = 0; partition < Limits.partitions; partition++) {
      const counter = this.#counters[partition]!
      if (counter > 0) this.recordCounter(partition, this.#actor, counter)
    }
    this.#counters.fill(0)
    this.#isReset.fill(0)
    this.#actor = actor
  }

  recordCounter(partition: number, actor: number, counter: number): void {
    raiseCounter(this.#others, partition, actor, counter)
  }

  /** Returns the highest counter of an actor that this shard has seen in a partition. 0: none. */
  highestCounter(partition: number, actor: number): number {
    // If the files are old, the dot set may have learned later writes of this process run's actor
    // from other nodes.
    if (actor === this.#actor) return this.#counters[partition]!
    return Math.max(this.#others.get(partition)?.get(actor) ?? 0, this.#dotSets[partition]?.top(actor) ?? 0)
  }

  /** Restores the dots of a record that recovery read from the log. */
  onReplayed(partition: number, u8: Uint8Array, i32: Int32Array, at: number): void {
    if (bucketIdAt(i32, at) === hintBucketId) return
    if (flagsAt(u8, at) & RecordFlag.simple) {
      const actor = simpleActor(u8, at)
      const counter = simpleCounter(u8, i32, at)
      this.recordCounter(partition, actor, counter)
      this.#replayDot(partition, actor, counter)
      return
    }
    const set = decodeRecord(u8, i32, at, 'none')
    for (const entry of set.vector) this.recordCounter(partition, entry.actor, entry.counter)
    for (const { actor, counter } of set.versions) this.#replayDot(partition, actor, counter)
  }

  #replayDot(partition: number, actor: number, counter: number): void {
    if (this.#dotSets[partition]?.add(actor, counter) === false)
      raiseCounter(this.#unrecorded, partition, actor, counter)
  }

  /** Whether a tracked partition's dot set still lacks a dot that recovery has found in the log. */
  lagsBehindLog(partition: number): boolean {
    const dots = this.#unrecorded.get(partition)
    return dots?.entries().some(([actor, counter]) => !this.#dotSets[partition]?.covers(actor, counter)) === true
  }

  /** Adds the versions of a published record to the partition's dot set. */
  onPublished(partition: number, u8: Uint8Array, i32: Int32Array, at: number): void {
    const dotSet = this.#dotSets[partition]
    if (dotSet === undefined || bucketIdAt(i32, at) === hintBucketId) return
    const versions = this.#versions
    for (versions.start(u8, at); versions.next(i32); )
      this.#recordDot(partition, dotSet, versions.actor, versions.counter)
  }

  #recordDot(partition: number, dotSet: DotSet, actor: number, counter: number): void {
    // This process run's own dots are published in order. A gap between them is a failed write that
    // no reader saw.
    if (actor === this.#actor && this.#isReset[partition] === 0) dotSet.raiseBase(actor, counter)
    // The dot set rejects a dot that is far ahead of the others. Keep its counter, because its
    // actor may later request its highest one.
    else if (!dotSet.add(actor, counter) && actor !== this.#actor) this.recordCounter(partition, actor, counter)
  }

  /** Returns the highest counters for the head of a segment. Leaves out other actors below `oldestActor`. */
  counters(oldestActor: number): CounterEntry[] {
    const entries: CounterEntry[] = []
    for (let partition = 0; partition < Limits.partitions; partition++) {
      const counter = this.#counters[partition]!
      if (counter > 0) entries.push({ partition, actor: this.#actor, counter })
      const others = this.#others.get(partition)
      if (others === undefined) continue
      for (const [actor, other] of others) if (actor >= oldestActor) entries.push({ partition, actor, counter: other })
    }
    return entries
  }

  /** Returns the dot sets for the head of a segment. */
  tracked(actors: ActorTable, bytesMax: number): TrackedDotSet[] {
    const dotSets = this.#dotSets.flatMap((dotSet, partition): [number, DotSet][] =>
      dotSet === undefined ? [] : [[partition, dotSet]],
    )
    return fittingDotSets(dotSets, actors, bytesMax)
  }
}

/** Partitions with replicas on other nodes, and the writes that all replicas of each have. */
export type ReplicatedPartitions = ReadonlyMap<number, Stable>

/**
 * Encodes dot sets in the order of their partitions, into at most `bytesMax` bytes together. A dot
 * set that does not fit is written as empty: it lags, which is safe. A run of adjacent empty dot
 * sets takes the space of one.
 */
export function fittingDotSets(
  dotSets: readonly (readonly [partition: number, dotSet: DotSet])[],
  actors: ActorTable,
  bytesMax: number,
): TrackedDotSet[] {
  const empty = new DotSet().encode(actors)
  const emptyBytes = trackedDotSetHeadBytes + empty.length
  const gaps = dotSets.filter(([partition], index) => index === 0 || dotSets[index - 1]![0] + 1 !== partition).length
  let left = bytesMax - gaps * emptyBytes
  return dotSets.map(([partition, dotSet]) => {
    if (dotSet.isEmpty) return { partition, dotSet: empty }
    const bytes = dotSet.encode(actors)
    // A dot set that is not empty may split a run of empty ones into two.
    const more = trackedDotSetHeadBytes + bytes.length + emptyBytes
    if (more > left) return { partition, dotSet: empty }
    left -= more
    return { partition, dotSet: bytes }
  })
}

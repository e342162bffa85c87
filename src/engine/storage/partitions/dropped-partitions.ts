/**
 * Partitions that this node has dropped, because other nodes have all of their data. Only hints in
 * them are still valid here (engine/shard/hint-record.ts). The data is removed in phases:
 *
 *   logged     the log records the drop (log-control.ts, kind 7). A power cut may still undo that,
 *              so the data stays.
 *   synced     the drop is on stable storage. Waits for records that were staged before.
 *   sweeping   removes records from the index in memory, some chunks at a time
 *   swept      waits for a flush that began earlier and may still write some of the records
 *   cutting    only tables have data left. Their manifest entries go, and a compaction keeps any
 *              hints (tables.ts).
 *   gone       nothing is left
 *
 * From the first phase on, the partition has no dot set and takes no writes. The head of each log
 * segment lists it, so a restart continues, and old tables or log records bring nothing back. A
 * node can be given the partition again only when the old data is gone. It then starts with an
 * empty dot set, like any new replica.
 *
 * Lock-free readers see the remaining data until it is removed, but no client gets it. The node
 * thread refuses requests for the partition from the epoch that took it away. After the epoch that
 * gives it back, other replicas are read until this one has caught up.
 */
import { assert } from '../../../base/assert.ts'
import { Limits } from '../../../config.ts'
import type { CommitLog } from '../log/commit-log.ts'
import type { HashIndex } from '../memory/hash-index.ts'
import type { StagedRecords } from '../memory/staged-records.ts'

/** The part of the store that this class uses. */
export type DroppedStore = {
  readonly index: Pick<HashIndex, 'directorySize' | 'visitChunk' | 'shrink'>
  readonly staged: Pick<StagedRecords, 'end' | 'published'>
  readonly log: Pick<CommitLog, 'isSynced'>
  /** Whether a flush or an ingest is running, whose table may have records that were dropped since. */
  readonly isFlushing: boolean
  isHint(address: number): boolean
  remove(address: number, hash: number): void
}

type Phase = 'logged' | 'synced' | 'sweeping' | 'swept' | 'cutting'

type PendingDrop = {
  phase: Phase
  /** Log position of the drop, and the number of records staged when it was on stable storage. */
  readonly loggedAt: number
  ordinal: number
  /** Next position of the sweep in the partition's directory, and the directory's size at that time. */
  position: number
  size: number
}

/**
 * Records checked per tick. Each chunk counts as a few more, even if it is empty, since a node that
 * leaves drops all partitions at once.
 */
const recordsPerTick = 4096
const recordsOfChunk = 8

export class DroppedPartitions {
  readonly #store: DroppedStore
  readonly #isDropped = new Uint8Array(Limits.partitions)
  /** Dropped partitions that may still have data. */
  readonly #pendingDrops = new Map<number, PendingDrop>()

  constructor(store: DroppedStore) {
    this.#store = store
  }

  /** Whether a partition was dropped and not reassigned. */
  has(partition: number): boolean {
    return this.#isDropped[partition] === 1
  }

  /** Whether records of a partition may be removed, except hints. */
  mayRemove(partition: number): boolean {
    return this.has(partition) && this.#pendingDrops.get(partition)?.phase !== 'logged'
  }

  isGone(partition: number): boolean {
    return this.has(partition) && !this.#pendingDrops.has(partition)
  }

  /** All dropped partitions, in order. */
  get all(): readonly number[] {
    const partitions: number[] = []
    for (let at = this.#isDropped.indexOf(1); at >= 0; at = this.#isDropped.indexOf(1, at + 1)) partitions.push(at)
    return partitions
  }

  /** Partitions whose remaining data is only in tables. */
  get inTables(): readonly number[] {
    return [...this.#pendingDrops].flatMap(([partition, { phase }]) => (phase === 'cutting' ? [partition] : []))
  }

  /** Starts to drop a partition. `loggedAt` is the end of the log record that says so. */
  drop(partition: number, loggedAt: number): void {
    assert(!this.has(partition), 'A partition must be dropped once')
    this.#isDropped[partition] = 1
    this.#pendingDrops.set(partition, { phase: 'logged', loggedAt, ordinal: 0, position: 0, size: 0 })
  }

  /** Repeats a drop during recovery. Removes the partition's records from memory at once. */
  replay(partition: number): void {
    if (this.has(partition)) return
    this.#isDropped[partition] = 1
    const pending: PendingDrop = { phase: 'sweeping', loggedAt: 0, ordinal: 0, position: 0, size: 0 }
    this.#pendingDrops.set(partition, pending)
    while (pending.phase === 'sweeping') this.#sweep(partition, pending)
  }

  /** Undoes a drop: the node was given the partition again, or the drop was not written to the log. */
  takeBack(partition: number): void {
    this.#isDropped[partition] = 0
    this.#pendingDrops.delete(partition)
  }

  /** Marks a partition as dropped again if its reassignment failed to be logged. It has no data. */
  leaveGone(partition: number): void {
    this.#isDropped[partition] = 1
  }

  /** Ends a drop. Call when only the hints of a partition remain in tables. */
  cut(partition: number): void {
    this.#pendingDrops.delete(partition)
  }

  /** Whether a drop is in progress. */
  get isActive(): boolean {
    return this.#pendingDrops.size > 0
  }

  /** Continues the removal. Call every 20 to 100 ms. */
  tick(): void {
    let recordsLeft = recordsPerTick
    for (const [partition, pending] of this.#pendingDrops) {
      if (pending.phase === 'logged' && this.#store.log.isSynced(pending.loggedAt)) {
        pending.phase = 'synced'
        pending.ordinal = this.#store.staged.end
      }
      if (pending.phase === 'synced' && this.#store.staged.published >= pending.ordinal) pending.phase = 'sweeping'
      while (pending.phase === 'sweeping' && recordsLeft > 0) recordsLeft -= this.#sweep(partition, pending)
      if (pending.phase === 'swept' && !this.#store.isFlushing) pending.phase = 'cutting'
    }
  }

  /** Removes the records of the next chunk. Returns how many records it counts as. */
  #sweep(partition: number, pending: PendingDrop): number {
    const { index } = this.#store
    const size = index.directorySize(partition)
    // The directory was rebuilt, so records may have moved to positions already visited.
    if (size < pending.size) pending.position = 0
    pending.size = size
    if (pending.position >= size) {
      index.shrink(partition)
      pending.phase = 'swept'
      return recordsOfChunk
    }
    const due: number[] = []
    let records = recordsOfChunk
    pending.position = index.visitChunk(partition, pending.position, (address, hash) => {
      records++
      if (!this.#store.isHint(address)) due.push(address, hash)
    })
    for (let at = 0; at < due.length; at += 2) this.#store.remove(due[at]!, due[at + 1]!)
    return records
  }
}

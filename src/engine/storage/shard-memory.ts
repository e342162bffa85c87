/**
 * The shared memory of one shard: arena, index, actor table, table metas, and a control block of
 * flags and counters. The node thread creates it and posts it to every thread. After a worker crash
 * the shard gets new memory, and the old is abandoned.
 */

import { StorageLimits } from '../../config.ts'
import { usageMemoryBytes } from './bucket-usage.ts'
import { type ArenaMemory, createArenaMemory } from './memory/arena.ts'
import { createIndexMemory, type IndexMemory } from './memory/hash-index.ts'
import { SharedDots } from './partitions/shared-dots.ts'
import { createTableMemory, type TableMemory } from './tables/reads/table-view.ts'
import { indexBytesReserved } from './tables/table-memory.ts'

/** Words of the control block. Words written by different threads are on different 128-byte cache lines. */
export const ControlWord = {
  /** A ShardState. Written by the node thread. The shard thread changes it from `recovering` to `up`. */
  state: 0,
  /** Incremented when readers must reload their whole view: memory or tables were replaced. */
  viewVersion: 1,
  /**
   * Set to 1 before the shard thread first acknowledges a write that is not on stable storage.
   * Never reset in this process run.
   */
  mayHoldUnsynced: 2,
  /**
   * 1: the disk has no space for growth. The node thread writes this word and the next four
   * (disk-reserve.ts). `diskVersion` changes when writes that wait for space should be retried.
   */
  diskFull: 3,
  diskVersion: 4,
  diskFreeKiB: 5,
  /** The part of the free space that moves may take (space/headroom.ts). */
  diskSpareKiB: 6,
  /** 1: compactions must fit into the space that is left. */
  diskLow: 7,
  /**
   * 1: the files of this shard may be older than what the node last wrote, so the next write needs
   * a new actor. The node thread sets it. The node thread clears it, or the shard thread does when
   * it changes the actor.
   */
  needsNewActor: 8,
  /**
   * The active cluster version (cluster/cluster-version.ts), whose formats the shard must write.
   * The node thread raises it at any time.
   */
  clusterVersion: 9,
  /** The store's ETag base, or 0: a 64-bit float in two words. The node thread sets it at any time. */
  etagBase: 10,
  /** Incremented by the shard thread in each iteration of its loop. The supervisor reads it. */
  heartbeat: 32,
  /** Records recovered so far, to show progress. */
  recovered: 33,
  /**
   * File descriptor that counts how long the shard thread waited for a CPU. 0 before the shard
   * thread runs, -1 if the system has no such file.
   */
  runDelayFile: 34,
  /** Six words in which the shard thread shows how long its disk calls take (disk-timer.ts). */
  diskTimer: 40,
  /** Sizes of the live records in memory, of the tables, and of all writes to the log: u32. */
  liveKiB: 64,
  tableKiB: 65,
  logKiB: 66,
  /** Number of tombstones and expiring records that were written: u32. */
  transientAdded: 67,
  /** How much of their limit the filters and indexes of tables take, in thousandths. */
  indexPermille: 68,
  /** 1: writes are refused for lack of memory. 2: for lack of disk space. */
  writeRefusal: 75,
  /** How far compaction is behind, in thousandths. At 0 it keeps up, at 1000 writers stop. */
  debtPermille: 87,
  /** How late the shard thread's last ticks were, in microseconds. */
  lateUs: 90,
  /** 1: writers are slowed down or stopped, so jobs that free memory must not pause. */
  writersWait: 103,
  /**
   * Number of times that the log or the tables ran out of disk space. An increase makes the node
   * release the disk reserve.
   */
  diskFullErrors: 91,
  /** Compactions of the shard's tables in progress. */
  runningCompactions: 107,
  /**
   * Log positions (commit-log.ts), each a 64-bit float in two words: where recovery found the end,
   * and up to where records are on stable storage.
   */
  recoveredPosition: 160,
  syncedPosition: 162,
  /**
   * A seqlock for readers of several keys. It is odd while the shard thread publishes records, and
   * after a failure of the log, whose unpublished records may appear after a restart.
   */
  publishVersion: 164,
  /**
   * Up to where the log is on stable storage, in two words (log/synced-ends.ts). Unlike
   * `syncedPosition`, it also moves with syncs of control records alone.
   */
  syncedEnd: 166,
  /** The shard's metrics, as 64-bit floats, from here to the end of the block. */
  metrics: 192,
} as const
export const controlWords = 384
/** The words for free space stop at 2 TiB, to fit into an i32. */
export const controlKiBMax = 0x7fff_ffff

/** Whether readers at this `ControlWord.publishVersion` find all records of a step or none. */
export const isBetweenPublishes = (version: number | undefined): boolean => version !== undefined && (version & 1) === 0

/** Makes a shard use an ETag base (model/versions/strong/etag-base.ts). */
export function showETagBase({ control }: ShardMemory, base: number): void {
  new Float64Array(control)[ControlWord.etagBase / 2] = base
}

export function shardMetricsOf(control: SharedArrayBuffer): Float64Array {
  return new Float64Array(control, ControlWord.metrics * 4)
}

/** Values of ControlWord.state. */
export const ShardState = { starting: 0, recovering: 1, up: 2, down: 3 } as const

export type ShardMemory = {
  readonly control: SharedArrayBuffer
  readonly arena: ArenaMemory
  readonly index: IndexMemory
  /** Actor ids by index, two u32 each. An entry is written before its index is used, and never changes. */
  readonly actors: SharedArrayBuffer
  readonly tables: TableMemory
  /** See partitions/shared-dots.ts. */
  readonly dots: SharedArrayBuffer
  /** See bucket-usage.ts. */
  readonly usage: SharedArrayBuffer
  /** See engine/shard/oversized-partition.ts. */
  readonly oversized: SharedArrayBuffer
}

/** How a shard's budget is divided. */
export type ShardPlan = {
  readonly segmentBytes: number
  /** Number of segments reserved. It exceeds the budget, so that recovery always has space. */
  readonly segments: number
  readonly chunksMax: number
  /** Maximum bytes of segments, index and directories together. */
  readonly budgetBytes: number
}

const oversizedBytes = 1024

/** Maximum share of the budget for table caches. */
const cacheShareMax = 1 / 2

/** Minimum number of segments with which the recycler can run alongside writers. */
const segmentsMin = 8

/**
 * Divides a shard's budget into at least `segmentsMin` segments, and reserves 50% more address
 * space. The index may take up to half of the budget, which records of 28 bytes would need. A log
 * on disk may be larger than the current budget, so address space is reserved for all of it.
 */
export function planShard(budgetBytes: number, segmentBytes: number, segmentsOnDisk: number): ShardPlan {
  const affordable = Math.max(segmentsMin, Math.floor(budgetBytes / segmentBytes))
  const segments = Math.min(
    Math.floor(StorageLimits.arenaBytesMax / segmentBytes),
    Math.max(affordable, segmentsOnDisk) + Math.max(4, Math.ceil(affordable / 2)),
  )
  const recordBytes = Math.max(budgetBytes, segmentsOnDisk * segmentBytes)
  return { segmentBytes, segments, chunksMax: Math.max(4096, Math.ceil(recordBytes / 2 / 4096)), budgetBytes }
}

export function createShardMemory(plan: ShardPlan): ShardMemory {
  return {
    control: new SharedArrayBuffer(controlWords * 4),
    arena: createArenaMemory(plan.segmentBytes, plan.segments),
    index: createIndexMemory(plan.chunksMax),
    actors: new SharedArrayBuffer(65536 * 8),
    dots: new SharedArrayBuffer(SharedDots.bytes),
    usage: new SharedArrayBuffer(usageMemoryBytes),
    oversized: new SharedArrayBuffer(oversizedBytes),
    // Table metas share the budget with records. This reserves only address space.
    tables: createTableMemory(indexBytesReserved(plan.budgetBytes), plan.budgetBytes * cacheShareMax),
  }
}

/** Values of `ControlWord.writeRefusal`. */
export const WriteRefusal = { none: 0, memory: 1, disk: 2 } as const

/** Returns whether a shard refuses writes that add data, for lack of disk space or memory. */
export function isFull(control: Int32Array): boolean {
  return (
    Atomics.load(control, ControlWord.diskFull) === 1 ||
    Atomics.load(control, ControlWord.writeRefusal) !== WriteRefusal.none
  )
}

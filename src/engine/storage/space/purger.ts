/**
 * Purges deleted and expired keys from memory, and the records of deleted buckets. It scans the
 * index in laps, a few chunks per tick. The more such keys are written, the faster it scans.
 *
 * A record that no client or replica needs any more (../purgeable.ts) leaves the index. Its bytes
 * are then garbage, which no flush writes and the recycler frees. If a table may have an older
 * version of the key, the record must stay to hide that version. It only loses its values, and a
 * compaction purges it later.
 *
 * A purged record stays in the log until its segment is retired, so a restart brings it back. That
 * is harmless as long as later versions of the key also pass through the log: see `isInLog`.
 */
import { ExponentialBackoff } from '../../../base/backoff.ts'
import { Limits } from '../../../config.ts'
import { expire } from '../../../model/versions/version-set.ts'
import type { CommitLog } from '../log/commit-log.ts'
import type { LogPosition } from '../log/log-group.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from '../memory/arena.ts'
import type { HashIndex } from '../memory/hash-index.ts'
import type { LiveRecords } from '../memory/live-records.ts'
import type { StagedRecords } from '../memory/staged-records.ts'
import type { ShardPartitions } from '../partitions/shard-partitions.ts'
import { isPurgeable, isPurgeableAlone } from '../purgeable.ts'
import {
  bucketIdAt,
  decodeRecord,
  encodeRecord,
  flagsAt,
  keyBytesAt,
  keyStartAt,
  purgeTimeMs,
  RecordFlag,
  sizeOfRecord,
  slotAt,
  versionCountAt,
} from '../record.ts'

/** The part of the store that the purger uses. */
export type PurgedStore = {
  readonly options: { readonly isRetiredBucket: (bucketId: number) => boolean }
  readonly arena: Arena
  readonly index: HashIndex
  readonly live: LiveRecords
  readonly staged: StagedRecords
  readonly log: CommitLog
  readonly partitions: ShardPartitions
  readonly isFlushing: boolean
  find(partition: number, hash: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): number
  mayBeInTables(partition: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): boolean
  allocate(bytes: number, growthBytes: number, purpose: 'delete'): number
  stage(address: number, hash: number, sync: boolean): number
  remove(address: number, hash: number): void
}

/** The unit of work is a visit to one entry of the index. These are the costs of other work. */
const cost = { chunk: 16, dueRecord: 8 } as const
/**
 * Work budget of one tick. Each tombstone or expiring record that was written since the last tick
 * raises the budget by `perRecord`.
 */
const work = { least: 4096, perRecord: 32, most: 65_536 } as const
/** Pause after a lap. It doubles while laps find nothing and no such records are written. */
const pauseMs = { first: 1_000, max: 16_000 } as const
/** A record stays at least this long after its sync, so a read after a delete returns that delete's context. */
const keptMs = 10_000
const logStart: LogPosition = { sequence: 0, bytes: 0 }

export class Purger {
  readonly #store: PurgedStore
  /** Position of the lap. Past the last partition, no lap is running. */
  #partition: number = Limits.partitions
  #position = 0
  #lapEndedMs = Number.NEGATIVE_INFINITY
  readonly #pause = new ExponentialBackoff(pauseMs)
  #hasRetired = false
  /**
   * Two samples of the log's synced position: `latest` from `atMs`, and `earlier` from at least
   * `keptMs` before that.
   */
  #synced = { atMs: Number.NEGATIVE_INFINITY, latest: logStart, earlier: logStart }
  #transientSeen = 0
  /** By partition: the sequence of the log's newest segment when a record was last purged. */
  readonly #purgedIn = new Float64Array(Limits.partitions)
  // The scan of the current chunk. `#due` has pairs of address and hash.
  #isAlone = false
  #horizonMs = 0
  #visited = 0
  readonly #due: number[] = []
  #dueEnd = 0
  /** Number of records whose expired values were removed. */
  expired = 0

  constructor(store: PurgedStore) {
    this.#store = store
  }

  /** Requests a whole lap, because a bucket was deleted. */
  scanForRetired(): void {
    this.#hasRetired = true
  }

  /** Whether a lap is running. */
  get isActive(): boolean {
    return this.#partition < Limits.partitions
  }

  /**
   * Whether the log may have a record of the partition that was purged from the index. After a
   * restart that record would hide a table's version of its key, even a newer one.
   */
  isInLog(partition: number): boolean {
    const { log } = this.#store
    return this.#purgedIn[partition]! >= Math.max(1, (log.oldest ?? log.writtenEnd).sequence)
  }

  /** Call when a partition was dropped. A restart then restores none of its purged records. */
  forget(partition: number): void {
    this.#purgedIn[partition] = 0
  }

  /** Whether no client and no other replica needs a record any more. */
  isDead(partition: number, u8: Uint8Array, i32: Int32Array, at: number, epochMs: number): boolean {
    const { partitions } = this.#store
    if (partitions.isCompared(partition)) return isPurgeable(u8, i32, at, partitions.trees.stableOf(partition))
    return purgeTimeMs(u8, i32, at) + Limits.expiryGraceMs <= epochMs || isPurgeableAlone(u8, i32, at, epochMs)
  }

  /** Removes a dead record from the index. No table may have its key, and no flush may be running. */
  purge(partition: number, address: number, hash: number): void {
    this.#purgedIn[partition] = this.#store.log.writtenEnd.sequence
    this.#store.remove(address, hash)
  }

  tick(monotonicMs: number, epochMs: number): void {
    const { index, live, log } = this.#store
    if (monotonicMs >= this.#synced.atMs + keptMs) {
      this.#synced = { atMs: monotonicMs, latest: log.syncedEnd, earlier: this.#synced.latest }
    }
    const written = live.transientAdded - this.#transientSeen
    this.#transientSeen = live.transientAdded
    if (written > 0) this.#pause.reset()
    if (!this.isActive) {
      const isDue = live.expiring + live.tombstones > 0 && monotonicMs >= this.#lapEndedMs + this.#pause.delayMs
      if (!isDue && !this.#hasRetired) return
      this.#hasRetired = false
      this.#pause.grow()
      this.#partition = 0
    }
    let left = Math.min(work.most, work.least + work.perRecord * written)
    for (; left > 0 && this.isActive; left--) {
      if (this.#position < index.directorySize(this.#partition)) left -= this.#scanChunk(epochMs)
      else {
        this.#partition++
        this.#position = 0
      }
    }
    this.#lapEndedMs = monotonicMs
  }

  /** Scans the next chunk of the index, and returns the work that this took. */
  #scanChunk(epochMs: number): number {
    const { index, partitions } = this.#store
    const partition = this.#partition
    const stableMs = partitions.stableMsOf(partition)
    this.#isAlone = stableMs === undefined
    this.#horizonMs = Math.max(0, stableMs ?? epochMs - Limits.expiryGraceMs)
    this.#visited = this.#dueEnd = 0
    this.#position = index.visitChunk(partition, this.#position, this.#visit)
    const due = this.#due
    for (let at = 0; at < this.#dueEnd; at += 2) this.#handle(partition, due[at]!, due[at + 1]!, epochMs)
    return cost.chunk + this.#visited + (cost.dueRecord * this.#dueEnd) / 2
  }

  readonly #visit = (address: number, hash: number): void => {
    const { arena, options } = this.#store
    const u8 = arena.u8[address >>> wordsPerSlabBits]!
    const i32 = arena.i32[address >>> wordsPerSlabBits]!
    const at = (address & slabWordMask) << 2
    this.#visited++
    // A sole replica also removes a sibling that expires before the others.
    const mayHaveExpiredSibling =
      this.#isAlone && (flagsAt(u8, at) & RecordFlag.expiry) !== 0 && versionCountAt(u8, at) > 1
    const isDue = mayHaveExpiredSibling || purgeTimeMs(u8, i32, at) <= this.#horizonMs
    if (!isDue && !options.isRetiredBucket(bucketIdAt(i32, at))) return
    this.#due[this.#dueEnd++] = address
    this.#due[this.#dueEnd++] = hash
  }

  #handle(partition: number, address: number, hash: number, epochMs: number): void {
    const store = this.#store
    const { arena, partitions } = store
    const u8 = arena.u8[address >>> wordsPerSlabBits]!
    const i32 = arena.i32[address >>> wordsPerSlabBits]!
    const at = (address & slabWordMask) << 2
    const bucketId = bucketIdAt(i32, at)
    if (store.options.isRetiredBucket(bucketId)) return store.remove(address, hash)
    if (partitions.dropped.has(partition)) return
    const hasValues = (flagsAt(u8, at) & RecordFlag.tombstone) === 0
    // A sole replica first replaces the expired value with a tombstone in the log. Otherwise the
    // value could reappear after the node's clock is set back.
    if (hasValues && !partitions.isCompared(partition)) return this.#expire(partition, address, hash, epochMs)
    const hidesTable = store.mayBeInTables(partition, bucketId, u8, keyStartAt(at), keyBytesAt(u8, at))
    if ((hidesTable && !hasValues) || !this.isDead(partition, u8, i32, at, epochMs)) return
    if (hidesTable) return this.#expire(partition, address, hash, Number.POSITIVE_INFINITY)
    // A running flush may be writing an older version. And the delete of an absent key counts as
    // durable, so a tombstone must be synced before it is purged.
    if (store.isFlushing || !store.log.isBefore(address, this.#synced.earlier)) return
    this.purge(partition, address, hash)
    this.#pause.reset()
    if (hasValues) this.expired++
  }

  /** Replaces the versions that are past their expiry and grace period with tombstones of the same dots. */
  #expire(partition: number, address: number, hash: number, epochMs: number): void {
    const store = this.#store
    const { arena } = store
    const u8 = arena.u8[address >>> wordsPerSlabBits]!
    const i32 = arena.i32[address >>> wordsPerSlabBits]!
    const at = (address & slabWordMask) << 2
    const before = decodeRecord(u8, i32, at, 'views')
    const set = expire(before, epochMs, Limits.expiryGraceMs)
    if (set === before || store.staged.isNearlyFull) return
    const keyBytes = keyBytesAt(u8, at)
    const keyStart = keyStartAt(at)
    const bucketId = bucketIdAt(i32, at)
    if (store.find(partition, hash, bucketId, u8, keyStart, keyBytes) !== address) return
    const target = store.allocate(sizeOfRecord(set, keyBytes), 0, 'delete')
    if (target === 0) return
    const to = target >>> wordsPerSlabBits
    const toByte = (target & slabWordMask) << 2
    encodeRecord(arena.u8[to]!, arena.i32[to]!, toByte, slotAt(u8, at), bucketId, u8, keyStart, keyBytes, set)
    // If a crash undoes this record, the versions expire again.
    const sync = false
    store.stage(target, hash, sync)
    this.expired++
  }
}

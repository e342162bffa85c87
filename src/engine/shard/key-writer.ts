/**
 * The steps that all requests for a key share in a shard: find the key's record, stage the next
 * one, and respond. A **staged** record is in the log's memory, where later requests see it.
 * Readers see it once it is **published**, which is when it is as durable as requested.
 */
import { SunwiseError } from '../../base/errors.ts'
import { BucketLimits, DurabilityNumber } from '../../config.ts'
import { forgetDedupIds, type VersionSet } from '../../model/versions/version-set.ts'
import { RequestFlag, RequestFrame } from '../frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../frames/response-frame.ts'
import { offsetInSlab } from '../storage/memory/arena.ts'
import { encodeRecord } from '../storage/record.ts'
import { RecordCursor } from '../storage/record-cursor.ts'
import type { ShardStore } from '../storage/store.ts'
import type { LoadedBlock } from '../storage/tables/reads/loaded-blocks.ts'
import { Seek } from '../storage/tables/reads/table-finder.ts'
import { BurstClock } from './burst-clock.ts'
import type { ShardClock, ShardResponses } from './shard-responses.ts'

/**
 * Why a request was not applied. Undefined if it was applied, and an error if it has failed.
 *
 * - `needsBlock`: a block of a table must be read first.
 * - `needsSpace`: the store has no space for the record (see `ShardStore.refusal`).
 * - `needsSync`: too many records wait for the disk.
 * - `needsActor`: the node must take a new actor first.
 */
export type BlockReason = 'needsBlock' | 'needsSpace' | 'needsSync' | 'needsActor' | SunwiseError | undefined

/** Applies the requests that assign dots, for one kind of bucket. */
export type Applier = {
  /** The kinds of requests that it takes (`FrameKind`). */
  readonly kinds: readonly number[]
  /** Applies the current request of its writer. @throws TABLE_CORRUPT, DISK_FAILED */
  apply(): BlockReason
  tick?(): void
}

/**
 * Returned by a fast path that cannot handle a request in place, for example because the key has no
 * single-version record. The caller then decodes the request and the version set.
 */
export const notInPlace = 'notInPlace'

export type KeyWriterParts = {
  readonly store: ShardStore
  readonly clock: ShardClock
  readonly results: ShardResponses
  /** Returns the table blocks that were read for the current request. */
  readonly blocks: () => readonly LoadedBlock[]
  /** Returns whether a write that requested less than `sync` may stay unsynced. */
  readonly maySkipSync: () => boolean
}

export const malformed = (what: string): SunwiseError => new SunwiseError('UNPROCESSABLE', `The ${what} is malformed`)
export const noActorIndex = (): SunwiseError =>
  new SunwiseError('OVERLOADED', 'Cannot register the actors of the versions now; try again')

export class KeyWriter {
  readonly store: ShardStore
  /** The time of the request. */
  readonly time: BurstClock
  /**
   * For durations. It lacks `epochMs`, because a request that read the time here could see a later
   * time than the next request, which uses the cached `time`.
   */
  readonly clock: Pick<ShardClock, 'monotonicMs' | 'storeTimeOffsetMsAt'>
  readonly parts: KeyWriterParts
  /** The request that the shard is applying, and the thread that sent it. */
  readonly frame = new RequestFrame()
  thread = 0
  /** The key's record, after `loadOld`. The caller may turn it into the next one. */
  readonly record = new RecordCursor()
  readonly result = new ResponseFrame()
  /** Whether single-version records are read and written in place. Tests turn it off, to compare both ways. */
  worksInPlace = true

  constructor(parts: KeyWriterParts) {
    this.parts = parts
    this.store = parts.store
    this.time = new BurstClock(parts.clock)
    this.clock = parts.clock
  }

  /**
   * Finds the key's record as `store.found`. False: a block must be read first.
   * @throws TABLE_CORRUPT, DISK_FAILED
   */
  lookup(): boolean {
    const { u8, partition, keyHash, bucketId, keyStart, keyBytes } = this.frame
    return this.store.lookup(partition, keyHash, bucketId, u8, keyStart, keyBytes, this.parts.blocks()) !== Seek.waits
  }

  /** Like `lookup`, but only in memory. */
  find(): void {
    const { u8, partition, keyHash, bucketId, keyStart, keyBytes } = this.frame
    this.store.find(partition, keyHash, bucketId, u8, keyStart, keyBytes)
  }

  /**
   * Loads the found record into `record`. An absent key gets an empty vector. False: it is not a
   * single-version record.
   */
  loadOld(): boolean {
    const { found, actors } = this.store
    if (found.bytes > 0) return this.worksInPlace && this.record.load(found.u8, found.i32, found.at, actors)
    this.record.clear()
    return this.worksInPlace
  }

  /** The memory that the next record of the key will free. */
  get oldMemoryBytes(): number {
    return this.store.found.isInTable ? 0 : this.store.found.bytes
  }

  /**
   * Stages the next record of the key, or returns false if there is no space. `growth` is the
   * increase in live data, in bytes. `frees`: the record may use the space that is reserved for
   * deletes, so that a full store accepts it.
   */
  stage(next: RecordCursor | VersionSet, bytes: number, growth: number, frees: boolean, sync: boolean): boolean {
    const { store, frame } = this
    const address = store.allocate(bytes, growth, frees ? 'delete' : 'grow')
    if (address === 0) return false
    const u8 = store.arena.u8Of(address)
    const i32 = store.arena.i32Of(address)
    const at = offsetInSlab(address)
    const { slot, bucketId, keyStart, keyBytes } = frame
    if (next instanceof RecordCursor) next.store(u8, i32, at, slot, bucketId, frame.u8, keyStart, keyBytes)
    else encodeRecord(u8, i32, at, slot, bucketId, frame.u8, keyStart, keyBytes, next)
    store.stage(address, frame.keyHash, sync)
    return true
  }

  /**
   * Returns the closed timestamp, in milliseconds since 1970. A write with an earlier stamp gets no
   * dot, because a later delete of its key may already be purged, and the write would then bring
   * the key back (model/versions/stability.ts).
   */
  closedMs(nowMs: number): number {
    return Math.max(this.store.times.current.horizonMs, Math.floor(nowMs) - BucketLimits.stampAgeMsMax)
  }

  /**
   * Removes the dedup ids that no late write or retry needs any longer. A replicated partition
   * keeps an id until its horizon has passed the id's expiry, because until then a duplicate may
   * still arrive from another replica. A partition without other replicas uses the clock.
   */
  withoutOldIds(set: VersionSet): VersionSet {
    if (set.dedupIds.length === 0) return set
    return forgetDedupIds(set, 1000 * (this.store.partitions.stableMsOf(this.frame.partition) ?? this.time.epochMs()))
  }

  /** The flag that tells the coordinator that this replica has lost data of the partition, or 0. */
  get resyncingFlag(): number {
    return this.frame.has(RequestFlag.resyncing) ? ResponseFlag.resyncing : 0
  }

  mustSync(): boolean {
    return this.frame.durability === DurabilityNumber.sync || !this.parts.maySkipSync()
  }

  /**
   * Whether a request that changes nothing can skip writing a record. It must write if it requests
   * `sync` and the found record is not on stable storage yet, because a crash could otherwise undo
   * what its response confirms. It must also write after a log failure, and so fails: the log may
   * have a later write of the key, which is not visible now but appears after a restart.
   */
  get mayStayAsItIs(): boolean {
    if (this.store.failure !== undefined) return false
    return this.frame.durability !== DurabilityNumber.sync || this.isOldDurable
  }

  /**
   * Whether the found record is on stable storage once it is published. If memory has no record of
   * the key, there is nothing to sync: the record is in a table, or does not exist.
   */
  get isOldDurable(): boolean {
    return this.oldMemoryBytes === 0 || this.store.isDurableOncePublished
  }

  /** Sends `result` once the record that the request has staged is published. `sync` is as in `stage`. */
  respondStaged(flags: number, sync: boolean): undefined {
    const { result, frame, thread } = this
    result.flags |= flags | (sync ? ResponseFlag.durable : 0)
    const hasStaged = true
    this.parts.results.whenPublished(thread, frame.id, result, hasStaged)
    return undefined
  }

  /** Sends `result` for a request that has staged nothing. It tells whether the found record is durable. */
  respondUnchanged(flags: number): undefined {
    this.result.flags |= flags | (this.isOldDurable ? ResponseFlag.durable : 0)
    return this.respondWithoutDurability()
  }

  /**
   * Sends `result` as it is, for a request that has staged nothing, such as a refused write. The
   * response may reveal the found record, so it waits until that is published. A record from a
   * table is published already, so that response need not wait for the writes of other keys.
   */
  respondWithoutDurability(): undefined {
    const { result, frame, thread } = this
    const hasStaged = false
    if (this.store.found.isInTable) this.parts.results.send(thread, frame.id, result)
    else this.parts.results.whenPublished(thread, frame.id, result, hasStaged)
    return undefined
  }
}

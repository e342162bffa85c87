/** What all kinds of requests do in a shard: find the key's record, stage the next one, and respond. */
import { SunwiseError } from '../base/errors.ts'
import { RequestFlag, RequestFrame } from '../batch/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../batch/response-frame.ts'
import { BucketLimits, DurabilityNumber } from '../config.ts'
import { slabWordMask, wordsPerSlabBits } from '../storage/memory/arena.ts'
import { encodeRecord } from '../storage/record.ts'
import { RecordCursor } from '../storage/record-cursor.ts'
import type { ShardStore } from '../storage/store.ts'
import type { LoadedBlock } from '../storage/tables/loaded-blocks.ts'
import { Seek } from '../storage/tables/table-finder.ts'
import { forgetDedupIds, type VersionSet } from '../versions/version-set.ts'
import { BatchClock } from './batch-clock.ts'
import type { ShardClock, ShardResponses } from './shard-responses.ts'

/**
 * Why a request was not applied: it needs a block of a table, or space (see `ShardStore.refusal`), or
 * a new actor, or it has failed. Undefined: it was applied.
 */
export type BlockReason = 'block' | 'space' | 'actor' | SunwiseError | undefined

/** Applies the requests that assign dots, for one kind of bucket. */
export type Applier = {
  /** The kinds of requests that it takes (`FrameKind`). */
  readonly kinds: readonly number[]
  /** Applies the current request of its writer. @throws TABLE_CORRUPT, DISK_FAILED */
  apply(): BlockReason
  tick?(): void
}

/** The request has no single-version record or no common request, so it must be decoded. */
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
  readonly time: BatchClock
  /** For durations. It lacks `epochMs`, so that no request sees a later time than the next one. */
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
    this.time = new BatchClock(parts.clock)
    this.clock = parts.clock
  }

  /** Finds the key's record as `store.found`. False: a block must be read first. @throws TABLE_CORRUPT, DISK_FAILED */
  lookup(): boolean {
    const { u8, partition, keyHash, bucketId, keyStart, keyBytes } = this.frame
    return this.store.lookup(partition, keyHash, bucketId, u8, keyStart, keyBytes, this.parts.blocks()) !== Seek.waits
  }

  /** Like `lookup`, but only in memory. */
  find(): void {
    const { u8, partition, keyHash, bucketId, keyStart, keyBytes } = this.frame
    this.store.find(partition, keyHash, bucketId, u8, keyStart, keyBytes)
  }

  /** Loads the found record into `record`. An absent key gets an empty vector. False: it is not common. */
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
   * Stages the next record of the key, or returns false if there is no space. `frees`: the record must
   * be accepted like a delete, although it takes space.
   */
  stage(next: RecordCursor | VersionSet, bytes: number, growth: number, frees: boolean, sync: boolean): boolean {
    const { store, frame } = this
    const address = store.allocate(bytes, growth, frees ? 'delete' : 'grow')
    if (address === 0) return false
    const u8 = store.arena.u8[address >>> wordsPerSlabBits]!
    const i32 = store.arena.i32[address >>> wordsPerSlabBits]!
    const at = (address & slabWordMask) << 2
    const { slot, bucketId, keyStart, keyBytes } = frame
    if (next instanceof RecordCursor) next.store(u8, i32, at, slot, bucketId, frame.u8, keyStart, keyBytes)
    else encodeRecord(u8, i32, at, slot, bucketId, frame.u8, keyStart, keyBytes, next)
    store.stage(address, frame.keyHash, sync)
    return true
  }

  /**
   * No write with a stamp before this time gets a dot, in milliseconds since 1970. A tombstone that
   * would defeat such a write may be gone (versions/stability.ts).
   */
  closedMs(nowMs: number): number {
    return Math.max(this.store.times.current.horizonMs, Math.floor(nowMs) - BucketLimits.stampAgeMsMax)
  }

  /** Removes the dedup ids that no late write or retry needs any longer. */
  withoutOldIds(set: VersionSet): VersionSet {
    if (set.dedupIds.length === 0) return set
    return forgetDedupIds(set, 1000 * (this.store.partitions.stableMsOf(this.frame.partition) ?? this.time.epochMs()))
  }

  /** The flag that a result must have if its partition lost data, or 0. */
  get resyncingFlag(): number {
    return this.frame.has(RequestFlag.resyncing) ? ResponseFlag.resyncing : 0
  }

  mustSync(): boolean {
    return this.frame.durability === DurabilityNumber.sync || !this.parts.maySkipSync()
  }

  /**
   * Whether a request that changes nothing can skip writing a record. It must write if it requests
   * `sync` and the found record is not on stable storage yet. It must also write after a log failure,
   * because the log may have writes that are not visible yet.
   */
  get mayStayAsItIs(): boolean {
    if (this.store.failure !== undefined) return false
    return this.frame.durability !== DurabilityNumber.sync || this.isOldDurable
  }

  /** Whether the found record is on stable storage once it is published. */
  get isOldDurable(): boolean {
    return this.oldMemoryBytes === 0 || this.store.isDurableOncePublished
  }

  /** Sends `result` once the key's record is published. */
  respond(flags: number, isDurable: boolean, hasStaged: boolean): undefined {
    const { result, frame, thread } = this
    result.flags |= flags | (isDurable ? ResponseFlag.durable : 0)
    if (!hasStaged && this.store.found.isInTable) this.parts.results.send(thread, frame.id, result)
    else this.parts.results.whenPublished(thread, frame.id, result, hasStaged)
    return undefined
  }
}

/**
 * Reclaims the memory of overwritten records first in, first out, as in a log-structured file
 * system (Rosenblum and Ousterhout, 1992). A pass copies the live records of the oldest segment to
 * the end of the log, except those that can be purged (purger.ts). The segment is retired once the
 * copies are durable and visible. The work of a tick grows with the bytes that clients write.
 *
 *   idle       segments are not running low, or there is too little garbage
 *   copying    a pass copies the groups of the oldest segment
 *   retiring   all groups are copied; the copies are not yet durable and visible
 *
 * A shard that clients hardly write to also recycles while most of its log is garbage, and removes
 * the files that become free. So deleted and expired keys give their disk space back.
 *
 * Whether recycling gains memory is measured over a lap, which is one pass over each segment. A
 * single pass says little: one may fill a segment well and the next leave one nearly empty.
 */
import { assert } from '../../../base/assert.ts'
import { copyWords } from '../../../base/bytes.ts'
import type { SunwiseError } from '../../../base/errors.ts'
import { type HashSeed, KeyHash } from '../../../base/hashing/key-hash.ts'
import { hintBucketId } from '../../../config.ts'
import type { FoundRecord } from '../found-record.ts'
import { isControl } from '../log/log-control.ts'
import { groupBytes, groupHeaderBytes, groupSequence, isGroup, type LogSeal } from '../log/log-group.ts'
import { slabWordMask, wordsPerSlabBits } from '../memory/arena.ts'
import { bucketIdAt, keyBytesAt, keyStartAt, sizeAt, slotAt } from '../record.ts'
import { freeSegments } from './flusher.ts'
import type { PurgedStore, Purger } from './purger.ts'

/** The part of the store that the recycler uses. */
export type RecycledStore = Omit<PurgedStore, 'index' | 'allocate' | 'stage'> & {
  readonly options: {
    readonly hashSeed: HashSeed
    readonly partitionOfSlot: (slot: number) => number
  }
  readonly seal: LogSeal
  readonly found: FoundRecord
  readonly purger: Purger
  readonly budget: { segmentsAllowed(): number; readonly isDiskFull: boolean }
  allocate(bytes: number, growthBytes: number, purpose: 'recycle'): number
  stageCopy(address: number, hash: number): void
  requireSync(): void
  sync(): void
  hasSuccessor(): boolean
  failAll(error: SunwiseError): void
}

/** With a smaller share of garbage than this, the recycler rests. */
const garbageShareMin = 0.1
/** A shard is quiet if clients need longer than this to write one segment. */
const quietAfterMs = 60_000
/**
 * Bytes that a tick visits for each byte that clients wrote. Up to half of a recycled segment is
 * live (flusher.ts), so a factor of two would only just keep up.
 */
const visitedPerWritten = 4
const bytesPerTick = { least: 256 * 1024, most: 2 * 1024 * 1024 } as const

export class Recycler {
  readonly #store: RecycledStore
  readonly #hash: KeyHash
  #segment = -1
  #sequence = 0
  #end = 0
  #offset = 0
  /** Bytes of the log that the current pass has used, including the unused ends of segments. */
  #usedBytes = 0
  /** The current lap: its passes, the bytes that they gained, and the garbage when it began. */
  #lapPasses = 0
  #lapWonBytes = 0
  #lapGarbageBytes = 0
  /** Garbage at the start of a lap that gained almost nothing. -1: the last lap was useful. */
  #poorGarbageBytes = -1
  /** The segment is retired when records below this ordinal are on stable storage. -1: no pass has finished copying. */
  #retireAfter = -1

  /** Bytes that clients have written since `#sinceMs`. Both restart after each segment's worth. */
  #writtenBytes = 0
  #sinceMs: number | undefined

  /** Number of retired segments. */
  segments = 0

  constructor(store: RecycledStore) {
    this.#store = store
    this.#hash = new KeyHash(store.options.hashSeed)
  }

  /** Whether a pass is in progress. */
  get isBusy(): boolean {
    return this.#segment >= 0 || this.#retireAfter >= 0
  }

  /**
   * Whether a whole lap has gained almost nothing, because the garbage is mostly unused ends of
   * segments. Stays true until enough has been deleted or overwritten.
   */
  get isExhausted(): boolean {
    if (this.#poorGarbageBytes < 0) return false
    if (this.#garbageBytes < this.#poorGarbageBytes + this.#store.arena.segmentBytes / 2) return true
    this.#poorGarbageBytes = -1
    return false
  }

  /** Whether recycling can still gain memory. With too little garbage it would only copy. */
  get willHelp(): boolean {
    if (this.isExhausted) return false
    const { arena, log } = this.#store
    return this.#garbageBytes > log.segmentsUsed * arena.segmentBytes * garbageShareMin
  }

  /** Bytes that are neither live nor free in the active segment. */
  get #garbageBytes(): number {
    const { arena, live, log } = this.#store
    return log.segmentsUsed * arena.segmentBytes - live.bytes - log.freeBytes
  }

  /** Counts the bytes that clients have written. Returns whether the shard is quiet. */
  #recordWrites(bytes: number, monotonicMs: number): boolean {
    this.#writtenBytes += bytes
    if (this.#sinceMs === undefined || this.#writtenBytes >= this.#store.arena.segmentBytes) {
      this.#writtenBytes = 0
      this.#sinceMs = monotonicMs
    }
    return monotonicMs - this.#sinceMs > quietAfterMs
  }

  /** Continues the current pass, or starts one if it is needed. Clients wrote `writtenBytes` since the last tick. */
  tick(epochMs: number, writtenBytes: number, monotonicMs: number): void {
    const { log } = this.#store
    // On a full disk, the files of free segments are the only space that the log can count on.
    const shrinks = this.#recordWrites(writtenBytes, monotonicMs) && !this.#store.budget.isDiskFull
    if (shrinks) log.removeFreeFile()
    if (log.retiring) return
    if (this.#retireAfter >= 0) return this.retireIfDurable(log.hasUnsynced ? -1 : this.#store.staged.published)
    if (this.#segment < 0 && !this.#begin(shrinks)) return
    const wantedBytes = shrinks ? bytesPerTick.most : Math.max(bytesPerTick.least, visitedPerWritten * writtenBytes)
    let budget = Math.min(bytesPerTick.most, wantedBytes)
    while (budget > 0) {
      const bytes = this.#copyGroup(epochMs)
      if (bytes === 0) return
      if (bytes < 0) {
        // All groups are copied. Retire the segment when the copies are durable and visible.
        this.#retireAfter = this.#store.staged.end
        this.#store.requireSync()
        this.retireIfDurable(log.hasUnsynced ? -1 : this.#store.staged.published)
        return
      }
      budget -= bytes
    }
  }

  #begin(shrinks: boolean): boolean {
    const { arena, live, log } = this.#store
    const allowed = this.#store.budget.segmentsAllowed()
    const oldest = log.oldest
    const isLowOnSpace = log.isLowOnSpace || log.segmentsUsed + freeSegments(allowed) > allowed
    const isWasteful = shrinks && this.#garbageBytes > Math.max(live.bytes, arena.segmentBytes)
    if (oldest === undefined || !(isLowOnSpace || isWasteful) || !this.willHelp) return false
    this.#segment = oldest.segment
    this.#sequence = oldest.sequence
    this.#end = oldest.bytes
    this.#offset = 0
    this.#usedBytes = 0
    if (this.#lapPasses === 0) this.#lapGarbageBytes = this.#garbageBytes
    return true
  }

  /**
   * Copies the live records of the next group. Returns the group's bytes, -1 at the end of the
   * segment, or 0 if there is no space now.
   */
  #copyGroup(epochMs: number): number {
    const { arena, seal, log } = this.#store
    const segment = this.#segment
    const slab = arena.slabOfSegment(segment)
    const u8 = arena.u8[slab]!
    const i32 = arena.i32[slab]!
    const start = arena.startOfSegment(segment)
    const at = start + this.#offset
    const end = start + this.#end
    if (at >= end) return -1
    assert(
      isGroup(u8, i32, at, end, seal) && groupSequence(i32, at) === this.#sequence,
      'A full segment must consist of its own groups',
    )
    const bytes = groupBytes(i32, at)
    for (let record = at + groupHeaderBytes; record < at + bytes; record += sizeAt(i32, record)) {
      if (isControl(u8, record)) continue
      const position = log.position
      const isThrough = this.#recycle(arena.address(segment, record - start), u8, i32, record, epochMs)
      this.#usedBytes += log.position - position
      if (!isThrough) return 0
    }
    this.#offset = at - start + bytes
    return bytes
  }

  /**
   * Copies the live record at `address` to the end of the log, or removes it from the index if it
   * can be purged. Returns false if there is no space now. The pass then retries the whole group,
   * and skips the records that are already copied.
   */
  #recycle(address: number, u8: Uint8Array, i32: Int32Array, at: number, epochMs: number): boolean {
    const store = this.#store
    const { arena, partitions } = store
    const keyStart = keyStartAt(at)
    const keyBytes = keyBytesAt(u8, at)
    const bucketId = bucketIdAt(i32, at)
    const partition = store.options.partitionOfSlot(slotAt(u8, at))
    this.#hash.update(bucketId, u8, keyStart, keyStart + keyBytes)
    const hash = this.#hash.low
    if (store.find(partition, hash, bucketId, u8, keyStart, keyBytes) !== address) return true
    // The record itself is still staged. The pass retries once it is published.
    if (!store.found.isIndexed) return false
    const isDropped = partitions.dropped.mayRemove(partition) && bucketId !== hintBucketId
    if (isDropped || store.options.isRetiredBucket(bucketId)) {
      store.remove(address, hash)
      return true
    }
    // Do not purge during an ingest, which may be writing a newer version of the key. A crash would
    // restore the purged record from the log, where it would hide that version.
    const isDead = !store.isFlushing && store.purger.isDead(partition, u8, i32, at, epochMs)
    if (isDead && !store.mayBeInTables(partition, bucketId, u8, keyStart, keyBytes)) {
      store.purger.purge(partition, address, hash)
      return true
    }
    if (store.staged.isNearlyFull) return false
    const bytes = sizeAt(i32, at)
    const target = store.allocate(bytes, 0, 'recycle')
    if (target === 0) return false
    copyWords(i32, at >>> 2, arena.i32[target >>> wordsPerSlabBits]!, target & slabWordMask, bytes >>> 2)
    store.stageCopy(target, hash)
    return true
  }

  /** Call when the staged records from `from` on are lost. Copies among them must be made again. */
  forget(from: number): void {
    if (this.#retireAfter > from) this.#retireAfter = -1
    // Restart an unfinished pass.
    this.#segment = -1
  }

  /**
   * Retires the segment once all records below the required ordinal are on stable storage. `synced`
   * is the ordinal up to which they are. Records that were published without a sync count too:
   * after a power failure their old versions in this segment would be needed again.
   */
  retireIfDurable(synced: number): void {
    if (this.#retireAfter < 0) return
    if (synced >= this.#retireAfter) this.#retire()
    // Unpublished records get their own sync.
    else if (this.#store.staged.published >= this.#retireAfter && !this.#store.log.syncing) this.#store.sync()
  }

  #retire(): void {
    const { log } = this.#store
    if (log.failure === undefined && !this.#store.hasSuccessor()) return
    this.#retireAfter = -1
    this.#segment = -1
    if (log.failure !== undefined) return
    this.#countPass()
    log.retireOldest((error) => {
      if (error === undefined) this.segments++
      // If there was no space for the marker, the segment stays and is recycled again later.
      else if (log.failure !== undefined) this.#store.failAll(error)
    })
  }

  #countPass(): void {
    const { arena, log } = this.#store
    this.#lapPasses++
    this.#lapWonBytes += arena.segmentBytes - this.#usedBytes
    if (this.#lapPasses < log.segmentsUsed) return
    this.#poorGarbageBytes = this.#lapWonBytes < arena.segmentBytes / 2 ? this.#lapGarbageBytes : -1
    this.#lapPasses = 0
    this.#lapWonBytes = 0
  }
}

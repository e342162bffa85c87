/**
 * Scans the index, some chunks at a time. Replaces versions past their expiry and grace period with
 * tombstones, and removes records of deleted buckets.
 */
import { Limits } from '../../config.ts'
import { expire } from '../../versions/version-set.ts'
import {
  decodeRecord,
  encodeRecord,
  RecordFlag,
  recordBucket,
  recordBytesOf,
  recordHeaderBytes,
  recordKeyBytes,
  recordSlot,
  simpleExpiry,
} from '../record.ts'
import { type Arena, slabWordMask, wordsPerSlabBits } from './arena.ts'
import type { HashIndex } from './hash-index.ts'
import type { LiveRecords } from './live-records.ts'
import type { StagedRecords } from './staged-records.ts'

const chunksPerStep = 16
const recordsMax = 1024

/** The part of the store that the sweep uses. */
export type SweptStore = {
  readonly options: {
    readonly partitionOfSlot: (slot: number) => number
    readonly isRetiredBucket: (bucketId: number) => boolean
  }
  readonly arena: Arena
  readonly index: HashIndex
  readonly live: LiveRecords
  readonly staged: StagedRecords
  readonly partitions: { isCompared(partition: number): boolean }
  find(partition: number, hash: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): number
  allocate(bytes: number, growthBytes: number, purpose: 'delete'): number
  stage(address: number, hash: number, sync: boolean): number
  remove(address: number, hash: number): void
}

export class ExpirySweep {
  readonly #store: SweptStore
  #partition = 0
  #position = 0
  /** Partitions left to scan for records of deleted buckets. */
  #retiredLeft = 0
  /** Number of records in which the sweep has replaced expired versions. */
  expired = 0

  constructor(store: SweptStore) {
    this.#store = store
  }

  /** Starts a scan of the whole index, after a bucket was deleted. */
  scanForRetired(): void {
    this.#retiredLeft = Limits.partitions + 1
  }

  get isActive(): boolean {
    return this.#store.live.expiring !== 0 || this.#retiredLeft !== 0
  }

  step(epochMs: number): void {
    const { index, partitions } = this.#store
    if (!this.isActive) return
    const due: number[] = []
    for (let chunks = 0; chunks < chunksPerStep && due.length < recordsMax; chunks++) {
      if (this.#position >= index.directorySize(this.#partition)) {
        this.#partition = (this.#partition + 1) % Limits.partitions
        this.#position = 0
        if (this.#retiredLeft > 0) this.#retiredLeft--
        continue
      }
      // Replicas would replace expired versions at different times, and differ meanwhile. So these
      // versions stay until all replicas may forget them.
      const staysAsItIs = partitions.isCompared(this.#partition)
      this.#position = index.visitChunk(this.#partition, this.#position, (address, hash) => {
        if (this.#isRetired(address) || (!staysAsItIs && this.#mayExpire(address, epochMs))) due.push(address, hash)
      })
    }
    for (let position = 0; position < due.length; position += 2) {
      if (this.#isRetired(due[position]!)) this.#store.remove(due[position]!, due[position + 1]!)
      else this.#expire(due[position]!, due[position + 1]!, epochMs)
    }
  }

  /** Whether the record's bucket was deleted. */
  #isRetired(address: number): boolean {
    const { arena, options } = this.#store
    const i32 = arena.i32[address >>> wordsPerSlabBits]!
    return options.isRetiredBucket(recordBucket(i32, (address & slabWordMask) << 2))
  }

  /** Whether any version of a record is past its expiry and grace period. */
  #mayExpire(address: number, epochMs: number): boolean {
    const { arena } = this.#store
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const flags = arena.u8[slab]![at + 12]!
    if ((flags & RecordFlag.expiry) === 0) return false
    if (flags & RecordFlag.simple) return isExpired(arena, address, epochMs)
    const set = decodeRecord(arena.u8[slab]!, arena.i32[slab]!, at)
    return expire(set, epochMs, Limits.expiryGraceMs) !== set
  }

  /** Replaces the expired versions of a record with tombstones that have the same dots. */
  #expire(address: number, hash: number, epochMs: number): void {
    const store = this.#store
    const { arena } = store
    const slab = address >>> wordsPerSlabBits
    const byte = (address & slabWordMask) << 2
    const u8 = arena.u8[slab]!
    const i32 = arena.i32[slab]!
    const keyBytes = recordKeyBytes(u8, byte)
    const keyStart = byte + recordHeaderBytes
    const slot = recordSlot(u8, byte)
    const bucketId = recordBucket(i32, byte)
    const partition = store.options.partitionOfSlot(slot)
    if (store.find(partition, hash, bucketId, u8, keyStart, keyBytes) !== address) return
    if (store.staged.isNearlyFull) return
    const set = expire(decodeRecord(u8, i32, byte), epochMs, Limits.expiryGraceMs)
    const target = store.allocate(recordBytesOf(set, keyBytes), 0, 'delete')
    if (target === 0) return
    const to = target >>> wordsPerSlabBits
    const toByte = (target & slabWordMask) << 2
    encodeRecord(arena.u8[to]!, arena.i32[to]!, toByte, slot, bucketId, u8, keyStart, keyBytes, set)
    store.stage(target, hash, false)
    this.expired++
  }
}

/** Whether a record is simple, live, and past its expiry and grace period. */
export function isExpired(arena: Arena, address: number, epochMs: number): boolean {
  const slab = address >>> wordsPerSlabBits
  const at = (address & slabWordMask) << 2
  const u8 = arena.u8[slab]!
  const wanted = RecordFlag.simple | RecordFlag.expiry
  if ((u8[at + 12]! & (wanted | RecordFlag.tombstone)) !== wanted) return false
  return simpleExpiry(u8, arena.i32[slab]!, at) + Limits.expiryGraceMs <= epochMs
}

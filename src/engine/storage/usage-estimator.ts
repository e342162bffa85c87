/**
 * Estimates the keys and bytes of each bucket in a shard, with bounded work and without the disk.
 *
 * Memory and tables count their values exactly. Samples then tell which share still counts. A value
 * in memory counts until it expires. A value in a table also stops counting once memory or a newer
 * table has its key. So each key counts once, however often it was overwritten.
 */
import { KeyHash } from '../../base/hashing/key-hash.ts'
import { Limits } from '../../config.ts'
import { type BucketUsage, noUsage, publishUsage } from './bucket-usage.ts'
import { slabWordMask, wordsPerSlabBits } from './memory/arena.ts'
import { bucketIdAt, expiryAt, flagsAt, isClientValue, RecordFlag, sizeAt } from './record.ts'
import type { ShardStore } from './store.ts'
import { filterSeed } from './tables/format/bloom-filter.ts'
import { type BucketSample, readKeySample, type SampledKey } from './tables/format/key-sample.ts'

type EstimatedStore = Pick<
  ShardStore,
  'options' | 'arena' | 'index' | 'live' | 'staged' | 'tables' | 'partitions' | 'hasFlushedRecords'
>

/** Sums over a sample: of all its records, and of those that still count. */
type Tally = { keys: number; bytes: number; readonly live: BucketUsage }

/** Records sampled in memory, and in the tables of each bucket. A tick ends after this much work. */
const samplesMax = 2048
/** The pause between two rounds grows with their work, which limits their share of the thread. */
const pause = { msMin: 500, msPerSample: 2 }

export class UsageEstimator {
  readonly #store: EstimatedStore
  readonly #indexHash: KeyHash
  readonly #filterHash = new KeyHash(filterSeed)
  /** The buckets that the current round has yet to estimate, and its results. */
  #pending: number[] = []
  #results: BucketUsage[] = []
  #work = 0
  #nextRoundMs = 0
  /** Identifies the content of the store at the start of the latest round. */
  #version = ''
  /** The latest sample of each bucket's expiring values in memory. A round may miss a small bucket. */
  readonly #expiring = new Map<number, Tally>()
  /** Where the next sample of memory begins in the index. */
  #partition = 0
  #position = 0

  constructor(store: EstimatedStore) {
    this.#store = store
    this.#indexHash = new KeyHash(store.options.hashSeed)
  }

  /** Continues a round over all buckets, and publishes the estimates at its end. Call it at each tick. */
  tick(monotonicMs: number, epochMs: number): void {
    // Memory counts its flushed records until the last one has left the index. Their table counts them too.
    if (this.#store.hasFlushedRecords) return
    if (this.#pending.length === 0 && (monotonicMs < this.#nextRoundMs || !this.#beginRound(epochMs))) return
    for (const end = this.#work + samplesMax; this.#pending.length > 0 && this.#work < end; )
      this.#results.push(this.#estimate(this.#pending.pop()!, epochMs))
    if (this.#pending.length > 0) return
    publishUsage(this.#store.options.memory.usage, this.#results)
    this.#nextRoundMs = monotonicMs + Math.max(pause.msMin, this.#work * pause.msPerSample)
  }

  /** Returns false if the estimates cannot have changed. */
  #beginRound(nowMs: number): boolean {
    const { options, staged, index, tables, live } = this.#store
    const buckets = options.tables.buckets()
    const version = `${staged.published} ${index.entries} ${tables.version} ${buckets.below}`
    const mayExpire = live.expiring > 0 || this.#results.some(({ expiring }) => expiring > 0)
    if (version === this.#version && !mayExpire) return false
    this.#version = version
    this.#pending = [...buckets.live].reverse()
    this.#results = []
    this.#work = 0
    if (live.expiring > 0) this.#sampleMemory(nowMs)
    for (const bucketId of this.#expiring.keys()) if (!buckets.live.has(bucketId)) this.#expiring.delete(bucketId)
    return true
  }

  #sampleMemory(nowMs: number): void {
    const { arena, index } = this.#store
    const tallies = new Map<number, Tally>()
    const visit = (address: number): void => {
      this.#work++
      const u8 = arena.u8[address >>> wordsPerSlabBits]!
      const i32 = arena.i32[address >>> wordsPerSlabBits]!
      const at = (address & slabWordMask) << 2
      if ((flagsAt(u8, at) & RecordFlag.expiry) === 0 || !isClientValue(u8, at)) return
      const bucketId = bucketIdAt(i32, at)
      if (!tallies.has(bucketId)) tallies.set(bucketId, newTally(bucketId))
      // The index has only the newest record of each key.
      const isNewest = true
      count(tallies.get(bucketId)!, sizeAt(i32, at), expiryAt(u8, i32, at), isNewest, nowMs)
    }
    for (let partitions = 0; partitions < Limits.partitions && this.#work < samplesMax; ) {
      this.#position = index.visitChunk(this.#partition, this.#position, visit)
      if (this.#position < index.directorySize(this.#partition)) continue
      this.#partition = (this.#partition + 1) % Limits.partitions
      this.#position = 0
      partitions++
    }
    for (const [bucketId, tally] of tallies) this.#expiring.set(bucketId, tally)
  }

  #estimate(bucketId: number, nowMs: number): BucketUsage {
    const { live, tables } = this.#store
    const { keys, bytes, expiringKeys, expiringBytes } = live.valuesOf(bucketId)
    const usage = { ...noUsage(bucketId), keys: keys - expiringKeys, bytes: bytes - expiringBytes }
    if (expiringKeys === 0) this.#expiring.delete(bucketId)
    const allLive = { keys: 1, bytes: 1, live: { bucketId, keys: 1, bytes: 1, expiring: 1, ttlSumMs: 0 } }
    extrapolate(usage, { keys: expiringKeys, bytes: expiringBytes }, this.#expiring.get(bucketId) ?? allLive)
    for (const [tableId, meta] of tables.reads.metas()) {
      const sample = readKeySample(meta, bucketId, Math.ceil(samplesMax / tables.tableCount))
      this.#work += sample?.samples.length ?? 1
      if (sample === undefined) continue
      const tally = newTally(bucketId)
      for (const each of sample.samples)
        count(tally, each.bytes, each.expiresAtMs, this.#isNewest(tableId, bucketId, each), nowMs)
      extrapolate(usage, sample, tally)
    }
    return usage
  }

  #isNewest(tableId: string, bucketId: number, { partition, key }: SampledKey): boolean {
    const { index, tables, partitions } = this.#store
    this.#indexHash.update(bucketId, key, 0, key.length)
    if (index.find(partition, this.#indexHash.low, bucketId, key, 0, key.length) !== 0) return false
    this.#filterHash.update(bucketId, key, 0, key.length)
    return (
      !partitions.dropped.has(partition) &&
      tables.reads.newestWith(partition, bucketId, key, this.#filterHash) === tableId
    )
  }
}

function newTally(bucketId: number): Tally {
  return { keys: 0, bytes: 0, live: noUsage(bucketId) }
}

function count(tally: Tally, bytes: number, expiresAtMs: number, isNewest: boolean, nowMs: number): void {
  tally.keys++
  tally.bytes += bytes
  if (!isNewest || (expiresAtMs !== 0 && expiresAtMs <= nowMs)) return
  tally.live.keys++
  tally.live.bytes += bytes
  if (expiresAtMs === 0) return
  tally.live.expiring++
  tally.live.ttlSumMs += expiresAtMs - nowMs
}

/** Adds `all` to `usage`, scaled by the share of its sample that is still live. */
function extrapolate(usage: BucketUsage, all: Omit<BucketSample, 'samples'>, { keys, bytes, live }: Tally): void {
  usage.keys += (all.keys * live.keys) / keys
  usage.bytes += (all.bytes * live.bytes) / bytes
  usage.expiring += (all.keys * live.expiring) / keys
  usage.ttlSumMs += (all.keys * live.ttlSumMs) / keys
}

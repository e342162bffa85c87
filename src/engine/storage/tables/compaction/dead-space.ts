/**
 * Measures how much of each table's file is dead, whatever the sizes of its values.
 *
 * Say a table has 300 values of 500 kB among 24,000 of 200 bytes, and the large ones are deleted.
 * That is 1% of its records, but 97% of its bytes. So a job draws a byte sample of each table once
 * (byte-sample.ts). This class then looks up the drawn keys in memory and in the filters of newer
 * tables, in rounds that read nothing from the disk. The results go into the tables' stats.
 *
 * Nothing of this is stored. After a start, the samples are drawn again.
 */
import { ExponentialBackoff } from '../../../../base/backoff.ts'
import { type HashSeed, KeyHash } from '../../../../base/hashing/key-hash.ts'
import { Limits } from '../../../../config.ts'
import type { Jobs } from '../../../../env.ts'
import { isRetired, type KnownBuckets } from '../../known-buckets.ts'
import type { HashIndex } from '../../memory/hash-index.ts'
import { filterSeed } from '../format/bloom-filter.ts'
import { PurgeTimeSampler } from '../purge-times.ts'
import type { ReadTables, TableReads } from '../reads/table-reads.ts'
import type { DeadShares, StatsById } from '../table-stats.ts'
import { type DrawnRecord, Lifetime, recordsOfSample, type SampleInput, type SampleOutput } from './byte-sample.ts'

/** The part of the store that can replace the records of tables. */
export type MeasuredStore = {
  readonly options: { readonly hashSeed: HashSeed }
  readonly index: HashIndex
  readonly staged: { readonly published: number }
  readonly partitions: { stableMsOf(partition: number): number | undefined }
  readonly hasFlushedRecords: boolean
}

export type MeasuredTables = Pick<ReadTables, 'manifest' | 'open'> & {
  readonly stats: StatsById
  readonly reads: Pick<TableReads, 'newestWith'>
  readonly jobs: Jobs
  readonly buckets: () => KnownBuckets
  readonly pathOf: (tableId: string) => string
  readonly isClosed: () => boolean
  /** Receives the results of a round, by table id. */
  readonly measured: (shares: ReadonlyMap<string, DeadShares>) => void
}

/**
 * With 128 draws, a share of a quarter is off by about 0.04. A shard with many tables draws fewer
 * from each, which bounds the memory of the samples and the work of a round.
 */
const draws = { ofTableMax: 128, ofTableMin: 32, ofShard: 32_768 } as const
const tablesPerJob = 16
/** A new table waits this long, or for the next flush, so that one job samples the many tables of a move. */
const sampleDelayMs = 1_000
/** Keys looked up in one tick, which takes about a millisecond. */
const lookupsPerTick = 1024
/** The pause between two rounds grows with their work, which limits their share of the thread. */
const pause = { msMin: 1_000, msPerLookup: 0.5 } as const
/** Flushes of this share of the tables' bytes end the pause, so that compactions keep up with writers. */
const flushedShareMax = 1 / 16
/** Pause after a table could not be sampled. */
const retryMs = { first: 1_000, max: 600_000 } as const

export class DeadSpace {
  readonly #tables: MeasuredTables
  readonly #store: MeasuredStore
  readonly #indexHash: KeyHash
  readonly #filterHash = new KeyHash(filterSeed)
  readonly #samples = new Map<string, Uint8Array>()
  /** Tables that could not be sampled. They wait for `#retry`. */
  readonly #unread = new Set<string>()
  readonly #retry = new ExponentialBackoff(retryMs)
  #isSampling = false
  #mayLackSamples = true
  /** When the next job may start. Undefined: no table is waiting. */
  #sampleAtMs: number | undefined

  // The current round: the tables that it has yet to measure, and its results.
  #pending: string[] = []
  #results = new Map<string, DeadShares>()
  #lookups = 0
  #nextRoundMs = 0
  #flushedShare = 0
  /** Identifies memory and the buckets at the start of the latest round. Empty: the tables have changed since. */
  #version = ''
  /** When the next drawn sibling can be removed. */
  #nextExpiryMs = Number.POSITIVE_INFINITY

  constructor(tables: MeasuredTables, store: MeasuredStore) {
    this.#tables = tables
    this.#store = store
    this.#indexHash = new KeyHash(store.options.hashSeed)
  }

  /** Whether a round is in progress. */
  get isMeasuring(): boolean {
    return this.#pending.length > 0
  }

  /** Call when the entries have changed. */
  changed(): void {
    this.#mayLackSamples = true
    this.#version = ''
  }

  /** Call after a flush, with its share of the bytes of all tables. */
  flushed(share: number): void {
    this.#flushedShare += share
    this.#sampleAtMs = 0
  }

  forget(tableId: string): void {
    this.#samples.delete(tableId)
    this.#unread.delete(tableId)
  }

  /** Starts a job for missing samples, and continues a round. */
  tick(monotonicMs: number, removalMs: number, isDiskFull: boolean): void {
    this.#sampleNewTables(monotonicMs)
    // Until the records of a flush have left memory, they would seem to replace themselves.
    if (this.#store.hasFlushedRecords) return
    if (!this.isMeasuring && !this.#beginRound(monotonicMs, removalMs)) return
    for (const end = this.#lookups + lookupsPerTick; this.isMeasuring && this.#lookups < end; )
      this.#measure(this.#pending.pop()!, removalMs)
    if (this.isMeasuring) return
    this.#nextRoundMs = monotonicMs + Math.max(pause.msMin, isDiskFull ? 0 : this.#lookups * pause.msPerLookup)
    this.#tables.measured(this.#results)
  }

  #sampleNewTables(monotonicMs: number): void {
    if (this.#unread.size > 0 && this.#retry.isDue(monotonicMs)) {
      this.#unread.clear()
      this.#mayLackSamples = true
    }
    if (this.#isSampling || !this.#mayLackSamples) return
    this.#sampleAtMs ??= monotonicMs + sampleDelayMs
    if (monotonicMs < this.#sampleAtMs) return
    const { open, stats, manifest, jobs, pathOf, isClosed } = this.#tables
    const lacksSample = (id: string): boolean => !this.#samples.has(id) && !this.#unread.has(id)
    const isReadable = (id: string): boolean => open.get(id)!.file !== undefined && !stats.get(id)!.isGrowing
    const ids = [...open.keys().filter(lacksSample).filter(isReadable).take(tablesPerJob)]
    this.#mayLackSamples = ids.length === tablesPerJob
    if (!this.#mayLackSamples) this.#sampleAtMs = undefined
    if (ids.length === 0) return
    this.#isSampling = true
    const input: SampleInput = {
      firstPartition: manifest().firstPartition,
      endPartition: manifest().endPartition,
      tables: ids.map((id) => ({ path: pathOf(id), tableId: open.get(id)!.tableId })),
      draws: Math.max(draws.ofTableMin, Math.min(draws.ofTableMax, Math.floor(draws.ofShard / open.size))),
    }
    jobs.run('sample', input, (_error, output) => {
      this.#isSampling = false
      if (isClosed()) return
      for (const [index, id] of ids.entries()) {
        const sample = (output as SampleOutput | undefined)?.[index]
        if (!open.has(id)) continue
        if (sample === undefined) this.#unread.add(id)
        else this.#samples.set(id, sample)
      }
      if (ids.some((id) => this.#unread.has(id))) this.#retry.failed(monotonicMs)
      else if (this.#unread.size === 0) this.#retry.reset()
      this.#version = ''
    })
  }

  /** Returns false during the pause, and if the results cannot have changed. */
  #beginRound(monotonicMs: number, removalMs: number): boolean {
    if (this.#samples.size === 0) return false
    if (monotonicMs < this.#nextRoundMs && this.#flushedShare < flushedShareMax) return false
    const { below, live } = this.#tables.buckets()
    const version = `${this.#store.staged.published} ${below} ${live.size}`
    if (version === this.#version && removalMs < this.#nextExpiryMs) return false
    this.#version = version
    this.#pending = [...this.#samples.keys()]
    this.#results = new Map()
    this.#lookups = this.#flushedShare = 0
    this.#nextExpiryMs = Number.POSITIVE_INFINITY
    return true
  }

  #measure(tableId: string, removalMs: number): void {
    const sample = this.#samples.get(tableId)
    if (sample === undefined) return
    const buckets = this.#tables.buckets()
    const counts = { waste: 0, obsolete: 0, replaced: 0, hidden: 0, live: 0 }
    const purgeTimes = new PurgeTimeSampler()
    for (const record of recordsOfSample(sample)) {
      this.#lookups++
      const state = this.#stateOf(tableId, record, buckets, removalMs)
      counts[state] += record.draws
      if (state === 'waste') continue
      const isTransient = state === 'live' && record.lifetime === Lifetime.transient
      purgeTimes.addDraws(record.draws, isTransient ? record.timeMs : Number.POSITIVE_INFINITY)
    }
    const used = counts.obsolete + counts.replaced + counts.hidden + counts.live
    this.#results.set(tableId, {
      waste: counts.waste / Math.max(1, counts.waste + used),
      obsolete: counts.obsolete / Math.max(1, used),
      replaced: counts.replaced / Math.max(1, used),
      hidden: counts.hidden / Math.max(1, used),
      purgeTimes: purgeTimes.finish(),
    })
  }

  #stateOf(
    tableId: string,
    record: DrawnRecord,
    buckets: KnownBuckets,
    removalMs: number,
  ): Exclude<keyof DeadShares, 'purgeTimes'> | 'live' {
    const { partition, bucketId, key } = record
    const stack = this.#tables.manifest().stackOf(partition)
    if (!stack.some((entry) => entry.tableId === tableId)) return 'waste'
    if (isRetired(buckets, bucketId) || this.#isExpiredSibling(record, removalMs)) return 'obsolete'
    if (stack[0]!.tableId !== tableId) {
      this.#filterHash.update(bucketId, key, 0, key.length)
      if (this.#tables.reads.newestWith(partition, bucketId, key, this.#filterHash) !== tableId) return 'replaced'
    }
    this.#indexHash.update(bucketId, key, 0, key.length)
    return this.#store.index.find(partition, this.#indexHash.low, bucketId, key, 0, key.length) === 0
      ? 'live'
      : 'hidden'
  }

  /** Only a sole replica removes a sibling that expires before the others. */
  #isExpiredSibling({ lifetime, timeMs, partition }: DrawnRecord, removalMs: number): boolean {
    if (lifetime !== Lifetime.sibling || this.#store.partitions.stableMsOf(partition) !== undefined) return false
    const dueMs = timeMs + Limits.expiryGraceMs
    if (dueMs > removalMs) this.#nextExpiryMs = Math.min(this.#nextExpiryMs, dueMs)
    return dueMs <= removalMs
  }
}

/**
 * What an ingest (ingests.ts) does in addition if its chunks are new writes, which a load brings
 * (cluster/bulk/bulk-loads.ts).
 *
 * **The first replica assigns the dots**, under its own actor, as it does for a put. They are in
 * its dot set and on stable storage before the job begins. A dot whose entry never reaches the
 * table is then like that of a failed put: no replica has it, and it leaves no gap. The dot set is
 * ahead of the data meanwhile, but no other replica sees that, because an ingest takes no part in
 * exchanges, and its partitions publish no dots (shared-dots.ts).
 *
 * **The other replicas** add the dots once each entry is in their table, or was merged.
 *
 * **Requests for the load's keys wait** in the shard until the table is committed. A write would
 * otherwise hide a record that it has not seen, and whose dot the dot set covers. That record would
 * count as deleted, although on other replicas its stamp may have replaced the write. Both would be
 * lost.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { type HashSeed, KeyHash } from '../../../base/hashing/key-hash.ts'
import { BucketLimits } from '../../../config.ts'
import type { DotRange } from '../../../model/versions/dot-set.ts'
import { DotSet } from '../../../model/versions/dot-set.ts'
import { type CounterEntry, encodeCounters } from '../log/log-control.ts'
import type { LoggedTimes } from '../log/logged-times.ts'
import { EntryReader } from '../page-entries.ts'
import { ControlWord } from '../shard-memory.ts'
import type { Received } from '../tables/ingest.ts'
import type { PartitionedStore, ShardPartitions } from './shard-partitions.ts'

/** The part of the store that this class uses. */
export type BulkIngestStore = PartitionedStore & {
  readonly options: { readonly hashSeed: HashSeed }
  readonly actor: number
  readonly times: LoggedTimes
  readonly partitions: ShardPartitions
  commit(): void
}

type Entries = Pick<Received, 'bytes' | 'chunks'>

export class BulkIngest {
  readonly isFirst: boolean
  ranges: readonly DotRange[]
  /** The position up to which the log has the reserved dots. */
  logPosition: number | undefined
  readonly #store: BulkIngestStore
  readonly #stampMs: number
  readonly #epochMs: () => number
  #keyHashes: Set<number> | undefined

  /** Without `ranges`, this is the first replica. `epochMs` is the clock of its attestations. */
  constructor(store: BulkIngestStore, stampMs: number, ranges: readonly DotRange[], epochMs: () => number) {
    this.#store = store
    this.#stampMs = stampMs
    this.#epochMs = epochMs
    this.ranges = ranges
    this.isFirst = ranges.length === 0
  }

  /** Returns why the entries must not be stored now, if so. */
  refusal({ chunks }: Entries): SunwiseError | undefined {
    const { times, partitions } = this.#store
    // As for a put: a tombstone that would defeat an earlier stamp may be purged (model/versions/stability.ts).
    const closedMs = Math.max(times.current.horizonMs, this.#epochMs() - BucketLimits.stampAgeMsMax)
    if (this.#stampMs < closedMs) return refused('their stamp is too old')
    for (const { partition } of chunks) {
      if (partitions.dropped.has(partition) || partitions.resyncGeneration(partition) !== 0)
        return refused(`partition ${partition} lacks data here`)
      if (this.isFirst && this.#needsNewActor(partition)) return refused('the node needs a new actor id')
    }
    return undefined
  }

  #needsNewActor(partition: number): boolean {
    const { options, actor, partitions } = this.#store
    const { dotSets } = partitions
    const isCounterKnown = (dotSets.dotSetOf(partition)?.top(actor) ?? 0) >= dotSets.nextCounter(partition)
    const isStale = Atomics.load(new Int32Array(options.memory.control), ControlWord.needsNewActor) === 1
    return isStale || isCounterKnown || dotSets.isReset(partition)
  }

  /** Reserves a dot for each entry, and writes that to the log. Returns false if the log has no space. */
  reserveDots({ bytes, chunks }: Entries): boolean {
    const store = this.#store
    const { actor, actors, partitions } = store
    const { dotSets } = partitions
    const counts = new Map<number, number>()
    for (const { partition, start, end } of chunks)
      for (const entry = new EntryReader(bytes, start, end); entry.next(); )
        counts.set(partition, (counts.get(partition) ?? 0) + 1)
    const id = { low: actors.lowOf(actor), high: actors.highOf(actor) }
    this.ranges = Array.from(counts, ([partition, count]) => ({
      ...id,
      partition,
      count,
      first: dotSets.nextCounter(partition),
    }))
    const counters = this.ranges.map(({ partition, first, count }) => ({
      partition,
      actor,
      counter: first + count - 1,
    }))
    const tracked = counters.filter(({ partition }) => dotSets.dotSetOf(partition) !== undefined)
    for (const { partition, counter } of counters) dotSets.useCounter(partition, counter)
    // The counters come first, so that the next process run reuses no dot that a dot set covers.
    return (
      this.#writeLog(() => store.logControl(() => encodeCounters(counters))) &&
      (tracked.length === 0 || this.#writeLog(() => tracked.every((each) => this.#coverOwnDots(each))))
    )
  }

  #writeLog(append: () => boolean): boolean {
    const { log } = this.#store
    this.#store.commit()
    const before = log.position
    if (!append()) return false
    this.#store.commit()
    if (log.position <= before) return false
    this.logPosition = log.position
    return true
  }

  #coverOwnDots({ partition, actor, counter }: CounterEntry): boolean {
    const own = new DotSet()
    own.raiseBase(actor, counter)
    return this.#store.partitions.joinDotSet(partition, own)
  }

  /** Adds the dots on another replica. Those that find no space come with the next exchange. */
  addDots(): void {
    const { actors, partitions } = this.#store
    for (const { partition, low, high, first, count } of this.ranges) {
      const actor = actors.indexOf(low, high)
      if (actor < 0 || actor === this.#store.actor) continue
      // A dot set takes only dots that are near its base.
      const base = partitions.dotSets.dotSetOf(partition)?.base(actor) ?? 0
      const dots = new DotSet()
      if (base > 0) dots.raiseBase(actor, base)
      for (let counter = first; counter < first + count; counter++) dots.add(actor, counter)
      partitions.dotSets.recordCounter(partition, actor, first + count - 1)
      partitions.joinDotSet(partition, dots)
    }
  }

  /** Whether an entry has a key with this hash. */
  hasKey({ bytes, chunks }: Entries, keyHash: number): boolean {
    if (this.#keyHashes === undefined) {
      this.#keyHashes = new Set()
      const hash = new KeyHash(this.#store.options.hashSeed)
      for (const { bucketId, start, end } of chunks) {
        for (const entry = new EntryReader(bytes, start, end); entry.next(); ) {
          hash.update(bucketId, bytes, entry.keyStart, entry.keyEnd)
          this.#keyHashes.add(hash.low | 0)
        }
      }
    }
    return this.#keyHashes.has(keyHash)
  }
}

const refused = (why: string) => new SunwiseError('NOT_READY', `Cannot load the rows: ${why}; put them instead`)

/**
 * Sums up the records of a list into tallies (tally-codec.ts), over all iterations of its shard.
 *
 * The coordinator can compare the tallies of two replicas only if they end at the same key. So a
 * response ends with the partition in which it reaches its limit of records. It splits only a
 * partition that has that many records by itself, and then exactly at the limit. Replicas with the
 * same records thus agree, whichever other partitions they were asked for.
 */
import { ByteWriter } from '../../base/bytes.ts'
import type { ActorTable } from '../../model/versions/version-set.ts'
import { isClientValue, isLiveRecord, versionCountAt } from '../storage/record.ts'
import { LeafEntry } from '../storage/tables/format/leaf-entry.ts'
import type { KeyPage, ListedRecord, RecordSink } from './key-page.ts'
import type { ReplicaListRequest } from './list-codec.ts'
import { isEmptyRecord } from './revivable-record.ts'
import { PartitionTally, writeTally } from './tally-codec.ts'

/** A pass checks about this many keys in the time in which a key order finds one. */
const passKeysPerMatch = 4
/** Passes may check this many other keys, before a list concludes that few keys have its prefix. */
const sampleKeys = 256
/**
 * A page looks for a few more keys in memory than the page before it has used. Memory often has only
 * the last keys of a range, and each page of the keys before them would collect them in vain.
 */
const residentMargin = { factor: 2, keys: 32 } as const

const entry = new LeafEntry()

export class ListTallies {
  readonly #request: ReplicaListRequest
  readonly #actors: ActorTable
  readonly #entries = new ByteWriter()
  #records = 0
  /** The partition that was added last, and the number of its records. */
  #partition = -1
  #partitionRecords = 0
  /** What passes have saved so far, in keys checked. */
  #passCredit = sampleKeys
  /** Number of records from memory in the page that was added last. */
  #merged = 0

  constructor(request: ReplicaListRequest, actors: ActorTable) {
    this.#request = request
    this.#actors = actors
  }

  get entries(): Uint8Array {
    return this.#entries.written
  }

  /** Whether so many keys match that a pass is faster than a key order. That needs several partitions to sample. */
  get isPassWorthwhile(): boolean {
    return this.#request.partitions.length > 1 && this.#passCredit > 0
  }

  recordPass({ records, skipped, visits }: KeyPage): void {
    this.#passCredit += passKeysPerMatch * (records.length + skipped) - visits
  }

  /** Returns how many more records of a partition the response takes. */
  capacity(partition: number): number {
    const { limit } = this.#request
    if (partition === this.#partition) return limit - this.#partitionRecords
    return this.#records < limit ? limit : 0
  }

  /** Returns how many keys from memory a page needs that continues a partition. */
  get residentLimit(): number {
    return residentMargin.factor * this.#merged + residentMargin.keys
  }

  /** Returns the sink for the records of one page. They count only once it is passed to `add`. */
  newSink(): PageTally {
    return new PageTally(this.#request, this.#actors)
  }

  add(partition: number, page: KeyPage, tally: PageTally): void {
    this.#merged = page.merged ?? 0
    if (tally.records === 0) return
    if (partition !== this.#partition) this.#partitionRecords = 0
    this.#partition = partition
    this.#partitionRecords += tally.records
    this.#records += tally.records
    writeTally(this.#entries, partition, tally)
  }
}

/** The tally of one page. It takes the records in any order. */
export class PageTally extends PartitionTally implements RecordSink {
  readonly #request: ReplicaListRequest
  readonly #actors: ActorTable
  records = 0

  constructor(request: ReplicaListRequest, actors: ActorTable) {
    super()
    this.#request = request
    this.#actors = actors
  }

  add({ u8, i32, at }: ListedRecord): void {
    const { liveAtMs = 0, sole, tallies } = this.#request
    this.records++
    if (tallies === 'withoutReserved' && !isClientValue(u8, at)) return
    if (versionCountAt(u8, at) > 1) this.withSiblings++
    if (isLiveRecord(u8, i32, at, liveAtMs) && !isEmptyRecord(u8, i32, at)) this.keys++
    if (sole !== undefined) return
    entry.setRecord(u8, i32, at, this.#actors).computeHash()
    this.low = (this.low + entry.low) | 0
    this.high = (this.high + entry.high) | 0
  }
}

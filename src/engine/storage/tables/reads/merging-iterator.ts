/**
 * Merges several sources of records into one sequence. Each source is sorted, and so is the output,
 * which has each key once. Sources are ordered newest first.
 *
 * Each record replaces all older records of its key, so the newest record wins.
 *
 * The iterator drops records of deleted buckets. It turns versions past expiry and grace into
 * tombstones. If the iterator covers all older data, it drops tombstones too, because nothing older
 * can reappear. It removes expired dedup ids, and keeps a tombstone that still has unexpired ones.
 */

import { noBytes, noWords } from '../../../../base/bytes.ts'
import { expire, forgetDedupIds, type VersionSet } from '../../../../model/versions/version-set.ts'
import type { ReplicatedPartitions } from '../../log/partition-dot-sets.ts'
import { isPurgeable, isPurgeableAlone } from '../../purgeable.ts'
import {
  bucketIdAt,
  decodeRecord,
  dedupIdCountAt,
  encodeRecord,
  flagsAt,
  keyBytesAt,
  keyStartAt,
  RecordFlag,
  simpleExpiry,
  sizeAt,
  sizeOfRecord,
  slotAt,
  translateActors,
} from '../../record.ts'
import { compareRecordKey } from '../format/sstable.ts'

/** Sorted records, for example from a TableIterator. */
export type RecordSource = {
  readonly u8: Uint8Array
  readonly i32: Int32Array
  /** The current record. Read-only. */
  readonly at: number
  readonly partition: number
  next(): boolean
}

export type MergeInput = {
  readonly source: RecordSource
  /** Maps the source's actor indices to the output's. Undefined if they are the same. */
  readonly actorIndices: Uint16Array | undefined
}

/** An input that uses memory only while the iterator is in its partitions. */
export type LateMergeInput = {
  /** The input's first partition. */
  readonly fromPartition: number
  /** Called once, before the input's first record is needed. */
  open(): MergeInput
  /** Called once, after the input's last record. */
  close(): void
}

export type MergingIteratorOptions = {
  /** Ordered newest first. */
  readonly inputs: readonly (MergeInput | LateMergeInput)[]
  /** The inputs have one partition, and yield its records in descending order. */
  readonly isReverse?: boolean
  readonly nowMs: number
  readonly graceMs: number
  /** Whether nothing older than these inputs exists, so that tombstones can be dropped. */
  readonly dropsTombstones: boolean
  readonly isRetiredBucket: (bucketId: number) => boolean
  /**
   * Partitions with other replicas. Their expired versions and tombstones stay as they are until
   * all replicas may purge them, because replicas compare what they have. Undefined: there are
   * none.
   */
  readonly replicated?: ReplicatedPartitions | undefined
  /** Returns other versions for the newest record of a key, or undefined to keep it. */
  readonly edit?: ((u8: Uint8Array, i32: Int32Array, at: number) => VersionSet | undefined) | undefined
  /**
   * Whether memory has a record of the same key that is newer than all inputs. It must stay
   * in memory until readers see the compaction's output.
   */
  readonly isReplacedSince?: ((partition: number, u8: Uint8Array, i32: Int32Array, at: number) => boolean) | undefined
}

const never = (): boolean => false

/** Returns the options of a merge that drops nothing. */
export function mergeOfAll(inputs: readonly MergeInput[], isReverse = false): MergingIteratorOptions {
  return { inputs, isReverse, nowMs: 0, graceMs: 0, dropsTombstones: false, isRetiredBucket: never }
}

/** What the iterator did. */
export type MergeCounts = {
  records: number
  /** Records replaced by newer ones of their keys. */
  superseded: number
  /** Records that expiry turned into tombstones. */
  expired: number
  droppedTombstones: number
  /** Records of deleted buckets. */
  retired: number
  /** Records dropped because memory has newer ones. */
  hidden: number
}

export class MergingIterator {
  readonly counts: MergeCounts = { records: 0, superseded: 0, expired: 0, droppedTombstones: 0, retired: 0, hidden: 0 }
  readonly #options: MergingIteratorOptions
  /** Inputs that have a record, sorted by their current keys. With equal keys the newest input comes first. */
  readonly #open: MergeInput[] = []
  readonly #age = new Map<MergeInput, number>()
  /** Inputs that are not open yet, sorted by first partition, the lowest last. */
  readonly #late: { readonly input: LateMergeInput; readonly age: number }[] = []
  readonly #closers = new Map<MergeInput, LateMergeInput>()
  /** The input of the last returned record. It advances at the next call of `next`. */
  #lastInput: MergeInput | undefined
  /** Buffer for a modified record. It is allocated at its first use, because a list merges often. */
  #own = noBytes
  #ownWords = noWords

  /** The record that `next` found. Valid until the next call. */
  u8: Uint8Array = this.#own
  i32: Int32Array = this.#ownWords
  at = 0
  partition = 0

  constructor(options: MergingIteratorOptions) {
    this.#options = options
    for (const [age, input] of options.inputs.entries()) {
      if ('open' in input) this.#late.push({ input, age })
      else this.#begin(input, age)
    }
    this.#late.sort((a, b) => b.input.fromPartition - a.input.fromPartition)
    this.#openLate()
  }

  /** Moves to the next record to keep. Returns false at the end. @throws the sources' errors */
  next(): boolean {
    for (;;) {
      if (this.#lastInput !== undefined) {
        this.#lastInput = undefined
        this.#advance()
        if (this.#late.length > 0) this.#openLate()
      }
      const input = this.#open[0]
      if (input === undefined) return false
      this.#lastInput = input
      this.partition = input.source.partition
      if (this.#take(input)) {
        this.counts.records++
        return true
      }
    }
  }

  #begin(input: MergeInput, age: number): void {
    this.#age.set(input, age)
    this.#open.unshift(input)
    this.#advance()
  }

  /** Opens the inputs that may have the next record. */
  #openLate(): void {
    for (;;) {
      const late = this.#late.at(-1)
      const first = this.#open[0]
      if (late === undefined || (first !== undefined && first.source.partition < late.input.fromPartition)) return
      this.#late.pop()
      const input = late.input.open()
      this.#closers.set(input, late.input)
      this.#begin(input, late.age)
    }
  }

  /**
   * Makes the first input's record the current one. It replaces the other inputs' records of its
   * key. Returns false if the record is dropped.
   */
  #take(input: MergeInput): boolean {
    const { source } = input
    let { u8, i32, at } = source
    this.u8 = u8
    this.i32 = i32
    this.at = at
    this.#skip()
    if (input.actorIndices !== undefined) {
      this.#copyOwn(u8, i32, at)
      translateActors(this.#own, this.#ownWords, 0, input.actorIndices)
      ;({ u8, i32, at } = this)
    }
    const { nowMs, graceMs, dropsTombstones, isRetiredBucket, replicated, isReplacedSince } = this.#options
    if (isRetiredBucket(bucketIdAt(i32, at))) {
      this.counts.retired++
      return false
    }
    if (isReplacedSince?.(this.partition, u8, i32, at)) {
      this.counts.hidden++
      return false
    }
    const edited = this.#options.edit?.(u8, i32, at)
    if (edited !== undefined) {
      this.#show(edited)
      ;({ u8, i32, at } = this)
    }
    const stable = replicated?.get(this.partition)
    if (dedupIdCountAt(u8, at) > 0) {
      const set = decodeRecord(u8, i32, at)
      const after = forgetDedupIds(set, 1000 * (stable?.horizonMs ?? nowMs))
      if (after !== set) this.#show(after)
      ;({ u8, i32, at } = this)
    }
    if (stable !== undefined) {
      if (!isPurgeable(u8, i32, at, stable)) return true
      if (dropsTombstones) this.counts.droppedTombstones++
      else if ((flagsAt(u8, at) & RecordFlag.tombstone) === 0) {
        // The record may still hide an older version, but its values can go.
        this.counts.expired++
        this.#show(expire(decodeRecord(u8, i32, at, 'none'), Number.POSITIVE_INFINITY, 0))
      }
      return !dropsTombstones
    }
    if (flagsAt(u8, at) & RecordFlag.expiry && this.#mayBeExpired(u8, i32, at)) {
      const set = decodeRecord(u8, i32, at)
      const after = expire(set, nowMs, graceMs)
      if (after !== set) {
        this.counts.expired++
        this.#show(after)
        ;({ u8, i32, at } = this)
      }
    }
    if (dropsTombstones && isPurgeableAlone(u8, i32, at, nowMs)) {
      this.counts.droppedTombstones++
      return false
    }
    return true
  }

  #mayBeExpired(u8: Uint8Array, i32: Int32Array, at: number): boolean {
    if ((flagsAt(u8, at) & RecordFlag.simple) === 0) return true
    if (flagsAt(u8, at) & RecordFlag.tombstone) return false
    return simpleExpiry(u8, i32, at) + this.#options.graceMs <= this.#options.nowMs
  }

  /** Whether the second input has the same key. */
  #isShared(): boolean {
    const second = this.#open[1]
    return second !== undefined && compareSources(this.#open[0]!.source, second.source) === 0
  }

  /** Moves all other inputs past the first input's key. */
  #skip(): void {
    while (this.#isShared()) {
      this.counts.superseded++
      this.#advanceSecond()
    }
  }

  #advanceSecond(): void {
    const first = this.#open.shift()!
    this.#advance()
    this.#open.unshift(first)
  }

  /** Advances the first input and restores the order. Removes the input at its end. */
  #advance(): void {
    const input = this.#open[0]!
    if (input.source.next()) return this.#sink()
    this.#open.shift()
    this.#closers.get(input)?.close()
  }

  /** Moves the first input to its place in the order. */
  #sink(): void {
    const open = this.#open
    const input = open[0]!
    let position = 0
    while (position + 1 < open.length && this.#comesBefore(open[position + 1]!, input)) {
      open[position] = open[position + 1]!
      position++
    }
    open[position] = input
  }

  #comesBefore(a: MergeInput, b: MergeInput): boolean {
    const order = compareSources(a.source, b.source)
    if (order === 0) return this.#age.get(a)! < this.#age.get(b)!
    return this.#options.isReverse === true ? order > 0 : order < 0
  }

  #copyOwn(u8: Uint8Array, i32: Int32Array, at: number): void {
    const bytes = sizeAt(i32, at)
    this.#ensureCapacity(bytes)
    this.#own.set(u8.subarray(at, at + bytes))
    this.#showOwn()
  }

  /** Replaces the version set of the current record. */
  #show(set: VersionSet): void {
    const { u8, i32, at } = this
    const keyBytes = keyBytesAt(u8, at)
    const keyStart = keyStartAt(at)
    const key = u8.slice(keyStart, keyStart + keyBytes)
    const slot = slotAt(u8, at)
    const bucketId = bucketIdAt(i32, at)
    this.#ensureCapacity(sizeOfRecord(set, keyBytes))
    encodeRecord(this.#own, this.#ownWords, 0, slot, bucketId, key, 0, keyBytes, set)
    this.#showOwn()
  }

  #showOwn(): void {
    this.u8 = this.#own
    this.i32 = this.#ownWords
    this.at = 0
  }

  #ensureCapacity(bytes: number): void {
    if (bytes <= this.#own.length) return
    let length = Math.max(1024, this.#own.length)
    while (length < bytes) length *= 2
    this.#own = new Uint8Array(length)
    this.#ownWords = new Int32Array(this.#own.buffer)
  }
}

function compareSources(a: RecordSource, b: RecordSource): number {
  if (a.partition !== b.partition) return a.partition - b.partition
  const keyStart = keyStartAt(b.at)
  return compareRecordKey(a.u8, a.i32, a.at, bucketIdAt(b.i32, b.at), b.u8, keyStart, keyBytesAt(b.u8, b.at))
}

/**
 * Decides which records fit into the response of a list, which limits their number and their size.
 *
 * Say the limit is 10 keys, and the first partition has 30. The response normally ends after 10 of
 * them. But a partition that **stays whole** may exceed the limit, so the response then has all 30,
 * and shows the partition as of one moment. Such a partition is still split if it is too large for
 * one response.
 */
import { Limits } from '../../config.ts'
import { keyEndPadded, sizeAt } from '../storage/record.ts'
import { hasSiblingStates } from '../storage/record-outline.ts'
import type { KeyPage, ListedRecord } from './key-page.ts'
import { needsOnlyOutlines, type ReplicaListRequest } from './list-codec.ts'

type SelectionLimits = Pick<ReplicaListRequest, 'limit' | 'bytesMax' | 'withValues' | 'isValueless'>

/** Returns how many keys of a partition a response may take, if it has space for `left` more. */
export function capacityOf(left: number, staysWhole: boolean): number {
  return staysWhole ? Math.max(left, Limits.listWholeKeysMax) : left
}

/** The records that one iteration has taken for a response. */
export class ListSelection {
  readonly records: ListedRecord[] = []
  /** Estimated size of the records in the response. */
  bytes = 0
  readonly #limits: SelectionLimits

  constructor(limits: SelectionLimits) {
    this.#limits = limits
  }

  get isEmpty(): boolean {
    return this.records.length === 0
  }

  /** Whether the limit of keys is reached. */
  get isFull(): boolean {
    return this.records.length >= this.#limits.limit
  }

  /** Returns how many keys of the next partition may be taken. */
  capacity(staysWhole: boolean): number {
    return capacityOf(this.#limits.limit - this.records.length, staysWhole)
  }

  /** Whether a page has all keys of its partition, and all of them fit. */
  fitsWhole(page: KeyPage): boolean {
    if (!this.#isWholePartition(page)) return false
    let { bytes } = this
    for (const record of page.records) bytes += this.#sizeOf(record)
    return bytes <= this.#limits.bytesMax
  }

  /** Takes the first records of a page, as many as fit. Returns their number. */
  take(page: KeyPage, staysWhole: boolean): number {
    const mayExceedLimit = staysWhole && this.#isWholePartition(page)
    const before = this.records.length
    for (const record of page.records) {
      if (this.isFull && !mayExceedLimit) break
      const bytes = this.bytes + this.#sizeOf(record)
      // The first record is taken whatever its size, or a list could never get past a record that
      // exceeds `bytesMax`.
      if (bytes > this.#limits.bytesMax && !this.isEmpty) break
      this.records.push(record)
      this.bytes = bytes
    }
    return this.records.length - before
  }

  /** The search asks for one key more than the capacity, so a page without that key is complete. */
  #isWholePartition({ records, stoppedAt }: KeyPage): boolean {
    const staysWhole = true
    return stoppedAt === undefined && records.length <= this.capacity(staysWhole)
  }

  /**
   * Returns the bytes that a record counts against `bytesMax`. That is an estimate of the size of
   * its entry in the response. With `isValueless`, another replica sends the values. They count
   * here too, so that the responses of both replicas end near the same key.
   */
  #sizeOf({ u8, i32, at }: ListedRecord): number {
    return needsOnlyOutlines(this.#limits) && !hasSiblingStates(u8, i32, at) ? keyEndPadded(u8, at) : sizeAt(i32, at)
  }
}

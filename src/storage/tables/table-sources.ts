/** Merge inputs that iterate over a part of a table. */
import { recordBucket } from '../record.ts'
import type { RecordSource } from './merging-iterator.ts'
import type { TableIterator } from './sstable-iterator.ts'

const noKey = new Uint8Array(0)

/** Exposes the iterator's current record. Subclasses define which one comes next. */
abstract class PartSource implements RecordSource {
  protected readonly iterator: TableIterator

  constructor(iterator: TableIterator) {
    this.iterator = iterator
  }

  get u8(): Uint8Array {
    return this.iterator.u8
  }

  get i32(): Int32Array {
    return this.iterator.i32
  }

  get at(): number {
    return this.iterator.at
  }

  get partition(): number {
    return this.iterator.partition
  }

  abstract next(): boolean
}

/**
 * Starts an iterator at a key. The seek happens at the first call of `next`. Lists read tables
 * through this source. A reverse one yields the records before the key, in descending order.
 */
export class SeekingSource extends PartSource {
  readonly #seek: () => boolean
  readonly #isReverse: boolean
  readonly #failed: () => void
  #isBegun = false

  /** `failed` is called before an error is thrown. */
  constructor(
    iterator: TableIterator,
    partition: number,
    bucketId: number,
    key: Uint8Array,
    isReverse: boolean,
    failed: () => void,
  ) {
    super(iterator)
    this.#failed = failed
    this.#isReverse = isReverse
    this.#seek = () => iterator[isReverse ? 'seekBefore' : 'seek'](partition, bucketId, key)
  }

  override next(): boolean {
    try {
      if (this.#isBegun) return this.#isReverse ? this.iterator.previous() : this.iterator.next()
      this.#isBegun = true
      return this.#seek()
    } catch (error) {
      this.#failed()
      throw error
    }
  }
}

/**
 * Yields the records of one bucket in all partitions of an iterator. Skips the blocks of other
 * buckets.
 */
export class BucketSource extends PartSource {
  readonly #firstPartition: number
  readonly #bucketId: number
  #isBegun = false

  constructor(iterator: TableIterator, firstPartition: number, bucketId: number) {
    super(iterator)
    this.#firstPartition = firstPartition
    this.#bucketId = bucketId
  }

  override next(): boolean {
    const iterator = this.iterator
    let isThere = this.#isBegun ? iterator.next() : iterator.seek(this.#firstPartition, this.#bucketId, noKey)
    this.#isBegun = true
    while (isThere && recordBucket(iterator.i32, iterator.at) !== this.#bucketId) {
      // If the record is before the bucket, seek in the same partition, otherwise in the next one.
      const isBefore = recordBucket(iterator.i32, iterator.at) < this.#bucketId
      isThere = iterator.seek(iterator.partition + (isBefore ? 0 : 1), this.#bucketId, noKey)
    }
    return isThere
  }
}

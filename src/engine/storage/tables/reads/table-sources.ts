/** Merge inputs that iterate over a part of a table. */
import { noBytes } from '../../../../base/bytes.ts'
import { bucketIdAt } from '../../record.ts'
import { TableIterator, type TableIteratorOptions } from '../format/sstable-iterator.ts'

/**
 * Starts an iterator at a key. The seek happens at the first call of `next`. Lists read tables
 * through this source. A reverse one yields the records before the key, in descending order.
 */
export class SeekingSource extends TableIterator {
  readonly #seek: () => boolean
  readonly #isReverse: boolean
  readonly #failed: () => void
  #isBegun = false

  /** `failed` is called before an error is thrown. */
  constructor(
    options: TableIteratorOptions,
    bucketId: number,
    key: Uint8Array,
    isReverse: boolean,
    failed: () => void,
  ) {
    super(options)
    this.#failed = failed
    this.#isReverse = isReverse
    this.#seek = () => this[isReverse ? 'seekBefore' : 'seek'](options.firstPartition, bucketId, key)
  }

  override next(): boolean {
    try {
      if (this.#isBegun) return this.#isReverse ? this.previous() : super.next()
      this.#isBegun = true
      return this.#seek()
    } catch (error) {
      this.#failed()
      throw error
    }
  }
}

/** Yields the records of one bucket in all partitions of an iterator. Skips the blocks of other buckets. */
export class BucketSource extends TableIterator {
  readonly #firstPartition: number
  readonly #bucketId: number
  #isBegun = false

  constructor(options: TableIteratorOptions, bucketId: number) {
    super(options)
    this.#firstPartition = options.firstPartition
    this.#bucketId = bucketId
  }

  override next(): boolean {
    let isThere = this.#isBegun ? super.next() : this.seek(this.#firstPartition, this.#bucketId, noBytes)
    this.#isBegun = true
    while (isThere && bucketIdAt(this.i32, this.at) !== this.#bucketId) {
      // If the record is before the bucket, seek in the same partition, otherwise in the next one.
      const isBefore = bucketIdAt(this.i32, this.at) < this.#bucketId
      isThere = this.seek(this.partition + (isBefore ? 0 : 1), this.#bucketId, noBytes)
    }
    return isThere
  }
}

/**
 * The hash tree of a partition, built from its records. Each record adds its hash
 * (record-hasher.ts) to a leaf. Records that any replica may have purged are left out
 * (purgeable.ts). Records that become purgeable later are removed from the tree
 * (purge-list.ts).
 */
import { HashTree } from '../../versions/hash-tree.ts'
import type { Stable } from '../../versions/stability.ts'
import { isLeftOut, purgeConditionOf } from '../purgeable.ts'
import type { RecordCollector } from './partition-pass.ts'
import { PurgeList } from './purge-list.ts'
import type { RecordHasher } from './record-hasher.ts'

export class RecordTree implements RecordCollector {
  readonly #recordHasher: RecordHasher
  #stable: Stable
  purgeList = new PurgeList()
  hashes = new HashTree()

  constructor(recordHasher: RecordHasher, stable: Stable) {
    this.#recordHasher = recordHasher
    this.#stable = stable
  }

  clear(): void {
    this.hashes = new HashTree()
    this.purgeList = new PurgeList()
  }

  add(u8: Uint8Array, i32: Int32Array, at: number): void {
    this.#count(u8, i32, at, 1)
  }

  remove(u8: Uint8Array, i32: Int32Array, at: number): void {
    this.#count(u8, i32, at, -1)
  }

  /**
   * Removes the records that may be purged now that all replicas have the writes in `stable`.
   * Returns false if the list of those records is incomplete: rebuild the tree.
   */
  growStable(stable: Stable): boolean {
    this.#stable = stable
    return this.purgeList.purge(stable, (leaf, low, high) => this.hashes.remove(leaf, low, high))
  }

  #count(u8: Uint8Array, i32: Int32Array, at: number, sign: 1 | -1): void {
    const recordHasher = this.#recordHasher
    if (isLeftOut(u8, i32, at, this.#stable) || !recordHasher.compute(u8, i32, at)) return
    const low = Math.imul(sign, recordHasher.low)
    const high = Math.imul(sign, recordHasher.high)
    this.hashes.add(recordHasher.leaf, low, high)
    const condition = purgeConditionOf(u8, i32, at)
    if (condition !== undefined) this.purgeList.add(recordHasher.leaf, low, high, condition)
  }
}

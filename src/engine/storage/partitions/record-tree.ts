/**
 * The hash tree of a partition, built from the entries of its records
 * (tables/format/leaf-entry.ts). Each adds its hash to a leaf. Records that any replica may have
 * purged are left out (purgeable.ts). Records that become purgeable later are removed from the tree
 * (purge-list.ts).
 */
import { HashTree } from '../../../model/versions/hash-tree.ts'
import type { Stable } from '../../../model/versions/stability.ts'
import type { LeafEntry } from '../tables/format/leaf-entry.ts'
import type { EntryCollector } from './partition-pass.ts'
import { PurgeList } from './purge-list.ts'

export class RecordTree implements EntryCollector {
  readonly #purgeListBytesMax: () => number
  #stable: Stable
  purgeList: PurgeList
  hashes = new HashTree()

  constructor(stable: Stable, purgeListBytesMax: () => number) {
    this.#stable = stable
    this.#purgeListBytesMax = purgeListBytesMax
    this.purgeList = new PurgeList(stable, purgeListBytesMax)
  }

  clear(): void {
    this.hashes = new HashTree()
    this.purgeList = new PurgeList(this.#stable, this.#purgeListBytesMax)
  }

  add(entry: LeafEntry): void {
    this.#count(entry, 1)
  }

  remove(entry: LeafEntry): void {
    this.#count(entry, -1)
  }

  /**
   * Removes the records that may be purged now that all replicas have the writes in `stable`.
   * Returns false if the list of those records is incomplete: clear the tree and rebuild it.
   */
  growStable(stable: Stable): boolean {
    this.#stable = stable
    return this.purgeList.purge(stable, (leaf, low, high) => this.hashes.remove(leaf, low, high))
  }

  #count(entry: LeafEntry, sign: 1 | -1): void {
    entry.computeHash()
    const { leaf, condition } = entry
    const low = Math.imul(sign, entry.low)
    const high = Math.imul(sign, entry.high)
    if (condition === undefined || this.purgeList.add(leaf, low, high, condition)) this.hashes.add(leaf, low, high)
  }
}

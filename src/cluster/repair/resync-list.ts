/**
 * The durable list of partitions in which this node may lack writes that it once acknowledged. A
 * node that starts with no files, or with files other than those of its last process run, lists all
 * partitions. A damaged partition is listed before its bad blocks are removed. A partition leaves
 * the list once it has resynced (partition-replica.ts), has no other replicas, or is filled by a
 * move.
 *
 * The list is a row of the catalog (resync-list-format.ts). It is committed before anything that
 * depends on it, because nodes and shards read it when they start
 * (engine/storage/partitions/shard-partitions.ts). If damaged blocks were removed first and the
 * node then crashed, it would restart with no sign of the loss, and serve the missing keys as
 * deleted.
 */
import { Limits } from '../../config.ts'
import type { Catalog, CatalogEdit } from '../../env.ts'
import { readResyncList, resyncListEdit } from './resync-list-format.ts'

export class ResyncList {
  readonly #catalog: Catalog
  readonly #partitions: Set<number>
  /** Partitions that the catalog may not list yet. */
  readonly #unsaved = new Set<number>()
  #isSaving = false
  #isChanged = false
  #onStored: (() => void) | undefined

  /** @throws CATALOG_CORRUPT */
  constructor(catalog: Catalog) {
    this.#catalog = catalog
    this.#partitions = new Set(readResyncList(catalog))
  }

  has(partition: number): boolean {
    return this.#partitions.has(partition)
  }

  /** The listed partitions, in any order. Partitions may be deleted during the iteration. */
  get all(): ReadonlySet<number> {
    return this.#partitions
  }

  /** Adds a partition. Returns whether the catalog has stored this already. */
  add(partition: number): boolean {
    if (this.#partitions.has(partition)) return !this.#unsaved.has(partition)
    this.#partitions.add(partition)
    this.#unsaved.add(partition)
    this.#isChanged = true
    return false
  }

  /** Adds all partitions. `done` runs once the catalog has stored this. */
  addAll(done: () => void): void {
    for (let partition = 0; partition < Limits.partitions; partition++) this.add(partition)
    // Force a commit even if all partitions were listed already, because only a commit calls
    // `done`.
    this.#onStored = done
    this.#isChanged = true
    this.tick()
  }

  delete(partition: number): void {
    if (this.#partitions.delete(partition)) this.#isChanged = true
  }

  /**
   * Stores changes in the catalog, one commit at a time. Until a deletion is stored, a restart
   * resyncs the partition again. Call this every 20 to 100 ms.
   */
  tick(): void {
    if (this.#isChanged && !this.#isSaving) this.#save()
  }

  #save(): void {
    this.#isSaving = true
    this.#isChanged = false
    // Only the partitions in this commit count as stored when it ends, not those added meanwhile.
    const saved = [...this.#unsaved].filter((partition) => this.#partitions.has(partition))
    this.#catalog.commit([resyncListEdit(this.#partitions)], (error) => {
      this.#isSaving = false
      if (error !== undefined) this.#isChanged = true
      else for (const partition of saved) this.#unsaved.delete(partition)
      // The list changed during this commit, or the commit failed. The caller of `addAll` must wait
      // for the next one, which has all partitions.
      if (this.#isChanged) return
      const onStored = this.#onStored
      this.#onStored = undefined
      onStored?.()
    })
  }
}

/** Returns the edit that lists all partitions. Commit it atomically with the edit that records the change of files. */
export function resyncAllEdit(): CatalogEdit {
  return resyncListEdit(new Set(Array.from({ length: Limits.partitions }, (_, partition) => partition)))
}

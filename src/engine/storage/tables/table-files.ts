/**
 * Names and removes the table files of one shard. While a checkpoint copies them (../file-pin.ts),
 * they are pinned, and removals wait.
 */
import type { SunwiseError } from '../../../base/errors.ts'
import type { Disk, Random } from '../../../env.ts'
import { type TableId, tableIdText } from './format/sstable.ts'
import { tableFileName } from './table-catalog.ts'

export type TableFilesOptions = {
  /** Existing directory that holds the tables of all shards. */
  readonly directory: string
  readonly random: Random
  /** Reports an error that belongs to no request, for the node's log. */
  readonly report: (error: SunwiseError) => void
}

export class TableFiles {
  readonly #options: TableFilesOptions
  readonly #disk: Disk
  #isPinned = false
  readonly #deferredRemovals: string[] = []
  #removing = 0
  failedRemovals = 0

  constructor(options: TableFilesOptions, disk: Disk) {
    this.#options = options
    this.#disk = disk
  }

  pathOf(tableId: string): string {
    return `${this.#options.directory}/${tableFileName(tableId)}`
  }

  /** Returns a random id for a new table, and its path. Creates no file. */
  newTable(): { readonly tableId: TableId; readonly path: string } {
    const { random } = this.#options
    const tableId = { low: random.u32(), high: random.u32() }
    return { tableId, path: this.pathOf(tableIdText(tableId)) }
  }

  /** Removes a file that nothing names. If that fails, the next start removes it. */
  remove(path: string): void {
    if (this.#isPinned) {
      this.#deferredRemovals.push(path)
      return
    }
    this.#removing++
    this.#disk.remove(path, (error) => {
      this.#removing--
      if (error === undefined) return
      this.failedRemovals++
      this.#options.report(error)
    })
  }

  /** Whether a removal is in progress, or waits for the end of a pin. */
  get isRemoving(): boolean {
    return this.#removing + this.#deferredRemovals.length > 0
  }

  /** Keeps the files of all tables until `release`. */
  pin(): void {
    this.#isPinned = true
  }

  release(): void {
    this.#isPinned = false
    for (const path of this.#deferredRemovals.splice(0)) this.remove(path)
  }

  /** Number of files whose removal waits for the end of a pin. */
  get removalsDeferred(): number {
    return this.#deferredRemovals.length
  }
}

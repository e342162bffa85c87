/**
 * Commits the rows of the shards' tables to the catalog, which only the node thread may write.
 * Commits run one after the other, because each is checked against the result of the one before.
 */
import { commitTables } from '../engine/storage/tables/table-catalog.ts'
import type { Catalog, CatalogEdit } from '../env.ts'

export type TableCommitsOptions = {
  readonly catalog: Catalog
  readonly shards: number
  readonly onDiskFull: () => void
  /** Called when the node has to stop. The commit that caused this never settles. */
  readonly onFatal: (cause: unknown) => void
}

export class TableCommits {
  readonly #options: TableCommitsOptions
  #ended: Promise<void> = Promise.resolve()

  constructor(options: TableCommitsOptions) {
    this.#options = options
  }

  /** Resolves when all commits so far have ended. */
  get ended(): Promise<void> {
    return this.#ended
  }

  /** Queues a call of `commitTables`, and resolves with the orphans that it reports. */
  commit(shard: number, edits: readonly CatalogEdit[], unnamed: readonly string[]): Promise<readonly string[]> {
    const { catalog, shards, onDiskFull, onFatal } = this.#options
    const response = Promise.withResolvers<readonly string[]>()
    const commit = (): Promise<void> =>
      new Promise((resolve) => {
        commitTables(catalog, shards, shard, edits, unnamed, (error, orphans) => {
          resolve()
          // Whether the rows were written is unknown until the catalog is reopened. A shard cannot
          // safely assume either outcome.
          if (error?.code === 'DISK_FAILED') return onFatal(error)
          if (error?.code === 'DISK_FULL') onDiskFull()
          if (error === undefined) response.resolve(orphans)
          else response.reject(error)
        })
      })
    this.#ended = this.#ended.then(commit).catch(onFatal)
    return response.promise
  }
}

/**
 * Handles requests for the keys in hash tree leaves (leaf-keys.ts). Each needs a pass over the
 * partition. A pass can take longer than the requester waits. So the latest result is kept and
 * updated with each write, and a repeated request gets a response at once.
 */
import type { SunwiseError } from '../base/errors.ts'
import type { PartitionPass } from '../storage/partitions/partition-pass.ts'
import type { PartitionPasses } from '../storage/partitions/partition-passes.ts'
import type { RecordHasher } from '../storage/partitions/record-hasher.ts'
import { LeafKeys } from './leaf-keys.ts'

type Done = (error: SunwiseError | undefined, keys: LeafKeys) => void
type Query = {
  /** Identifies the query: the partition and its leaves, in the order of the query. */
  readonly name: string
  readonly keys: LeafKeys
  readonly pass: PartitionPass
  readonly waiting: Done[]
}

export class LeafQueries {
  readonly #passes: PartitionPasses
  readonly #recordHasher: RecordHasher
  /** Queries with waiting requesters, and the one that got a response last. */
  #queries: readonly Query[] = []

  constructor(passes: PartitionPasses, recordHasher: RecordHasher) {
    this.#passes = passes
    this.#recordHasher = recordHasher
  }

  /**
   * Calls `done` with the keys of these leaves, now or after a pass. Errors are TABLE_CORRUPT and
   * DISK_FAILED.
   */
  query(partition: number, leaves: readonly number[], done: Done): void {
    const name = `${partition} ${leaves.join(' ')}`
    const same = this.#queries.find((other) => other.name === name && (other.pass.isDone || other.waiting.length > 0))
    if (same?.pass.isDone === true) return done(undefined, same.keys)
    if (same !== undefined) {
      same.waiting.push(done)
      return
    }
    const keys = new LeafKeys(this.#recordHasher, leaves)
    const waiting = [done]
    const pass = this.#passes.begin(partition, keys, (error) => {
      for (const other of this.#queries) {
        if (other.waiting.length === 0) this.#passes.leave(other.pass)
      }
      this.#queries = this.#queries.filter(
        (other) => other.waiting.length > 0 && (other.pass !== pass || error === undefined),
      )
      for (const each of waiting.splice(0)) each(error, keys)
    })
    this.#queries = [...this.#queries, { name, keys, pass, waiting }]
  }
}

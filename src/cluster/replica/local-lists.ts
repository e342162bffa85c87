/** Reads pages of keys from the shards of this node, and refuses those that may lack data. */

import { copyOf } from '../../base/bytes.ts'
import { upTo } from '../../base/collections/up-to.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import type { Handler, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { decodePage, encodeList, type ReplicaListRequest, type ShardPage } from '../../engine/shard/list-codec.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import type { KeyReader } from '../../engine/storage/shard-reader.ts'
import type { Clock } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'

/** A page of a list, with the flags that its replica adds. */
export type StoredPage = ShardPage & {
  readonly isDurable: boolean
  /** Whether transfers slow down the clients of the node that sent the page (congestion.ts). */
  readonly isCongested?: boolean
}

/** What a list needs of `LocalShards` (local-shards.ts). */
type ListedShards = {
  readonly drops: number
  shardOf(partition: number): number
  readerOf(partition: number): KeyReader
  isResyncing(partition: number): boolean
  refusal(partition: number): SunwiseError
  lossOf(partition: number, drops: number, mayResync: boolean): SunwiseError | undefined
  sendRequest(frame: RequestFrame, handler: Handler, token: number): void
}

type LocalListsOptions = { readonly clock: Clock; readonly refused?: (partition: number) => void }

export class LocalLists {
  readonly #shards: ListedShards
  readonly #options: LocalListsOptions

  constructor(shards: ListedShards, options: LocalListsOptions) {
    this.#shards = shards
    this.#options = options
  }

  /**
   * Returns the next keys of partitions with their version sets (engine/shard/list-codec.ts).
   * Always covers the first partition. Later ones are included as long as they fit and have lost no
   * data. One shard continues where the previous one ended, so that another node needs only one
   * request.
   */
  list(request: ReplicaListRequest, timeoutMs: number, done: Callback<StoredPage>): void {
    const { clock } = this.#options
    const { partitions, limit, bytesMax } = request
    const deadlineMs = clock.monotonicMs() + timeoutMs
    const shardAt = (index: number): number => this.#shards.shardOf(partitions[index]!)
    const drops = this.#shards.drops
    this.#listInShard(request, timeoutMs, (error, page) => {
      // A list takes several iterations of the shard. If a partition lost data meanwhile, the page
      // would silently lack keys. Partitions after the page are checked for a resync when they are
      // listed.
      for (let index = 0; page !== undefined && index < partitions.length; index++) {
        const loss = this.#shards.lossOf(partitions[index]!, drops, index >= page.covered)
        if (loss !== undefined) return done(loss, undefined)
      }
      // A sole replica does not continue in the next shard. Its caller is on this node, and sends
      // each shard its own request with the full limits. Nor does a chunk, whose checksum is the shard's.
      if (page === undefined || request.sole !== undefined || request.isChunk) return done(error, page)
      const { entries, covered, end } = page
      const isShardDone = end === undefined && covered < partitions.length && shardAt(covered) !== shardAt(0)
      // The limit of tallies says where to split a partition, so it must be the same on all shards.
      const keysLeft = isShardDone ? limit - (request.tallies === undefined ? entryCountOf(entries) : 0) : 0
      const leftMs = deadlineMs - clock.monotonicMs()
      if (keysLeft <= 0 || entries.length >= bytesMax || leftMs <= 0) return done(undefined, page)
      const kept = request.borrows === true ? { ...page, entries: copyOf(entries) } : page
      const rest = { partitions: partitions.slice(covered), limit: keysLeft, bytesMax: bytesMax - entries.length }
      // An error concerns a later partition, so return the keys so far. The caller's next request
      // gets the error.
      this.list({ ...request, ...rest, after: undefined }, leftMs, (_error, more) =>
        done(undefined, more === undefined ? kept : joinPages(kept, more)),
      )
    })
  }

  #listInShard(request: ReplicaListRequest, timeoutMs: number, done: Callback<StoredPage>): void {
    const first = request.partitions[0]!
    if (this.#shards.isResyncing(first)) {
      // Report the other resyncing partitions too, because the list needs them next. If each were
      // repaired only after its own refusal, the list would wait for one repair after another.
      for (const other of request.partitions.slice(1))
        if (this.#shards.isResyncing(other)) this.#options.refused?.(other)
      return done(this.#shards.refusal(first), undefined)
    }
    const shard = this.#shards.shardOf(first)
    const isOther = (partition: number): boolean =>
      this.#shards.shardOf(partition) !== shard || this.#shards.isResyncing(partition)
    const frame = encodeList({ ...request, partitions: upTo(request.partitions, isOther) })
    const handler = handlerOf((result) => {
      if (!(result instanceof ResponseFrame)) return done(result, undefined)
      const { entries, covered, end, checksum, skipped } = decodePage(result, request.borrows)
      const isDurable = !this.#shards.readerOf(first).mayHoldUnsynced
      done(undefined, { entries, covered, end, checksum, skipped, isDurable })
    })
    frame.deadline = Math.ceil(this.#options.clock.monotonicMs() + timeoutMs)
    this.#shards.sendRequest(frame, handler, 0)
    frame.release()
  }
}

function entryCountOf(entries: Uint8Array): number {
  let count = 0
  for (const reader = new EntryReader(entries); reader.next(); ) count++
  return count
}

function joinPages(first: StoredPage, second: StoredPage): StoredPage {
  const entries = new Uint8Array(first.entries.length + second.entries.length)
  entries.set(first.entries)
  entries.set(second.entries, first.entries.length)
  const isDurable = first.isDurable && second.isDurable
  const skipped = (first.skipped ?? 0) + (second.skipped ?? 0)
  return { entries, covered: first.covered + second.covered, end: second.end, skipped, isDurable }
}

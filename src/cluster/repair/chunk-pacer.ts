/**
 * Decides how large the next chunk of a transfer (transfers.ts) is, and how long it waits.
 *
 * Each chunk wakes several threads, so a byte costs much less in a large one. But the requests of
 * clients wait behind a large chunk, and on a slow link or disk it could time out. So a chunk is
 * large only if its source was quick, and a congested source (replica/congestion.ts) must have
 * been very quick.
 *
 * Each chunk waits for the repair budget. After one from a congested replica, the budget also loses
 * the time that the chunk took. So only one chunk is in flight on average, and its time shows what
 * the cluster can spare: the source reads it with a low priority, and a busy disk or link delays it
 * too. Transfers never stop. While keys lack a copy, they yield less, because a further failure
 * could lose those keys.
 */

import { RepairLimits } from '../../config.ts'
import type { StoredPage } from '../replica/local-lists.ts'
import type { RepairBudget } from './repair-budget.ts'

/** The most keys and bytes that a chunk may have. */
export type ChunkSize = { readonly keysMax: number; readonly bytesMax: number; readonly isLarge: boolean }

/** Time after which a request for a chunk fails. */
export const chunkTimeoutMs = 5000
/** The keys in memory that a small chunk may have. A shard needs about a millisecond to copy them. */
const keysPerChunk = 512
/**
 * A large chunk has `scale` times the size of a small one, but at most `secondsMax` of the repair rate.
 * It follows only a full chunk that took at most `afterMsMax`, or `congestedMsMax` during congestion.
 */
const largeChunk = { scale: 4, secondsMax: 0.1, afterMsMax: chunkTimeoutMs / 8, congestedMsMax: 250 }
/** The mean number of chunks in flight during congestion. One chunk adds a pause of at most `pauseMsMax`. */
const congested = { chunks: 1, chunksInRebuild: 2, pauseMsMax: 250 }

/** The record of a source that has sent no full chunk yet, or whose latest request failed. */
const unproven = { tookMs: Number.POSITIVE_INFINITY, isCongested: false }

export class ChunkPacer {
  readonly #budget: RepairBudget
  /** By source, how its latest requests went. Its chunks are small until a full one was quick. */
  readonly #latest = new Map<string, typeof unproven>()

  constructor(budget: RepairBudget) {
    this.#budget = budget
  }

  /** Returns the size to request next from `source`. */
  nextSize(source: string): ChunkSize {
    const { transferChunkBytesMax } = RepairLimits
    const { tookMs, isCongested } = this.#latest.get(source) ?? unproven
    const affordable = Math.floor((largeChunk.secondsMax * this.#budget.bytesPerSecond) / transferChunkBytesMax)
    const isSlow = tookMs > (isCongested ? largeChunk.congestedMsMax : largeChunk.afterMsMax)
    const scale = isSlow ? 1 : Math.max(1, Math.min(largeChunk.scale, affordable))
    return { keysMax: scale * keysPerChunk, bytesMax: scale * transferChunkBytesMax, isLarge: scale > 1 }
  }

  /** Call this when a request for a chunk has ended. `page` is undefined if it failed. */
  record(source: string, tookMs: number, page: Pick<StoredPage, 'end' | 'isCongested'> | undefined): void {
    if (page === undefined) return void this.#latest.delete(source)
    // A chunk that is not full, such as that of an empty partition, is quick even on a slow disk. So it
    // can only show that the source is slow.
    const before = this.#latest.get(source) ?? unproven
    this.#latest.set(source, {
      tookMs: page.end === undefined ? Math.max(tookMs, before.tookMs) : tookMs,
      isCongested: page.isCongested === true,
    })
  }

  /** Forgets the nodes that have left. */
  retain(isMember: (node: string) => boolean): void {
    for (const source of this.#latest.keys()) if (!isMember(source)) this.#latest.delete(source)
  }

  /** Makes the next chunk wait, after one from a congested source. `isCopyMissing`: some keys lack a copy. */
  yieldToClients(tookMs: number, isCopyMissing: boolean): void {
    const pauseMs = tookMs / (isCopyMissing ? congested.chunksInRebuild : congested.chunks)
    this.#budget.forfeit((Math.min(pauseMs, congested.pauseMsMax) * this.#budget.bytesPerSecond) / 1000)
  }
}

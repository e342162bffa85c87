/**
 * Decides how large the next chunk of a transfer (transfers.ts) is, and how long it waits.
 *
 * Each chunk wakes four threads, so a byte costs much less in a large one. But the requests of
 * clients wait behind a large chunk, and on a slow link or disk it could time out. So a chunk is
 * large only if its source was quick. A congested source (replica/congestion.ts) sends small
 * chunks, unless keys lack a copy and the repair budget has room.
 *
 * Each chunk waits for the repair budget. A chunk from a congested replica costs many times its
 * size, so transfers yield to the requests of clients, but never stop. While keys lack a copy,
 * transfers yield much less, because a further failure could lose those keys.
 */

import { RepairLimits } from '../../config.ts'
import type { StoredPage } from '../replica/local-lists.ts'
import type { RepairBudget } from './repair-budget.ts'

/** The most keys and bytes that a chunk may have. */
export type ChunkSize = { readonly keysMax: number; readonly bytesMax: number; readonly isLarge: boolean }

/** Time after which a request for a chunk fails. */
export const chunkTimeoutMs = 5000
/** The keys of a small chunk. A shard needs about a millisecond to return them. */
const keysPerChunk = 512
/**
 * A large chunk has `scale` times the size of a small one, but at most `secondsMax` of the repair rate.
 * It follows only a full chunk that took at most `afterMsMax`.
 */
const largeChunk = { scale: 4, secondsMax: 0.1, afterMsMax: chunkTimeoutMs / 8 }
/** Congestion divides the rate by one of these factors. One chunk adds a pause of at most `secondsMax`. */
const slowdown = { factor: 16, factorInRebuild: 2, secondsMax: 0.25 }

/** The record of a source that has sent no full chunk yet, or whose latest request failed. */
const unproven = { tookMs: Number.POSITIVE_INFINITY, isCongested: false }

export class ChunkPacer {
  readonly #budget: RepairBudget
  /** By source, how its latest requests went. Its chunks are small until a full one was quick. */
  readonly #latest = new Map<string, typeof unproven>()

  constructor(budget: RepairBudget) {
    this.#budget = budget
  }

  /** Returns the size to request next from `source`. `isCopyMissing`: some keys lack a copy. */
  nextSize(source: string, isCopyMissing: boolean): ChunkSize {
    const budget = this.#budget
    const { transferChunkBytesMax } = RepairLimits
    const { tookMs, isCongested } = this.#latest.get(source) ?? unproven
    const affordable = Math.floor((largeChunk.secondsMax * budget.bytesPerSecond) / transferChunkBytesMax)
    const yields = isCongested && (budget.isSpent || !isCopyMissing)
    const scale = yields || tookMs > largeChunk.afterMsMax ? 1 : Math.max(1, Math.min(largeChunk.scale, affordable))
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

  /** Discards tokens after a chunk from a source that is busy with clients, so that the next chunk waits. */
  yieldToClients(chunkBytes: number, isCopyMissing: boolean): void {
    const factor = isCopyMissing ? slowdown.factorInRebuild : slowdown.factor
    this.#budget.forfeit(Math.min((factor - 1) * chunkBytes, slowdown.secondsMax * this.#budget.bytesPerSecond))
  }
}

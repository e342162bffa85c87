/**
 * Remembers the latest deletes of a shard on a single node, where a delete leaves no tombstone.
 * Without it, a late write (../router/late-writes.ts) would bring back a key that was deleted after it.
 */

/** The shard remembers at least this many deletes, and at most twice as many. */
export const recentDeletesMin = 16 * 1024

export class RecentDeletes {
  /** The time of the latest delete that is not remembered, in milliseconds since 1970. */
  forgottenMs = 0
  #newer = new Map<number, number>()
  #older = new Map<number, number>()
  #newerMs = 0
  #olderMs = 0

  add(keyHash: number, timeMs: number): void {
    if (this.#newer.size >= recentDeletesMin) {
      this.forgottenMs = this.#olderMs
      this.#olderMs = this.#newerMs
      this.#older = this.#newer
      this.#newer = new Map()
    }
    this.#newer.set(keyHash, timeMs)
    this.#newerMs = Math.max(this.#newerMs, timeMs)
  }

  /** Returns when a key was last deleted, or 0. */
  timeMsOf(keyHash: number): number {
    return this.#newer.get(keyHash) ?? this.#older.get(keyHash) ?? 0
  }
}

/**
 * Decides when a shard writes its open group of records to disk. A sync costs as much for a hundred
 * records as for one. So a group that needs a sync stays open briefly while more commands arrive.
 * It closes in the first iteration without any. A lone writer therefore waits for one extra pass of
 * the event loop. A group that needs no sync closes at once: a write is cheap, and its writers can
 * continue sooner.
 */

const recordsMax = 1024
const openMsMax = 0.5

/** Decides for one shard. Times are monotonic milliseconds. */
export class GroupCommit {
  /** Time at which the open group was first kept open. -1 if there is none. */
  #openSinceMs = -1

  /** Returns whether a group of `records` stays open after an iteration with `commands`. */
  staysOpen(commands: number, records: number, mustSync: boolean, nowMs: number): boolean {
    const isOver =
      !mustSync ||
      commands === 0 ||
      records === 0 ||
      records >= recordsMax ||
      (this.#openSinceMs >= 0 && nowMs - this.#openSinceMs >= openMsMax)
    if (isOver) this.#openSinceMs = -1
    else if (this.#openSinceMs < 0) this.#openSinceMs = nowMs
    return !isOver
  }
}

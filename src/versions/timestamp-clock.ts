/**
 * Assigns timestamps in last-write-wins buckets, with a hybrid logical clock (Kulkarni et al.,
 * 2014). A write gets this host's time, raised if needed to exceed its key's latest timestamp. It
 * never gets a time before one that was assigned or seen earlier for any key. The reason is that
 * earlier versions of the key may have been deleted and forgotten. If a late copy of them arrives
 * from another node, the newer write must win, even if this host's clock was set back.
 *
 *   highWater  the highest time assigned or seen. It never goes back. After a restart it starts
 *              where `begin` says (storage/log/timestamp-reservation.ts stores that)
 *   host       the highest time that this host's own clock has given a write
 *
 * Times of other nodes count only up to `aheadMsMax` above this host's. So one clock that is far
 * off does not drag the others along. A key that was given such a time keeps it, and later writes
 * to the key go above it. Other keys are not affected.
 *
 * Writes to different keys may have the same time. So `highWater` does not run ahead of the clock,
 * however many writes there are per millisecond.
 */
export class TimestampClock {
  readonly #aheadMsMax: number
  #highWater = 0
  #hostMs = 0

  /** `aheadMsMax`: how many milliseconds the times of other nodes may be ahead of this host's. */
  constructor(aheadMsMax: number) {
    this.#aheadMsMax = aheadMsMax
  }

  /** No write gets a time before this one. 0: no time was assigned or seen yet. */
  get highWater(): number {
    return this.#highWater
  }

  /** Starts above `through`, the highest time that an earlier run may have assigned. */
  begin(through: number): void {
    if (through <= 0 || through < this.#highWater) return
    this.#highWater = through + 1
    this.#hostMs = this.#highWater
  }

  /**
   * Returns the time of a write that arrives at `nowMs`, on a key whose latest version has the time
   * `latest`. The result is not before `wanted`.
   */
  next(nowMs: number, wanted: number, latest: number): number {
    const now = Math.floor(nowMs)
    if (now > this.#hostMs) this.#hostMs = now
    const timestamp = Math.max(now, this.#highWater, wanted, latest + 1)
    // A time of highWater + 1 is an overwrite on this host. It advances highWater even if the
    // host's clock is far behind.
    if (timestamp <= this.#hostMs + this.#aheadMsMax || timestamp === this.#highWater + 1) this.#highWater = timestamp
    return timestamp
  }

  /** Notes that another replica gave `timestamp` to a write. */
  see(nowMs: number, timestamp: number): void {
    if (timestamp <= this.#highWater || timestamp > Math.max(Math.floor(nowMs), this.#hostMs) + this.#aheadMsMax) return
    this.#highWater = timestamp
  }
}

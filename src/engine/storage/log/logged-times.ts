/**
 * Times of a shard that only grow, and must survive a restart. They are written to the log
 * ahead of the next record. They move in steps of a minute, so that this is rare.
 */

/** Milliseconds since 1970. */
export type Times = {
  /**
   * The latest horizon of any partition (model/versions/stability.ts). Tombstones before it may be
   * gone, so writes need later stamps, even if the clock is set back.
   */
  readonly horizonMs: number
  /**
   * A single node takes the ETags of strong keys from its clock (buckets/strong/apply.ts). All
   * ETags issued so far are before this time, so that the next process run can start above them.
   */
  readonly etagsUntilMs: number
}

export const noTimes: Times = { horizonMs: 0, etagsUntilMs: 0 }
const stepMs = 60_000

/** Returns the later of each time, or `a` itself if `b` adds nothing. */
export function joinTimes(a: Times, b: Times): Times {
  if (a.horizonMs >= b.horizonMs && a.etagsUntilMs >= b.etagsUntilMs) return a
  return {
    horizonMs: Math.max(a.horizonMs, b.horizonMs),
    etagsUntilMs: Math.max(a.etagsUntilMs, b.etagsUntilMs),
  }
}

export class LoggedTimes {
  current = noTimes
  /** `#logged` includes the open group, `#written` only written groups. */
  #logged = noTimes
  #written = noTimes

  /** Whether the log has the current times, at least in its open group. */
  get areLogged(): boolean {
    return this.#logged === this.current
  }

  recordHorizon(horizonMs: number): void {
    this.current = joinTimes(this.current, { ...noTimes, horizonMs })
  }

  /**
   * Returns the sequence at which the ETags of a process run begin, in microseconds. Copies of a
   * directory have the same times but different actors. So `actorWord` selects a place within the
   * next step, and the copies do not issue the same ETags for different values.
   */
  firstSequence(actorWord: number): number {
    return 1000 * this.current.etagsUntilMs + ((actorWord >>> 0) % (1000 * stepMs))
  }

  /** Keeps `etagsUntilMs` above `timeMs`. Call before logging a record whose ETag has that time. */
  recordETag(timeMs: number): void {
    if (timeMs < this.current.etagsUntilMs) return
    this.current = { ...this.current, etagsUntilMs: (Math.floor(timeMs / stepMs) + 1) * stepMs }
  }

  /** Restores the times of an earlier process run, read from the log. */
  replay(times: Times): void {
    this.current = joinTimes(this.current, times)
    this.onLogged()
    this.onWritten()
  }

  /** Call when the current times have been appended to the open group. */
  onLogged(): void {
    this.#logged = this.current
  }

  /** Call when the open group was written. */
  onWritten(): void {
    this.#written = this.#logged
  }

  /** Call when the open group was dropped. The times in that group must be logged again. */
  dropUnwritten(): void {
    this.#logged = this.#written
  }
}

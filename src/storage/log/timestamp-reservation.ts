/**
 * Issues the timestamps of last-write-wins writes (versions/timestamp-clock.ts) and reserves them
 * in the log. One small record, in a group that is written anyway, reserves half a second of
 * timestamps in advance. After a restart, timestamps start above all that were reserved. They are
 * then ahead of the clock by at most the allowed offset between clocks.
 */
import { Limits } from '../../config.ts'
import { TimestampClock } from '../../versions/timestamp-clock.ts'

export class TimestampReservation {
  readonly #clock = new TimestampClock(Limits.clockOffsetMsMax)
  /**
   * Highest reserved timestamps. `#reserved` includes the open group, `#safe` only written groups.
   * `#ordered` includes only reservations whose next record was marked for a sync.
   */
  #reserved = 0
  #safe = 0
  #ordered = 0

  /** Timestamps are reserved up to here once the open group is written. 0: none. */
  get reserved(): number {
    return this.#reserved
  }

  /** Returns the timestamp of the next record: see TimestampClock. */
  next(nowMs: number, wanted: number, latest: number): number {
    return this.#clock.next(nowMs, wanted, latest)
  }

  /** Notes a timestamp that another replica gave to the version in the next record. */
  see(nowMs: number, timestamp: number): void {
    this.#clock.see(nowMs, timestamp)
  }

  /** Notes a reservation of an earlier run, read from the log. */
  replay(through: number): void {
    this.#reserved = Math.max(this.#reserved, through)
  }

  /** Starts issuing timestamps, after the log has been read. */
  begin(): void {
    this.#clock.begin(this.#reserved)
    this.#safe = this.#reserved
    this.#ordered = this.#reserved
  }

  /**
   * Returns the timestamp up to which the log must reserve before the next record. Undefined if it
   * already has.
   */
  get wanted(): number | undefined {
    const { highWater } = this.#clock
    return highWater <= this.#reserved ? undefined : highWater + Limits.clockOffsetMsMax
  }

  /** Notes a reservation in the open group. */
  reserve(through: number): void {
    this.#reserved = through
  }

  /**
   * Whether the next record must be synced because it is the first after a reservation. Later
   * records are published after it. So no write is acknowledged with a timestamp that could be
   * issued again after a crash. Returns true once per reservation.
   */
  takeOrder(): boolean {
    if (this.#ordered >= this.#reserved) return false
    this.#ordered = this.#reserved
    return true
  }

  /** Notes that the open group was written. */
  noteWritten(): void {
    this.#safe = this.#reserved
  }

  /** Notes that the open group was lost. */
  dropUnwritten(): void {
    this.#reserved = this.#safe
    this.#ordered = Math.min(this.#ordered, this.#safe)
  }
}

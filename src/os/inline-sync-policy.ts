/**
 * Decides whether syncs run inline or on the pool, from the latest 128 durations. They run inline
 * while the 99th percentile is below 1 ms. A fast device finishes sooner than a handoff to the pool
 * would take. A slow one would block everything else on the thread.
 *
 * Inline durations exclude the time that the thread waited for a CPU (run-delay.ts). On the pool
 * that time cannot be separated, so on a busy machine most syncs look slow there. Switching back to
 * inline therefore needs weaker evidence: it is enough that few syncs were slow, or that some were
 * fast. If an inline period ends early, the next attempt waits longer.
 */

const durationsKept = 128
const slowMs = 1
const fastMs = 0.5
/** Inline syncs are tried again if at most this many of the latest 128 pool syncs were slow. */
const slowOnPoolMax = 8
/**
 * Inline syncs are also tried again if at least this many of the latest 128 pool syncs were fast.
 */
const fastOnPoolMin = 16
/** Number of pool syncs before the next inline attempt. */
const patienceMin = durationsKept
const patienceMax = 128 * durationsKept
/** An inline period of at least this many syncs counts as a success. */
const lastingSyncs = 8 * durationsKept

export class InlineSyncPolicy {
  readonly #latestMs = new Float64Array(durationsKept)
  /** Syncs since the last switch. */
  #count = 0
  #slow = 0
  #fast = 0
  /** Whether the next sync should run inline. An unknown disk counts as fast. */
  isInline = true
  #patience = patienceMin

  /** Records the duration of a sync. `wasInline` says how it ran. */
  add(durationMs: number, wasInline: boolean): void {
    if (wasInline !== this.isInline) return
    const position = this.#count % durationsKept
    if (this.#count >= durationsKept) this.#recordDuration(this.#latestMs[position]!, -1)
    this.#latestMs[position] = durationMs
    this.#recordDuration(durationMs, 1)
    this.#count++
    if (this.isInline ? this.#slow > 1 : this.#mayTryAgain()) this.#change()
  }

  #recordDuration(durationMs: number, change: number): void {
    if (durationMs >= slowMs) this.#slow += change
    else if (durationMs < fastMs) this.#fast += change
  }

  #mayTryAgain(): boolean {
    return this.#count >= this.#patience && (this.#slow <= slowOnPoolMax || this.#fast >= fastOnPoolMin)
  }

  #change(): void {
    if (this.isInline) {
      this.#patience = this.#count >= lastingSyncs ? patienceMin : Math.min(patienceMax, 2 * this.#patience)
    }
    this.isInline = !this.isInline
    this.#count = 0
    this.#slow = 0
    this.#fast = 0
  }
}

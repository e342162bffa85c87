/**
 * Detects a worker that hangs. A worker counts its **heartbeat** up with each tick, iteration,
 * command and response, and the work between two of them has a limit. So a worker that makes
 * progress never looks hung, however busy it is. Time spent waiting for a CPU does not count
 * either.
 */
export class HangDetector {
  #heartbeat: number | undefined
  #beatMs = 0
  #runDelayMs = 0

  /** Returns the milliseconds since `heartbeat` last changed, without the time that the worker waited for a CPU. */
  stuckMs(heartbeat: number, nowMs: number, runDelayMs: number): number {
    if (heartbeat !== this.#heartbeat) {
      this.#heartbeat = heartbeat
      this.#beatMs = nowMs
      this.#runDelayMs = runDelayMs
    }
    return nowMs - this.#beatMs - (runDelayMs - this.#runDelayMs)
  }
}

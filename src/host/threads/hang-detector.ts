/**
 * Detects a worker that hangs. Time spent waiting for a CPU does not count. Otherwise load from
 * other processes would look like crashes, and several crashes in a row end the node.
 */
export class HangDetector {
  #heartbeat: number | undefined
  #beatMs = 0
  #runDelayMs = 0

  /**
   * Returns the milliseconds since `heartbeat` last changed, without the time that the worker
   * waited for a CPU.
   */
  stuckMs(heartbeat: number, nowMs: number, runDelayMs: number): number {
    if (heartbeat !== this.#heartbeat) {
      this.#heartbeat = heartbeat
      this.#beatMs = nowMs
      this.#runDelayMs = runDelayMs
    }
    return nowMs - this.#beatMs - (runDelayMs - this.#runDelayMs)
  }
}

/** Measures how long other nodes take to respond, so that a request knows when to hedge. */
import { LatencyEstimate } from '../base/latency-estimate.ts'
import type { Clock } from '../env.ts'

/** The response times of other nodes for one kind of call. */
export class ResponseTimes extends LatencyEstimate {
  #sampledMs = 0

  /**
   * Records the response time of a call that was sent at `askedMs`. The calls of one packet take
   * the same time, so one sample for each millisecond is enough.
   */
  sample(askedMs: number, clock: Clock): void {
    if (Math.floor(askedMs) === this.#sampledMs) return
    this.#sampledMs = Math.floor(askedMs)
    this.record(clock.monotonicMs() - askedMs)
  }
}

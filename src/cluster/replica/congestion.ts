/**
 * Detects that transfers slow down the requests of clients. The node then marks the chunks that it
 * sends, and the nodes that receive them slow down (repair/transfers.ts), as with ECN in TCP.
 * The pages of backups and restores count as chunks too, and their commands slow down.
 *
 * The signal is the time that clients' requests wait for other replicas. It rises whichever
 * resource is short: CPU, disk or network. It is compared with the time before the transfers began.
 * So a cluster that is slow or overloaded anyway still gets its new node at the full rate.
 */

/** Latencies are averaged over windows of this length. */
const windowMs = 200
/** The baseline is a moving average over about this many windows. */
const baselineWindows = 16
/** A node is congested if the latency is above both limits. */
const tolerated = { ms: 25, timesBaseline: 2 }
/**
 * Transfers have ended after this time without a chunk. Partitions move in groups, and this time
 * spans the gap between two of them.
 */
const transferGapMsMax = 30_000

export class Congestion {
  #windowEndMs = 0
  #sumMs = 0
  #count = 0
  /** Mean latency of the last complete window. */
  #recentMs = 0
  /** Mean latency without transfers. */
  #baselineMs = 0
  #windowsInBaseline = 0
  #lastChunkMs = Number.NEGATIVE_INFINITY

  /** Records the round trip of a call that this node made for a client. */
  recordLatency(latencyMs: number, nowMs: number): void {
    if (nowMs >= this.#windowEndMs) this.#nextWindow(nowMs)
    this.#sumMs += latencyMs
    this.#count++
  }

  /** Records that this node sends a chunk. Returns whether the node is congested. */
  recordChunk(nowMs: number): boolean {
    if (nowMs >= this.#windowEndMs) this.#nextWindow(nowMs)
    this.#lastChunkMs = nowMs
    return this.#recentMs > Math.max(tolerated.ms, tolerated.timesBaseline * this.#baselineMs)
  }

  #nextWindow(nowMs: number): void {
    this.#recentMs = this.#sumMs / Math.max(1, this.#count)
    // A node whose first requests come during a transfer has nothing else to compare with.
    const lacksBaseline = this.#windowsInBaseline < baselineWindows
    if (this.#count > 0 && (lacksBaseline || nowMs - this.#lastChunkMs > transferGapMsMax)) {
      if (lacksBaseline) this.#windowsInBaseline++
      this.#baselineMs += (this.#recentMs - this.#baselineMs) / this.#windowsInBaseline
    }
    this.#windowEndMs = nowMs + windowMs
    this.#sumMs = 0
    this.#count = 0
  }
}

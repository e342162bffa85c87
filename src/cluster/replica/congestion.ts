/**
 * Detects that transfers slow down the requests of clients. The node then marks the chunks that it
 * sends, and the nodes that receive them slow down (repair/chunk-pacer.ts), as with ECN in TCP.
 * The pages of backups and restores count as chunks too, and their commands slow down.
 *
 * The signal is the time that clients' requests wait for other replicas. It rises whichever
 * resource is short: CPU, disk or network. It is compared with the time before the transfers began.
 * So a cluster that is idle, or slow anyway, still gets its new node at the full rate.
 *
 * Each kind of request is compared only with itself, in this site and in others. Say reads take
 * 0.5 ms, synced writes 20 ms, and requests to another site 80 ms. If a transfer raised the reads
 * to 8 ms, their clients would notice, but the mean of all requests would hardly change.
 */

/** Latencies are averaged over windows of this length. */
const windowMs = 200
/** With fewer requests of a kind, their window goes on. Otherwise a single slow one would decide it. */
const samplesMin = 8
/** The baseline is a moving average over about this many windows. */
const baselineWindows = 16
/** A node is congested above `timesBaseline` plus `jitterMs`, which covers the wake-up of a thread. */
const tolerated = { timesBaseline: 2, jitterMs: 0.5 }
/**
 * Congestion lasts this long after the latest slow window. The requests recover as soon as the
 * transfers yield, so without it, half of all windows would be slow.
 */
const holdMs = 4 * windowMs
/**
 * Transfers have ended after this time without a chunk. Partitions move in groups, and this time
 * spans the gap between two of them.
 */
const transferGapMsMax = 30_000

export class Congestion {
  readonly #isInOtherSite: (node: string) => boolean
  /** By the kind of frame. */
  readonly #inThisSite = new Map<number, Latencies>()
  readonly #inOtherSites = new Map<number, Latencies>()
  #windowEndMs = 0
  #congestedUntilMs = 0
  #lastChunkMs = Number.NEGATIVE_INFINITY

  constructor(isInOtherSite: (node: string) => boolean) {
    this.#isInOtherSite = isInOtherSite
  }

  /** Records the round trip of a request that this node sent to `node` for a client. `kind` is a `FrameKind`. */
  recordLatency(latencyMs: number, nowMs: number, node: string, kind: number): void {
    if (nowMs >= this.#windowEndMs) this.#nextWindow(nowMs)
    const byKind = this.#isInOtherSite(node) ? this.#inOtherSites : this.#inThisSite
    if (!byKind.has(kind)) byKind.set(kind, new Latencies())
    byKind.get(kind)!.add(latencyMs)
  }

  /** Records that this node sends a chunk. Returns whether the node is congested. */
  recordChunk(nowMs: number): boolean {
    if (nowMs >= this.#windowEndMs) this.#nextWindow(nowMs)
    this.#lastChunkMs = nowMs
    return nowMs < this.#congestedUntilMs
  }

  #nextWindow(nowMs: number): void {
    const all = [...this.#inThisSite.values(), ...this.#inOtherSites.values()].filter((each) => each.hasEnough)
    if (all.some((latencies) => latencies.isUnusual)) this.#congestedUntilMs = this.#windowEndMs + holdMs
    const isTransferring = nowMs - this.#lastChunkMs <= transferGapMsMax
    for (const latencies of all) latencies.endWindow(isTransferring)
    this.#windowEndMs = nowMs + windowMs
  }
}

/**
 * The round trips of one kind of request. They are compared by their geometric mean, which is near
 * the median. A few pauses would raise an arithmetic baseline so far that it hid a slower median.
 */
class Latencies {
  #sumOfLogs = 0
  #count = 0
  /** The mean logarithm without transfers. */
  #baseline = 0
  #windowsInBaseline = 0

  get hasEnough(): boolean {
    return this.#count >= samplesMin
  }

  /** Whether the requests of this window took much longer than those without transfers. */
  get isUnusual(): boolean {
    const limit = this.#baseline + Math.log(tolerated.timesBaseline)
    return this.#windowsInBaseline > 0 && this.#sumOfLogs > this.#count * limit
  }

  add(latencyMs: number): void {
    this.#sumOfLogs += Math.log(latencyMs + tolerated.jitterMs)
    this.#count++
  }

  endWindow(isTransferring: boolean): void {
    // If the first requests come during a transfer, there is nothing else to compare with.
    const lacksBaseline = this.#windowsInBaseline < baselineWindows
    if (lacksBaseline || !isTransferring) {
      if (lacksBaseline) this.#windowsInBaseline++
      this.#baseline += (this.#sumOfLogs / this.#count - this.#baseline) / this.#windowsInBaseline
    }
    this.#sumOfLogs = 0
    this.#count = 0
  }
}

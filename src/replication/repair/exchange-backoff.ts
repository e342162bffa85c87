/**
 * Delays the retries of failed exchanges. A move needs thousands of exchanges, so one failure must
 * delay only its own partition and peer. After several failures in a row, all exchanges with that
 * peer wait, so that a peer in trouble is not flooded.
 */
const peerFailuresMax = 8

type PeerState = {
  failures: number
  /** When the last of the peer's pauses ends. */
  untilMs: number
  readonly untilMsByPartition: Map<number, number>
}

export class ExchangeBackoff {
  /** Only peers with a pause that has not ended. */
  readonly #peers = new Map<string, PeerState>()

  isWaiting(partition: number, peer: string, nowMs: number): boolean {
    const state = this.#peers.get(peer)
    if (state === undefined) return false
    return nowMs < (state.failures >= peerFailuresMax ? state.untilMs : (state.untilMsByPartition.get(partition) ?? 0))
  }

  failed(partition: number, peer: string, nowMs: number, pauseMs: number): void {
    for (const [other, { untilMs }] of this.#peers) if (untilMs <= nowMs) this.#peers.delete(other)
    const state = this.#peers.get(peer) ?? { failures: 0, untilMs: 0, untilMsByPartition: new Map() }
    this.#peers.set(peer, state)
    state.failures++
    state.untilMs = Math.max(state.untilMs, nowMs + pauseMs)
    state.untilMsByPartition.set(partition, nowMs + pauseMs)
  }

  succeeded(peer: string): void {
    const state = this.#peers.get(peer)
    if (state !== undefined) state.failures = 0
  }
}

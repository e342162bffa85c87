/**
 * Remembers which nodes have sent messages that this node could not decode. Frames have checksums,
 * so the usual cause is a build with other formats. Such a node would otherwise just seem to be
 * down.
 */
import type { Clock } from '../../env.ts'
import { Channel } from './peer-network.ts'

/** Longer than the pauses between periodic messages, so that a lasting problem is logged once. */
export const rememberedMs = 30_000
export const sendersMax = 64

export class UnreadableMessages {
  /** Number of such messages since the start. */
  count = 0
  readonly #clock: Pick<Clock, 'monotonicMs'>
  /** The latest message of each sender, oldest first. */
  readonly #latest = new Map<string, { readonly channel: number; readonly atMs: number }>()

  constructor(clock: Pick<Clock, 'monotonicMs'>) {
    this.#clock = clock
  }

  record(nodeId: string, channel: number): void {
    this.count++
    this.#latest.delete(nodeId)
    this.#latest.set(nodeId, { channel, atMs: this.#clock.monotonicMs() })
    if (this.#latest.size > sendersMax) this.#latest.delete(this.#latest.keys().next().value!)
  }

  /** Returns the ids of the recent senders, each with the channel of its latest message. */
  recent(): ReadonlyMap<string, string> {
    const recent = [...this.#latest].filter(([, { atMs }]) => this.#clock.monotonicMs() - atMs < rememberedMs)
    return new Map(recent.map(([nodeId, { channel }]) => [nodeId, nameOf(channel)]))
  }
}

function nameOf(channel: number): string {
  return Object.entries(Channel).find(([, number]) => number === channel)?.[0] ?? String(channel)
}

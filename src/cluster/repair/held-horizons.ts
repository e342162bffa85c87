/**
 * Keeps tombstones for evicted nodes, which may return with writes that no other node has
 * (../topology/former-members.ts).
 *
 * For a member that may still hand over data, the horizon simply stops (stability-rounds.ts). That
 * would not do here: if a node dies every day, some evicted node may always return, and no
 * tombstone would ever go. So the rounds go on, and each evicted node only limits the horizon to
 * what they had reached when it left. Until then it was a member, so it has no unsent write from
 * before that time. When it is forgotten, the horizon moves up to the limit of the next one.
 *
 * Say A is evicted when the rounds have reached 10:00, and B when they have reached 11:00. A then
 * returns with a delete from 10:30, which B lacks. If B's limit stayed at 11:00, the replicas could
 * purge that tombstone, and B could later bring back the deleted value. So when a
 * node returns, the limits of the other evicted nodes drop to what the rounds had reached when it
 * left: B's limit becomes 10:00.
 *
 * Now say C was evicted at 12:00, after A's return, and then B returns. C's limit drops to 11:00,
 * when B left, and not to B's lowered limit of 10:00. Otherwise a chain of returns would stop the
 * horizon for good.
 *
 * All of this is in memory: 16 KiB for each evicted node. After a restart the limits are 0, which
 * only keeps tombstones longer.
 */
import { Limits } from '../../config.ts'
import type { Topology } from '../topology/topology.ts'

export class HeldHorizons {
  /** By partition: the horizon that the rounds have reached among the members. */
  readonly #reached = new Float64Array(Limits.partitions)
  /** By evicted node: `#reached` when it left, and the limits that it sets now. */
  readonly #nodes = new Map<string, { readonly left: Float64Array; readonly limits: Float64Array }>()

  get evicted(): Iterable<string> {
    return this.#nodes.keys()
  }

  /**
   * Call this before each round. Returns true if an evicted node has returned, or may still hand
   * over its data as a removed one. Its writes are then older than the times that the rounds have
   * found without it, so those no longer count.
   */
  adopt({ evicted, members, removed }: Pick<Topology, 'evicted' | 'members' | 'removed'>): boolean {
    const ids = new Set(evicted.map(({ nodeId }) => nodeId))
    let hasReturned = false
    for (const [id, { left }] of this.#nodes) {
      if (ids.has(id)) continue
      this.#nodes.delete(id)
      if (!removed.includes(id) && !members.some(({ nodeId }) => nodeId === id)) continue
      hasReturned = true
      for (const times of [this.#reached, ...this.#nodes.values().map(({ limits }) => limits)])
        times.set(times.map((timeMs, partition) => Math.min(timeMs, left[partition]!)))
    }
    for (const id of ids)
      if (!this.#nodes.has(id)) this.#nodes.set(id, { left: this.#reached.slice(), limits: this.#reached.slice() })
    return hasReturned
  }

  /**
   * Records the horizon that a round has found. Returns as much of it as is safe while
   * `mayHaveData` holds for nodes.
   */
  limit(partition: number, horizonMs: number, mayHaveData: (nodeId: string) => boolean): number {
    this.#reached[partition] = Math.max(this.#reached[partition]!, horizonMs)
    let safeMs = horizonMs
    for (const [nodeId, { limits }] of this.#nodes)
      if (mayHaveData(nodeId)) safeMs = Math.min(safeMs, limits[partition]!)
    return safeMs
  }
}

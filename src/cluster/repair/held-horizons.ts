/**
 * Keeps tombstones for evicted and removed nodes, which may return with writes that no other node
 * has (../topology/former-members.ts).
 *
 * For a member that may still hand over data, the horizon simply stops (stability-rounds.ts). That
 * would not do here: if a node dies every day, some former member may always return, and no
 * tombstone would ever go. So the rounds go on, and each such node only limits the horizon to
 * what they had reached when it left. Until then it was a member, so it has no unsent write from
 * before that time. When it is forgotten, the horizon moves up to the limit of the next one.
 *
 * Say A is evicted when the rounds have reached 10:00, and B when they have reached 11:00. A then
 * returns with a delete from 10:30, which B lacks. If B's limit stayed at 11:00, the replicas could
 * purge that tombstone, and B could later bring back the deleted value. So when a
 * node returns, the limits of the other nodes drop to what the rounds had reached when it
 * left: B's limit becomes 10:00.
 *
 * Now say C was evicted at 12:00, after A's return, and then B returns. C's limit drops to 11:00,
 * when B left, and not to B's lowered limit of 10:00. Otherwise a chain of returns would stop the
 * horizon for good.
 *
 * All of this is in memory: 16 KiB for each node. After a restart the limits are 0, which
 * only keeps tombstones longer.
 */
import { Limits } from '../../config.ts'
import { awaitedNodesOf, type FormerMembers } from '../topology/former-members.ts'
import type { Topology } from '../topology/topology.ts'

type AwaitedNode = {
  /** `#reached` when the node left. */
  readonly left: Float64Array
  readonly limits: Float64Array
  /** The store time from which the cluster may forget the node. */
  untilMs: number
}

export class HeldHorizons {
  /** By partition: the horizon that the rounds have reached among the members. */
  readonly #reached = new Float64Array(Limits.partitions)
  readonly #nodes = new Map<string, AwaitedNode>()

  get awaited(): Iterable<string> {
    return this.#nodes.keys()
  }

  /**
   * Call this before each round. Returns true if a node has returned. Its writes are then older than
   * the times that the rounds have found without it, so those no longer count.
   */
  adopt(topology: FormerMembers & Pick<Topology, 'members'>, nowMs: number): boolean {
    const awaited = awaitedNodesOf(topology)
    let hasReturned = false
    for (const [id, { left, untilMs }] of this.#nodes) {
      if (awaited.has(id)) continue
      this.#nodes.delete(id)
      const isListed = topology.removed.includes(id) || topology.members.some(({ nodeId }) => nodeId === id)
      // A node that is gone before its time may have handed over some of its data.
      if (!isListed && nowMs >= untilMs) continue
      hasReturned = true
      for (const times of [this.#reached, ...this.#nodes.values().map(({ limits }) => limits)])
        times.set(times.map((timeMs, partition) => Math.min(timeMs, left[partition]!)))
    }
    for (const [id, untilMs] of awaited) {
      const known = this.#nodes.get(id)
      if (known !== undefined) known.untilMs = untilMs
      else this.#nodes.set(id, { left: this.#reached.slice(), limits: this.#reached.slice(), untilMs })
    }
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

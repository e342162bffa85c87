/**
 * Remembers since when each member is down. Say db3 dies at 10:00, and db1 restarts at 11:00. db1
 * has never heard from db3 since, so it takes the time from the report of db2, and passes it on in
 * its own. The time is lost only if all other nodes are stopped at once.
 */
import type { Reachability } from '../../cluster/membership/reachability.ts'
import type { GatheredReports } from '../../cluster/reports.ts'
import type { TopologyMember } from '../../cluster/topology/topology.ts'

/** The times travel among the figures of a report, as this prefix and the id of the member. */
const downFigurePrefix = 'downSinceMs:'

type Observations = Pick<Reachability, 'isAlive' | 'isUnconfirmed' | 'heardAgoMs'>

export class DownTimes {
  #sinceMs = new Map<string, number>()

  get figures(): Record<string, number> {
    return Object.fromEntries([...this.#sinceMs].map(([nodeId, sinceMs]) => [downFigurePrefix + nodeId, sinceMs]))
  }

  /** Returns since when all of these members are down. Empty if one of them is not known to be. */
  timeOf(nodes: readonly TopologyMember[]): { readonly sinceMs?: number } {
    const sinceMs = Math.max(...nodes.map(({ nodeId }) => this.#sinceMs.get(nodeId) ?? Infinity))
    return Number.isFinite(sinceMs) ? { sinceMs } : {}
  }

  /** Notes the members that have gone down, and forgets those that are back or gone. */
  observe(members: readonly TopologyMember[], reachability: Observations, nowMs: number): void {
    const before = this.#sinceMs
    this.#sinceMs = new Map()
    for (const { nodeId } of members) {
      const known = before.get(nodeId)
      // After a start, gossip may call a dead member alive until the first ping has failed.
      const isDown = !reachability.isAlive(nodeId) || (known !== undefined && reachability.isUnconfirmed(nodeId))
      if (isDown) this.#sinceMs.set(nodeId, known ?? nowMs)
    }
  }

  /** Takes earlier times from fresh reports, but only for members that this node has never heard from. */
  learn(reports: GatheredReports, reachability: Observations, nowMs: number): void {
    for (const { healing, figures } of reports.values()) {
      for (const { nodeId, heardAgoMs, totalMs } of healing?.silent ?? []) {
        if (reachability.heardAgoMs(nodeId) !== undefined) continue
        // Nodes of release 0.1 report only for how long they have missed the member.
        const reportedMs = figures[downFigurePrefix + nodeId] ?? nowMs - (heardAgoMs ?? totalMs)
        this.#sinceMs.set(nodeId, Math.round(Math.min(reportedMs, this.#sinceMs.get(nodeId) ?? nowMs)))
      }
    }
  }
}

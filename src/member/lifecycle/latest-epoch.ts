/** Asks other members once for their epochs. A node may have been removed while it was away. */

import type { ClusterMember } from '../member.ts'

/**
 * Maximum number of members that are queried at a time, besides the voters. A report can name every
 * member, so querying all would cost the square of their number.
 */
export const epochQueriesMax = 16

export class LatestEpoch {
  /** The latest epoch that the members reported. */
  #epoch: number | undefined
  #isFetching = false
  #attempts = 0

  /** Returns whether this node has the latest epoch of the others. Queries them until one has responded. */
  isReachedBy(member: ClusterMember): boolean {
    const { epoch, members, voters } = member.topology!
    if (this.#epoch !== undefined) return epoch >= this.#epoch
    if (this.#isFetching) return false
    this.#isFetching = true
    // It is not known yet which members respond, so each attempt queries another group.
    const others = member.peers.others.filter((nodeId) => !voters.includes(nodeId))
    const group = this.#attempts++ % Math.ceil(others.length / epochQueriesMax)
    const skipped = new Set(others.filter((_, index) => Math.floor(index / epochQueriesMax) !== group))
    const nodes = members.map(({ nodeId }) => nodeId).filter((nodeId) => !skipped.has(nodeId))
    member.reports.gather(nodes, {}, (reports) => {
      this.#isFetching = false
      if (reports.size < Math.min(2, nodes.length)) return
      const latest = Math.max(...[...reports.values()].map((report) => report.epoch))
      this.#epoch = latest
      const ahead = members.find(({ nodeId }) => reports.get(nodeId)?.epoch === latest)
      if (ahead !== undefined) member.topologyLog.recordEpoch(latest, ahead.address)
    })
    return false
  }
}

/** Asks the other members once for their epochs. A node may have been removed while it was away. */

import type { ClusterMember } from '../member.ts'

export class LatestEpoch {
  /** The latest epoch that the members reported. */
  #epoch: number | undefined
  #isFetching = false

  /** Returns whether this node has the latest epoch of the others. Queries them until one has responded. */
  isReachedBy(member: ClusterMember): boolean {
    const { epoch, members } = member.topology!
    if (this.#epoch !== undefined) return epoch >= this.#epoch
    if (this.#isFetching) return false
    this.#isFetching = true
    // It is not known yet which members respond, so query all.
    const nodes = members.map(({ nodeId }) => nodeId)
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

/**
 * Computes how far each other site is behind this node, for the status. The **lag** of a site is
 * the age of the oldest write of this node that the site has not confirmed. Such a write is in
 * flight (../site-links.ts), has a hint (hint-store.ts), or is in a partition that is dirty for a
 * majority of the site's replicas (repair-tracker.ts).
 *
 * Only the node that accepted a write knows that it is unconfirmed. If that node crashes before it
 * has sent the write, all nodes would report a lag of 0 although the other site lacks it. So after
 * a start, and when another node becomes unreachable or stops being a replica, the partitions with
 * data count as unconfirmed until they were compared with the other sites.
 */
import { majorityOf } from '../../cluster/topology/paxos.ts'
import { siteNamesOf } from '../../cluster/topology/sites.ts'
import type { Clock } from '../../env.ts'
import { targetOfSite } from '../replica/replica-map.ts'
import type { ReplicaPlans } from '../replica/replica-plan.ts'
import type { TopologyReplicaMap } from '../replica/topology-replica-map.ts'
import type { SiteLag } from '../reports.ts'
import type { SiteLinks } from '../site-links.ts'
import type { HintStore } from './hint-store.ts'
import type { PartitionReplica } from './partition-replica.ts'
import type { RepairTracker } from './repair-tracker.ts'
import type { ReplicaManager } from './replica-manager.ts'

export type SiteLagsOptions = {
  readonly self: string
  readonly clock: Clock
  readonly replicaMap: () => TopologyReplicaMap
  readonly replicaPlans: Pick<ReplicaPlans, 'of'>
  readonly links: Pick<SiteLinks, 'oldestMsOf'>
  readonly hints: Pick<HintStore, 'oldestMs'>
  readonly tracker: Pick<RepairTracker, 'dirtyPairs' | 'lacksSinceMs' | 'markDirty'>
  readonly replicaManager: Pick<ReplicaManager, 'held' | 'hasScanned' | 'isTouched'>
  /** Whether this node was a member in an earlier process run. */
  readonly hasRestarted: boolean
}

export class SiteLags {
  readonly #options: SiteLagsOptions
  /** When this process started. Undefined once the partitions with data of earlier process runs are marked. */
  #startedMs: number | undefined
  /** The members that were alive at the last tick. */
  readonly #reached = new Set<string>()
  // As of the last topology: this node's replicas, the other holders by partition, and the site of
  // each member.
  #held: readonly PartitionReplica[] = []
  #others: ReadonlyMap<number, readonly string[]> = new Map()
  #sites: ReadonlyMap<string, string> = new Map()

  constructor(options: SiteLagsOptions) {
    this.#options = options
    this.#startedMs = options.hasRestarted ? options.clock.monotonicMs() : undefined
  }

  tick(): void {
    const { replicaMap, replicaManager } = this.#options
    // Until the scan after a start has ended, it is not known which partitions have data. Meanwhile
    // `list` counts the lag from `#startedMs`.
    if (!replicaManager.hasScanned) return
    if (this.#startedMs !== undefined) this.#markUnconfirmed(replicaManager.held, this.#options.self, this.#startedMs)
    this.#startedMs = undefined
    const { members, home } = replicaMap().topology
    // With one site, no writes are on their way to another.
    for (const { nodeId } of members.every(({ site }) => site === home) ? [] : members) {
      if (replicaMap().isAlive(nodeId)) this.#reached.add(nodeId)
      else if (this.#reached.delete(nodeId)) this.#markUnconfirmed(replicaManager.held, nodeId)
    }
    if (replicaManager.held !== this.#held) this.#followTopology()
  }

  /** Marks the partitions that another node no longer holds, because it may not have sent all writes. */
  #followTopology(): void {
    const { replicaMap, replicaManager } = this.#options
    const { members } = replicaMap().topology
    const before = this.#others
    this.#held = replicaManager.held
    this.#others = new Map(this.#held.map(({ partition, others }) => [partition, others]))
    for (const replica of this.#held) {
      for (const node of before.get(replica.partition) ?? [])
        if (!replica.others.includes(node)) this.#markUnconfirmed([replica], node)
    }
    this.#sites = new Map(members.map(({ nodeId, site }) => [nodeId, site]))
    for (const node of this.#reached) if (!this.#sites.has(node)) this.#reached.delete(node)
  }

  /**
   * Marks partitions dirty for all other sites except that of `node`, because `node` may have
   * accepted writes that it has not sent to them.
   */
  #markUnconfirmed(
    replicas: readonly PartitionReplica[],
    node: string,
    sinceMs: number = this.#options.clock.monotonicMs(),
  ): void {
    const { replicaMap, replicaPlans, tracker, replicaManager } = this.#options
    if (siteNamesOf(replicaMap().topology).length === 1) return
    // `#sites` is of the previous topology, so it still has the site of a node that was just
    // removed.
    const own = targetOfSite(this.#sites.get(node) ?? replicaMap().siteOf(node))
    for (const { partition } of replicas.filter((each) => replicaManager.isTouched(each.partition))) {
      for (const { target, nodes } of replicaPlans.of(partition, 'site').otherSites)
        if (target !== own) for (const peer of nodes) tracker.markDirty(partition, peer, sinceMs)
    }
  }

  /** Returns the lag of each other site. */
  list(): readonly SiteLag[] {
    const { self, clock, replicaMap, links, hints } = this.#options
    const sites = siteNamesOf(replicaMap().topology).filter((site) => site !== replicaMap().siteOf(self))
    if (sites.length === 0) return []
    const { members, replicationFactor } = replicaMap().topology
    const nowMs = clock.monotonicMs()
    const [hinted, dirty] = [hints.oldestMs(), this.#oldestDirtyMs()]
    return sites.map((site) => {
      const target = targetOfSite(site)
      // A write that waited for acks from the site leaves hints for single nodes there instead.
      const nodes = members.filter((member) => member.site === site).map(({ nodeId }) => hinted.get(nodeId) ?? nowMs)
      // Hints are counted by node, not by partition. So this assumes the worst case: the nodes with
      // the oldest hints are the replicas of one partition.
      const directMs = whenMajorityLacks(nodes, Math.min(nodes.length, replicationFactor))
      const timesMs = [links.oldestMsOf(target), hinted.get(target), directMs, dirty.get(target), this.#startedMs]
      return { site, lagMs: Math.round(nowMs - Math.min(...timesMs.map((timeMs) => timeMs ?? nowMs), nowMs)) }
    })
  }

  /** Returns for each site since when a majority of its replicas may lack a write that has no hint. */
  #oldestDirtyMs(): ReadonlyMap<string, number> {
    const { replicaPlans, tracker } = this.#options
    const oldest = new Map<string, number>()
    for (const partition of new Set(Array.from(tracker.dirtyPairs, (pair) => pair.partition))) {
      for (const { target, nodes } of replicaPlans.of(partition, 'site').otherSites) {
        const timesMs = nodes.map((node) => tracker.lacksSinceMs(partition, node))
        const sinceMs = whenMajorityLacks(timesMs, nodes.length)
        oldest.set(target, Math.min(sinceMs, oldest.get(target) ?? sinceMs))
      }
    }
    return oldest
  }
}

/**
 * Returns the time since which no majority of `replicas` nodes has all writes. `timesMs` has for
 * each node the time of the oldest write that it lacks.
 */
function whenMajorityLacks(timesMs: readonly number[], replicas: number): number {
  // With 3 replicas, one may lag while the other two are a majority. So the second oldest time
  // counts.
  return timesMs.toSorted((a, b) => a - b)[replicas - majorityOf(replicas)]!
}

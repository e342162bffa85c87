/** The sites of a simulated cluster: which node is where, the links between them, and their faults and changes. */

import { canSpan, siteNamesOf } from '../../../src/cluster/topology/sites.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { changeHome, changeMembers, type MemberChange } from '../../../src/cluster/topology/transitions.ts'
import { defaultSiteName } from '../../../src/model/names.ts'
import type { ClusterSim } from './cluster-sim.ts'
import type { SimNode } from './sim-node.ts'

/**
 * `siteCut` cuts a site off. `siteLoss` kills all nodes of one for some seconds. `home` moves the
 * home of the strong buckets, and `lastSite` adds or removes the last site. Both move every
 * partition.
 */
export const siteKinds = ['siteCut', 'siteLoss', 'home', 'lastSite'] as const

const siteNames = ['east', 'west', 'north']
/** Half of a round trip between sites. */
const linkMsDefault = 40
const absenceMsMax = 8000

export class SimSites {
  readonly #sim: ClusterSim
  /** The site of each node, by its number. Empty if the cluster has only one. */
  readonly #sites: readonly string[]
  #outsiders = 0

  constructor(sim: ClusterSim) {
    const { sites = [], linkMs = linkMsDefault } = sim.options
    this.#sim = sim
    this.#sites = sites.flatMap((size, index) => new Array<string>(size).fill(siteNames[index]!))
    if (sites.length > 0) sim.network.distanceMs = (from, to) => (this.of(from) === this.of(to) ? 0 : linkMs)
  }

  /** Returns the site of a node, by the node's name. */
  of(name: string): string {
    return this.#sites[Number(name.slice(1))] ?? defaultSiteName
  }

  nodesIn(site: string): readonly SimNode[] {
    return this.#sim.nodes.filter(({ name }) => this.of(name) === site)
  }

  /**
   * Returns the site whose replicas a node counts, for the history. A node that is not a member, or
   * was none when its request began, counts for a site of its own. `before` is the result from that
   * time.
   */
  countedAt({ name, nodeId, node, isUp }: SimNode, before = this.of(name)): string | undefined {
    if (this.#sites.length === 0) return undefined
    const isMember = isUp && node.topology?.members.some((member) => member.nodeId === nodeId) === true
    return isMember ? before : `outside ${this.#outsiders++}`
  }

  /** Blocks all messages between a site and the others, until the network is mended. */
  cutOff(site: string): void {
    const { nodes, network } = this.#sim
    for (const inside of this.nodesIn(site)) {
      for (const { name } of nodes.filter((other) => this.of(other.name) !== site)) {
        network.cut(inside.name, name)
        network.cut(name, inside.name)
      }
    }
  }

  strike(kind: (typeof siteKinds)[number]): void {
    const sim = this.#sim
    const { random, events, network, topology } = sim
    const site = random.pick(siteNamesOf(topology))
    if (kind === 'home') {
      const spans = canSpan(topology.members, topology.replicationFactor) && random.chance(1, 2)
      sim.changeAtRest((before) => changeHome(before, site, spans))
    } else if (kind === 'lastSite') sim.changeAtRest((before) => changeMembers(before, this.#toggleLast(before)))
    // Most strikes do nothing, so that the sites catch up in between.
    else if (!random.chance(1, 5)) return
    else if (kind === 'siteCut') {
      this.cutOff(site)
      events.after(random.fraction() * absenceMsMax, () => network.mend())
    } else {
      const downMs = random.fraction() * absenceMsMax
      for (const node of this.nodesIn(site)) sim.stop(node, () => node.kill(), downMs)
    }
  }

  /** Returns the changes that add the last site, or that remove it if the cluster has it. */
  #toggleLast({ members }: Topology): readonly MemberChange[] {
    const site = this.#sites.at(-1)!
    const isThere = members.some((member) => member.site === site)
    return this.nodesIn(site).map(({ name, nodeId }) =>
      isThere ? { type: 'leave', nodeId } : { type: 'join', ...this.#sim.joiner(name) },
    )
  }
}

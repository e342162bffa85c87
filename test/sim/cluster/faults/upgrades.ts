/**
 * The fault `upgrade` restarts nodes with the next release, rolls some back, and keeps asking for
 * the new cluster version, while other faults go on. The next release has no new formats here: the
 * simulator tests that nodes agree on when they may use them.
 * test/process/operations/upgrade.test.ts has formats.
 */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { upgradeCluster } from '../../../../src/cluster/cluster-upgrade.ts'
import { supportedVersions, unsupportedDirectory } from '../../../../src/cluster/cluster-version.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import type { SimNode } from '../sim-node.ts'

export const upgradeKinds = ['upgrade'] as const

/** The cluster versions of a release after this one. */
export const nextBuild = { oldest: supportedVersions.oldest, newest: supportedVersions.newest + 1 }
const requestMs = 150

export class Upgrades {
  readonly #sim: ClusterSim
  readonly #random: SeededRandom

  /** Call this before the nodes start. Most of them have the next release already. */
  constructor(sim: ClusterSim) {
    this.#sim = sim
    this.#random = new SeededRandom(`${sim.options.seed} upgrades`)
    for (const node of sim.nodes) if (!this.#keepsDirectory(node) || this.#random.chance(3, 4)) node.build = nextBuild
    this.#requestLater()
  }

  /** Upgrades a node that has the old release. If there is none, sometimes tries a rollback. */
  strike(): void {
    const sim = this.#sim
    const old = sim.nodes.find(({ build }) => build !== nextBuild)
    const node = old ?? this.#random.pick(sim.nodes)
    if (old === undefined && !(this.#keepsDirectory(node) && this.#random.chance(1, 4))) return
    sim.stop(node, () => node.kill())
    const mayRollBack = unsupportedDirectory(node.name, node.storedVersion) === undefined
    node.build = old === undefined && mayRollBack ? supportedVersions : nextBuild
  }

  /**
   * Whether the node takes part in every upgrade, and remembers that. Other nodes learn from their
   * handshakes that their release is too old, and the simulated network has none.
   */
  #keepsDirectory({ name, nodeId }: SimNode): boolean {
    const { victim, victimId, memberNames, options } = this.#sim
    if (nodeId === victim.nodeId && options.faults.includes('absence')) return false
    return nodeId !== victimId && memberNames.includes(name) && !options.faults.includes('members')
  }

  #requestLater(): void {
    const sim = this.#sim
    sim.events.after(this.#random.fraction() * 2 * requestMs, () => {
      if (sim.nodes.some(({ storedVersion }) => storedVersion.active === nextBuild.newest)) return this.#checkRaised()
      if (sim.isHealed) return
      const serving = sim.anyServing()
      serving?.act((node) => upgradeCluster(node, { nodeId: serving.nodeId }, () => {}))
      this.#requestLater()
    })
  }

  /** Once any node may write the new formats, no member may be able to run the old release. */
  #checkRaised(): void {
    const sim = this.#sim
    sim.faultCounts['versionRaised'] = 1
    for (const node of sim.nodes) {
      if (this.#keepsDirectory(node) && node.storedVersion.prepared < nextBuild.newest)
        sim.violations.push(`upgrade: the version is raised, but ${node.name} can still be rolled back`)
    }
  }
}

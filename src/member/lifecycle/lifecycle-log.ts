/** Tells the operator of conditions that last, without repeating them at each tick or epoch. */

import { unevennessWarning } from '../../cluster/topology/fair-shares.ts'
import { memberLabel, type Topology } from '../../cluster/topology/topology.ts'
import type { LifecycleOptions } from './lifecycle-options.ts'

/** Interval between log lines that say what the node waits for. */
const reportEveryMs = 10_000
/** Delay of the first such line. Joining a running cluster is faster, so it logs nothing. */
const firstReportMs = 5_000

export const waitsForMembers = 'waiting for the other members to respond'

export class LifecycleLog {
  readonly #options: Pick<LifecycleOptions, 'clock' | 'logger'>
  #nextReportMs: number
  #unevenness: string | undefined
  /** What the node last had to wait for, with advice. */
  waitsFor = waitsForMembers
  /** The latest epoch for which another node had a different topology. */
  forkedEpoch: number | undefined

  constructor(options: Pick<LifecycleOptions, 'clock' | 'logger'>) {
    this.#options = options
    this.#nextReportMs = options.clock.monotonicMs() + firstReportMs
  }

  /** Logs what the node waits for, at a limited rate. */
  waiting(reason: string): void {
    const nowMs = this.#options.clock.monotonicMs()
    this.waitsFor = reason
    if (nowMs < this.#nextReportMs) return
    this.#nextReportMs = nowMs + reportEveryMs
    this.#options.logger.emit('node.waiting', { reason })
  }

  /** Logs a forked topology once per epoch. */
  forked(epoch: number, nodeId: string, topology: Topology | undefined): void {
    if (epoch === this.forkedEpoch) return
    this.forkedEpoch = epoch
    this.#options.logger.emit('cluster.forked', { member: memberLabel(topology?.members ?? [], nodeId), epoch })
  }

  /** Warns if the members of this node's site cannot get even shares. */
  checkEvenness({ members, replicationFactor }: Topology, site: string | undefined): void {
    const inSite = members.filter((member) => member.site === site)
    const reason = site === undefined ? undefined : unevennessWarning(inSite.length, replicationFactor)
    if (reason !== undefined && reason !== this.#unevenness) this.#options.logger.emit('cluster.uneven', { reason })
    this.#unevenness = reason
  }
}

/** What a restore does to a simulated cluster before its first key: it sets a new ETag base. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { Topology } from '../../../../src/cluster/topology/topology.ts'
import { changeMetadata } from '../../../../src/cluster/topology/transitions.ts'
import { nextETagBase } from '../../../../src/model/versions/strong/etag-base.ts'
import type { WorkloadHost } from '../workload-host.ts'

export const restoring = (wallMs: number, backedUp: number) => (before: Topology) =>
  changeMetadata(before, ({ etagBase: own = 0 }) => ({ etagBase: nextETagBase({ wallMs, own, backedUp }) }))

/** Sets new bases at random moments and nodes, until the faults end. The checker expects ETags to grow. */
export function planRestores(sim: WorkloadHost, random = new SeededRandom(`restores ${sim.options.seed}`)): void {
  sim.events.after(random.fraction() * 2000, () => {
    if (sim.isHealed) return
    const at = sim.anyServing()
    at?.act((node) => node.change(restoring(at.clock.epochMs(), 0), () => {}))
    planRestores(sim, random)
  })
}

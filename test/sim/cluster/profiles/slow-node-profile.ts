/** Adds slow nodes to some runs of every kind. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { ClusterSimOptions } from '../sim-options.ts'

/** A node compares itself with at least two others of its site. */
const nodesLeast = 3
/** Leadership then returns while the clients are still active. */
const leadershipWaitMs = 300

export function withSlowNodes(profile: ClusterSimOptions): ClusterSimOptions {
  const { seed, faults, nodes, sites = [nodes], healAfterMs, changesMax } = profile
  // Runs in which the members change take long enough.
  const oneIn = healAfterMs === undefined && changesMax === undefined ? 3 : 20
  if (sites[0]! < nodesLeast || !new SeededRandom(`slow nodes ${seed}`).chance(1, oneIn)) return profile
  return { ...profile, faults: [...faults, 'slowNode'], leadershipWaitMs }
}

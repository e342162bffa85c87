/** Adds an eviction to half of the runs whose cluster can have one. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { ClusterLimits } from '../../../../src/config.ts'
import { type FaultKind, smallDiskKinds } from '../faults/fault-kinds.ts'
import type { ClusterSimOptions } from '../sim-options.ts'

/** With fewer replicas, an eviction needs an operator. */
const replicasLeast = 3
/** With this many nodes, no zone has only one. */
const nodesInZones = 6

function canEvict({ replicationFactor = replicasLeast, sites = [], changesMax }: ClusterSimOptions): boolean {
  const hasFullSites = sites.length <= 2 && sites.every((size) => size >= replicasLeast)
  // Runs in which an operator changes the members take long enough.
  return replicationFactor >= replicasLeast && hasFullSites && changesMax === undefined
}

export function withEviction(profile: ClusterSimOptions): ClusterSimOptions {
  const random = new SeededRandom(`eviction ${profile.seed}`)
  if (!canEvict(profile) || random.chance(1, 2)) return profile
  // Every site needs a spare node.
  const sizeLeast = (profile.replicationFactor ?? replicasLeast) + 1
  const sites = profile.sites?.map((size) => Math.max(size, sizeLeast))
  const nodes = Math.max(profile.nodes, profile.features?.includes('zones') ? nodesInZones : sizeLeast)
  // A clock that jumps by a day makes the cluster forget the node.
  const mayForget = profile.faults.some((kind) => kind === 'skew' || kind === 'allClocks')
  const absence: FaultKind = mayForget || random.chance(1, 5) ? 'longAbsence' : 'absence'
  return {
    ...profile,
    ...(sites === undefined ? { nodes } : { sites, nodes: sites.reduce((sum, size) => sum + size) }),
    faults: [...profile.faults, absence, ...(random.chance(1, 2) ? smallDiskKinds : [])],
    healAfterMs: ClusterLimits.healAfterMsMin,
    hasFewPartitions: true,
  }
}

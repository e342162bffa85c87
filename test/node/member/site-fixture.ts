import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers, create } from '../../../src/cluster/topology/transitions.ts'
import { clusterId, given, memberOf, settled } from '../../cluster/topology/topology-fixture.ts'

/** Returns a cluster at rest in which node 0, 1, ... has these sites. The first is the home. */
export function clusterIn(...sites: readonly [string, ...string[]]): Topology {
  const [member, ...others] = sites.map((site, node) => ({ ...memberOf(node), site }))
  const founded = given(create({ clusterId, member: member!, partitions: 16 }))
  return settled(
    given(
      changeMembers(
        founded,
        others.map((other) => ({ type: 'join', ...other })),
      ),
    ),
  )
}

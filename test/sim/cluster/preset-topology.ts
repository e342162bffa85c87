/** The first topology of a simulated cluster that is not founded by its nodes. */
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { planned, type Topology, votersOf, withSpans } from '../../../src/cluster/topology/topology.ts'
import { Limits } from '../../../src/config.ts'
import type { ResolvedBucket } from '../../../src/model/requests.ts'
import { acceptorOf, idOf } from './cluster-sim.ts'
import { presetClusterId } from './sim-node.ts'

/** Returns the topology with each partition where the placement of a new cluster puts it. */
export function placed(topology: Topology): Topology {
  const empty = topology.partitions.map((partition) => ({ ...partition, old: [] }))
  const { partitions } = planned({ ...topology, partitions: empty })
  return { ...topology, partitions: partitions.map((partition) => ({ ...partition, old: partition.new })) }
}

/** Returns a stable topology of these nodes. In each site, a partition is on consecutive nodes. */
export function topologyOf(
  names: readonly string[],
  buckets: readonly ResolvedBucket[],
  spans: boolean,
  locationOf: (name: string) => { readonly site: string; readonly zone: string },
): Topology {
  const members = names.map((name) => ({
    nodeId: idOf(name),
    address: name,
    weight: 1,
    ...locationOf(name),
    joinedAt: 1,
    state: 'normal' as const,
    replaces: undefined,
    acceptor: acceptorOf(name),
  }))
  const { replicationFactor } = buckets[0]!
  const bySite = [...Map.groupBy(members, ({ site }) => site).values()]
  const home = members[0]!.site
  return {
    clusterId: presetClusterId,
    epoch: 1,
    clusterVersion: supportedVersions.newest,
    redisBucket: 'strong',
    members,
    voters: votersOf(members, home),
    replicationFactor,
    home,
    spans,
    buckets: buckets.map(({ replicationFactor: _, ...bucket }) => ({ ...bucket, valueBytesMax: undefined })),
    nextBucketId: buckets[0]!.id + buckets.length,
    users: [],
    tokens: [],
    waiting: [],
    healAfterMs: 0,
    evicted: [],
    removed: [],
    removedWithData: [],
    unreplaced: [],
    wave: 0,
    isPlanDue: false,
    partitions: Array.from({ length: Limits.partitions }, (_, partition) => {
      const list = bySite.flatMap((nodes) =>
        Array.from(
          { length: Math.min(replicationFactor, nodes.length) },
          (_, location) => nodes[(partition + location) % nodes.length]!.nodeId,
        ),
      )
      return withSpans({ stage: 'stable', old: list, new: list, since: 1, minEpoch: 1 }, spans, spans)
    }),
    changes: [],
  }
}

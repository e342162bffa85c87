/** Builds the first topology of a cluster. */

import { SunwiseError } from '../../base/errors.ts'
import { isRefusal, type Topology } from '../../cluster/topology/topology.ts'
import { create, foundedWith, type NewMember } from '../../cluster/topology/transitions.ts'
import { redisBucketName } from '../../model/names.ts'
import type { LifecycleOptions } from './lifecycle-options.ts'

/** Returns the topology of a cluster with only this node. @throws BAD_CONFIG */
export function foundedAlone(options: LifecycleOptions, founder: NewMember): Topology {
  // A store that becomes a cluster keeps its version, so that it can still be rolled back.
  return foundedAt(options.version.active, options, founder)
}

/** Returns the topology of a cluster with this node and those that voted for it. @throws BAD_CONFIG */
export function foundedTogether(options: LifecycleOptions, founder: NewMember, others: readonly NewMember[]): Topology {
  const { active, newest } = options.version.describe()
  const common = others.map(({ address }) => options.network().versionWith(address) ?? active)
  const alone = foundedAt(Math.min(newest, ...common), options, founder)
  const together = foundedWith(alone, others)
  // If the topology refuses the other nodes, this node starts alone. They then join one by one,
  // and each logs the reason if it is refused.
  return isRefusal(together) ? alone : together
}

function foundedAt(clusterVersion: number, { record, version }: LifecycleOptions, member: NewMember): Topology {
  // Only an empty node founds a cluster above its own version, so that cluster is a new store.
  const metadata = { ...record.metadata(), ...(clusterVersion > version.active && { redisBucket: redisBucketName }) }
  const topology = create({ clusterId: record.cluster().clusterId, clusterVersion, member, ...metadata })
  if (isRefusal(topology)) throw new SunwiseError('BAD_CONFIG', topology.why)
  return topology
}

/** Estimates the size of each bucket in the cluster, from the estimates of its nodes. */

import type { NodeReport } from '../../../cluster/reports.ts'
import type { BucketSize } from '../../../cluster/status.ts'
import { readSet } from '../../../cluster/topology/replica-sets.ts'
import { noUsage, sumUsage } from '../../../engine/storage/bucket-usage.ts'
import { compareNames } from '../../../model/names.ts'
import type { ImpactInput } from './impact.ts'

type SizesInput = Omit<ImpactInput, 'nodes'> & {
  readonly nodes: readonly { readonly nodeId: string; readonly report: NodeReport | undefined }[]
  /** The nodes that moves bring data to. */
  readonly receivers: ReadonlySet<string>
}

/** Divides what the nodes hold by how many times they cover the ring, so that each key counts once. */
export function bucketSizesOf({ partitions, buckets, nodes, receivers }: SizesInput): BucketSize[] {
  const up = nodes.flatMap(({ nodeId, report }) => (report === undefined ? [] : { nodeId, ...report }))
  // Prefer nodes whose data matches the topology. During a move or a resync, a node holds more or
  // less than its share.
  const settled = up.filter(
    ({ nodeId, impaired, backlogs }) =>
      !receivers.has(nodeId) &&
      impaired.offline.length + impaired.resyncing.length === 0 &&
      !backlogs.some(({ kind }) => kind === 'leftOver'),
  )
  const replicas = partitions.flatMap((partition) => readSet(partition))
  const copiesOn = (some: typeof up): number => {
    const nodeIds = new Set(some.map(({ nodeId }) => nodeId))
    return replicas.filter((nodeId) => nodeIds.has(nodeId)).length / partitions.length
  }
  const counted = copiesOn(settled) >= 1 ? settled : up
  const copies = copiesOn(counted)
  if (!(copies > 0)) return []
  const sums = sumUsage(counted.flatMap(({ usage }) => usage))
  const sizes = buckets.map(({ id, name }) => {
    const { keys, bytes, expiring, ttlSumMs } = sums.get(id) ?? noUsage(id)
    const once = (amount: number): number => Math.round(amount / copies)
    const meanTtlMs = expiring > 0 ? Math.round(ttlSumMs / expiring) : 0
    return { name, keys: once(keys), bytes: once(bytes), expiringKeys: once(expiring), meanTtlMs }
  })
  return sizes.sort((a, b) => compareNames(a.name, b.name))
}

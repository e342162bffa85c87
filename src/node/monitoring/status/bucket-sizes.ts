/** Estimates the size of each bucket in the cluster, from the estimates of its nodes. */

import { sumOf } from '../../../base/collections/sum.ts'
import type { NodeReport } from '../../../cluster/reports.ts'
import type { BucketSize } from '../../../cluster/status.ts'
import { readSet, replicasOf } from '../../../cluster/topology/replica-sets.ts'
import { type BucketUsage, noUsage, sumUsage } from '../../../engine/storage/bucket-usage.ts'
import { compareNames } from '../../../model/names.ts'
import type { ImpactInput } from './impact.ts'

export type UsageReport = Pick<NodeReport, 'usage' | 'impaired' | 'backlogs'>

export type SizesInput = Omit<ImpactInput, 'nodes'> & {
  readonly nodes: readonly { readonly nodeId: string; readonly report: UsageReport | undefined }[]
  /** The nodes that moves bring data to. */
  readonly receivers: ReadonlySet<string>
}

/** Returns whether a node's data matches the topology. During a move or a resync, it holds more or less than its share. */
function isSettled(nodeId: string, { impaired, backlogs }: UsageReport, receivers: ReadonlySet<string>): boolean {
  const isWhole = impaired.offline.length + impaired.resyncing.length === 0
  return isWhole && !receivers.has(nodeId) && !backlogs.some(({ kind }) => kind === 'leftOver')
}

/** The number of partitions that a node may have data of, and of those whose reads it serves. */
type Holdings = { held: number; served: number }

/** The sizes are estimated twice a second, on the thread that serves requests. A topology never changes. */
const holdings = new WeakMap<SizesInput['partitions'], ReadonlyMap<string, Holdings>>()

function holdingsOf(partitions: SizesInput['partitions']): ReadonlyMap<string, Holdings> {
  const known = holdings.get(partitions)
  if (known !== undefined) return known
  const byNode = new Map<string, Holdings>()
  for (const partition of partitions) {
    for (const nodeId of replicasOf(partition, 'stability')) {
      if (!byNode.has(nodeId)) byNode.set(nodeId, { held: 0, served: 0 })
      byNode.get(nodeId)!.held++
    }
    for (const nodeId of readSet(partition)) byNode.get(nodeId)!.served++
  }
  holdings.set(partitions, byNode)
  return byNode
}

/** Returns how many times the reads that these nodes serve cover the ring. */
function copiesOn(nodeIds: readonly string[], partitions: SizesInput['partitions']): number {
  return sumOf(nodeIds.map((nodeId) => holdingsOf(partitions).get(nodeId)?.served ?? 0)) / partitions.length
}

/**
 * Returns the part of a node's usage that belongs to the partitions whose reads it serves. In a move,
 * a new replica has the data before it serves, and an old one afterwards. Those are extra copies.
 */
function servedUsageOf(
  nodeId: string,
  { usage, backlogs }: UsageReport,
  partitions: SizesInput['partitions'],
): BucketUsage[] {
  const { held = 0, served = 0 } = holdingsOf(partitions).get(nodeId) ?? {}
  const leftOver = backlogs.find(({ kind }) => kind === 'leftOver')?.left ?? 0
  const share = served / Math.max(1, held + leftOver)
  return usage.map(({ bucketId, keys, bytes, expiring, ttlSumMs }) => ({
    bucketId,
    keys: share * keys,
    bytes: share * bytes,
    expiring: share * expiring,
    ttlSumMs: share * ttlSumMs,
  }))
}

/** Divides what the nodes hold by how many times they cover the ring, so that each key counts once. */
export function bucketSizesOf({ partitions, buckets, nodes, receivers }: SizesInput): BucketSize[] {
  const up = nodes.flatMap(({ nodeId, report }) => (report === undefined ? [] : { nodeId, ...report }))
  const settled = up.filter((node) => isSettled(node.nodeId, node, receivers))
  const idsOf = (some: typeof up): string[] => some.map(({ nodeId }) => nodeId)
  const counted = copiesOn(idsOf(settled), partitions) >= 1 ? settled : up
  const copies = copiesOn(idsOf(counted), partitions)
  if (!(copies > 0)) return []
  const sums = sumUsage(counted.flatMap((node) => servedUsageOf(node.nodeId, node, partitions)))
  const sizes = buckets.map(({ id, name }) => {
    const { keys, bytes, expiring, ttlSumMs } = sums.get(id) ?? noUsage(id)
    const once = (amount: number): number => Math.round(amount / copies)
    const meanTtlMs = expiring > 0 ? Math.round(ttlSumMs / expiring) : 0
    return { name, keys: once(keys), bytes: once(bytes), expiringKeys: once(expiring), meanTtlMs }
  })
  return sizes.sort((a, b) => compareNames(a.name, b.name))
}

/**
 * Like `bucketSizesOf`, if only the report of the node `self` is current. The older reports would
 * delay each change, so they count only if that node lacks some partitions.
 */
export function bucketSizesAt(self: string, input: SizesInput): BucketSize[] {
  const own = input.nodes.find(({ nodeId }) => nodeId === self)
  const hasAll =
    own?.report !== undefined &&
    isSettled(self, own.report, input.receivers) &&
    copiesOn([self], input.partitions) === 1
  return bucketSizesOf(hasAll ? { ...input, nodes: [own] } : input)
}

export type BucketShare = Pick<BucketSize, 'name' | 'keys' | 'bytes'>

/** Divides what the node `self` serves by the number of replicas, so that the sum over all nodes counts each key once. */
export function bucketSharesOf(self: string, { partitions, buckets, nodes }: SizesInput): BucketShare[] {
  const own = nodes.find(({ nodeId }) => nodeId === self)?.report
  const copies = copiesOn([...holdingsOf(partitions).keys()], partitions)
  if (own === undefined || !(copies > 0)) return []
  const sums = sumUsage(servedUsageOf(self, own, partitions))
  return buckets.map(({ id, name }) => {
    const { keys, bytes } = sums.get(id) ?? noUsage(id)
    return { name, keys: keys / copies, bytes: bytes / copies }
  })
}

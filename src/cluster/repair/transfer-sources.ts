/** Chooses the replica from which a transfer (transfers.ts) fetches its next chunk. */

import { type ReplicaMap, speedRanks } from '../replica/replica-map.ts'

/** The number of failures of each replica in one transfer, by node id. */
export type SourceFailures = Map<string, number>

/**
 * Returns the fastest sources of a partition. Each failure ranks a source one step lower. So equal
 * sources take turns, and a healthy one that keeps failing gives way even to a stalled one.
 */
export function bestSources(
  replicaMap: ReplicaMap,
  self: string,
  partition: number,
  failures: SourceFailures,
): readonly string[] {
  const sources = sourcesOf(replicaMap, self, partition)
  const ranks = sources.map((node) => speedRanks[replicaMap.speedOf(node)] + (failures.get(node) ?? 0))
  const best = Math.min(...ranks)
  return sources.filter((_node, index) => ranks[index] === best)
}

/**
 * Counts a failure of a source. Suppose n0 has failed 20 times as the only live source, and then n1
 * returns and keeps refusing. At its first failure, n1's count is raised to near that of n0.
 * Otherwise the transfer could give up before it asks n0 again.
 */
export function countFailure(failures: SourceFailures, source: string): void {
  const caughtUp = Math.max(...failures.values()) - speedRanks.stalled
  failures.set(source, Math.max(failures.get(source) ?? 0, caughtUp) + 1)
}

/**
 * Returns the other live replicas that serve reads of a partition. They have all its data. Those
 * of other sites count only if this site has none.
 */
function sourcesOf(replicaMap: ReplicaMap, self: string, partition: number): readonly string[] {
  const alive = replicaMap.readersOf(partition, 'everySite').filter((node) => node !== self && replicaMap.isAlive(node))
  const near = alive.filter((node) => replicaMap.siteOf(node) === replicaMap.siteOf(self))
  return near.length > 0 ? near : alive
}

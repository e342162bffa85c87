import { SharedReplicaMap } from '../../src/cluster/replica/shared-replica-map.ts'

/** Returns the shared replica map of a member that has its cluster's key, but has published no partition. */
export function keyedReplicaMap(): SharedReplicaMap {
  const sharedReplicaMap = new SharedReplicaMap()
  sharedReplicaMap.clusterKey = new Uint8Array(16).fill(5)
  return sharedReplicaMap
}

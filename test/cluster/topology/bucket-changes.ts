/** Shorthands for changes to the buckets of a topology. */

import { withBucket, withoutBucket } from '../../../src/cluster/topology/buckets.ts'
import type { Topology, TopologyRefusal } from '../../../src/cluster/topology/topology.ts'
import { changeMetadata } from '../../../src/cluster/topology/transitions.ts'
import type { RequestedBucketProperties } from '../../../src/model/bucket-shape.ts'

/** Creates a bucket, or changes the properties that may change. */
export function putBucket(
  topology: Topology,
  name: string,
  properties: RequestedBucketProperties,
): Topology | TopologyRefusal {
  return changeMetadata(topology, (before) => withBucket(before, name, properties))
}

export function deleteBucket(topology: Topology, name: string): Topology | TopologyRefusal {
  return changeMetadata(topology, (before) => withoutBucket(before, name))
}

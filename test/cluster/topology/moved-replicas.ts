import type { Placement } from '../../../src/cluster/topology/placement.ts'

/** Returns the number of replicas that a change moves: those that `after` has and `before` has not. */
export function movedReplicas(before: Placement, after: Placement): number {
  let moved = 0
  for (const [partition, list] of after.entries()) {
    for (const nodeId of list) if (!before[partition]!.includes(nodeId)) moved++
  }
  return moved
}

/**
 * Finds other nodes for the replicas whose planned node lacks space, as pure functions.
 *
 * Say D is being evicted, and a partition should move from A, B and D to A, B and C, but C is full.
 * If E has space, the partition moves to A, B and E instead, so that it has three copies again. The
 * next plan may want to even out the shares of C and E, and that move then waits for space.
 */
import { beginMoves, receiversOf } from './moves.ts'
import { isRefusal, type PartitionState, placedMembers, type Topology, type TopologyRefusal } from './topology.ts'

/**
 * Like `beginMoves`, for the partitions that need a further replica, and whose planned node cannot
 * take it. `canReceive` says whether a node responds and has space.
 */
export function beginRedirectedMoves(
  topology: Topology,
  count: number,
  canMove: (partition: PartitionState) => boolean,
  space: { readonly isLacking: (nodeId: string) => boolean; readonly canReceive: (nodeId: string) => boolean },
): Topology | TopologyRefusal {
  if (topology.wave !== 0) return beginMoves(topology)
  const members = new Map(placedMembers(topology).map((member) => [member.nodeId, member]))
  const others = [...members.values()].filter(({ nodeId }) => space.canReceive(nodeId))
  const loads = new Map(others.map(({ nodeId }) => [nodeId, 0]))
  const addReplica = (nodeId: string): unknown =>
    loads.set(nodeId, (loads.get(nodeId) ?? 0) + 1 / members.get(nodeId)!.weight)
  for (const partition of topology.partitions) partition.new.forEach(addReplica)

  /** Returns the list with the least loaded node of the same site in place of `full`, in as many zones. */
  const without = (list: readonly string[], full: string): readonly string[] => {
    const { site, zone } = members.get(full)!
    const zones = list.flatMap((nodeId) => (members.get(nodeId)!.site === site ? members.get(nodeId)!.zone : []))
    const [best] = others
      .filter(
        (each) =>
          each.site === site && !list.includes(each.nodeId) && (each.zone === zone || !zones.includes(each.zone)),
      )
      .sort((a, b) => loads.get(a.nodeId)! - loads.get(b.nodeId)!)
    if (best === undefined) return list
    addReplica(best.nodeId)
    return list.with(list.indexOf(full), best.nodeId)
  }
  const partitions = topology.partitions.map((partition) => {
    const needsReplica = partition.old.filter((nodeId) => members.has(nodeId)).length < partition.new.length
    if (!needsReplica) return partition
    return { ...partition, new: receiversOf(partition).filter(space.isLacking).reduce(without, partition.new) }
  })
  const begun = beginMoves({ ...topology, partitions }, count, canMove)
  return isRefusal(begun) ? begun : { ...begun, isPlanDue: true }
}

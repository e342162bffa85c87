/** Derives what the ring shows from `/v1/ring` and the status of the nodes. */
import type { RingJson } from '../../../cluster/documents.ts'
import type { NodeStatus } from '../../../cluster/status.ts'

export type RingNode = Pick<NodeStatus, 'nodeId' | 'name' | 'liveness' | 'condition'> & {
  readonly site?: string
  /** Whether the node is still receiving writes that it missed. The status does not say in which partitions. */
  readonly isBehind?: boolean
}

/**
 * `planned`: the move to this node has not begun. `copying`: the move is running. `leaving`: the
 * node will delete its replica.
 */
export type RingReplicaState = 'held' | 'behind' | 'planned' | 'copying' | 'leaving' | 'down'
export type RingReplica = { readonly node: RingNode; readonly state: RingReplicaState }

export type RingPartitionState = 'healthy' | 'moving' | 'recovering' | 'degraded' | 'unavailable'

export type Partition = {
  readonly id: number
  readonly state: RingPartitionState
  /** The replicas after all moves, site by site, and within a site the preferred one first. */
  readonly replicas: readonly RingReplica[]
  /** The replicas that a move takes away. */
  readonly leaving: readonly RingReplica[]
}

/** In these stages of a move, the new replicas have the data and serve the reads. */
const copiedStages = ['writeBothReadNew', 'cleanUp']

/**
 * Returns the partitions in the order of the picture: by their replicas, so that each node gets a
 * few wide arcs, and then by the progress of their move, so that these arcs fill from one end.
 * `failing` are the partitions that the impacts of the status name.
 */
export function partitionsOf(
  ring: Omit<RingJson, 'sites'>,
  nodes: readonly RingNode[],
  failing: ReadonlySet<number>,
): Partition[] {
  const ranks = new Map(nodes.map(({ nodeId }, rank) => [nodeId, rank]))
  // The ring may be a moment older than the status, and name a node that has left.
  const nodeOf = (nodeId: string): RingNode =>
    nodes[ranks.get(nodeId) ?? -1] ?? { nodeId, name: nodeId, liveness: 'up' }
  const replicaOf = (nodeId: string, state: RingReplicaState): RingReplica => {
    const node = nodeOf(nodeId)
    if (node.liveness === 'down') return { node, state: 'down' }
    return { node, state: state === 'held' && node.isBehind ? 'behind' : state }
  }
  const orderOf = (nodeIds: readonly string[]): string =>
    String.fromCharCode(...nodeIds.map((id) => ranks.get(id) ?? -1))

  const sites = nodes.map(({ site }) => site)
  const siteRankOf = (nodeId: string): number => sites.indexOf(nodeOf(nodeId).site)

  const entries = ring.partitions.map(({ partition: id, stage, replicas, planned: unsorted = replicas }) => {
    const planned = unsorted.toSorted((a, b) => siteRankOf(a) - siteRankOf(b))
    const holders = copiedStages.includes(stage) ? planned : replicas
    const arriving = stage === 'stable' ? 'planned' : 'copying'
    const leaving = replicas.filter((nodeId) => !planned.includes(nodeId))
    const isMoving = leaving.length > 0 || planned.length !== replicas.length
    const partition: Partition = {
      id,
      state: failing.has(id) ? 'unavailable' : stateOf(holders.map(nodeOf), isMoving),
      replicas: planned.map((nodeId) => replicaOf(nodeId, replicas.includes(nodeId) ? 'held' : arriving)),
      leaving: leaving.map((nodeId) => replicaOf(nodeId, 'leaving')),
    }
    const progressOfMove = arriving === 'copying' ? 1 : 2
    const progress = isMoving ? progressOfMove : 0
    return { partition, order: orderOf(planned) + progress + orderOf(leaving) }
  })
  return entries.sort((a, b) => (a.order < b.order ? -1 : Number(a.order > b.order))).map(({ partition }) => partition)
}

function stateOf(holders: readonly RingNode[], isMoving: boolean): RingPartitionState {
  if (holders.some(({ liveness, condition }) => liveness === 'down' || (condition && condition.severity !== 'busy')))
    return 'degraded'
  if (holders.some(({ isBehind }) => isBehind)) return 'recovering'
  return isMoving ? 'moving' : 'healthy'
}

export type ItemRun<Item> = { readonly item: Item; readonly start: number; end: number }

/** Joins neighbours with the same key, so that the picture needs few shapes. Skips undefined items. */
export function runsOf<Item>(items: readonly (Item | undefined)[], keyOf: (item: Item) => string): ItemRun<Item>[] {
  const runs: ItemRun<Item>[] = []
  for (const [index, item] of items.entries()) {
    if (item === undefined) continue
    const last = runs.at(-1)
    if (last?.end === index && keyOf(last.item) === keyOf(item)) last.end++
    else runs.push({ item, start: index, end: index + 1 })
  }
  return runs
}

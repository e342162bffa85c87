import { Fragment } from 'preact'
import { useMemo } from 'preact/hooks'
import type { ClusterStatus, NodeStatus } from '../../../cluster/status.ts'
import { NodeName, NodeState, nodeColor } from '../../components/node-name.tsx'
import { Card } from '../../components/page.tsx'
import { formatCount, plural } from '../../format.ts'
import { linkTo, useRoute } from '../../state/router.ts'
import type { Partition, RingReplicaState } from './partitions.ts'

type Props = { status: ClusterStatus; partitions: readonly Partition[]; chosen: NodeStatus | undefined }
type Counts = Record<RingReplicaState, number>

const noReplicas: Counts = { held: 0, behind: 0, leaving: 0, copying: 0, planned: 0, down: 0 }

/** Shows the share of the partitions that each node holds. A click singles out a node in the ring. */
export function NodeLanes({ status: { nodes, sites }, partitions, chosen }: Props) {
  const { params } = useRoute()
  const countsByNode = useMemo(() => countReplicas(partitions), [partitions])
  const laneOf = (node: NodeStatus) => {
    const counts = countsByNode.get(node.nodeId) ?? noReplicas
    return (
      <li key={node.nodeId} data-node={node.name} data-liveness={node.liveness}>
        <a
          href={linkTo('ring', { ...params, node: node === chosen ? undefined : node.name })}
          aria-current={node === chosen}
        >
          <span class="row">
            <NodeName node={node} />
            <NodeState node={node} />
            <small class="muted figures">{describe(counts)}</small>
          </span>
          <span class="lane" style={{ color: nodeColor(node.nodeId) }}>
            {Object.entries(counts).map(([state, count]) => (
              <span key={state} class={state} style={{ width: `${(count / partitions.length) * 100}%` }} />
            ))}
          </span>
        </a>
      </li>
    )
  }
  const nodesBySite = [...Map.groupBy(nodes, ({ site }) => site)]
  return (
    <Card title="Nodes" isFlush>
      <ul class="list lanes">
        {nodesBySite.map(([site, members]) => (
          <Fragment key={site}>
            {nodesBySite.length > 1 && (
              <li class="lane-site" data-site={site}>
                <strong>Site {site}</strong>{' '}
                {sites.some(({ name, isHome }) => name === site && isHome) && (
                  <small class="muted">home of strong buckets</small>
                )}
              </li>
            )}
            {members.map(laneOf)}
          </Fragment>
        ))}
      </ul>
    </Card>
  )
}

function countReplicas(partitions: readonly Partition[]): Map<string, Counts> {
  const countsByNode = new Map<string, Counts>()
  for (const { node, state } of partitions.flatMap(({ replicas, leaving }) => [...replicas, ...leaving])) {
    if (!countsByNode.has(node.nodeId)) countsByNode.set(node.nodeId, { ...noReplicas })
    countsByNode.get(node.nodeId)![state]++
  }
  return countsByNode
}

function describe({ held, behind, leaving, copying, planned, down }: Counts): string {
  const present = held + behind + leaving + down
  const future = held + behind + copying + planned + down
  return `${present === future ? '' : `${formatCount(present)} → `}${plural(future, 'partition')}`
}

import { Badge } from '../../components/badge.tsx'
import { NodeName } from '../../components/node-name.tsx'
import { Card } from '../../components/page.tsx'
import type { Partition, RingReplicaState } from './partitions.ts'
import { partitionStates } from './state-legend.tsx'

const replicaTexts: Readonly<Record<RingReplicaState, string>> = {
  held: 'holds a replica',
  planned: 'will get a replica',
  copying: 'is receiving a replica',
  leaving: 'hands its replica over',
  behind: 'may lack recent writes',
  down: 'is down',
}

export function PartitionDetails({ partition, hasSites }: { partition: Partition | undefined; hasSites: boolean }) {
  if (partition === undefined) {
    return (
      <Card title="How to read the ring">
        <p class="muted ring-help">
          A partition is a thin wedge. Each track is one of its replicas, in the colour of its node, and the rim is its
          state. Faint replicas have yet to be copied, and hatched ones are down. Point at a partition, or use the arrow
          keys, to see its replicas.{hasSites && ' The tracks of a site lie together.'}
        </p>
      </Card>
    )
  }
  const { tone, title } = partitionStates.find(({ state }) => state === partition.state)!
  return (
    <Card title={`Partition ${partition.id}`} actions={<Badge tone={tone}>{title}</Badge>} isFlush>
      <ul class="list">
        {[...partition.replicas, ...partition.leaving].map(({ node, state }) => (
          <li key={node.nodeId} class="row spread">
            <NodeName node={node} />
            <small class="muted">
              {hasSites && node.site && `in ${node.site}, `}
              {replicaTexts[state]}
              {node.condition && ` (${node.condition.text})`}
            </small>
          </li>
        ))}
      </ul>
    </Card>
  )
}

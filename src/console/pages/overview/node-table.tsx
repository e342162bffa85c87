import { buildOf, type ClusterStatus, type NodeStatus } from '../../../cluster/status.ts'
import { Meter } from '../../components/meter.tsx'
import { HealingNote, NodeName, NodeState } from '../../components/node-name.tsx'
import { Card } from '../../components/page.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { formatBytes, formatCount, formatDuration } from '../../format.ts'

const unknown = <span class="muted">–</span>

const figure = (value: number | undefined, format: typeof formatCount) =>
  value === undefined ? unknown : format(value)

export function NodeTable({ status: { sites, nodes, atMs, clusterVersion } }: { status: ClusterStatus }) {
  const columns: Column<NodeStatus>[] = [
    {
      title: 'Node',
      cell: (node) => (
        <span data-node={node.name} data-liveness={node.liveness}>
          <NodeName node={node} />
        </span>
      ),
    },
    {
      title: 'State',
      cell: (node) => (
        <>
          <NodeState node={node} /> <small class="muted figures">{formatDuration(atMs - node.sinceMs)}</small>
          {node.healing && (
            <div>
              <HealingNote node={node} />
            </div>
          )}
        </>
      ),
    },
    ...(sites.length > 1 ? [{ title: 'Site', cell: ({ site }: NodeStatus) => site }] : []),
    { title: 'Zone', cell: ({ zone }) => zone || unknown },
    { title: 'Build', cell: (node) => buildOf(node) ?? unknown },
    { title: 'Partitions', isRight: true, cell: ({ partitions }) => formatCount(partitions) },
    { title: 'Leads', isRight: true, cell: ({ ledPartitions }) => figure(ledPartitions, formatCount) },
    { title: 'Keys', isRight: true, cell: ({ keys }) => figure(keys, formatCount) },
    { title: 'Memory', isRight: true, cell: ({ memoryBytes }) => figure(memoryBytes, formatBytes) },
    {
      title: 'Disk',
      cell: ({ diskBytes: used, diskFreeBytes: free = 0 }) =>
        used === undefined ? unknown : <DiskUsage used={used} free={free} />,
    },
  ]
  return (
    <Card title="Nodes" actions={<small class="muted">Cluster version {clusterVersion}</small>} isFlush>
      <Table label="Nodes" columns={columns} rows={nodes} keyOf={({ nodeId }) => nodeId} />
    </Card>
  )
}

function DiskUsage({ used, free }: { used: number; free: number }) {
  const share = used / (used + free || 1)
  return (
    <div class="usage figures">
      {formatBytes(used)} <small class="muted">{formatBytes(free)} free</small>
      <Meter share={share} tone={share > 0.9 ? 'warning' : 'busy'} />
    </div>
  )
}

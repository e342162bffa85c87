import type { ClusterStatus, SiteStatus } from '../../../cluster/status.ts'
import { Badge } from '../../components/badge.tsx'
import { Card } from '../../components/page.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { formatDuration } from '../../format.ts'

const columns: readonly Column<SiteStatus>[] = [
  {
    title: 'Site',
    cell: ({ name, isHome }) => (
      <span data-site={name}>
        {name} {isHome && <small class="muted">home of strong buckets</small>}
      </span>
    ),
  },
  {
    title: 'Nodes',
    cell: ({ nodes, nodesUp }) => (
      <Badge tone={nodesUp === nodes ? 'ok' : nodesUp === 0 ? 'critical' : 'warning'}>
        {nodesUp === 0 ? 'Unreachable' : `${nodesUp} of ${nodes} up`}
      </Badge>
    ),
  },
  {
    title: 'Lag',
    isRight: true,
    cell: ({ lagMs }) => (lagMs === undefined ? <span class="muted">unknown</span> : lagText(lagMs)),
  },
]

function lagText(lagMs: number): string {
  return lagMs < 1000 ? `${lagMs} ms` : formatDuration(lagMs)
}

/** Shows nothing in a cluster of one site. */
export function SiteTable({ status: { sites } }: { status: ClusterStatus }) {
  if (sites.length < 2) return null
  return (
    <Card title="Sites" description="Lag is the age of the oldest write that a site has yet to confirm." isFlush>
      <Table label="Sites" columns={columns} rows={sites} keyOf={({ name }) => name} />
    </Card>
  )
}

import { troubleLagMs } from '../../../cluster/load.ts'
import type { ClusterStatus, NodeStatus, SiteStatus } from '../../../cluster/status.ts'
import { Badge, type Tone } from '../../components/badge.tsx'
import { NodeName, NodeState } from '../../components/node-name.tsx'
import { Card } from '../../components/page.tsx'
import { formatDuration } from '../../format.ts'

/** Draws each site with its nodes, and its lag on its link to the others. Shows nothing for one site. */
export function SiteMap({ status: { sites, nodes } }: { status: ClusterStatus }) {
  if (sites.length < 2) return null
  return (
    <Card title="Sites" description="Lag is the age of the oldest write that a site has yet to confirm.">
      <ul class="site-map" aria-label="Sites">
        {sites.map((site) => (
          <Site key={site.name} site={site} members={nodes.filter((node) => node.site === site.name)} />
        ))}
      </ul>
    </Card>
  )
}

function toneOf(nodesUp: number, lagMs: number | undefined): Tone {
  if (nodesUp === 0) return 'critical'
  if (lagMs === undefined) return 'neutral'
  return lagMs >= troubleLagMs ? 'warning' : 'ok'
}

function lagText(lagMs: number | undefined): string {
  if (lagMs === undefined) return 'unknown'
  return lagMs < 1000 ? `${lagMs} ms` : formatDuration(lagMs)
}

function Site({
  site: { name, isHome, nodesUp, lagMs },
  members,
}: {
  site: SiteStatus
  members: readonly NodeStatus[]
}) {
  const tone = toneOf(nodesUp, lagMs)
  const lag = lagText(lagMs)
  return (
    <li class={tone} data-site={name}>
      <div class="site-link figures">
        <Badge tone={tone}>Lag {lag}</Badge>
      </div>
      <div class="site-box">
        <p>
          <strong>{name}</strong> {nodesUp === 0 && 'is unreachable '}
          {isHome && <small class="muted">home of strong buckets</small>}
        </p>
        {members.map((node) => (
          <span key={node.nodeId}>
            <NodeName node={node} /> <NodeState node={node} />
          </span>
        ))}
      </div>
    </li>
  )
}

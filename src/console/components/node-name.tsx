import type { NodeStatus } from '../../cluster/status.ts'
import { capitalized, formatDuration } from '../format.ts'
import { feed } from '../state/status.ts'
import { Badge, type Tone } from './badge.tsx'
import { assignColors, type NodeColors, shorten } from './node-labels.ts'

let colors: NodeColors = new Map()
feed.subscribe(() => {
  const { status } = feed.value
  if (status)
    colors = assignColors(
      colors,
      status.nodes.map(({ nodeId }) => nodeId),
    )
})

/** Returns the colour that a node has on all pages. */
export function nodeColor(nodeId: string): string {
  return colors.has(nodeId) ? `var(--node-${colors.get(nodeId)})` : 'var(--muted)'
}

/** Returns the name of a node for a picture, which has no space for a whole host name. */
export function shortNodeName(name: string): string {
  return shorten(name, feed.value.status?.nodes.map((node) => node.name) ?? [])
}

export function Swatch({ color }: { color: string }) {
  return <span class="swatch" style={{ background: color }} />
}

export function NodeName({ node }: { node: { readonly nodeId: string; readonly name: string } }) {
  return (
    <span class="node-name">
      <Swatch color={nodeColor(node.nodeId)} />
      {node.name}
    </span>
  )
}

const states: Readonly<Record<NodeStatus['state'], readonly [Tone, string]>> = {
  normal: ['ok', 'Up'],
  standalone: ['ok', 'Up'],
  joining: ['busy', 'Joining'],
  leaving: ['busy', 'Leaving'],
  waiting: ['warning', 'Waiting'],
}

export function NodeState({ node }: { node: Pick<NodeStatus, 'state' | 'liveness' | 'condition'> }) {
  if (node.condition) return <Badge tone={node.condition.severity}>{capitalized(node.condition.text, [])}</Badge>
  const [tone, text] = node.liveness === 'down' ? (['critical', 'Down'] as const) : states[node.state]
  return <Badge tone={tone}>{text}</Badge>
}

/** Says what the cluster does about a member that is down. */
export function HealingNote({ node: { healing } }: { node: Pick<NodeStatus, 'healing'> }) {
  if (healing === undefined) return null
  return (
    <small class="muted figures" title={healing.state === 'waits' ? `Because ${healing.why}` : undefined}>
      {healing.state === 'due' &&
        `${healing.change} ${healing.afterJoin ? 'after the join' : `in ${formatDuration(healing.dueInMs)}`}`}
      {healing.state === 'waits' && 'eviction waits'}
      {healing.state === 'rebuilding' && rebuildingTexts[healing.change]}
    </small>
  )
}

const rebuildingTexts = { eviction: 'being evicted', replacement: 'being replaced', removal: 'being removed' } as const

import { useState } from 'preact/hooks'
import type { ClusterStatus, StatusSample } from '../../../cluster/status.ts'
import { nodeColor } from '../../components/node-name.tsx'
import { formatBytes, formatCompact, formatLatency } from '../../format.ts'
import { type ClusterHistory, chartSpanMs } from '../../state/history.ts'
import { Chart, type Line } from './chart.tsx'
import { sumOf, valueAt } from './series.ts'

/** A young cluster gets a shorter time axis, so that its lines are more than a speck. */
const spansMs = [120_000, 300_000]

export function Charts({
  status: { nodes, atMs: endMs },
  history,
}: {
  status: ClusterStatus
  history: ClusterHistory
}) {
  const [pointedMs, onPoint] = useState<number>()
  const firstMs = Math.min(...[...history.values()].map(({ samples }) => samples[0]?.atMs ?? endMs))
  const startMs = endMs - (spansMs.find((spanMs) => endMs - spanMs <= firstMs) ?? chartSpanMs)
  const time = { startMs, endMs, pointedMs, onPoint }

  const byNode = (field: keyof StatusSample): Line[] =>
    nodes.map(({ nodeId, name }) => ({
      name,
      color: nodeColor(nodeId),
      points: (history.get(nodeId)?.samples ?? []).map((sample) => ({ atMs: sample.atMs, value: sample[field] })),
    }))
  const total = (name: string, color: string, field: keyof StatusSample): Line => {
    const series = byNode(field).map(({ points }) => points)
    // The first sums may lack the nodes whose first sample came a moment later.
    return { name, color, points: sumOf(series, endMs).slice(2), isFilled: true }
  }
  const latest = (lines: readonly Line[]): number[] => lines.map(({ points }) => valueAt(points, endMs) ?? 0)
  const sum = (lines: readonly Line[]): number => latest(lines).reduce((a, b) => a + b, 0)

  const reads = total('Reads', 'var(--accent)', 'readsPerSecond')
  const writes = total('Writes', 'var(--ok)', 'writesPerSecond')
  const operations = [reads, writes]
  const errors = byNode('errorsPerSecond')
  const failedShare = Math.min(1, sum(errors) / (sum([...byNode('readsPerSecond'), ...byNode('writesPerSecond')]) || 1))
  const [p99, disk, memory] = [byNode('p99Ms'), byNode('diskBytes'), byNode('memoryBytes')]
  const note = nodes.every(({ liveness }) => liveness === 'up') ? 'on all nodes' : 'on live nodes'
  const bytes = { format: formatBytes, base: 1024, note, ...time }
  return (
    <div class="charts">
      <Chart
        title="Operations"
        note="per second"
        value={sum(operations)}
        lines={operations}
        format={formatCompact}
        {...time}
      />
      <Chart
        title="Errors"
        note={`per second, ${formatCompact(100 * failedShare)} % of operations`}
        value={sum(errors)}
        lines={errors}
        format={formatCompact}
        {...time}
      />
      <Chart
        title="Latency, p99"
        note="on the slowest node"
        value={Math.max(0, ...latest(p99))}
        lines={p99}
        format={formatLatency}
        {...time}
      />
      <Chart title="Disk" value={sum(disk)} lines={disk} {...bytes} />
      <Chart title="Memory" value={sum(memory)} lines={memory} {...bytes} />
    </div>
  )
}

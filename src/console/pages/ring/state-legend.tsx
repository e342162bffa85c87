import type { Tone } from '../../components/badge.tsx'
import { formatCount } from '../../format.ts'
import type { Partition, RingPartitionState } from './partitions.ts'

type Description = { state: RingPartitionState; tone: Tone; title: string; meaning: string }

/** The states of a partition, healthiest first. */
export const partitionStates: readonly Description[] = [
  { state: 'healthy', tone: 'ok', title: 'Healthy', meaning: 'All replicas are up' },
  { state: 'moving', tone: 'busy', title: 'Moving', meaning: 'Replicas change' },
  { state: 'recovering', tone: 'busy', title: 'Catching up', meaning: 'A node is behind' },
  { state: 'degraded', tone: 'warning', title: 'Degraded', meaning: 'A replica has a fault' },
  { state: 'unavailable', tone: 'critical', title: 'Failing', meaning: 'Requests fail' },
]

export function StateLegend({ partitions }: { partitions: readonly Partition[] }) {
  return (
    <ul class="ring-legend">
      {partitionStates.map(({ state, title, meaning }) => {
        const count = partitions.filter((partition) => partition.state === state).length
        return (
          <li key={state} class={state} data-state={state} data-count={count}>
            <strong class="figures">{formatCount(count)}</strong>
            <span>
              <span class="swatch" /> {title}
            </span>
            <small class="muted">{meaning}</small>
          </li>
        )
      })}
    </ul>
  )
}

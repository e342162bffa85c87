/**
 * Draws the partitions around a circle. Each is a thin wedge through all tracks: its first replica
 * is on the inner track, further replicas follow outwards, and the rim shows its state.
 */
import { useMemo } from 'preact/hooks'
import { nodeColor, shortNodeName } from '../../components/node-name.tsx'
import { formatCount } from '../../format.ts'
import { arcPath, pointAt, turnAt } from './geometry.ts'
import { type ItemRun, type Partition, type RingReplica, runsOf } from './partitions.ts'
import { partitionStates } from './state-legend.tsx'

const radii = { hole: 128, tracks: 272, rimInner: 281, rimOuter: 296, picture: 304 }
const trackGap = 3
const letterWidth = 8
const keySteps: Readonly<Record<string, number>> = {
  ArrowRight: 1,
  ArrowUp: 1,
  ArrowLeft: -1,
  ArrowDown: -1,
  PageUp: 32,
  PageDown: -32,
}

type Props = {
  partitions: readonly Partition[]
  shown: Partition | undefined
  hasSites: boolean
  /** The highlighted node. The replicas of other nodes fade. */
  chosenNodeId: string | undefined
  onPoint(id: number | undefined): void
  onSelect(id: number | undefined): void
}

export function RingPicture({ partitions, shown, hasSites, chosenNodeId, onPoint, onSelect }: Props) {
  const count = partitions.length
  const position = shown ? partitions.indexOf(shown) : -1
  const idAt = (event: MouseEvent): number | undefined => {
    const { left, top, width } = (event.currentTarget as Element).getBoundingClientRect()
    const [x, y] = [event.clientX - left - width / 2, event.clientY - top - width / 2]
    const radius = (Math.hypot(x, y) / (width / 2)) * radii.picture
    return radius < radii.hole || radius > radii.picture ? undefined : partitions[Math.floor(turnAt(x, y) * count)]?.id
  }
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = keySteps[event.key]
    if (step === undefined && event.key !== 'Escape') return
    event.preventDefault()
    onPoint(undefined)
    onSelect(step === undefined ? undefined : partitions.at((position + step) % count)?.id)
  }
  // Moving the pointer must not draw the tracks again.
  const tracks = useMemo(
    () => <Tracks partitions={partitions} hasSites={hasSites} chosenNodeId={chosenNodeId} />,
    [partitions, hasSites, chosenNodeId],
  )
  return (
    <div
      class="ring"
      role="slider"
      tabIndex={0}
      aria-label="Partition"
      aria-valuemax={count}
      aria-valuenow={position + 1}
      aria-valuetext={
        shown ? `${shown.id}, ${shown.state}, on ${shown.replicas.map(({ node }) => node.name).join(', ')}` : 'none'
      }
      onPointerMove={(event) => onPoint(idAt(event))}
      onPointerLeave={() => onPoint(undefined)}
      onClick={(event) => onSelect(idAt(event))}
      onKeyDown={onKeyDown}
    >
      <svg viewBox={[-1, -1, 2, 2].map((factor) => factor * radii.picture).join(' ')} aria-hidden="true">
        <pattern id="hatch" width="7" height="7" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
          <rect width="7" height="7" />
          <path d="M1 0v7" />
        </pattern>
        {tracks}
        {shown && (
          <path
            class="ring-needle"
            d={arcPath(radii.hole - 6, radii.picture - 2, (position - 0.3) / count, (position + 1.3) / count)}
          />
        )}
        <Centre partitions={partitions} shown={shown} />
      </svg>
    </div>
  )
}

function Tracks({ partitions, hasSites, chosenNodeId }: Pick<Props, 'partitions' | 'hasSites' | 'chosenNodeId'>) {
  const count = partitions.length
  const depth = Math.max(...partitions.map(({ replicas }) => replicas.length))
  const width = (radii.tracks - radii.hole + trackGap) / depth
  const tracks = Array.from({ length: depth }, (_, track) => partitions.map(({ replicas }) => replicas[track]))
  return (
    <g>
      {tracks.flatMap((replicas, track) => {
        const inner = radii.hole + track * width
        return runsOf(replicas, ({ node }) => node.nodeId).map((run) => (
          <NodeArc
            key={`${track} ${run.start}`}
            run={run}
            replicas={replicas}
            hasSites={hasSites}
            inner={inner}
            outer={inner + width - trackGap}
            isFaded={chosenNodeId !== undefined && chosenNodeId !== run.item.node.nodeId}
          />
        ))
      })}
      {runsOf(partitions, ({ state }) => state).map(({ item: { state }, start, end }) => (
        <path
          key={start}
          class={`ring-rim ${state}`}
          d={arcPath(radii.rimInner, radii.rimOuter, start / count, end / count)}
        />
      ))}
      <circle class="ring-ticks" r={(radii.rimInner + radii.rimOuter) / 2} pathLength={256} />
    </g>
  )
}

type NodeArcProps = {
  run: ItemRun<RingReplica>
  replicas: (RingReplica | undefined)[]
  hasSites: boolean
  inner: number
  outer: number
  isFaded: boolean
}

/** Neighbouring replicas on one node, with its name if that fits. */
function NodeArc({ run: { item, start, end }, replicas, hasSites, inner, outer, isFaded }: NodeArcProps) {
  const count = replicas.length
  const arc = (from: number, to: number): string => arcPath(inner, outer, from / count, to / count)
  const parts = runsOf(replicas.slice(start, end), ({ state }) => state)
  const radius = (inner + outer) / 2
  const length = ((end - start) / count) * 2 * Math.PI * radius
  const nodeName = shortNodeName(item.node.name)
  const names = hasSites && item.node.site ? [`${item.node.site} · ${nodeName}`, nodeName] : [nodeName]
  const name = names.find((each) => length > each.length * letterWidth + 12)
  const turn = (start + end) / 2 / count
  const edge = (at: number): string => `M${pointAt(inner - 1, at / count)}L${pointAt(outer + 1, at / count)}`
  const degrees = turn * 360 + (turn > 0.25 && turn < 0.75 ? 180 : 0)
  return (
    <g class={isFaded ? 'faded' : undefined} style={{ '--node': nodeColor(item.node.nodeId) }}>
      {parts.map((part) => (
        <path key={part.start} class={`replica ${part.item.state}`} d={arc(start + part.start, start + part.end)} />
      ))}
      {length > 12 && end - start < count && <path class="ring-gap" d={edge(start) + edge(end)} />}
      {name && (
        <text
          class={`ring-name ${item.node.liveness}`}
          transform={`translate(${pointAt(radius, turn)}) rotate(${degrees})`}
        >
          {name}
        </text>
      )}
    </g>
  )
}

/** Names the partition under the pointer, or else counts the partitions in the worst state. */
function Centre({ partitions, shown }: Pick<Props, 'partitions' | 'shown'>) {
  const about = shown ? [shown] : partitions
  const worst = partitionStates.findLast(({ state }) => about.some((partition) => partition.state === state))!
  const count = about.filter(({ state }) => state === worst.state).length
  const caption = count === 1 ? 'partition is' : 'partitions are'
  return (
    <g class={`ring-centre ${worst.tone}`}>
      <text class="ring-count" y="-6">
        {shown ? `#${shown.id}` : formatCount(count)}
      </text>
      <text y="22">{shown ? 'This partition is' : caption}</text>
      <text class="ring-state" y="47">
        {worst.title.toLowerCase()}
      </text>
    </g>
  )
}

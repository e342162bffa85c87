import { Swatch, shortNodeName } from '../../components/node-name.tsx'
import { formatTime } from '../../format.ts'
import { axisTicks, type Point, stretchesOf, valueAt } from './series.ts'

export type Line = {
  readonly name: string
  readonly color: string
  readonly points: readonly Point[]
  readonly isFilled?: boolean
}

type Props = {
  title: string
  /** The present figure, and the words after it. */
  value: number
  note: string
  lines: readonly Line[]
  format(value: number): string
  /** The factor between the units of `format`. */
  base?: number
  startMs: number
  endMs: number
  /** The time under the pointer, which all charts share. */
  pointedMs: number | undefined
  onPoint(atMs: number | undefined): void
}

const legendLinesMax = 5
const tooltipLinesMax = 8
const arrowSteps: Readonly<Record<string, number>> = { ArrowLeft: -1, ArrowRight: 1 }

/** A line chart. Positions are percentages of the plot, so it needs no measuring to fit any width. */
export function Chart({ title, value, note, lines, format, base = 1000, startMs, endMs, pointedMs, onPoint }: Props) {
  const spanMs = endMs - startMs
  const max = lines.flatMap(({ points }) => points).reduce((most, { value }) => Math.max(most, value), 0)
  const ticks = axisTicks(max, base)
  const x = (atMs: number): number => ((atMs - startMs) / spanMs) * 100
  const y = (value: number): number => 100 - (value / ticks.at(-1)!) * 100
  const point = (atMs: number): void => onPoint(Math.min(endMs, Math.max(startMs, atMs)))
  const followPointer = (event: PointerEvent): void => {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect()
    point(startMs + ((event.clientX - left) / width) * spanMs)
  }
  const valuesAt = (atMs: number) => lines.map((line) => ({ ...line, value: valueAt(line.points, atMs) }))
  const textOf = (value: number | undefined): string => (value === undefined ? 'no data' : format(value))
  const shownMs = Math.max(startMs, pointedMs ?? endMs)
  const shown = valuesAt(shownMs)
  const cursor = x(shownMs)
  return (
    <section class="card chart">
      <header>
        <div>
          <h2>{title}</h2>
          <p class="muted">
            <strong>{format(value)}</strong> {note}
          </p>
        </div>
        <ul class="chart-legend">
          {lines.slice(0, legendLinesMax).map(({ name, color }) => (
            <li key={name} title={name}>
              <Swatch color={color} /> {shortNodeName(name)}
            </li>
          ))}
          {lines.length > legendLinesMax && <li>+{lines.length - legendLinesMax}</li>}
        </ul>
      </header>
      <div
        class="plot"
        role="slider"
        tabIndex={0}
        aria-label={`${title} over time`}
        aria-valuenow={Math.round(cursor)}
        aria-valuetext={[formatTime(shownMs), ...shown.map(({ name, value }) => `${name} ${textOf(value)}`)].join(', ')}
        onPointerDown={followPointer}
        onPointerMove={followPointer}
        onPointerLeave={({ pointerType }) => pointerType === 'mouse' && onPoint(undefined)}
        onBlur={() => onPoint(undefined)}
        onKeyDown={({ key }) => key in arrowSteps && point(shownMs + (arrowSteps[key]! * spanMs) / 60)}
      >
        {ticks.map((tick) => (
          <div key={tick} class="plot-value" style={{ top: `${y(tick)}%` }}>
            <span>{tick === 0 ? 0 : max > 0 && format(tick)}</span>
          </div>
        ))}
        {timeTicks(startMs, endMs).map((atMs) => (
          <span key={atMs} class="plot-time" style={{ left: `${x(atMs)}%` }}>
            {formatTime(atMs).slice(0, 5)}
          </span>
        ))}
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          {lines.map((line) => (
            <LinePaths key={line.name} line={line} x={x} y={y} />
          ))}
        </svg>
        {max === 0 && <span class="plot-empty">Nothing in this period</span>}
        {pointedMs !== undefined && (
          <>
            <div class="plot-cursor" style={{ left: `${cursor}%` }}>
              {shown.map(
                ({ name, color, value }) =>
                  value !== undefined && <i key={name} style={{ top: `${y(value)}%`, color }} />,
              )}
            </div>
            <div
              class={cursor > 50 ? 'plot-tooltip before' : 'plot-tooltip'}
              style={{ '--cursor': `${Math.min(cursor, 100 - cursor)}%` }}
            >
              <strong>{formatTime(shownMs)}</strong>
              {shown
                .toSorted((a, b) => (b.value ?? -1) - (a.value ?? -1))
                .slice(0, tooltipLinesMax)
                .map(({ name, color, value }) => (
                  <div key={name}>
                    <Swatch color={color} /> {shortNodeName(name)} <b>{textOf(value)}</b>
                  </div>
                ))}
            </div>
          </>
        )}
      </div>
    </section>
  )
}

type Scale = (value: number) => number

function LinePaths({ line: { points, color, isFilled }, x, y }: { line: Line; x: Scale; y: Scale }) {
  // A line along the axis says nothing, and a red one would look like an alarm.
  if (points.every(({ value }) => value === 0)) return null
  const stretches = stretchesOf(points).map((stretch) => {
    const path = `M${stretch.map(({ atMs, value }) => `${x(atMs).toFixed(2)} ${y(value).toFixed(2)}`).join('L')}`
    return { path, area: `${path}V100H${x(stretch[0]!.atMs)}z` }
  })
  return (
    <g style={{ color }}>
      {isFilled && <path class="plot-area" d={stretches.map(({ area }) => area).join('')} />}
      <path class="plot-line" d={stretches.map(({ path }) => path).join('')} />
    </g>
  )
}

/** Returns whole minutes, about five of them. */
function timeTicks(startMs: number, endMs: number): number[] {
  const stepMs = Math.ceil((endMs - startMs) / 300_000) * 60_000
  const ticks: number[] = []
  for (let atMs = Math.ceil(startMs / stepMs) * stepMs; atMs <= endMs; atMs += stepMs) ticks.push(atMs)
  return ticks
}

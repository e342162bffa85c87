/** The arithmetic of the charts. */

export type Point = { readonly atMs: number; readonly value: number }

/** Nodes take a sample this often. */
const stepMs = 2000
/** Samples that are further apart are not connected: the node was down. */
const gapMs = 3 * stepMs

/** Returns the value at a time, or undefined in a gap. `points` are oldest first. */
export function valueAt(points: readonly Point[], atMs: number): number | undefined {
  const point = points.findLast((point) => point.atMs <= atMs)
  return point !== undefined && atMs - point.atMs <= gapMs ? point.value : undefined
}

/** Adds up the series of several nodes, which take their samples at different moments. */
export function sumOf(series: readonly (readonly Point[])[], endMs: number): Point[] {
  const sums = new Map<number, number>()
  for (const points of series) {
    for (const [index, { atMs, value }] of points.entries()) {
      const untilMs = Math.min(points[index + 1]?.atMs ?? endMs, atMs + gapMs)
      for (let tickMs = Math.ceil(atMs / stepMs) * stepMs; tickMs < untilMs; tickMs += stepMs) {
        sums.set(tickMs, (sums.get(tickMs) ?? 0) + value)
      }
    }
  }
  return [...sums].map(([atMs, value]) => ({ atMs, value })).sort((a, b) => a.atMs - b.atMs)
}

/** Splits a series at its gaps. */
export function stretchesOf(points: readonly Point[]): Point[][] {
  const stretches: Point[][] = []
  for (const [index, point] of points.entries()) {
    if (index === 0 || point.atMs - points[index - 1]!.atMs > gapMs) stretches.push([])
    stretches.at(-1)!.push(point)
  }
  return stretches
}

/** Returns round values for an axis, from 0 to at least `max`. `base` is 1024 for bytes. */
export function axisTicks(max: number, base: number): number[] {
  const leastStep = Math.max(max, 1) / 4
  const unit = base ** Math.max(0, Math.floor(Math.log(leastStep * 2) / Math.log(base)))
  const step = unit * [0.5, 1, 2, 5, 10, 20, 50, 100, 200, base / 2].find((factor) => factor * unit >= leastStep)!
  return Array.from({ length: Math.ceil(Math.max(max, 1) / step) + 1 }, (_, index) => index * step)
}

/** Medians, spreads and ratios. */
import { isRate, type Unit } from './case.ts'

function quantile(values: readonly number[], fraction: number): number {
  const sorted = values.toSorted((left, right) => left - right)
  const position = (sorted.length - 1) * fraction
  const [below, above] = [sorted[Math.floor(position)]!, sorted[Math.ceil(position)]!]
  return below + (above - below) * (position % 1)
}

export function median(values: readonly number[]): number {
  return quantile(values, 0.5)
}

/** Returns the interquartile range divided by the median. One disturbed round does not change it. */
export function spread(values: readonly number[]): number {
  return (quantile(values, 0.75) - quantile(values, 0.25)) / median(values)
}

/** Rounds to three significant digits. Results are stored so, and readers can check each ratio. */
export function rounded(value: number): number {
  return Number(value.toPrecision(3))
}

/** Returns how many times better Sunwise is than a baseline. */
export function ratio(unit: Unit, sunwise: number, baseline: number): number {
  return isRate(unit) ? sunwise / baseline : baseline / sunwise
}

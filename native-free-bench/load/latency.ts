/** Latencies in the histograms of `node:perf_hooks`, which hold them in nanoseconds. */
import type { Histogram, RecordableHistogram } from 'node:perf_hooks'

/** Records one latency. A histogram takes only positive integers, but a timer may fire early. */
export function recordMs(latency: RecordableHistogram, ms: number): void {
  latency.record(Math.max(1, Math.round(ms * 1e6)))
}

/** Returns the percentage of the latencies that are below `ms`, in steps of 0.1. */
export function percentBelowMs(latency: Histogram, ms: number): number {
  let tenths = 0
  while (tenths < 1000 && latency.percentile((tenths + 1) / 10) < ms * 1e6) tenths++
  return tenths / 10
}

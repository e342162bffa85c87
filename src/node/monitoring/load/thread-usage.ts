/**
 * Remembers how long the node thread and the shards ran in the last minute, and how long they
 * waited for a core. It samples the kernel's totals (os/run-delay.ts), so requests pay nothing for
 * it. Times are monotonic.
 */
import { type ThreadShares, troubleShares } from '../../../cluster/load.ts'
import { LoadLimits } from '../../../config.ts'
import type { ThreadTimes } from '../../../os/run-delay.ts'

/** The node thread, and then each shard. Undefined for a thread that cannot be measured. */
export type NodeThreadTimes = readonly (ThreadTimes | undefined)[]

/**
 *   starved  a thread often waited for a core
 *   busy     a thread ran nearly all the time
 *   paused   the node thread missed its ticks, although it neither ran nor waited for a core
 */
export type UsageState = 'starved' | 'busy' | 'paused'

type Interval = {
  readonly fromMs: number
  readonly toMs: number
  readonly threads: readonly ThreadTimes[]
  readonly state: UsageState | undefined
}

/** In a shorter interval, a single wait would look like a shortage. This also bounds their number. */
const intervalMsMin = 400
/** Twice the time between two ticks. */
const pauseMsMin = 1000

export class ThreadUsage {
  #intervals: Interval[] = []
  #totals: NodeThreadTimes = []
  #sampledMs = Number.NEGATIVE_INFINITY

  sample(totals: NodeThreadTimes, toMs: number): void {
    const [before, fromMs] = [this.#totals, this.#sampledMs]
    if (toMs - fromMs < intervalMsMin) return
    this.#totals = totals
    this.#sampledMs = toMs
    if (before[0] === undefined) return
    const threads = totals.map((now, thread) => {
      const last = before[thread]
      // The totals of a restarted shard begin at 0 again.
      const added = (field: keyof ThreadTimes): number => (now && last ? Math.max(0, now[field] - last[field]) : 0)
      return { runMs: added('runMs'), waitMs: added('waitMs') }
    })
    this.#intervals.push({ fromMs, toMs, threads, state: stateOf(threads, toMs - fromMs) })
    while (this.#intervals[0]!.toMs <= toMs - LoadLimits.loadPeriodMs) this.#intervals.shift()
  }

  /** Returns the periods with a state, oldest first. The latest state holds until the next sample. */
  periods(wanted: UsageState): [fromMs: number, toMs: number][] {
    const periods: [number, number][] = []
    for (const { fromMs, toMs, state } of this.#intervals) {
      if (state !== wanted) continue
      const endMs = toMs === this.#sampledMs ? toMs + intervalMsMin : toMs
      if (periods.at(-1)?.[1] === fromMs) periods.at(-1)![1] = endMs
      else periods.push([fromMs, endMs])
    }
    return periods
  }

  /** Returns the shares of the last minute. Undefined if the system does not count them. */
  shares(): ThreadShares | undefined {
    const intervals = this.#intervals
    if (intervals.length === 0) return undefined
    const sharesOf = (field: keyof ThreadTimes): number[] =>
      this.#totals.map((_, thread) => {
        const sumMs = intervals.reduce((sum, { threads }) => sum + (threads[thread]?.[field] ?? 0), 0)
        return Math.min(100, Math.round((100 * sumMs) / (this.#sampledMs - intervals[0]!.fromMs))) / 100
      })
    const [nodeThreadShare = 0, ...shards] = sharesOf('runMs')
    return { nodeThreadShare, shardShare: Math.max(0, ...shards), coreWaitShare: Math.max(...sharesOf('waitMs')) }
  }
}

function stateOf(threads: readonly ThreadTimes[], lengthMs: number): UsageState | undefined {
  if (threads.some(({ waitMs }) => waitMs >= troubleShares.coreWait * lengthMs)) return 'starved'
  if (threads.some(({ runMs }) => runMs >= troubleShares.busy * lengthMs)) return 'busy'
  return lengthMs - threads[0]!.runMs - threads[0]!.waitMs >= pauseMsMin ? 'paused' : undefined
}

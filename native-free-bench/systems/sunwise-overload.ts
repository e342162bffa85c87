/** Three nodes, to which one `sunwise/client` offers fewer and more puts than they can serve. */

import { connect } from '../harness/build.ts'
import type { Measurement, System } from '../harness/case.ts'
import { type WarmUpLimits, warmUpUntilLevel } from '../harness/warm-up.ts'
import { closedLoop } from '../load/calls.ts'
import { Dataset } from '../load/dataset.ts'
import { offerLoad, type Rates } from '../load/offered-load.ts'
import { untilHealthy } from './steady-state.ts'
import { Cluster } from './sunwise-servers.ts'

export const overloadFactor = 3
/** The offered rates, as multiples of the peak. */
export const loadFactors = [0.5, 1, overloadFactor]
/** The best number depends on the machine, and a peak that is too low would flatter the result. */
export const peakInFlight = [256, 2048]
export const timeoutMs = 1000

export const peakMetric = 'peak op/s'
export const rateMetric = (rate: keyof Rates, factor: number): string => `${rate}/s at ${factor}x`

const patientMs = 120_000

type Options = {
  readonly directory: string
  readonly keys: number
  /** The duration of each attempt to reach the peak. */
  readonly peakMs: number
  readonly settleMs: number
  readonly measureMs: number
  readonly warmUp: WarmUpLimits
}

/** Each round finds its own peak, because the speed of the machine changes. */
export async function overload({ directory, keys, peakMs, settleMs, measureMs, warmUp }: Options): Promise<System> {
  const data = new Dataset(keys)
  const nextKey = data.textKeys()
  const cluster = await Cluster.start(directory, data)
  const client = connect({ endpoints: cluster.origins })
  const putWith = (options: { timeoutMs: number }) => (index: number) =>
    client.put(nextKey(), data.value(index), options)

  const run = async (): Promise<Measurement> => {
    // Hints from the overload of the previous round would lower the peak.
    await untilHealthy(cluster.nodes, AbortSignal.timeout(patientMs))
    let peak = 0
    for (const inFlight of peakInFlight) {
      const { perSecond } = await closedLoop({ durationMs: peakMs }, inFlight, putWith({ timeoutMs: patientMs }))
      peak = Math.max(peak, perSecond)
    }
    const metrics: Record<string, number> = { [peakMetric]: peak }
    for (const factor of loadFactors) {
      const rates = await offerLoad({ perSecond: factor * peak, settleMs, measureMs }, putWith({ timeoutMs }))
      for (const [rate, value] of Object.entries(rates)) metrics[rateMetric(rate as keyof Rates, factor)] = value
    }
    return { value: metrics[rateMetric('successes', overloadFactor)]! / peak, metrics }
  }
  const close = async (): Promise<void> => {
    await client.close()
    await cluster.processes.close()
  }
  const work = async (durationMs: number): Promise<number> =>
    (await closedLoop({ durationMs }, peakInFlight[0]!, putWith({ timeoutMs: patientMs }))).calls
  return { warmUp: () => warmUpUntilLevel(cluster.processes, work, warmUp), run, close }
}

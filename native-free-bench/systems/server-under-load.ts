/** Measures servers with the socket load generator, which runs in this process. */

import type { Measurement, System, WarmUp } from '../harness/case.ts'
import { type WarmUpLimits, warmUpUntilLevel } from '../harness/warm-up.ts'
import { type LoadOptions, type LoadResult, sendLoad } from '../load/socket-load.ts'
import type { Processes } from './processes.ts'

/** Running servers with their data loaded. */
export type Servers = {
  readonly ports: readonly number[]
  readonly processes: Processes
  readonly token?: string | undefined
  /** The certificate of the authority, if the servers use TLS. */
  readonly ca?: string | undefined
}

export type ServerLoad = Omit<LoadOptions, 'ports' | 'ca'> & {
  readonly roundMs: number
  readonly warmUp: WarmUpLimits
}

export type Concurrency = Pick<ServerLoad, 'inFlight' | 'connections'>

export const unpipelined: Concurrency = { inFlight: 64 }
export const pipelined: Concurrency = { inFlight: 12 * 32, connections: 12 }

/** The CPU time of all server processes, divided by the number of requests. */
export const serverCpu = 'server CPU µs/op'

/** Like `sendLoad`, but throws if a request fails. */
export async function sendChecked(options: LoadOptions, durationMs: number, perSecond?: number): Promise<LoadResult> {
  const result = await sendLoad(options, durationMs, perSecond)
  if (result.failures > 0) throw new Error(`${result.failures} of ${result.responses} requests failed`)
  return result
}

/** Warms servers up with requests at full speed. Failures do not matter yet. */
export function warmUpWith(processes: Processes, load: LoadOptions, limits: WarmUpLimits): Promise<WarmUp> {
  return warmUpUntilLevel(processes, async (durationMs) => (await sendLoad(load, durationMs)).responses, limits)
}

/** Each round measures the peak throughput, and then the latency at half of that rate. */
export function underLoad({ ports, processes, ca }: Servers, load: ServerLoad): System {
  const send = (durationMs: number, perSecond?: number): Promise<LoadResult> =>
    sendChecked({ ...load, ports, ca }, durationMs, perSecond)
  let peak = 0
  const run = async (): Promise<Measurement> => {
    const [serversBefore, ownBefore] = [processes.cpuMicros(), process.cpuUsage()]
    const { responses, perSecond } = await send(load.roundMs)
    const [serverMicros, own] = [processes.cpuMicros() - serversBefore, process.cpuUsage(ownBefore)]
    peak = Math.max(peak, perSecond)
    const { latency } = await send(load.roundMs / 2, peak / 2)
    const metrics = {
      'p50 ms at half load': latency.percentile(50) / 1e6,
      'p99 ms at half load': latency.percentile(99) / 1e6,
      [serverCpu]: serverMicros / responses,
      'load generator CPU µs/op': (own.user + own.system) / responses,
    }
    return { value: perSecond, metrics }
  }
  const work = async (durationMs: number): Promise<number> => (await send(durationMs)).responses
  return { warmUp: () => warmUpUntilLevel(processes, work, load.warmUp), run, work, close: () => processes.close() }
}

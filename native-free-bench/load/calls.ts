/** The load generator for libraries and clients: loops that call a function. */

import type { RecordableHistogram } from 'node:perf_hooks'
import { setTimeout as delay } from 'node:timers/promises'
import { Bench } from 'tinybench'
import type { Measurement, System } from '../harness/case.ts'
import { deviceBytes } from '../harness/page-cache.ts'
import { recordMs } from './latency.ts'

/** Reading the clock after every call would cost as much as a fast call. */
const callsPerClockRead = 1000

export type Throughput = { readonly calls: number; readonly perSecond: number }

/** The rounds of a system that repeats one call. */
export type Rounds = Required<Pick<System, 'run' | 'work'>>

/** Repeats a synchronous call for `durationMs`. The rate is the mean, so it includes garbage collection. */
export function repeatSync(durationMs: number, call: () => void): Throughput {
  const sample = (): void => {
    for (let index = 0; index < callsPerClockRead; index++) call()
  }
  // A case has its own round to warm up.
  const bench = new Bench({ time: durationMs, iterations: 1, warmup: false, throws: true })
  const { result, runs } = bench.add('calls', sample, { async: false }).runSync()[0]!
  if (result.state !== 'completed') throw new Error(`The measurement is ${result.state}`)
  return { calls: runs * callsPerClockRead, perSecond: (1000 * callsPerClockRead) / result.latency.mean }
}

/** Returns rounds that repeat a synchronous call, and measure the nanoseconds per call. */
export function nanosPerCall(roundMs: number, call: () => void): Rounds {
  return {
    run: () => ({ value: 1e9 / repeatSync(roundMs, call).perSecond }),
    work: (durationMs) => repeatSync(durationMs, call).calls,
  }
}

/**
 * Returns rounds that measure the reads per second of a single caller. `readSome` loops by itself,
 * so that a library pays only for its own `await`, and a synchronous one for none.
 */
export function readsPerSecond(roundMs: number, readSome: (count: number) => Promise<void> | void): Rounds {
  const loop = (durationMs: number) => closedLoop({ durationMs }, 1, () => readSome(callsPerClockRead))
  return {
    run: async () => ({ value: callsPerClockRead * (await loop(roundMs)).perSecond }),
    work: async (durationMs) => callsPerClockRead * (await loop(durationMs)).calls,
  }
}

/** Returns rounds that keep `inFlight` calls running, and measure the operations per second. */
export function operationsPerSecond(
  { roundMs, inFlight }: { readonly roundMs: number; readonly inFlight: number },
  call: (index: number) => unknown,
): Rounds {
  const loop = (durationMs: number): Promise<Throughput> => closedLoop({ durationMs }, inFlight, call)
  return {
    run: async () => ({ value: (await loop(roundMs)).perSecond }),
    work: async (durationMs) => (await loop(durationMs)).calls,
  }
}

/** Keeps `inFlight` calls running, until a time has passed or a number of calls has started. */
export async function closedLoop(
  until: { readonly durationMs: number } | { readonly calls: number },
  inFlight: number,
  call: (index: number) => unknown,
): Promise<Throughput> {
  const startMs = performance.now()
  let calls = 0
  const hasMore =
    'calls' in until ? () => calls < until.calls : () => calls === 0 || performance.now() - startMs < until.durationMs
  const caller = async (): Promise<void> => {
    while (hasMore()) await call(calls++)
  }
  await Promise.all(Array.from({ length: inFlight }, caller))
  return { calls, perSecond: (calls * 1000) / (performance.now() - startMs) }
}

/** Measures reads, with their CPU time in all threads and their bytes from the device. */
export async function measureReads(reads: number, inFlight: number, read: () => unknown): Promise<Measurement> {
  const before = process.resourceUsage()
  const { perSecond } = await closedLoop({ calls: reads }, inFlight, read)
  const after = process.resourceUsage()
  const cpuMicros = after.userCPUTime + after.systemCPUTime - before.userCPUTime - before.systemCPUTime
  const bytes = 512 * (after.fsRead - before.fsRead)
  return { value: perSecond, metrics: { 'CPU µs/op': cpuMicros / reads, [deviceBytes]: bytes / reads } }
}

/**
 * Starts calls at a fixed rate, at most `inFlight` at a time. Records each latency in nanoseconds
 * from the time when the call was due, so a stall counts for every call that it delays.
 */
export async function openLoop(
  { durationMs, perSecond }: { readonly durationMs: number; readonly perSecond: number },
  inFlight: number,
  latency: RecordableHistogram,
  call: (index: number) => unknown,
): Promise<void> {
  const startMs = performance.now()
  await closedLoop({ calls: Math.ceil((durationMs * perSecond) / 1000) }, inFlight, async (index) => {
    const dueMs = startMs + (index * 1000) / perSecond
    const waitMs = dueMs - performance.now()
    if (waitMs > 0) await delay(waitMs)
    await call(index)
    recordMs(latency, performance.now() - dueMs)
  })
}

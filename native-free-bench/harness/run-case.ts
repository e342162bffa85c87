/**
 * Measures one case. The systems take turns in every round, so that a change in the machine's speed
 * affects all of them alike.
 */
import type { Baseline, Case, Measurement, Metrics, Settings, System, Timeline, Unit, WarmUp } from './case.ts'
import { busyCores, isOnPath } from './machine.ts'
import { median, ratio, rounded, spread } from './statistics.ts'

/** The medians of one system's rounds. Failed requests are added up, because a median could hide them. */
export type Medians = { readonly value: number; readonly metrics: Metrics; readonly warmUp?: WarmUp }

export type BaselineResult = Pick<Baseline, 'name' | 'usage' | 'program' | 'target'> & {
  /** Absent if the baseline's program is not installed. */
  readonly medians?: Medians
  /** The spread of the ratio across the rounds. */
  readonly spread?: number
}

export type CaseResult = Pick<Case, 'name' | 'title' | 'setup' | 'unit' | 'limit' | 'metricLimits'> & {
  readonly sunwise: Medians
  readonly baselines: readonly BaselineResult[]
  readonly timeline?: Timeline
  /** Says why the result is less reliable than usual. */
  readonly warning?: string
}

const idleCores = 0.1
const idleWaitMs = 10_000
const idleSampleMs = 250
/** More background load than this gives the result a warning. */
export const busyCoresMax = 0.5
/** In any other unit, 0 means that the measurement has failed. */
const unitsWithZero: readonly Unit[] = ['% below 1 ms', 'x the peak', 'failed requests', 'round trips']

export function isInstalled({ program }: Baseline | Case): boolean {
  return program === undefined || isOnPath(program)
}

/** Calls `onStep` before each step, with the number of rounds that are complete. */
export async function runCase(
  benchmark: Case,
  settings: Settings,
  rounds: number,
  onStep: (step: string, roundsDone: number) => void,
): Promise<CaseResult> {
  const { name, title, setup, unit, limit, metricLimits } = benchmark
  const installed = benchmark.baselines.filter(isInstalled)
  onStep('starting and loading data', 0)
  const systems = await startAll([benchmark.sunwise, ...installed.map(({ start }) => start)], settings)
  const measured = systems.map((): Measurement[] => [])
  const warmUps: (WarmUp | undefined)[] = []
  let busy = 0
  try {
    onStep('warming up', 0)
    for (const system of systems) warmUps.push(await system.warmUp?.())
    if (!benchmark.startsEmpty) for (const system of systems) await system.run()
    if (!settings.isSmoke) busy = await waitUntilIdle()
    for (let round = 0; round < rounds; round++) {
      onStep(`round ${round + 1} of ${rounds}`, round)
      for (const [index, system] of systems.entries()) {
        const measurement = await system.run()
        const isPossible = measurement.value > 0 || (measurement.value === 0 && unitsWithZero.includes(unit))
        if (!(isPossible && Number.isFinite(measurement.value))) {
          throw new Error(`${installed[index - 1]?.name ?? 'Sunwise'} measured ${measurement.value} ${unit}`)
        }
        measured[index]!.push(measurement)
      }
    }
  } finally {
    await closeAll(systems)
  }
  const sunwise = measured[0]!
  const { timeline } = sunwise[0]!
  const baselines = benchmark.baselines.map((baseline): BaselineResult => {
    const { start: _, ...description } = baseline
    if (!installed.includes(baseline)) return description
    const index = installed.indexOf(baseline) + 1
    const own = measured[index]!
    const ratios = own.map(({ value }, round) => ratio(unit, sunwise[round]!.value, value))
    return { ...description, medians: mediansOf(own, warmUps[index]), spread: rounded(spread(ratios)) }
  })
  const warning = warningOf(busy, warmUps)
  return {
    ...{ name, title, setup, unit, sunwise: mediansOf(sunwise, warmUps[0]), baselines },
    ...(limit === undefined ? {} : { limit }),
    ...(metricLimits && { metricLimits }),
    ...(timeline && { timeline }),
    ...(warning === undefined ? {} : { warning }),
  }
}

function warningOf(otherCores: number, warmUps: readonly (WarmUp | undefined)[]): string | undefined {
  const reasons = []
  if (otherCores > busyCoresMax) reasons.push(`other processes used ${otherCores.toFixed(1)} cores`)
  if (warmUps.some((each) => each?.isLevel === false)) reasons.push('a warm-up ended before the cost was level')
  return reasons.length === 0 ? undefined : reasons.join(', and ')
}

/** Starts systems concurrently. If one fails, closes the others. */
export async function startAll<Started extends System>(
  starts: readonly ((settings: Settings) => Promise<Started>)[],
  settings: Settings,
): Promise<Started[]> {
  const outcomes = await Promise.allSettled(starts.map((start) => start(settings)))
  const systems = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []))
  const failure = outcomes.find((outcome) => outcome.status === 'rejected')
  if (failure === undefined) return systems
  await closeAll(systems)
  throw failure.reason
}

export async function closeAll(systems: readonly System[]): Promise<void> {
  await Promise.all(systems.map((system) => system.close()))
}

/** Waits up to 10 s until the machine is idle. Returns the number of cores that are still busy. */
async function waitUntilIdle(): Promise<number> {
  const deadlineMs = performance.now() + idleWaitMs
  for (;;) {
    const busy = await busyCores(idleSampleMs)
    if (busy <= idleCores || performance.now() >= deadlineMs) return busy
  }
}

function mediansOf(rounds: readonly Measurement[], warmUp: WarmUp | undefined): Medians {
  const medianOf = (figure: (round: Measurement) => number): number => rounded(median(rounds.map(figure)))
  const metricOf = (name: string): number =>
    name === 'failed requests'
      ? rounds.reduce((sum, { metrics }) => sum + metrics![name]!, 0)
      : medianOf(({ metrics }) => metrics![name]!)
  const names = Object.keys(rounds[0]!.metrics ?? {})
  return {
    value: medianOf(({ value }) => value),
    metrics: Object.fromEntries(names.map((name) => [name, metricOf(name)])),
    ...(warmUp && { warmUp }),
  }
}

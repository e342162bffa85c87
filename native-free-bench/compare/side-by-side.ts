/**
 * Measures the CPU time per operation of two builds, which work at the same time on the same core.
 *
 * The speed of a virtual core can halve within a second, and each core changes on its own. So
 * neither turns nor a core for each build give a ratio that repeats. On one core, the scheduler
 * switches between the builds every few milliseconds, and both get the same speed.
 */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { buildVariable } from '../harness/build.ts'
import type { Settings } from '../harness/case.ts'
import { closeAll, startAll } from '../harness/run-case.ts'
import { threadMicrosOf, threadTimesOf } from '../harness/thread-times.ts'
import { type ChildSystem, forkSystem } from '../systems/child-process.ts'
import { bindToCore, descendantsOf, outerCores, runsNode } from './linux.ts'

/** CPU time per operation in one round. */
export type Cost = {
  readonly micros: number
  /** V8's helper threads are counted apart, because the compiler works in bursts for minutes. */
  readonly helperMicros: number
}

export const roundsPerStart = 5
/** Sharing a core changes the sizes of batches, so V8 compiles some functions again. */
const warmUpRounds = 2

/** The process of a side generates the load for servers. It is not measured. */
function startSide(build: string, label: string, settings: Settings): Promise<ChildSystem> {
  const options = { label, settings: { ...settings, directory: mkdtempSync(join(settings.directory, 'side-')) } }
  return forkSystem(import.meta.resolve('./setups.ts'), 'startSetup', options, { [buildVariable]: build })
}

/**
 * Binds the processes that run Sunwise to one core, and returns them: the servers, and the
 * application with the library or the client. The load generator and a proxy get the other core.
 */
function bind(side: ChildSystem): number[] {
  const [loadCore, measuredCore] = outerCores()
  const descendants = descendantsOf(side.pid)
  const measured = descendants.filter(runsNode)
  for (const pid of [side.pid, ...descendants]) bindToCore(pid, measured.includes(pid) ? measuredCore : loadCore)
  return measured
}

async function measureRound(side: ChildSystem, pids: readonly number[], durationMs: number): Promise<Cost> {
  const before = threadTimesOf(pids)
  const operations = await side.work(durationMs)
  const { main, other, compiler } = threadMicrosOf(pids, before)
  const cost = { micros: (main + other) / operations, helperMicros: compiler / operations }
  if (!(cost.micros > 0 && Number.isFinite(cost.micros))) {
    throw new Error(`Measured ${cost.micros} µs for each of ${operations} operations`)
  }
  return cost
}

/** Like `Promise.all`, but waits for all even if one fails: a busy side cannot be closed. */
async function together<Result>(calls: readonly (Result | Promise<Result>)[]): Promise<Result[]> {
  await Promise.allSettled(calls)
  return Promise.all(calls)
}

/** Starts a setup with each build, and returns the costs of each round in the order of `builds`. */
export async function measureSideBySide(
  builds: readonly string[],
  label: string,
  settings: Settings,
): Promise<Cost[][]> {
  const sides = await startAll(
    builds.map((build) => () => startSide(build, label, settings)),
    settings,
  )
  try {
    // The warm-up is faster on all cores.
    await together(sides.map((side) => side.warmUp()))
    await together(sides.map((side) => side.run()))
    const pids = sides.map(bind)
    const rounds: Cost[][] = []
    while (rounds.length < warmUpRounds + roundsPerStart) {
      rounds.push(await together(sides.map((side, at) => measureRound(side, pids[at]!, 4 * settings.roundMs))))
    }
    return rounds.slice(warmUpRounds)
  } finally {
    await closeAll(sides)
  }
}

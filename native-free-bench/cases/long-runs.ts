/** The runs that record samples while they last. docs/soak.md and docs/large-cluster.md describe them. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import type { Case, Measurement, Settings } from '../harness/case.ts'
import { resultsFolder } from '../harness/data-directory.ts'
import { drawRunChart } from '../soak/chart.ts'
import { isMet, largeGoalsOf, soakGoalsOf } from '../soak/goals.ts'
import { runLargeCluster } from '../soak/large-run.ts'
import type { LongRunOptions } from '../soak/long-run.ts'
import type { Recording, RunName } from '../soak/recording.ts'
import { runReport } from '../soak/report.ts'
import { runSoak } from '../soak/soak-run.ts'

const minuteMs = 60_000
/** A shard starts its idle compactions five seconds after its last flush. */
const full = { shards: 2, quietMs: 10_000, peakMs: 15_000 }
const smoke = { records: 2000, shards: 1, memoryMiB: 256, quietMs: 500, warmUpMsMax: 0, peakMs: 1000, peakShare: 0.05 }

/** Gives a run its output directory, and prints its report. */
async function record(
  name: RunName,
  { directory, isSmoke }: Settings,
  run: (options: Pick<LongRunOptions, 'directory' | 'output' | 'print'>) => Promise<Recording>,
): Promise<Recording> {
  const time = new Date().toISOString().replace(/[-:]|\..*/g, '')
  const output = relative('.', join(isSmoke ? directory : resultsFolder, `${name}-${time}`))
  mkdirSync(output)
  const publish = `node native-free-bench/tools/publish-soak.ts ${join(output, 'samples.jsonl')}`
  console.error(`The samples, the nodes' log and the chart go to ${output}`)
  console.error(`To publish this run, also if it fails or is interrupted: ${publish}`)
  const recording = await run({ directory, output, print: console.error })
  writeFileSync(join(output, 'chart.svg'), drawRunChart(recording))
  console.log(`\n${runReport(recording)}\n\nTo publish this run: ${publish}`)
  return recording
}

async function measureSoak(settings: Settings): Promise<Measurement> {
  const { isSmoke, durationMs = isSmoke ? 6000 : 60 * minuteMs } = settings
  const own = { records: settings.keys ?? 800_000, memoryMiB: 256, warmUpMsMax: 4 * minuteMs, peakShare: 0.5 }
  const sizes = { ...(isSmoke ? smoke : { ...full, ...own }), stepMsMax: Math.max(5 * minuteMs, durationMs / 2) }
  const recording = await record('soak', settings, (options) => runSoak({ ...options, ...sizes, durationMs }))
  const { latency, failures } = soakGoalsOf(recording)
  if (failures.value > 0) throw new Error(`${failures.value} of ${failures.against} requests failed`)
  return { value: latency.value / latency.against }
}

async function measureLargeCluster(settings: Settings): Promise<Measurement> {
  const { isSmoke, keys = 5_000_000, durationMs: outageMs = isSmoke ? 1000 : 5 * minuteMs } = settings
  // A fixed rate costs more per request than the peak does, and the same cores must also move the data.
  const own = { records: keys, memoryMiB: 1024, warmUpMsMax: 2 * minuteMs, peakShare: 0.15 }
  // A smoke run may share the machine with tests. A real one has the client's default time limit.
  const sizes = isSmoke
    ? { ...smoke, steadyMs: 500, timeoutMs: 30_000 }
    : { ...full, ...own, steadyMs: minuteMs, timeoutMs: 5000 }
  const stepMsMax = Math.round(minuteMs * (5 + (10 * sizes.records) / 1e6))
  const recording = await record('large-cluster', settings, (options) =>
    runLargeCluster({ ...options, ...sizes, outageMs, stepMsMax }),
  )
  const goals = largeGoalsOf(recording)
  for (const goal of Object.values(goals)) {
    if (!isMet(goal)) throw new Error(`${goal.what}: ${goal.value} of ${goal.against}`)
  }
  return { value: goals.failures.value }
}

export const soak: Case = {
  name: 'soak',
  title: 'Three nodes, then four: p99 after an hour at half the peak',
  setup:
    'The mix on up to three times as much data as memory, with expiring keys and deletes. Minutes 50 to 60, against minutes 10 to 20.',
  unit: 'x normal p99',
  limit: 1.5,
  estimatedSeconds: 4300,
  startsEmpty: true,
  runsOnce: true,
  sunwise: async (settings) => ({ run: () => measureSoak(settings), close() {} }),
  baselines: [],
}

export const largeCluster: Case = {
  name: 'large-cluster',
  title: 'Three nodes with 5 million keys: a restart, an outage, a join and a leave',
  setup: 'The mix through `sunwise/client` at 15 % of the peak, on uniform keys. Two shards and 1 GiB per node.',
  unit: 'failed requests',
  limit: 0,
  estimatedSeconds: 3000,
  startsEmpty: true,
  runsOnce: true,
  sunwise: async (settings) => ({ run: () => measureLargeCluster(settings), close() {} }),
  baselines: [],
}

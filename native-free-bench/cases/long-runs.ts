/** The long runs, which save their results while they last. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import type { Case, Measurement, Settings } from '../harness/case.ts'
import { resultsFolder } from '../harness/data-directory.ts'
import { drawRunChart } from '../soak/chart.ts'
import { isMet, largeGoalsOf, soakGoalsOf } from '../soak/goals.ts'
import { runLargeNode } from '../soak/large-node-run.ts'
import { runLargeCluster } from '../soak/large-run.ts'
import type { LongRunOptions } from '../soak/long-run.ts'
import type { Recording, RunName } from '../soak/recording.ts'
import { runReport } from '../soak/report.ts'
import { runSoak } from '../soak/soak-run.ts'

const minuteMs = 60_000
/** A shard starts its idle compactions five seconds after its last flush. */
const full = { shards: 2, quietMs: 10_000, peakMs: 15_000 }
const smoke = { records: 2000, shards: 1, memoryMiB: 256, quietMs: 500, warmUpMsMax: 0, peakMs: 1000, peakShare: 0.05 }

/** Creates the directory for the output of a run. `evidence` is the file in it that can be published. */
function createOutput(name: string, evidence: string, { directory, isSmoke }: Settings) {
  const time = new Date().toISOString().replace(/[-:]|\..*/g, '')
  const output = relative('.', join(isSmoke ? directory : resultsFolder, `${name}-${time}`))
  mkdirSync(output)
  const publish = `node native-free-bench/tools/publish-soak.ts ${join(output, evidence)}`
  console.error(`The files of this run go to ${output}`)
  console.error(`To publish this run, also if it fails or is interrupted: ${publish}`)
  return { output, publish }
}

/** Gives a run of a cluster its output directory, and prints its report. */
async function record(
  name: RunName,
  settings: Settings,
  run: (options: Pick<LongRunOptions, 'directory' | 'output' | 'print'>) => Promise<Recording>,
): Promise<Recording> {
  const { output, publish } = createOutput(name, 'samples.jsonl', settings)
  const recording = await run({ directory: settings.directory, output, print: console.error })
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
  // A steady load costs more per request than the peak does, and the same cores must also move the data.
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

async function measureLargeNode(settings: Settings): Promise<Measurement> {
  const { isSmoke, keys = isSmoke ? 800 : 20_000_000 } = settings
  const { sizes } = await runLargeNode(createOutput('large-node', 'large.json', settings).output, keys, isSmoke)
  return { value: 1000 * sizes.at(-1)!.read.get.cpuMs }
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

export const largeNode: Case = {
  name: 'large-node',
  title: 'In the process: CPU time of a get, after a store has grown to 20 million keys',
  setup: 'Values of 1 KB, two shards and 1 GiB. The process is killed and restarted at each of four sizes.',
  unit: 'µs/op',
  estimatedSeconds: 1800,
  startsEmpty: true,
  runsOnce: true,
  sunwise: async (settings) => ({ run: () => measureLargeNode(settings), close() {} }),
  baselines: [],
}

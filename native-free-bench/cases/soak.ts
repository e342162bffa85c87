/** An hour of mixed load on more data than memory, with a join. docs/soak.md describes it. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import type { Case, Measurement, Settings } from '../harness/case.ts'
import { resultsFolder } from '../harness/data-directory.ts'
import { drawSoakChart } from '../soak/chart.ts'
import { goalsOf } from '../soak/goals.ts'
import { soakReport } from '../soak/report.ts'
import { runSoak } from '../soak/run.ts'

const full = { durationMs: 3_600_000, records: 800_000, shards: 2, memoryMiB: 256, peakMs: 15_000, peakShare: 0.5 }
const smoke = { ...full, durationMs: 9000, records: 2000, shards: 1, peakMs: 1500, peakShare: 0.05 }

async function measure(settings: Settings): Promise<Measurement> {
  const sizes = settings.isSmoke ? smoke : full
  const { directory, durationMs = sizes.durationMs } = settings
  const name = `soak-${new Date().toISOString().replace(/[-:]|\..*/g, '')}`
  const output = relative('.', join(settings.isSmoke ? directory : resultsFolder, name))
  mkdirSync(output)
  console.error(`The samples, the nodes' log and the chart go to ${output}`)
  const recording = await runSoak({ ...sizes, durationMs, directory, output, print: console.error })
  writeFileSync(join(output, 'chart.svg'), drawSoakChart(recording))
  console.log(`\n${soakReport(recording)}\n`)
  console.log(`To publish this run: node native-free-bench/tools/publish-soak.ts ${join(output, 'samples.jsonl')}`)
  const { latency, failures } = goalsOf(recording)
  if (failures.value > 0) throw new Error(`${failures.value} of ${failures.against} requests failed`)
  return { value: latency.value / latency.against }
}

export const soak: Case = {
  name: 'soak',
  title: 'Three nodes, then four: p99 after an hour at half the peak',
  setup:
    'The mix on up to three times as much data as memory, with expiring keys and deletes. Minutes 50 to 60, against minutes 10 to 20.',
  unit: 'x normal p99',
  limit: 1.5,
  estimatedSeconds: 3780,
  startsEmpty: true,
  runsOnce: true,
  sunwise: async (settings) => ({ run: () => measure(settings), close() {} }),
  baselines: [],
}

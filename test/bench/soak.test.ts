/** Runs a short soak, and checks how long runs are recorded, judged and drawn. */
import assert from 'node:assert/strict'
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createHistogram } from 'node:perf_hooks'
import { test } from 'node:test'
import { withBuild } from '../../native-free-bench/harness/build.ts'
import { withDataDirectory } from '../../native-free-bench/harness/data-directory.ts'
import { drawRunChart } from '../../native-free-bench/soak/chart.ts'
import { goalsOf, isMet, soakGoalsOf } from '../../native-free-bench/soak/goals.ts'
import { checkDiskSpace } from '../../native-free-bench/soak/large-run.ts'
import { Recorder } from '../../native-free-bench/soak/recorder.ts'
import {
  appendLine,
  type Line,
  type NodeSample,
  type Recording,
  type RunName,
  rateAt,
  readRecording,
  recordingOf,
  type Sample,
  type StepName,
  stepsOfRuns,
  sumOf,
} from '../../native-free-bench/soak/recording.ts'
import { evidencePath, readPublishedRun, runNames, runReport } from '../../native-free-bench/soak/report.ts'
import { runSoak } from '../../native-free-bench/soak/soak-run.ts'
import { workMetrics } from '../../native-free-bench/systems/node-usage.ts'
import { allMetrics } from '../../src/node/monitoring/metrics/metric-table.ts'
import { buildOnce } from '../support/built-program.ts'

test('Soak: in two minutes with little memory, no request fails and a node joins (nightly)', async (t) => {
  // Another test file may start after the peak was measured, and take half of the machine.
  const load = { durationMs: 120_000, warmUpMsMax: 0, peakMs: 3000, peakShare: 0.2 }
  const sizes = { ...load, records: 135_000, shards: 1, memoryMiB: 64, stepMsMax: 180_000, quietMs: 1000 }
  const lines: string[] = []
  const recording = await withDataDirectory((directory) =>
    withBuild(buildOnce(), () =>
      runSoak({ ...sizes, directory, output: directory, print: (line) => lines.push(line) }),
    ),
  )
  const report = [...lines, runReport(recording)].join('\n')
  t.diagnostic(report)
  const { failures, join } = soakGoalsOf(recording)
  assert.equal(failures.value, 0, report)
  // A sample has only the rate at its end, and the last one has none.
  const offered = sumOf(recording.samples, ({ seconds, perSecond = 0 }) => seconds * perSecond)
  assert.ok(offered > 0 && failures.against >= 0.9 * offered, report)
  assert.ok(join.value > 0, report)
})

const node: NodeSample = {
  ...{ residentBytes: 4e8, residentBytesPeak: 4e8, diskBytes: 3e9, logAndReserveBytes: 1e9, keys: 1e6 },
  ...{ seconds: 300, cpuSeconds: 30, compilerSeconds: 3, readBytes: 6e8, deviceReadBytes: 3e8, scrubbedBytes: 0 },
  ...{ compactedBytes: 3e7, repairBytes: 0, recordsWritten: 300, peerMessages: 600, peerBytes: 1e6 },
  ...{ confirmedByDots: 90, confirmedByTable: 10 },
}

/** Returns a run that meets all goals, in which each step has one sample of five minutes. */
function linesOf(name: RunName, changes: Partial<Record<StepName, Partial<Sample>>> = {}, failed?: StepName): Line[] {
  const steps = stepsOfRuns[name].flatMap((step, index): Line[] => [
    {
      ...{ type: 'sample', step, second: 300 * (index + 1), seconds: 300, successes: 3300, machineCpuSeconds: 150 },
      ...{ p50Ms: 1, p99Ms: 10, maxMs: 200, stepP99Ms: step === 'start' ? 100 : 10 },
      ...{ failures: [], nodes: [node, node, node], ...changes[step] },
    },
    { type: 'step', step, hasFailed: step === failed, note: step === failed ? 'It took too long.' : undefined },
  ])
  const sizes = { records: 1e6, shards: 2, memoryBytes: 2 ** 28 }
  const rate: Line = { type: 'rate', records: 1e6, liveBytes: 1e9, peakPerSecond: 22, perSecond: 11 }
  const setup: Line = { type: 'setup', name, environment: 'a machine', startedAt: '', ...sizes }
  return [setup, ...steps.slice(0, 8), rate, ...steps.slice(8), { type: 'end' }]
}

const runOf = (...args: Parameters<typeof linesOf>): Recording => recordingOf(linesOf(...args))
const missed = (recording: Recording): string[] =>
  Object.entries(goalsOf(recording)).flatMap(([name, goal]) => (isMet(goal) ? [] : [name]))
const timeouts = { failures: [{ operation: 'put', code: 'TIMEOUT', message: '', count: 2 }] }

test('Soak: each goal is missed just beyond its limit', () => {
  const withNode = (last: Partial<NodeSample>) => runOf('soak', { late: { nodes: [node, node, { ...node, ...last }] } })
  assert.deepEqual(missed(runOf('soak', { late: { stepP99Ms: 15 }, join: { seconds: 900 } })), [])
  assert.deepEqual(missed(runOf('soak', { late: { stepP99Ms: 16 } })), ['latency'])
  assert.deepEqual(missed(withNode({ residentBytes: 4.41e8 })), ['memoryGrowth'])
  assert.deepEqual(missed(withNode({ residentBytesPeak: 5.66e8 })), [], 'A member has a larger plan than a single node')
  assert.deepEqual(missed(withNode({ residentBytesPeak: 5.67e8 })), ['memory'])
  assert.deepEqual(missed(withNode({ diskBytes: 3.01e9 })), ['disk'])
  assert.deepEqual(missed(runOf('soak', { join: { seconds: 901 } })), ['join'])
  assert.deepEqual(missed(runOf('soak', {}, 'join')), ['join'])
  assert.deepEqual(missed(runOf('soak', { late: timeouts })), ['failures'])
})

test('Large cluster: a failed request or a failed step misses a goal', () => {
  assert.deepEqual(missed(runOf('large-cluster')), [])
  assert.deepEqual(missed(runOf('large-cluster', { outage: timeouts })), ['failures'])
  assert.deepEqual(missed(runOf('large-cluster', {}, 'leave')), ['steps'])
})

test('Large cluster: a disk without space for the keys is refused', () => {
  checkDiskSpace({ directory: '.', records: 1, memoryMiB: 1 })
  assert.throws(() => checkDiskSpace({ directory: '.', records: 1e12, memoryMiB: 0 }), /need 6096000 GB.*--keys/)
})

test('Long runs: the report sums the work of the nodes in a step, and shows it per node and second', () => {
  const report = runReport(runOf('soak', { late: { nodes: ['stopped', node, node] } }))
  for (const row of [
    '| 6. early | 300 | 0 | 10 | 200 | 90 | 1,800 | 90 | 0 | 0.3 | 0.5 |',
    '| 10. late | 300 | 0 | 10 | 200 | 60 | 1,200 | 60 | 0 | 0.2 | 0.5 |',
    '| late | 200 | 90 |\n| all of these | 1,700 | 90 |',
    '| early, node 3 | 10 | 1 | 1 | 2 | 2 | 1 | 0 | 0.1 | 0 |\n| late, node 2 |',
  ])
    assert.ok(report.includes(row), `${row} in\n${report}`)
})

test('Long runs: the rate follows the reference work, which reports and charts show if a run has it', () => {
  const without = runOf('soak')
  assert.doesNotMatch(runReport(without) + drawRunChart(without), /reference work/i)
  const rate = { ...without.rate!, perSecond: 1000, referenceMs: 10 }
  assert.deepEqual([rateAt(rate, 10), rateAt(rate, 20), rateAt(rate, 8)], [1000, 500, 1250])
  const timed = { ...runOf('soak', { late: { reference: { runMs: 20, waitMs: 7 }, perSecond: 500 } }), rate }
  assert.match(runReport(timed), /\| 10\. late \|.*\| 20 \| 7 \|\n/)
  assert.match(runReport(timed), /between 500 and 1,000/)
  assert.match(drawRunChart(timed), /reference work on a core.*wait for a core/s)
  assert.doesNotMatch(runReport(timed) + drawRunChart(timed), /NaN|undefined/)
})

test('Long runs: a run is reported and drawn from its file, wherever it was interrupted (slow)', () =>
  withDataDirectory(async (directory) => {
    for (const name of runNames) {
      const path = join(directory, name)
      const [setup, ...lines] = linesOf(name, { fill: { nodes: [node, 'silent', node] } })
      appendLine(path, setup!)
      for (const line of lines.slice(0, -3)) {
        appendLine(path, line)
        const recording = readRecording(path)
        assert.notDeepEqual(missed(recording), [])
        assert.match(runReport(recording), /interrupted/)
        assert.doesNotMatch(runReport(recording) + drawRunChart(recording), /NaN|undefined|Infinity|∞/)
      }
      appendFileSync(path, '{"type":"sam')
      assert.equal(readRecording(path).steps.length, stepsOfRuns[name].length - 1)
      writeFileSync(path, `${JSON.stringify(setup)}\n`)
      assert.throws(() => readRecording(path), /is not a recording of version/)
    }
  }))

test('Long runs: a step that throws is recorded as failed, and the next one runs', () =>
  withDataDirectory(async (output) => {
    const takeInterval = () => ({ successes: 7, latency: createHistogram(), failures: [] })
    const recorder = new Recorder({ output, nodes: [], takeInterval, takeSpeed: () => ({}), print() {} })
    await recorder.begin(runOf('soak').setup)
    assert.equal(await recorder.step('join', () => Promise.reject(new Error('It broke.'))), false)
    assert.equal(await recorder.step('late', async () => 'All is well.'), true)
    assert.deepEqual(
      readRecording(recorder.path).steps.map(({ name, samples, end }) => [name, samples[0]!.successes, end?.note]),
      [
        ['join', 7, 'It broke.'],
        ['late', 7, 'All is well.'],
      ],
    )
  }))

test('Long runs: the metrics that a sample reads exist', () => {
  const unknown = Object.values(workMetrics).filter(
    (wanted) => !allMetrics.some(({ name }) => name === wanted.split('{')[0]),
  )
  assert.deepEqual(unknown, [])
})

test('Long runs: the docs have the charts of the published samples, and no others', () => {
  for (const name of runNames) {
    const recording = readPublishedRun(name)
    const readChart = (): string => readFileSync(evidencePath(name, 'svg'), 'utf8')
    if (recording === undefined) assert.throws(readChart, { code: 'ENOENT' })
    else assert.equal(readChart(), drawRunChart(recording))
  }
})

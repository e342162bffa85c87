/** Runs a short soak, and checks how a soak is judged and drawn. */
import assert from 'node:assert/strict'
import { appendFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { withOwnBuild } from '../../native-free-bench/harness/build.ts'
import { withDataDirectory } from '../../native-free-bench/harness/data-directory.ts'
import { drawSoakChart } from '../../native-free-bench/soak/chart.ts'
import { goalsOf, isMet } from '../../native-free-bench/soak/goals.ts'
import { appendLine, type Recording, readRecording, type Sample } from '../../native-free-bench/soak/recording.ts'
import { publishedSoakPath, readPublishedSoak, soakReport } from '../../native-free-bench/soak/report.ts'
import { runSoak } from '../../native-free-bench/soak/run.ts'

test('Soak: in two minutes with little memory, no request fails and a node joins (slow)', async (t) => {
  // Another test file may start after the peak was measured, and take half of the machine.
  const sizes = { durationMs: 120_000, records: 135_000, shards: 1, memoryMiB: 64, peakMs: 3000, peakShare: 0.2 }
  const lines: string[] = []
  const recording = await withDataDirectory((directory) =>
    withOwnBuild(() => runSoak({ ...sizes, directory, output: directory, print: (line) => lines.push(line) })),
  )
  const report = [...lines, soakReport(recording)].join('\n')
  t.diagnostic(report)
  const { failures } = goalsOf(recording)
  assert.equal(failures.value, 0, report)
  assert.equal(failures.against, 120 * recording.setup.perSecond)
  assert.notEqual(recording.joinEndSecond, undefined, report)
})

const usage = {
  residentBytes: 4e8,
  residentBytesPeak: 4e8,
  cpuSeconds: 1,
  diskBytes: 3e9,
  logAndReserveBytes: 1e9,
  keys: 1e6,
}

/** Returns an hour that meets all goals, with `last` changed in its last sample. */
function recordingWith(last: Partial<Sample> = {}): Recording {
  const samples = Array.from(
    { length: 12 },
    (_, index): Sample => ({
      ...{ type: 'sample', second: 300 * (index + 1), period: Math.floor(index / 2), successes: 3000, perSecond: 10 },
      ...{
        p50Ms: 1,
        p99Ms: 10,
        maxMs: 200,
        periodP99Ms: index < 2 ? 100 : 10,
        failures: [],
        nodes: [usage, usage, usage],
      },
      ...(index === 11 ? last : {}),
    }),
  )
  const sizes = {
    records: 1e6,
    liveBytes: 1e9,
    memoryBytes: 2 ** 28,
    residentBytesMax: 5e8,
    peakPerSecond: 20,
    perSecond: 10,
  }
  const setup = { type: 'setup', environment: 'a machine', startedAt: '', seconds: 3600, ...sizes } as const
  return { setup, samples, joinStartSecond: 1800, joinEndSecond: 1900 }
}

const missed = (recording: Recording): string[] =>
  Object.entries(goalsOf(recording)).flatMap(([name, goal]) => (isMet(goal) ? [] : [name]))

test('Soak: each goal is missed just beyond its limit', () => {
  const withNode = (node: Partial<typeof usage>) => recordingWith({ nodes: [usage, usage, { ...usage, ...node }] })
  assert.deepEqual(missed(recordingWith({ periodP99Ms: 15 })), [])
  assert.deepEqual(missed(recordingWith({ periodP99Ms: 16 })), ['latency'])
  assert.deepEqual(missed(withNode({ residentBytes: 4.41e8 })), ['memoryGrowth'])
  assert.deepEqual(missed(withNode({ residentBytesPeak: 5.01e8 })), ['memory'])
  assert.deepEqual(missed(withNode({ diskBytes: 3.01e9 })), ['disk'])
  assert.deepEqual(missed({ ...recordingWith(), joinEndSecond: undefined }), ['join'])
  const failed = recordingWith({ failures: [{ operation: 'put', code: 'TIMEOUT', message: '', count: 2 }] })
  assert.deepEqual(missed(failed), ['failures'])
  assert.match(soakReport(failed), /\| 2 \| 36,002 \|.*missed.*\| TIMEOUT \| 2 \| 3600 s \|/s)
})

test('Soak: an interrupted run is reported and drawn from its file', () =>
  withDataDirectory(async (directory) => {
    const path = join(directory, 'samples.jsonl')
    const { setup, samples } = recordingWith()
    for (const line of [setup, ...samples.slice(0, 3), { ...samples[3]!, nodes: [usage, null, usage] }])
      appendLine(path, line)
    appendFileSync(path, '{"type":"sam')
    const recording = readRecording(path)
    assert.deepEqual(missed(recording), ['latency', 'memoryGrowth', 'join'])
    assert.match(soakReport(recording), /interrupted after 20 minutes.*In 1 of 4 samples/s)
    assert.doesNotMatch(soakReport(recording) + drawSoakChart(recording), /NaN|undefined|Infinity/)
  }))

test('Soak: the docs have the chart of the published samples, and no other', () => {
  const recording = readPublishedSoak()
  const readChart = (): string => readFileSync(publishedSoakPath.replace(/jsonl$/, 'svg'), 'utf8')
  if (recording === undefined) assert.throws(readChart, { code: 'ENOENT' })
  else assert.equal(readChart(), drawSoakChart(recording))
})

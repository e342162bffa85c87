/** The figures that the benchmarks report are the figures that they measured. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { allCases } from '../../native-free-bench/cases/index.ts'
import { mixSettings } from '../../native-free-bench/cases/mix-five-nodes.ts'
import { shardCountsFor } from '../../native-free-bench/cases/shard-scaling.ts'
import type { Baseline, Case, Start, Unit } from '../../native-free-bench/harness/case.ts'
import { checkCold } from '../../native-free-bench/harness/page-cache.ts'
import { type CaseResult, runCase } from '../../native-free-bench/harness/run-case.ts'
import { recordSteps } from '../../native-free-bench/load/time-series.ts'
import { drawOverloadChart } from '../../native-free-bench/report/overload-chart.ts'
import { questionSections, readmeSummary } from '../../native-free-bench/report/pages.ts'
import { drawPartitionChart } from '../../native-free-bench/report/partition-chart.ts'
import {
  type PublishedResult,
  publishedCases,
  readPublished,
  withNewResults,
} from '../../native-free-bench/report/published.ts'
import { questions } from '../../native-free-bench/report/questions.ts'
import { readmeRows } from '../../native-free-bench/report/readme-rows.ts'
import { machinesFor, machinesTable, sizingTable } from '../../native-free-bench/report/sizing.ts'
import { terminalTable } from '../../native-free-bench/report/terminal.ts'
import { measurementOf } from '../../native-free-bench/systems/rocksdb.ts'

/** Returns a system that measures `values` one after another, and logs its calls. */
function fakeSystem(name: string, values: number[], log: string[] = []): Start {
  return async () => ({
    run: () => {
      log.push(name)
      const value = values.shift()!
      return { value, metrics: { double: 2 * value } }
    },
    close: () => void log.push(`close ${name}`),
  })
}

const baseline = (usage: string, start: Start): Baseline => ({ name: 'other', usage, target: 2, start })

function run(unit: Unit, rounds: number, sunwise: Start, ...baselines: Baseline[]): Promise<CaseResult> {
  const fake: Case = { name: 'memory-get', title: 'Work', setup: '', unit, estimatedSeconds: 1, sunwise, baselines }
  return runCase(fake, { directory: '', roundMs: 1, isSmoke: true }, rounds, () => {})
}

test('runCase() alternates the systems, and reports the medians of the rounds after the warm-up', async () => {
  const log: string[] = []
  const [sunwise, other] = [fakeSystem('a', [1, 300, 100, 200], log), fakeSystem('b', [1, 100, 100, 100], log)]
  const result = await run('op/s', 3, sunwise, baseline('', other))
  assert.deepEqual(log, [...'abababab', 'close a', 'close b'])
  assert.deepEqual(result.sunwise, { value: 200, metrics: { double: 400 } })
  assert.equal(result.baselines[0]?.spread, 0.5, 'the ratios 1, 2 and 3 have the quartiles 1.5 and 2.5')
})

test('runCase() reports the failed requests of all rounds, even if most rounds have none', async () => {
  const failures = [0, 0, 7, 0]
  const result = await run('op/s', 3, async () => ({
    run: () => ({ value: 1, metrics: { 'failed requests': failures.shift()! } }),
    close() {},
  }))
  assert.deepEqual(result.sunwise.metrics, { 'failed requests': 7 })
})

test('runCase() fails and closes all systems if one does not start or measures nonsense', async () => {
  const log: string[] = []
  const broken = baseline('', () => Promise.reject(new Error('It broke')))
  await assert.rejects(run('op/s', 1, fakeSystem('a', [1, 1], log), broken), /It broke/)
  assert.deepEqual(log.splice(0), ['close a'])
  const nonsense = baseline('', fakeSystem('b', [1, Number.NaN], log))
  await assert.rejects(run('op/s', 1, fakeSystem('a', [1, 1], log), nonsense), /other measured NaN/)
  assert.deepEqual(log.slice(-2), ['close a', 'close b'])
})

const environment = 'build of commit abc123, 2026-01-01; 2 x Some CPU; Node v26; 5 rounds.'

/** Returns a result of `memory-get`, whose row is compared with lmdb. */
function memoryGet(unit: Unit, value: number, spread: number, ...others: [string, number][]): PublishedResult {
  const baselines = others.map(([name, value]) => ({ name, usage: 'get', spread, medians: { value, metrics: {} } }))
  return { name: 'memory-get', title: '', setup: '', unit, sunwise: { value, metrics: {} }, baselines, environment }
}

test('A row shows the fastest of its own baselines, with a ratio in the direction of the unit', () => {
  const summaryOf = (unit: Unit, spread: number): string => {
    const result = memoryGet(unit, 100, spread, ['lmdb', 50], ['lmdb', 400], ['other', 1], ['other', 900])
    return readmeSummary([{ ...result, name: 'everyday-get' }])
  }
  assert.match(summaryOf('op/s', 0), /\| 100\/s \| lmdb: 400\/s \| 4 times slower \|/)
  assert.match(summaryOf('ns/op', 0.2), /\| 100 ns \| lmdb: 50 ns \| 2 times slower \|.*\s20 %/s)
})

test('The README names the shards of each row that does not use the default settings', () => {
  for (const { caseName, work } of readmeRows)
    assert.equal(/ shards?\b/.test(work), !caseName.startsWith('everyday-'), work)
})

test('shard-scaling doubles the shards up to the cores, and the page has a row for each number', () => {
  assert.deepEqual(
    [1, 2, 6, 8, 200].map((cores) => shardCountsFor(cores).join()),
    ['1,2', '1,2', '1,2,4,6', '1,2,4,8', '1,2,4,8,16,32,64'],
  )
  const result = { ...memoryGet('op/s', 300, 0, ['Sunwise', 100], ['Sunwise', 200]), name: 'shard-scaling' }
  assert.deepEqual(questionSections([result]).match(/[\d.]+ times as fast/g), ['3 times as fast', '1.5 times as fast'])
})

test('A verdict follows its result, and names no winner within the noise', () => {
  for (const [lmdbNanos, spread, verdict] of [
    [250, 0.2, '2.5 times as fast'],
    [25, 0.2, '4 times slower'],
    [130, 0.2, '1.3 times as fast'],
    [130, 0.4, 'about as fast'],
    [80, 0.4, 'about as fast'],
    [105, 0, 'about as fast'],
  ] as const) {
    const page = questionSections([memoryGet('ns/op', 100, spread, ['lmdb', lmdbNanos])])
    assert.ok(page.includes(`| 100 ns | lmdb (get): ${lmdbNanos} ns | ${verdict} |`), page)
  }
})

test('The default run measures the baseline of every row', () => {
  const rows = questions.flatMap((question) => question.rows)
  for (const { caseName, against } of rows) {
    const { baselines } = publishedCases.find(({ name }) => name === caseName)!
    assert.equal(baselines.length > 0, against !== undefined, caseName)
  }
})

test('Failed calls count in the step in which they were due, and the chart shows them', async () => {
  const [stepMs, callsPerStep] = [4, 2]
  const lastCall = Promise.withResolvers<void>()
  // The first call fails only when the last one has started, so a load that waited for it would hang.
  const steps = await recordSteps({ startMs: performance.now(), steps: 3, stepMs, callsPerStep }, async (call) => {
    if (call === 0) await lastCall.promise
    if (call === 5) lastCall.resolve()
    if (call < 3) throw new Error('It failed')
  })
  assert.deepEqual(
    steps.map(({ failures, latencyMs }) => `${failures} ${latencyMs === undefined ? 'without' : 'with'} latency`),
    ['2 without latency', '1 with latency', '0 with latency'],
  )
  const timeline = {
    stepMs,
    callsPerStep,
    fault: { from: 0, to: 2 },
    series: [{ site: 'west', kind: 'strong', steps }],
  }
  const chart = drawPartitionChart(timeline)
  assert.match(chart, />3 of 6 writes failed</)
  const barHeights = [...chart.matchAll(/width="100" height="(\d+)" fill="#e5484d"/g)].map(([, height]) => height)
  assert.deepEqual(barHeights, ['84', '42'])
})

test('A collapse under overload is a result that misses its goal, and the pages and the chart show it', async () => {
  const metrics = {
    'peak op/s': 100,
    ...{ 'offered/s at 0.5x': 50, 'successes/s at 0.5x': 50, 'none/s at 0.5x': 0, 'unknown/s at 0.5x': 0 },
    ...{ 'offered/s at 1x': 100, 'successes/s at 1x': 90, 'none/s at 1x': 10, 'unknown/s at 1x': 0 },
    ...{ 'offered/s at 3x': 280, 'successes/s at 3x': 0, 'none/s at 3x': 200, 'unknown/s at 3x': 80 },
  }
  const measured = await run('x the peak', 1, async () => ({ run: () => ({ value: 0, metrics }), close() {} }))
  const results = [{ ...measured, name: 'cluster-overload', limit: 0.8, environment }]
  assert.match(terminalTable(results), /at least 0\.8x, missed/)
  assert.match(questionSections(results), /\| 0 per second of 280 offered \| peak: 100 per second \|/)
  // The median of the rounds' quotients can differ from the quotient of the medians, which the row shows.
  const sunwise = { value: 0.97, metrics: { ...metrics, 'successes/s at 3x': 90 } }
  assert.match(questionSections([{ ...results[0]!, sunwise }]), /\s90 %/)
  assert.match(
    questionSections(results).replaceAll('\n', ' '),
    /at 0 % .* 200 per second fail .* 80 per .*overload\.svg/,
  )
  const bars = [...drawOverloadChart(metrics).matchAll(/height="(\d+)" fill="#3b82f6"/g)].map(([, height]) => height)
  assert.deepEqual(bars, ['80', '144', '0'])
})

test('Publishing keeps the results of other published cases, and of cases with a missing baseline', () => {
  const sunwise = { value: 1, metrics: {} }
  const resultOf = (name: string, environment: string, isMissing = false) => ({
    ...{ name, environment, title: '', setup: '', unit: 'op/s' as const, sunwise },
    baselines: [{ name: 'other', usage: '', ...(isMissing ? {} : { medians: sunwise }) }],
  })
  const published = ['memory-get', 'table-get', 'http-get', 'http-put'].map((name) => resultOf(name, 'old'))
  const merged = withNewResults(published, [resultOf('http-get', 'new'), resultOf('table-get', 'new', true)])
  assert.deepEqual(
    merged.map(({ name, environment }) => `${name} ${environment}`),
    ['memory-get old', 'http-get new', 'table-get old'],
  )
})

test('Each published result describes its case as it is now', () => {
  for (const { name, title, setup, unit } of readPublished()) {
    const now = allCases.find((each) => each.name === name)
    const advice = `Measure ${name} again with --publish, or remove its result from docs/evidence/bench.json`
    assert.deepEqual([title, setup, unit], [now?.title, now?.setup, now?.unit], advice)
  }
})

const rateCosts = (peakMicros: number) => ({
  value: peakMicros,
  metrics: { 'busy cores at 0/s': 0.04, 'busy cores at 400/s': 0.4, 'busy cores at 1100/s': 0.7, 'op/s': 5000 },
})
const rates: CaseResult = {
  ...{ name: 'mix-rates', title: '', setup: '', sunwise: rateCosts(300) },
  unit: 'µs/op',
  baselines: [
    { name: 'Sunwise', usage: 'strong bucket', medians: rateCosts(400) },
    { name: 'Sunwise', usage: 'merging bucket', medians: rateCosts(450) },
  ],
}

test('machinesTable() computes ranges of nodes and cores from the measured CPU times', () => {
  const mediansOf = (nodeThreadMicros: number) => ({
    value: nodeThreadMicros,
    metrics: {
      ...{ 'op/s': 10_000, 'server CPU µs/op': 100, 'node threads CPU µs/op': nodeThreadMicros },
      ...{ "% more in V8's helpers": nodeThreadMicros / 10, 'peer bytes/op': 500, 'op/s at the low rate': 2000 },
      ...{ 'server CPU µs/op at the low rate': 300, 'node threads CPU µs/op at the low rate': 2 * nodeThreadMicros },
      ...{ 'device reads/op': 1.5, 'device bytes/op': 5000 },
    },
  })
  const common = { title: '', setup: '', baselines: [] }
  const baselines = [40, 60, 10, 1].map((micros, index) => ({
    name: 'Sunwise',
    usage: mixSettings[index + 1]!.usage,
    medians: mediansOf(micros),
  }))
  const costs: CaseResult = { ...common, name: 'mix-five-nodes', unit: 'µs/op', sunwise: mediansOf(50), baselines }
  const sunwise = { value: 75, metrics: { 'p99 ms': 4 } }
  const latency: CaseResult = { ...common, name: 'mix-latency', unit: '% below 1 ms', limit: 80, sunwise }
  const table = machinesTable([costs, latency]).replaceAll('\n', ' ')
  for (const text of [
    'include up to 6 %',
    '| any node, defaults | 105 to 315 | 50 to 100 | **14 to 27** | 28 to 84 | 66 | 198,000 | 660 |',
    '| client, strong bucket | 106 to 318 | 60 to 120 | **16 to 32** |',
    '| client, defaults | 104 to 312 | 40 to 80 | **11 to 22** |',
    '| client, R=1, W=all | 101 to 303 | 10 to 20 | **3 to 6** |',
    '| client, R=1, W=quorum | 100 to 300 | 1 to 2 | **3** |',
    'As an example, take 120,000 reads and 12,000 writes per second',
    'In `mix-latency`, three nodes served',
    '75 % took less than 1 ms, and 99 % less than 4 ms',
  ])
    assert.ok(table.includes(text), `${text} in\n${table}`)
  assert.match(terminalTable([latency]), /missed/)
  assert.deepEqual(machinesFor({ perSecond: 20_000, readsFrom: 'disk' }, [costs]), {
    nodes: 4,
    busyCores: 6.3,
    coresPerNode: 4,
  })
})

test('checkCold() refuses reads that a cache has served, or whose bytes are unknown', () => {
  checkCold({ 'device bytes/op': 4096 }, { isSmoke: false })
  for (const metrics of [{ 'device bytes/op': 2000 }, undefined])
    assert.throws(() => checkCold(metrics, { isSmoke: false }), /not cold/)
})

test('machinesFor() uses the cost of low rates below the peak, and plans twice the busy cores', () => {
  const plans = [0, 400, 750, 3050, 11_000].map((perSecond) => machinesFor({ perSecond, readsFrom: 'memory' }, [rates]))
  assert.deepEqual(
    plans.map(({ busyCores }) => busyCores.toFixed(2)),
    ['0.04', '0.40', '0.55', '1.10', '3.30'],
  )
  assert.deepEqual(
    plans.map(({ coresPerNode }) => coresPerNode),
    [1, 1, 1, 1, 3],
  )
})

test('sizingTable() shows each kind of bucket, and repeats the warning of a disturbed run', () => {
  assert.match(sizingTable([rates]), /\| 300 \| 400 \| 450 \|$/)
  assert.match(sizingTable([{ ...rates, warning: 'it was busy' }]), /unreliable, because it was busy/)
})

test("measurementOf() reads the rate of one benchmark from db_bench's output", () => {
  const output = [
    'fillrandom   :      22.128 micros/op 45190 ops/sec 1.416 seconds 64000 operations;',
    'readrandom   :       3.547 micros/op 273811 ops/sec 1.030 seconds 281999 operations;',
  ].join('\n')
  assert.equal(measurementOf(output, 'readrandom').value, 273_811)
  assert.throws(() => measurementOf('Segmentation fault', 'fillrandom'), /no ops\/sec/)
})

/** The warm-up ends when the cost is level, and the results say how long that took. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Case, Start, WarmUp } from '../../native-free-bench/harness/case.ts'
import { runCase } from '../../native-free-bench/harness/run-case.ts'
import { warmUpUntilLevel } from '../../native-free-bench/harness/warm-up.ts'
import { charts, drawChart } from '../../native-free-bench/report/charts.ts'
import { questionSections, setupTable } from '../../native-free-bench/report/pages.ts'

/** Warms up a fake server whose operations take `microsAt(step)` each. */
function warmUpOf(microsAt: (step: number) => number): Promise<WarmUp> {
  let [steps, micros] = [0, 0]
  const work = async (): Promise<number> => {
    const operations = 100 + steps
    micros += operations * microsAt(steps++)
    return operations
  }
  return warmUpUntilLevel({ cpuMicros: () => micros }, work, { stepMs: 1, stepsMax: 60 })
}

test('A warm-up is short if the cost is level from the start, even with a disturbed step', async () => {
  const { isLevel, stepMicros } = await warmUpOf((step) => (step === 10 ? 900 : 250))
  assert.deepEqual([isLevel, stepMicros], [true, [...Array(10).fill(250), 900, 250, 250]])
})

test('A warm-up continues through a pause in the falling cost', async () => {
  const falling = [700, 540, 420, 340, 310, 290, 260, 245, 245, 245, 245, 245, 230, 215, 200, 190]
  const { isLevel, stepMicros } = await warmUpOf((step) => falling[step] ?? 180)
  assert.deepEqual([isLevel, stepMicros.at(-1)], [true, 180])
  assert.ok(stepMicros.length < 45, `${stepMicros.length} steps`)
})

test('A warm-up ends at its limit if the cost keeps falling or rising', async () => {
  for (const factor of [0.97, 1.03]) {
    const { isLevel, stepMicros } = await warmUpOf((step) => 500 * factor ** step)
    assert.deepEqual([isLevel, stepMicros.length], [false, 60])
  }
})

test('Sunwise and its baseline warm up in turn, and the pages and the chart show their warm-ups', async () => {
  const log: string[] = []
  const system =
    (name: string, warmUp: WarmUp): Start =>
    async () => ({
      async warmUp() {
        log.push(`${name} starts`)
        await Promise.resolve()
        log.push(`${name} ends`)
        return warmUp
      },
      run() {
        log.push('round')
        return { value: 1 }
      },
      close() {},
    })
  const etcd = system('etcd', { seconds: 50, isLevel: false, stepMicros: [250, 250] })
  const fake: Case = {
    ...{ name: 'everyday-mix', title: '', setup: 'Fake.', estimatedSeconds: 1, startsEmpty: true },
    unit: 'op/s',
    sunwise: system('Sunwise', { seconds: 20, isLevel: true, stepMicros: [500, 100] }),
    baselines: [{ name: 'etcd', usage: '', start: etcd }],
  }
  const measured = await runCase(fake, { directory: '', roundMs: 1, isSmoke: true }, 1, () => {})
  assert.deepEqual(log, ['Sunwise starts', 'Sunwise ends', 'etcd starts', 'etcd ends', 'round', 'round'])
  const results = [{ ...measured, environment: 'commit abc123, 2026-01-01; 2 x Some CPU; Node v26; 1 round.' }]
  assert.match(
    setupTable(results),
    /Fake\. Warm-up: 20 s\..*Warning: a warm-up ended before the cost was level, in `everyday-mix`/s,
  )
  assert.match(questionSections(results), /warm-up\.svg/)
  const svg = drawChart(charts.find(({ caseName }) => caseName === fake.name)!, results)!
  assert.match(svg, />Sunwise: found level after 20 s<.*>etcd: still not level after 50 s</s)
  assert.deepEqual(svg.match(/(?<=points=")[^"]+/g), ['200,80 320,224', '380,170 680,170'])
})

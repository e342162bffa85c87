/** Whether overwrites keep their speed once the server has to recycle its memory segments. */
import { type Case, type Measurement, type Settings, scaled } from '../harness/case.ts'
import { median } from '../harness/statistics.ts'
import { Dataset, mixValueBytes } from '../load/dataset.ts'
import { httpPuts } from '../load/http-requests.ts'
import { readMetric } from '../systems/node-usage.ts'
import { Processes } from '../systems/processes.ts'
import { pipelined, sendChecked } from '../systems/server-under-load.ts'
import { SunwiseNode } from '../systems/sunwise-servers.ts'

const recyclingTimeoutMs = 120_000

async function measure(processes: Processes, settings: Settings): Promise<Measurement> {
  const { directory, roundMs, isSmoke, durationMs = 40 * roundMs } = settings
  const node = await SunwiseNode.start(processes, directory, [`--memory=${isSmoke ? '64mb' : '1gb'}`])
  await node.ready()
  const data = new Dataset(scaled(20_000, settings), mixValueBytes)
  // A random sample would miss a third of the keys.
  for (let index = 0; index < data.count; index++) data.sample[index] = index
  const load = { ...pipelined, ports: [node.port], requests: httpPuts(data) }
  const deadlineMs = performance.now() + recyclingTimeoutMs
  const rates: number[] = []
  while ((await readMetric(node, 'sunwise_shard_recycled_segments_total')) === 0) {
    if (performance.now() > deadlineMs) throw new Error('The server recycled no segment')
    rates.push((await sendChecked(load, roundMs / 2)).perSecond)
  }
  // V8 is still compiling the server in the first half.
  const before = median(rates.slice(Math.floor(rates.length / 2)))
  // Free memory hides a slow recycler at first.
  await sendChecked(load, durationMs / 2)
  const after = (await sendChecked(load, durationMs / 2)).perSecond
  await processes.close()
  return { value: after / before, metrics: { 'op/s before': before, 'op/s after': after } }
}

export const steadyOverwrite: Case = {
  name: 'steady-overwrite',
  title: 'One server: overwrites once segments are recycled',
  setup:
    'Pipelined, synced puts to 20K keys of 1,000 bytes, 1 GiB of memory. Seconds 10 to 20 after the first recycled segment, against the time before it.',
  unit: 'x the rate before',
  limit: 0.8,
  estimatedSeconds: 200,
  startsEmpty: true,
  sunwise: async (settings) => ({ run: () => Processes.start((group) => measure(group, settings)), close() {} }),
  baselines: [],
}

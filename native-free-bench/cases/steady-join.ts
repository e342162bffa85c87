/** Whether a join moves steadily with more data than memory, and faster than puts wrote that data. */
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../harness/build.ts'
import { type Case, type Measurement, type Settings, scaled } from '../harness/case.ts'
import { closedLoop } from '../load/calls.ts'
import { Dataset, keyText, mixValueBytes } from '../load/dataset.ts'
import { readMetric } from '../systems/node-usage.ts'
import { waitUntil } from '../systems/processes.ts'
import { countKeysOf, measureSlowdown } from '../systems/sunwise-client.ts'
import { Cluster, type SunwiseNode } from '../systems/sunwise-servers.ts'

const putsInFlight = 256
const pollMs = 250
const standstillMs = 120_000

/** Writes all keys. Returns the puts per second. */
async function fill({ nodes }: Cluster, data: Dataset): Promise<number> {
  await using client = connect({ endpoints: nodes.map(({ origin }) => origin), timeoutMs: 30_000 })
  const put = (index: number): Promise<void> =>
    waitUntil('a put succeeds', () => client.put(keyText(index), data.value(index)).then(() => true))
  return (await closedLoop({ calls: data.count }, putsInFlight, put)).perSecond
}

/** Waits until no moves are left. In a pause, the node stores no table and no move changes its stage. */
async function watchMoves(node: SunwiseNode): Promise<{ tookMs: number; longestPauseMs: number }> {
  const isMoving = async (): Promise<boolean> => (await readMetric(node, 'sunwise_cluster_moves_left')) > 0
  await waitUntil('the moves begin', isMoving)
  const startMs = performance.now()
  let last = { steps: 0, atMs: startMs }
  let longestPauseMs = 0
  while (await isMoving()) {
    await delay(pollMs)
    const tables = await readMetric(node, 'sunwise_shard_flushes_total')
    const steps = tables + (await readMetric(node, 'sunwise_cluster_epoch'))
    const nowMs = performance.now()
    longestPauseMs = Math.max(longestPauseMs, nowMs - last.atMs)
    if (longestPauseMs > standstillMs) throw new Error('The join stands still')
    if (steps > last.steps) last = { steps, atMs: nowMs }
  }
  return { tookMs: performance.now() - startMs, longestPauseMs }
}

async function measure(keys: number, settings: Settings): Promise<Measurement> {
  const data = new Dataset(scaled(keys, settings), mixValueBytes)
  const cluster = await Cluster.found(settings.directory)
  try {
    const putsPerSecond = await fill(cluster, data)
    let moves = { tookMs: 0, longestPauseMs: 0 }
    const load = { perSecond: settings.isSmoke ? 10 : 1000, phaseMs: 1000 }
    const { metrics } = await measureSlowdown(cluster, data, load, async (phase) => {
      await cluster.addNode()
      let isOver = false
      const watched = watchMoves(cluster.nodes.at(-1)!)
      void Promise.allSettled([watched]).then(() => (isOver = true))
      while (!isOver) await phase()
      moves = await watched
    })
    const movedPerSecond = (1000 * (await countKeysOf(cluster.nodes.at(-1)!, data))) / moves.tookMs
    const rates = { 'puts/s': putsPerSecond, 'keys moved/s': movedPerSecond }
    return {
      value: movedPerSecond / putsPerSecond,
      metrics: { 'longest pause s': moves.longestPauseMs / 1000, ...rates, ...metrics },
    }
  } finally {
    await cluster.processes.close()
  }
}

export const steadyJoin: Case = {
  name: 'steady-join',
  title: 'Three nodes: a fourth one joins, with more data than memory',
  setup:
    '1M keys of 1,000 bytes, 288 MiB of memory, no limit on the transfer rate. A client sends 1,000 requests per second meanwhile. Keys that the new node receives per second, against the synced puts that wrote them before, 256 at a time.',
  unit: 'x the rate before',
  limit: 2,
  estimatedSeconds: 180,
  startsEmpty: true,
  runsOnce: true,
  sunwise: async (settings) => ({ run: () => measure(1_000_000, settings), close() {} }),
  baselines: [],
}

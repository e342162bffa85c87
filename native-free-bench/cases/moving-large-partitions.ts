/**
 * What it costs to move a store whose partitions are large, as all of a terabyte's are. Keys with the
 * same tag share a partition, so a few tags give such partitions to a small store.
 */

import { join } from 'node:path'
import { connect } from '../harness/build.ts'
import { type Case, type Measurement, type Settings, scaled } from '../harness/case.ts'
import { endedChildrenMicros } from '../harness/machine.ts'
import { stageSecondsOf } from '../harness/stage-times.ts'
import { Dataset, mixValueBytes } from '../load/dataset.ts'
import { fillPartitions } from '../systems/fill.ts'
import { readMetric } from '../systems/node-usage.ts'
import { plainCopySecondsPerGb } from '../systems/plain-copy.ts'
import { untilAtRest, untilHealthy } from '../systems/steady-state.ts'
import { Cluster, runCommand } from '../systems/sunwise-servers.ts'

const tags = 12
const keysPerTag = 200_000
const bucket = 'archive'
const stepMsMax = 900_000
/** Idle compactions begin after a pause, and are part of a step's cost. */
const quietMs = 12_000

export const largeSteps = ['backup', 'export', 'join', 'rebuild', 'restore'] as const

async function measure(cluster: Cluster, settings: Settings): Promise<Measurement> {
  const data = new Dataset(scaled(settings.keys ?? tags * keysPerTag, settings), mixValueBytes)
  const allBytes = data.count * data.valueBytes
  const endpoint = `--endpoint=${cluster.origins[0]}`
  const backups = join(settings.directory, 'backups')
  const running = () => cluster.nodes.filter(({ isRunning }) => isRunning)
  const atRest = () => untilAtRest(running(), settings.isSmoke ? 200 : quietMs, AbortSignal.timeout(stepMsMax))
  const healthy = () => untilHealthy(running(), AbortSignal.timeout(stepMsMax))
  const metrics: Record<string, number> = {}

  /** `run` returns the bytes of the values that it has moved. */
  const record = async (step: (typeof largeSteps)[number], run: () => Promise<number>): Promise<void> => {
    const before = { ms: performance.now(), command: endedChildrenMicros() }
    let bytes = 0
    const pidsOf = () => running().map(({ pid }) => pid)
    const ofNodes = await stageSecondsOf(pidsOf, async () => {
      bytes = await run()
      metrics[`${step}: MB/s`] = bytes / 1000 / (performance.now() - before.ms)
      if (step !== 'backup' && step !== 'export') await atRest()
    })
    const seconds = { ...ofNodes, command: (endedChildrenMicros() - before.command) / 1e6 }
    let sum = 0
    for (const [stage, each] of Object.entries(seconds)) {
      metrics[`${step}: CPU s/GB of the ${stage}`] = (1e9 * each) / bytes
      sum += each
    }
    metrics[`${step}: CPU s/GB`] = (1e9 * sum) / bytes
  }
  const command = (...words: string[]): Promise<number> => runCommand([...words, endpoint]).then(() => allBytes)

  await using store = connect({ endpoints: cluster.origins, timeoutMs: 30_000 })
  await store.putBucket(bucket, {})
  await fillPartitions(cluster.origins, data, bucket, tags)
  await atRest()
  await record('backup', () => command('backup', 'create', backups))
  await record('export', () => command('export', join(settings.directory, 'export.ndjson'), `--bucket=${bucket}`))

  let shareBytes = 0
  await record('join', async () => {
    await cluster.addNode()
    await healthy()
    shareBytes = data.valueBytes * (await readMetric(cluster.nodes.at(-1)!, 'sunwise_shard_records'))
    return shareBytes
  })
  const joined = cluster.nodes.at(-1)!
  const nodeId = await joined.nodeId()
  await joined.kill()
  await record('rebuild', async () => {
    await cluster.remove(nodeId)
    await healthy()
    return shareBytes
  })

  await store.deleteBucket(bucket)
  await atRest()
  await record('restore', () => command('backup', 'restore', backups))
  metrics['plain copy: CPU s/GB'] = await plainCopySecondsPerGb(settings.directory, allBytes)
  return { value: metrics['join: CPU s/GB']!, metrics }
}

export const movingLargePartitions: Case = {
  name: 'moving-large-partitions',
  title: 'Three nodes: the CPU time of a join with large partitions',
  setup: `${tags} partitions, each with 200K keys of 1,000 bytes. One shard and 288 MiB of memory per node, no limit on the transfer rate. A fourth node joins, dies and is removed. A step that writes ends when the nodes are quiet again, so its CPU time includes the compactions that it causes.`,
  unit: 'CPU s/GB',
  estimatedSeconds: 480,
  startsEmpty: true,
  runsOnce: true,
  async sunwise(settings) {
    const cluster = await Cluster.found(settings.directory)
    return { run: () => measure(cluster, settings), close: () => cluster.processes.close() }
  },
  baselines: [],
}

/** How fast the commands and a join move all data, what they cost, and how much clients notice them. */

import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../harness/build.ts'
import { type Case, type Measurement, type Metrics, type Settings, scaled } from '../harness/case.ts'
import { cpuMicrosOf, endedChildrenMicros, peakResidentBytes } from '../harness/machine.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { Dataset, mixValueBytes } from '../load/dataset.ts'
import { httpGetsAndPuts } from '../load/http-requests.ts'
import { fill } from '../systems/fill.ts'
import { unpipelined, warmUpWith } from '../systems/server-under-load.ts'
import { untilAtRest, untilHealthy } from '../systems/steady-state.ts'
import { measureSlowdown } from '../systems/sunwise-client.ts'
import { Cluster, runCommand } from '../systems/sunwise-servers.ts'

const movedKeys = 300_000
export const clientPerSecond = 500
const bucket = 'archive'
const stepMsMax = 600_000

export const stepsAlone = ['backup', 'restore', 'export', 'import'] as const
export const stepsWithClient = ['backup', 'restore', 'join'] as const

type Step = { readonly bytes: number; run(): Promise<unknown> }

/** Returns the rate and the CPU time of a step that has the machine to itself. */
async function measureAlone({ nodes }: Cluster, { bytes, run }: Step): Promise<Metrics> {
  const nodeMicros = (): number => nodes.reduce((sum, { pid }) => sum + cpuMicrosOf(pid), 0)
  const before = { ms: performance.now(), nodes: nodeMicros(), command: endedChildrenMicros() }
  await run()
  return {
    'MB/s': bytes / 1000 / (performance.now() - before.ms),
    'CPU s/GB of the nodes': (1000 * (nodeMicros() - before.nodes)) / bytes,
    'CPU s/GB of the command': (1000 * (endedChildrenMicros() - before.command)) / bytes,
  }
}

/** Returns the rate of a step while a client reads and writes `data`, and what that client sees. */
async function measureWithClient(cluster: Cluster, step: Step, data: Dataset, { isSmoke }: Settings): Promise<Metrics> {
  const load = isSmoke ? { perSecond: 10, phaseMs: 300 } : { perSecond: clientPerSecond, phaseMs: 5000 }
  let tookMs = 0
  const { metrics } = await measureSlowdown(cluster, data, load, async (phase) => {
    const startMs = performance.now()
    const sendRequests = async (): Promise<void> => {
      while (tookMs === 0) await phase()
    }
    await Promise.all([step.run().finally(() => (tookMs = performance.now() - startMs)), sendRequests()])
  })
  return { 'MB/s with a client': step.bytes / 1000 / tookMs, ...metrics }
}

async function measure(cluster: Cluster, settings: Settings): Promise<Measurement> {
  const data = new Dataset(scaled(movedKeys, settings), mixValueBytes)
  const clientData = new Dataset(scaled(1000, settings), mixValueBytes)
  const bytes = data.count * data.valueBytes
  const endpoint = `--endpoint=${cluster.origins[0]}`
  const target = [join(settings.directory, 'backups'), endpoint]
  const file = [join(settings.directory, 'export.ndjson'), `--bucket=${bucket}`, endpoint]
  const addNode = async (): Promise<void> => {
    await cluster.addNode()
    await untilHealthy(cluster.nodes, AbortSignal.timeout(stepMsMax))
  }
  const steps = {
    backup: { bytes, run: () => runCommand(['backup', 'create', ...target]) },
    restore: { bytes, run: () => runCommand(['backup', 'restore', ...target, '--overwrite']) },
    export: { bytes, run: () => runCommand(['export', ...file]) },
    import: { bytes, run: () => runCommand(['import', ...file]) },
    // The fourth node gets three of four partitions.
    join: { bytes: 0.75 * bytes, run: addNode },
  }
  await using store = connect({ endpoints: cluster.origins, timeoutMs: 30_000 })
  const metrics: Record<string, number> = {}
  const record = async (name: keyof typeof steps, measureStep: (step: Step) => Promise<Metrics>): Promise<void> => {
    if (name === 'restore' || name === 'import') await store.deleteBucket(bucket)
    if (name === 'import') await store.putBucket(bucket, {})
    await untilAtRest(cluster.nodes, settings.isSmoke ? 200 : 6000, AbortSignal.timeout(stepMsMax))
    for (const [figure, value] of Object.entries(await measureStep(steps[name]))) metrics[`${name}: ${figure}`] = value
  }

  await store.putBucket(bucket, {})
  await fill(cluster.origins, data, () => bucket)
  for (const name of stepsAlone) await record(name, (step) => measureAlone(cluster, step))

  // Cold code is slow, which would make the steps look harmless in comparison. That includes the client.
  await cluster.load(clientData, 'default')
  const load = { ...unpipelined, ports: cluster.ports, requests: httpGetsAndPuts(clientData) }
  metrics['warm-up s'] = (await warmUpWith(cluster.processes, load, warmUpLimitsOf(settings))).seconds
  await measureWithClient(cluster, { bytes, run: () => delay(1) }, clientData, settings)
  let failures = 0
  for (const name of stepsWithClient) {
    await record(name, (step) => measureWithClient(cluster, step, clientData, settings))
    failures += metrics[`${name}: failed requests`]!
  }
  metrics['peak resident MB'] = Math.max(...cluster.nodes.map(({ pid }) => peakResidentBytes(pid))) / 1e6
  return { value: failures, metrics }
}

export const movingData: Case = {
  name: 'moving-data',
  title: 'Three nodes: backup, restore, export, import and join',
  setup: `300K keys of 1,000 bytes, one shard and 288 MiB of memory per node, no limit on the transfer rate. First alone, then while a client sends ${clientPerSecond} requests per second to another bucket, half of them puts.`,
  unit: 'failed requests',
  limit: 0,
  estimatedSeconds: 440,
  startsEmpty: true,
  runsOnce: true,
  async sunwise(settings) {
    const cluster = await Cluster.found(settings.directory)
    return { run: () => measure(cluster, settings), close: () => cluster.processes.close() }
  },
  baselines: [],
}

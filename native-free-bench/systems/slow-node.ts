/**
 * Measures the p99 of a steady load while each of the slow faults strikes one of three nodes.
 *
 * Every round has a new cluster. Sunwise distrusts a node for longer after each relapse, so in one
 * cluster the later faults would strike nodes that have already given up their work.
 */
import { connect as connectHttp2 } from 'node:http2'
import { createHistogram } from 'node:perf_hooks'
import { connect } from '../harness/build.ts'
import type { Measurement, Settings, System } from '../harness/case.ts'
import { closedLoop, openLoop } from '../load/calls.ts'
import { Dataset, keyText } from '../load/dataset.ts'
import { callEtcd, putMethod, putRequest, rangeMethod, rangeRequest, startEtcd } from './etcd.ts'
import { waitUntil } from './processes.ts'
import { slowFaults } from './slow-faults.ts'
import { Cluster } from './sunwise-servers.ts'

export type BucketKind = 'available' | 'strong'

export const noFault = 'no fault'
export const callsPerSecond = 200
export const measuredSeconds = 5
/** The start of a fault is measured apart. etcd does not adapt to these faults, so it needs less time. */
export const onsetSeconds = { sunwise: 5, etcd: 0.5 }
/** Only Sunwise has code to compile. */
export const warmUpSeconds = { sunwise: 20, etcd: 1 }
/** More than the calls that become due in the longest pause. */
const inFlightMax = 128

export const p99Metric = (kind: BucketKind, fault: string): string => `${kind} p99 ms (${fault})`
export const onsetOf = (fault: string): string => `onset of ${fault}`

type Options = Settings & { readonly keyCount: number }

type Subject = {
  readonly product: keyof typeof onsetSeconds
  /** These loads run at the same time. */
  readonly loads: readonly { readonly kind: BucketKind; send(isPut: boolean, record: number): Promise<unknown> }[]
  /** Waits until the previous fault has no effect on the next, and returns the process to slow down. */
  nextVictim(): Promise<number>
}

export function sunwise(options: Options): System {
  return withNewClusters(options, async (held, data) => {
    const cluster = await Cluster.start(options.directory, data)
    held.defer(() => cluster.processes.close())
    await cluster.load(data, 'strong')
    const loads = (['available', 'strong'] as const).map((kind) => {
      const bucket = held.use(connect({ endpoints: cluster.origins })).bucket(kind === 'strong' ? kind : 'default')
      const send = (isPut: boolean, record: number): Promise<unknown> =>
        isPut ? bucket.put(keyText(record), data.value(record)) : bucket.get(keyText(record))
      return { kind, send }
    })
    // Each fault strikes another node, which still leads at least its share of the partitions.
    const victims = cluster.nodes.map(({ pid }) => pid)
    const nextVictim = async (): Promise<number> => {
      await waitUntil(
        'no node is slow',
        async () => !(await haveMetric(cluster.ports, /^sunwise_node_slow\S+ 1$/m)).includes(true),
      )
      return victims.shift()!
    }
    return { product: 'sunwise', loads, nextVictim }
  })
}

export function etcd(options: Options & { readonly victim: 'leader' | 'follower' }): System {
  return withNewClusters(options, async (held, data) => {
    const { ports, pids, processes } = await startEtcd(options.directory, data)
    held.defer(() => processes.close())
    const sessions = ports.map((port) => held.adopt(connectHttp2(`http://127.0.0.1:${port}`), (each) => each.destroy()))
    let calls = 0
    const send = (isPut: boolean, record: number): Promise<unknown> => {
      // etcd's own client also uses the members in turn.
      const session = sessions[calls++ % sessions.length]!
      return isPut
        ? callEtcd(session, putMethod, putRequest(data, record))
        : callEtcd(session, rangeMethod, rangeRequest(record, false))
    }
    const nextVictim = async (): Promise<number> => {
      const leads = await haveMetric(ports, /^etcd_server_is_leader 1$/m)
      if (!leads.includes(true)) throw new Error('etcd has no leader')
      return pids[leads.indexOf(options.victim === 'leader')]!
    }
    return { product: 'etcd', loads: [{ kind: 'strong', send }], nextVictim }
  })
}

/** Returns for each server whether its metrics have this line. */
function haveMetric(ports: readonly number[], line: RegExp): Promise<boolean[]> {
  return Promise.all(
    ports.map(async (port) => line.test(await (await fetch(`http://127.0.0.1:${port}/metrics`)).text())),
  )
}

function withNewClusters(
  options: Options,
  start: (held: AsyncDisposableStack, data: Dataset) => Promise<Subject>,
): System {
  const data = new Dataset(options.keyCount, 1000)
  const run = async (): Promise<Measurement> => {
    await using held = new AsyncDisposableStack()
    return await measure(await start(held, data), data, options.isSmoke ? 100 : 1000)
  }
  return { run, close() {} }
}

/** The value is the p99 of the strongly consistent load under its worst fault. */
async function measure({ product, loads, nextVictim }: Subject, data: Dataset, secondMs: number): Promise<Measurement> {
  const metrics: Record<string, number> = {}
  let failures = 0
  const callers = loads.map(({ kind, send }) => ({
    kind,
    call: (count: number) => send(count % 2 === 0, data.nextIndex()).catch(() => failures++),
  }))
  const phase = (name: string, seconds: number): Promise<unknown> =>
    Promise.all(
      callers.map(async ({ kind, call }) => {
        const latency = createHistogram()
        await openLoop({ durationMs: seconds * secondMs, perSecond: callsPerSecond }, inFlightMax, latency, call)
        metrics[p99Metric(kind, name)] = latency.percentile(99) / 1e6
      }),
    )
  await Promise.all(callers.map(({ call }) => closedLoop({ durationMs: warmUpSeconds[product] * secondMs }, 16, call)))
  // The full load of the warm-up leaves work behind, which would make the faults look cheap.
  await phase(onsetOf(noFault), onsetSeconds[product] / 2)
  await phase(noFault, measuredSeconds)
  for (const { name, begin } of slowFaults) {
    await using _fault = await begin(await nextVictim())
    await phase(onsetOf(name), onsetSeconds[product])
    await phase(name, measuredSeconds)
  }
  const value = Math.max(...slowFaults.map(({ name }) => metrics[p99Metric('strong', name)]!))
  return { value, metrics: { ...metrics, 'failed requests': failures } }
}

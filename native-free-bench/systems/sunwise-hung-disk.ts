/** Three Sunwise servers. In each round, all syncs of another one hang. */
import { join } from 'node:path'
import { faultEnvironment, hangCalls } from '../../test/process/faults.ts'
import { connect } from '../harness/build.ts'
import type { Measurement, System } from '../harness/case.ts'
import { closedLoop } from '../load/calls.ts'
import { Dataset, keyText } from '../load/dataset.ts'
import { waitUntil } from './processes.ts'
import { Cluster } from './sunwise-servers.ts'

type Options = { readonly directory: string; readonly keys: number; readonly phaseMs: number }

/** Compares the puts per second in three phases: before the hang, while it is noticed, and after that. */
export async function hungDisk({ directory, keys, phaseMs }: Options): Promise<System> {
  const data = new Dataset(keys)
  const ordersOf = (node: number): string => join(directory, `orders-${node}`)
  const cluster = await Cluster.found(directory, {
    environmentOf: (node) => faultEnvironment({ data: directory, orders: ordersOf(node) }),
  })
  let round = 0
  const run = async (): Promise<Measurement> => {
    await waitUntil('the cluster has recovered', async () => {
      const response = await fetch(`${cluster.nodes[0]!.origin}/v1/status`)
      return ((await response.json()) as { health: string }).health === 'ok'
    })
    await using client = connect({ endpoints: cluster.nodes.map(({ origin }) => origin) })
    let failures = 0
    const rateOf = async (name: string): Promise<number> => {
      const bucket = client.bucket(name)
      let failed = 0
      const { calls, perSecond } = await closedLoop({ durationMs: phaseMs }, 32, () => {
        const index = data.nextIndex()
        return bucket.put(keyText(index), data.value(index)).catch(() => failed++)
      })
      failures += failed
      return perSecond * (1 - failed / calls)
    }
    const phase = () => Promise.all([rateOf('default'), rateOf('strong')])
    const before = await phase()
    const ratios = async () => (await phase()).map((rate, index) => rate / before[index]!)
    const resume = await hangCalls(ordersOf(round++ % cluster.nodes.length), 0, ['fsync', 'fdatasync'])
    const atFirst = await ratios()
    const [available, strong] = (await ratios()) as [number, number]
    resume()
    return {
      value: Math.min(available, strong),
      metrics: {
        'x available': available,
        'x strong': strong,
        'x at first': Math.min(...atFirst),
        'failed requests': failures,
      },
    }
  }
  return { run, close: () => cluster.processes.close() }
}

/** What a strong bucket costs on three nodes, compared with an available one and with etcd. */
import type { Baseline, Case, Start } from '../harness/case.ts'
import { compareAndSwap, type SwapProtocol } from '../load/compare-and-swap.ts'
import { Dataset } from '../load/dataset.ts'
import { httpGets, httpHotIncrements, httpPuts, httpSwap } from '../load/http-requests.ts'
import { etcdSwap, startEtcd, txnMethod } from '../systems/etcd.ts'
import { pipelined, type Servers, underLoad, unpipelined } from '../systems/server-under-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'
import { etcdGet, etcdPut, pipelinedSetup, sunwise, timingOf } from './cluster-get-put.ts'

const baseline = (usage: string, target: number, start: Start): Baseline => ({ name: 'Sunwise', usage, target, start })

export const strongGet: Case = {
  name: 'strong-get',
  title: 'Three nodes: linearizable read',
  setup: '10K keys in a strong bucket, 64 requests in flight.',
  unit: 'op/s',
  estimatedSeconds: 80,
  sunwise: sunwise(httpGets, 'strong'),
  baselines: [etcdGet(2.5), baseline('quorum read in an available bucket', 0.9, sunwise(httpGets))],
}

export const strongPut: Case = {
  name: 'strong-put',
  title: 'Three nodes: linearizable write',
  setup: '10K keys in a strong bucket, 64 requests in flight. Each goes to any node, not to its leader.',
  unit: 'op/s',
  estimatedSeconds: 45,
  sunwise: sunwise(httpPuts, 'strong'),
  baselines: [etcdPut(1.1)],
}

export const strongPutPipelined: Case = {
  name: 'strong-put-pipelined',
  title: 'Three nodes: linearizable write, pipelined',
  setup: `10K keys in a strong bucket, ${pipelinedSetup}`,
  unit: 'op/s',
  estimatedSeconds: 45,
  sunwise: sunwise(httpPuts, 'strong', pipelined),
  baselines: [etcdPut(2.2, pipelined)],
}

function swaps<Version>(
  start: (directory: string, data: Dataset) => Promise<Servers>,
  protocol: SwapProtocol<Version>,
  grpcMethod?: string,
): Start {
  return async (settings) => {
    const { inFlight } = unpipelined
    // A smoke run must get beyond the writes that create the keys.
    const requests = compareAndSwap(new Dataset(settings.isSmoke ? inFlight : 10_000), inFlight, protocol)
    const servers = await start(settings.directory, new Dataset(1))
    return underLoad(servers, { ...timingOf(settings), inFlight, requests, grpcMethod })
  }
}

export const strongSwap: Case = {
  name: 'strong-swap',
  title: 'Three nodes: compare-and-swap',
  setup: '10K keys, 64 requests in flight. Each requires the version that the previous write of its key returned.',
  unit: 'op/s',
  estimatedSeconds: 65,
  sunwise: swaps((directory, data) => Cluster.start(directory, data, 'strong'), httpSwap),
  baselines: [
    {
      name: 'etcd',
      usage: 'gRPC, transaction',
      program: 'etcd',
      target: 1.2,
      start: swaps(startEtcd, etcdSwap, txnMethod),
    },
  ],
}

export const strongIncrement: Case = {
  name: 'strong-increment',
  title: 'Three nodes: increments of one key',
  setup: '64 requests in flight, through all three nodes.',
  unit: 'op/s',
  estimatedSeconds: 65,
  sunwise: sunwise(httpHotIncrements, 'strong'),
  baselines: [baseline('writes to 10K keys in an available bucket', 1, sunwise(httpPuts))],
}

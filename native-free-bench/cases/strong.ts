/** What a strong bucket costs on three nodes, compared with an available one. */
import type { Baseline, Case, Start } from '../harness/case.ts'
import { httpGets, httpPuts, httpRequest } from '../load/http-requests.ts'
import { sunwise } from './cluster-get-put.ts'

const baseline = (usage: string, target: number, start: Start): Baseline => ({ name: 'Sunwise', usage, target, start })

export const strongGet: Case = {
  name: 'strong-get',
  title: 'Three nodes: linearizable read',
  setup: '10K keys in a strong bucket, 64 requests in flight.',
  unit: 'op/s',
  estimatedSeconds: 125,
  sunwise: sunwise(httpGets, 'strong'),
  baselines: [baseline('quorum read in an available bucket', 0.9, sunwise(httpGets))],
}

export const strongPut: Case = {
  name: 'strong-put',
  title: 'Three nodes: linearizable write',
  setup: '10K keys in a strong bucket, 64 requests in flight. Each goes to any node, not to its leader.',
  unit: 'op/s',
  estimatedSeconds: 125,
  sunwise: sunwise(httpPuts, 'strong'),
  baselines: [baseline('write in an available bucket', 0.7, sunwise(httpPuts))],
}

const increments = (): Uint8Array[] => [httpRequest('POST', '/v1/kv/strong/counter?increment=1', new Uint8Array(0))]

export const strongIncrement: Case = {
  name: 'strong-increment',
  title: 'Three nodes: increments of one key',
  setup: '64 requests in flight, through all three nodes.',
  unit: 'op/s',
  estimatedSeconds: 125,
  sunwise: sunwise(increments, 'strong'),
  baselines: [baseline('writes to 10K keys in an available bucket', 1, sunwise(httpPuts))],
}

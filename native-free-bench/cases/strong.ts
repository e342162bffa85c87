/** What a strong bucket costs on three nodes, compared with an available one and with etcd. */
import type { Case } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { httpGets, httpPuts } from '../load/http-requests.ts'
import { inChild } from '../systems/child-process.ts'
import { etcdGet, etcdPut, sunwise } from './cluster-get-put.ts'

export const strongGet: Case = {
  name: 'strong-get',
  title: 'Three nodes: linearizable read',
  setup: '10K keys in a strong bucket, 64 requests in flight.',
  unit: 'op/s',
  estimatedSeconds: 110,
  sunwise: sunwise(httpGets, 'strong'),
  baselines: [
    etcdGet(2.5),
    { name: 'Sunwise', usage: 'quorum read in an available bucket', target: 0.9, start: sunwise(httpGets) },
  ],
}

export const strongPut: Case = {
  name: 'strong-put',
  title: 'Three nodes: linearizable write',
  setup: '10K keys in a strong bucket, 64 requests in flight. Each goes to any node, not to its leader.',
  unit: 'op/s',
  estimatedSeconds: 80,
  sunwise: sunwise(httpPuts, 'strong'),
  baselines: [etcdPut(1.1)],
}

export const signUp: Case = {
  name: 'sign-up',
  title: 'Three nodes: sign-ups with a unique address',
  setup: 'The transaction of the recipe, with all keys under one tag. One client has 64 calls in flight.',
  unit: 'op/s',
  estimatedSeconds: 60,
  sunwise: (settings) => inChild('sunwise-client', 'signUps', { ...settings, warmUp: warmUpLimitsOf(settings) }),
  baselines: [],
}

/** Counters in a merging bucket, compared with other buckets of the same three nodes. */
import type { Case } from '../harness/case.ts'
import { httpGets, httpHotIncrements, httpIncrements, httpPuts } from '../load/http-requests.ts'
import { pipelined } from '../systems/server-under-load.ts'
import { counterBucket, pipelinedSetup, sunwise } from './cluster-get-put.ts'

const mergingIncrement: Case = {
  name: 'merging-increment',
  title: 'Three nodes: increments of different keys in a merging bucket',
  setup: `10K keys, ${pipelinedSetup}`,
  unit: 'op/s',
  estimatedSeconds: 65,
  sunwise: sunwise(httpIncrements, counterBucket, pipelined),
  baselines: [
    {
      name: 'Sunwise',
      usage: 'puts in an available bucket',
      target: 0.4,
      start: sunwise(httpPuts, 'default', pipelined),
    },
  ],
}

const mergingHotKey: Case = {
  name: 'merging-hot-key',
  title: 'Three nodes: increments of one key in a merging bucket',
  setup: '64 requests in flight, through all three nodes.',
  unit: 'op/s',
  estimatedSeconds: 65,
  sunwise: sunwise(httpHotIncrements, counterBucket),
  baselines: [
    { name: 'Sunwise', usage: 'in a strong bucket', target: 0.5, start: sunwise(httpHotIncrements, 'strong') },
  ],
}

const mergingGet: Case = {
  name: 'merging-get',
  title: 'Three nodes: read of a counter in a merging bucket',
  setup: `10K keys, ${pipelinedSetup}`,
  unit: 'op/s',
  estimatedSeconds: 65,
  sunwise: sunwise(httpGets, counterBucket, pipelined),
  baselines: [{ name: 'Sunwise', usage: 'a plain value', target: 0.7, start: sunwise(httpGets, 'default', pipelined) }],
}

export const mergingCases: readonly Case[] = [mergingIncrement, mergingHotKey, mergingGet]

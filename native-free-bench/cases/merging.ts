/** Counters in a merging bucket, compared with other buckets of the same three nodes. */
import type { Case } from '../harness/case.ts'
import { httpHotIncrements, httpIncrements, httpPuts } from '../load/http-requests.ts'
import { pipelined } from '../systems/server-under-load.ts'
import { counterBucket, sunwise } from './cluster-get-put.ts'

const mergingIncrement: Case = {
  name: 'merging-increment',
  title: 'Three nodes: increments of different keys in a merging bucket',
  setup: '10K keys, 384 requests in flight. Sunwise has 12 connections with 32 requests each.',
  unit: 'op/s',
  estimatedSeconds: 95,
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
  estimatedSeconds: 95,
  sunwise: sunwise(httpHotIncrements, counterBucket),
  baselines: [
    { name: 'Sunwise', usage: 'in a strong bucket', target: 0.5, start: sunwise(httpHotIncrements, 'strong') },
  ],
}

export const mergingCases: readonly Case[] = [mergingIncrement, mergingHotKey]

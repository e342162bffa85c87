/** All cases, in the order of the help. */

import type { Case } from '../harness/case.ts'
import { clientGet, clientPut } from './client-get-put.ts'
import { clusterKill, clusterSlowNode } from './cluster-faults.ts'
import { clusterFirstSecond } from './cluster-first-second.ts'
import { clusterGet, clusterPut } from './cluster-get-put.ts'
import { clusterIdle } from './cluster-idle.ts'
import { clusterOverload } from './cluster-overload.ts'
import { coldGetConcurrent } from './cold-get.ts'
import { everyCallCases } from './every-call.ts'
import { everydayCases } from './everyday.ts'
import { httpGet, httpPut } from './http-get-put.ts'
import { largeCluster, largeNode, soak } from './long-runs.ts'
import { memoryGet } from './memory-get.ts'
import { mergingCases } from './merging.ts'
import { microCases } from './micro.ts'
import { mixCpu, mixCpuUnpipelined, mixLatency } from './mix.ts'
import { mixFiveNodes } from './mix-five-nodes.ts'
import { mixRates } from './mix-rates.ts'
import { movingData } from './moving-data.ts'
import { movingLargePartitions } from './moving-large-partitions.ts'
import { redisCases } from './redis.ts'
import { shardScaling } from './shard-scaling.ts'
import { sitesCases } from './sites.ts'
import { signUp, strongGet, strongPut } from './strong.ts'
import { syncedPut } from './synced-put.ts'
import { tableFill1kb } from './table-fill.ts'
import { tableGet } from './table-get.ts'
import { unsyncedPut } from './unsynced-put.ts'
import { ycsb } from './ycsb.ts'

export const allCases: readonly Case[] = [
  ...everydayCases,
  ...everyCallCases,
  ...[memoryGet, tableGet, coldGetConcurrent, syncedPut, unsyncedPut, tableFill1kb],
  ...ycsb,
  ...[httpGet, httpPut, clientGet, clientPut, shardScaling],
  ...[
    clusterGet,
    clusterPut,
    clusterOverload,
    clusterKill,
    clusterSlowNode,
    movingData,
    movingLargePartitions,
    clusterFirstSecond,
    clusterIdle,
  ],
  ...[strongGet, strongPut, signUp],
  ...mergingCases,
  ...sitesCases,
  ...redisCases,
  ...[mixCpu, mixCpuUnpipelined, mixRates, mixFiveNodes, mixLatency],
  ...microCases,
  ...[soak, largeCluster, largeNode],
]

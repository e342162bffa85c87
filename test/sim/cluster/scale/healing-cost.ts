/**
 * Measures how long a cluster takes to rebuild the copies of a dead member, and what each node
 * spends on messages and memory. Nodes have the same amount of data at every size of the cluster.
 *
 * A simulator cannot hold the data of hundreds of servers. So the data and the repair rate are both
 * divided by `scale`, and copying takes as long as in production. Other repair messages keep their
 * size, so they take a larger share of the rate than in production.
 *
 * `node test/sim/cluster/scale/healing-cost.ts` writes docs/evidence/healing.json.
 * `node docs/scripts/readme.ts --tables` then updates docs/contributing/test-reports.md.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { HealingEvidence } from '../../../../docs/scripts/scale.ts'
import { stageOfMoves } from '../../../../src/cluster/topology/moves.ts'
import { Limits, RepairLimits } from '../../../../src/config.ts'
import { sourceUnderTest } from '../../../runner/source-under-test.ts'
import { lowerLimits } from '../../../support/limits.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { LargeCluster, pollMs } from './large-cluster.ts'

/** What the nodes cost in one period. */
export type NodeCost = {
  /** Messages that a node sends per second: the mean, and those of the node that sends most. */
  readonly messagesPerSecond: number
  readonly messagesPerSecondMax: number
  /**
   * The JavaScript heap, divided by the size of the cluster, in which a dead node still counts. It has
   * the state of the protocols, but not the data.
   */
  readonly heapBytes: number
}

export type HealingCost = {
  readonly nodes: number
  readonly bytesPerNode: number
  /** Time from the eviction until all copies exist again. */
  readonly healMs: number
  /** That time by the stage of the moves. `stable` is the time between waves. */
  readonly stagesMs: Readonly<Record<string, number>>
  readonly idle: NodeCost
  readonly healing: NodeCost
}

const scale = 1024
const valueBytes = 1000
/** With five nodes, each partition has one key. */
const nodesPerKey = 5
/** Time for the gossip of the start and the last calls of the writes to end. */
const settleMs = 15_000
const idleMs = 7000
/** The heap is measured when copying has run for this time. */
const heapSampleMs = 10 * pollMs
/** A chunk costs a fraction of a second of the repair rate, as in production. */
const scaledLimits = { transferChunkBytesMax: 4 * 1024, repairStepBytes: 8 * 1024 }

/** Kills one of `nodes` members, which must be a multiple of `nodesPerKey`. */
export function measureHealing(nodes: number): HealingCost {
  using _ = lowerLimits(scaledLimits)
  const heapBefore = heapBytes()
  const cluster = new LargeCluster({
    seed: 'healing cost',
    members: nodes,
    spares: 0,
    hasZones: false,
    hasMoreMemory: true,
    keysPerPartition: nodes / nodesPerKey,
    valueBytes,
    repairBytesPerSecond: RepairLimits.repairBytesPerSecondDefault / scale,
  })
  const { sim } = cluster
  const heapPerNode = (): number => Math.round((heapBytes() - heapBefore) / nodes)
  cluster.start()
  // As in a large node, nearly all data is in tables, whose reads count against the repair rate.
  for (const node of sim.nodes) node.flush()
  sim.pass(settleMs)
  // The simulator's own records must not count as the memory of nodes.
  sim.history.writes.length = 0
  const idle = { ...countMessages(sim, () => sim.pass(idleMs)), heapBytes: heapPerNode() }

  const dead = sim.nodes.at(-1)!
  dead.kill()
  cluster.untilEvicted([dead])
  const stagesMs: Record<string, number> = {}
  let healingHeapBytes = 0
  const messages = countMessages(sim, () =>
    cluster.until('all copies exist again', () => {
      const stage = stageOfMoves(sim.topology)
      if (stage === 'streaming' && stagesMs[stage] === heapSampleMs) healingHeapBytes = heapPerNode()
      if (cluster.hasRebuilt(dead)) return true
      stagesMs[stage] = (stagesMs[stage] ?? 0) + pollMs
      return false
    }),
  )
  const healMs = Object.values(stagesMs).reduce((sum, ms) => sum + ms, 0)
  const bytesPerNode = Math.round((sim.bucket.replicationFactor * Limits.partitions * valueBytes) / nodesPerKey)
  return { nodes, bytesPerNode, healMs, stagesMs, idle, healing: { ...messages, heapBytes: healingHeapBytes } }
}

function countMessages(sim: ClusterSim, period: () => void): Omit<NodeCost, 'heapBytes'> {
  const { network, events } = sim
  const counts = new Map(sim.nodes.flatMap(({ name, isUp }) => (isUp ? [[name, 0]] : [])))
  const { send } = network
  network.send = (from, to, bytes) => {
    counts.set(from, counts.get(from)! + 1)
    return send.call(network, from, to, bytes)
  }
  const beganMs = events.nowMs
  period()
  network.send = send
  const rates = [...counts.values()].map((count) => (1000 * count) / (events.nowMs - beganMs))
  const mean = rates.reduce((sum, rate) => sum + rate, 0) / rates.length
  return { messagesPerSecond: Math.round(mean), messagesPerSecondMax: Math.round(Math.max(...rates)) }
}

function heapBytes(): number {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc')
  // Some garbage survives one collection.
  collect()
  collect()
  return process.memoryUsage().heapUsed
}

if (import.meta.main) {
  const { commit, isModified } = sourceUnderTest()
  // The first run also fills the heap with compiled code.
  measureHealing(nodesPerKey)
  const costs = [5, 50, 200].map((nodes) => measureHealing(nodes))
  const evidence: HealingEvidence = { at: new Date().toISOString(), commit, isModified, scale, costs }
  const path = join(import.meta.dirname, '../../../../docs/evidence/healing.json')
  writeFileSync(path, `${JSON.stringify(evidence, undefined, 2)}\n`)
}

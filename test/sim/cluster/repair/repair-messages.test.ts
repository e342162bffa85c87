/** Comparing equal replicas costs a message per peer, not an exchange per partition. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { movesLeft } from '../../../../src/cluster/topology/moves.ts'
import type { Counts } from '../../../support/counts.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'

const keyCount = 5000
/** The pauses of an idle node in production. */
const pauses = { exchangePauseMs: 50, stabilityPauseMs: 6400 }

/** Starts a cluster with a few small keys in each partition, and lets it compare them. */
function filledCluster(nodes: number, members: number): ClusterSim {
  const options = { seed: 'messages', nodes, members, operations: 0, faults: [], hasMoreMemory: true }
  const sim = new ClusterSim({ ...options, ...pauses })
  const client = new SimClient(sim).start()
  for (let first = 0; first < keyCount; first += 100) {
    const write = (_: unknown, index: number) =>
      client.begin(sim.nodes[0]!, `key${first + index}`, 'value', { w: 'all' })
    const attempts = Array.from({ length: 100 }, write)
    assert.ok(sim.passUntil(() => attempts.every(({ isDone }) => isDone), 10_000))
    for (const { error } of attempts) assert.ifError(error)
  }
  sim.pass(10_000)
  return sim
}

/** Counts the requests and responses about whole partitions during `work`, by type. No client lists keys. */
function messagesOf(sim: ClusterSim, work: () => void): Counts {
  const counts: Record<string, number> = {}
  const endTap = tapData(sim, ({ type, message }) => {
    if (message !== undefined) counts[type] = (counts[type] ?? 0) + 1
    return true
  })
  work()
  endTap()
  return counts
}

const totalOf = (counts: Counts): number => Object.values(counts).reduce((sum, count) => sum + count, 0)

/** Advances time until all partitions have moved, and their old replicas have handed them over. */
function passUntilMoved(sim: ClusterSim): void {
  assert.ok(sim.passUntil(() => movesLeft(sim.topology) > 0, 10_000))
  const endMs = sim.events.nowMs + 300_000
  while (!sim.isAtRest || sim.nodes.some(({ node }) => node.repair.replicaManager.leftOver.length > 0)) {
    assert.ok(sim.events.nowMs < endMs, `The moves do not end: ${sim.explain()}`)
    sim.pass(100)
  }
}

/** Messages per moved partition: a fifth of what an exchange for each pair of replicas needs. */
const bounds = [
  { nodes: 4, join: 10.26 / 5, leave: 10.27 / 5 },
  { nodes: 12, join: 12.6 / 5, leave: 12.93 / 5 },
] as const

for (const { nodes, ...most } of bounds) {
  for (const change of ['join', 'leave'] as const) {
    test(`Repair messages: few are needed when one of ${nodes} nodes with little data ${change}s (nightly)`, (t) => {
      const sim = filledCluster(nodes, change === 'join' ? nodes - 1 : nodes)
      const [before, beganMs] = [sim.topology, sim.events.nowMs]
      const counts = messagesOf(sim, () => {
        sim[change](sim.nodes.at(-1)!.name)
        passUntilMoved(sim)
      })
      const moved = sim.topology.partitions.filter(({ old }, partition) =>
        old.some((nodeId) => !before.partitions[partition]!.old.includes(nodeId)),
      ).length
      const each = totalOf(counts) / moved
      const text = `${moved} partitions moved with ${each.toFixed(2)} messages each: ${JSON.stringify(counts)}`
      t.diagnostic(`${text}, in ${Math.round(sim.events.nowMs - beganMs)} ms`)
      assert.ok(each <= most[change], text)
      sim.dispose()
    })
  }
}

test('Repair messages: an idle cluster compares all its partitions with one request per peer (nightly)', (t) => {
  const sim = filledCluster(3, 3)
  const beganMs = sim.nodes[0]!.clock.epochMs()
  const isCompared = (): boolean =>
    sim.nodes.every(({ node }) =>
      node.repair.backlogs.repairStatus().every(({ equalAsOfMs = 0 }) => equalAsOfMs > beganMs),
    )
  const {
    attest = 0,
    attestResponse = 0,
    ...counts
  } = messagesOf(sim, () => {
    for (let steps = 0; !isCompared(); steps++) {
      assert.ok(steps < 3000, 'All partitions are compared')
      sim.pass(100)
    }
  })
  const tookMs = sim.nodes[0]!.clock.epochMs() - beganMs
  const peers = 3 * 2
  const text = `${JSON.stringify(counts)} and ${attest + attestResponse} for stability in ${tookMs} ms`
  t.diagnostic(text)
  // One request and its response for each peer. A node's next round may begin before the last node ends its first.
  assert.ok(totalOf(counts) <= 2 * (peers + 2), text)
  assert.ok(attest <= peers * Math.ceil(tookMs / pauses.stabilityPauseMs), text)
  sim.dispose()
})

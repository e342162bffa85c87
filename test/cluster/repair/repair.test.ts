import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterSim } from '../../sim/cluster/cluster-sim.ts'

test('Repair: has work from the moment that a partition may differ until an exchange has ended', () => {
  const sim = new ClusterSim({ seed: 'work', nodes: 3, operations: 0, faults: [] })
  sim.start()
  const { repair } = sim.nodes[0]!.node
  assert.ok(sim.passUntil(() => !repair.hasWork, 60_000))
  const { ended } = repair.exchanges
  repair.tracker.markDirty(repair.replicaManager.held[0]!.partition, sim.nodes[1]!.nodeId)
  assert.ok(repair.hasWork)
  assert.ok(sim.passUntil(() => !repair.hasWork, 60_000))
  assert.ok(repair.exchanges.ended > ended)
  sim.dispose()
})

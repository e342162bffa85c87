/** An epoch costs a node what it changes, and not what the topology contains. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TopologyReplicaMap } from '../../../../src/cluster/replica/topology-replica-map.ts'
import { Limits } from '../../../../src/config.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { SimClient } from '../sim-client.ts'

test('Epochs: a stage of a move keeps the buckets, and computes few routes again (slow)', (t) => {
  const sim = new ClusterSim({ seed: 'epoch cost', nodes: 4, members: 3, operations: 0, faults: [] })
  new SimClient(sim).start()
  const { node } = sim.nodes[0]!
  const routeAllAt = (stage: string) => {
    assert.ok(sim.passUntil(() => node.topology!.partitions.some((each) => each.stage === stage), 10_000))
    for (let partition = 0; partition < Limits.partitions; partition++) node.leadersOf(partition)
    return node.topology!
  }
  sim.join(sim.nodes.at(-1)!.name)
  const before = routeAllAt('writeBothReadOld')
  const { mock } = t.mock.method(TopologyReplicaMap.prototype, 'writersOf')
  const after = routeAllAt('streaming')
  assert.ok(mock.callCount() < Limits.partitions / 4, `${mock.callCount()} calls`)
  assert.ok(after.buckets === before.buckets, 'Other buckets would be sent to all threads')
  sim.dispose()
})

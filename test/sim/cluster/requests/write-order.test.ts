/** Successive writes without a context keep their order, however wrong the clocks are. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { partFromData, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const dayMs = 86_400_000

function simCluster(seed: string, options: Partial<ClusterSimOptions>) {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys: ['key'], ...options })
  const client = new SimClient(sim).start()
  return { sim, client, replicas: sim.replicasOf('key') as [SimNode, SimNode, SimNode] }
}

test('Write order: a quorum write replaces the one before it, whatever the clocks say (slow)', () => {
  for (const conflict of ['siblings', 'lww'] as const) {
    const { sim, client, replicas } = simCluster('wrong clocks', { nodes: 5, conflict, exchangePauseMs: 1e9 })
    const { random } = sim
    for (let round = 0; round < 60; round++) {
      const at = random.pick(sim.nodes)
      at.clock.jumpEpoch(random.pick([-1, 1]) * random.pick([5, 400, 90_000, dayMs]))
      // One replica misses the write, so it may apply the next one without knowing this one.
      const missing = random.pick(replicas.filter((node) => node !== at))
      sim.network.cut(at.name, missing.name)
      const value = round % 5 === 4 ? undefined : `${round}`
      client.put(at, 'key', value)
      sim.network.mend()
      // Most writes are not read, because a read would repair that replica.
      if (round % 3 !== 2) continue
      const expected = value === undefined ? [] : [value]
      assert.deepEqual(client.values(missing, 'key'), expected, `${conflict}, round ${round}`)
    }
    sim.dispose()
  }
})

test('Write order: a write replaces a value of which its witness has only a trace in the vector', () => {
  const { sim, client, replicas } = simCluster('trace', { exchangePauseMs: 1e9 })
  const [keeper, witness, behind] = replicas
  const { context } = client.get(keeper, 'key')
  sim.network.cut(keeper.name, behind.name)
  client.put(keeper, 'key', 'earlier', { context })
  // Only the witness replaces the value, by a version that the next stamp drops.
  for (const node of [keeper, behind]) sim.network.cut(witness.name, node.name)
  client.put(witness, 'key', 'between', { w: 'one' })
  sim.pass(10)
  sim.network.mend()
  sim.network.cut(behind.name, keeper.name)
  client.put(behind, 'key', 'later')
  sim.network.mend()
  assert.equal(client.held(keeper, 'key'), 'earlier')
  partFromData(client, witness)
  assert.deepEqual(client.values(behind, 'key'), ['later'])
  sim.dispose()
})

test('Write order: a write wins over a purged tombstone after a restart with the clock set back (slow)', () => {
  const { sim, client, replicas } = simCluster('purged', {})
  const [first, second, third] = replicas
  client.put(first, 'key', 'old', { w: 'all' })
  client.delete(first, 'key', { w: 'all' })
  client.passHorizon()
  // Only the log of this replica keeps the stamp of the delete.
  third.kill()
  sim.passUntilNoticed()
  assert.ok(client.recycleUntil(() => [first, second].every((node) => client.held(node, 'key') === undefined)))
  for (const node of [first, second]) node.kill()
  for (const { clock } of sim.nodes) clock.jumpEpoch(-dayMs)
  for (const node of [first, second]) node.start()
  sim.passUntilNoticed()
  client.put(first, 'key', 'new')
  third.start()
  assert.equal(client.held(third, 'key'), '†')
  sim.passUntilNoticed()
  assert.deepEqual(client.values(third, 'key', 'all'), ['new'])
  sim.dispose()
})

test('Write order: a replica that lost its disk does not vouch for the order of a write', () => {
  const { sim, client, replicas } = simCluster('lost disk', { exchangePauseMs: 1e9 })
  const [keeper, emptied, behind] = replicas
  const mendBehind = partFromData(client, behind)
  client.put(emptied, 'key', 'earlier')
  emptied.loseDisk()
  mendBehind()
  const mendKeeper = partFromData(client, keeper)
  emptied.start()
  sim.passUntilNoticed()
  assert.ok(emptied.node.localShards.isResyncing(partitionOfKey(Buffer.from('key'))))
  assert.equal(client.held(behind, 'key'), undefined)
  // The only replica that still has the value responds last.
  mendKeeper()
  for (const node of [emptied, behind]) sim.network.lag(keeper.name, node.name, 200)
  behind.clock.jumpEpoch(-30_000)
  client.put(behind, 'key', 'later')
  sim.network.endLags()
  assert.deepEqual(client.values(keeper, 'key'), ['later'])
  sim.dispose()
})

test('Write order: a delete fails while the only replica that still has the value is down (slow)', () => {
  const { sim, client, replicas } = simCluster('lost disk, one down', { exchangePauseMs: 1e9 })
  const [keeper, emptied, behind] = replicas
  const mendBehind = partFromData(client, behind)
  client.put(emptied, 'key', 'earlier', { context: client.get(emptied, 'key').context })
  emptied.loseDisk()
  keeper.kill()
  mendBehind()
  emptied.start()
  assert.ok(sim.passUntil(() => emptied.node.topology !== undefined && behind.node.isAlive(emptied.nodeId), 20_000))
  sim.pass(5000)
  const { error } = client.attempt(behind, 'key', undefined)
  assert.deepEqual([error?.code, error?.outcome], ['RESYNCING', 'partial'])
  keeper.start()
  sim.passUntilNoticed()
  client.delete(behind, 'key')
  assert.deepEqual(client.values(keeper, 'key', 'all'), [])
  sim.dispose()
})

test('Write order: below a quorum the clocks decide', () => {
  const { sim, client, replicas } = simCluster('clocks', { exchangePauseMs: 1e9 })
  const [ahead, behind] = replicas
  for (const from of sim.nodes) for (const to of sim.nodes) if (from !== to) sim.network.cut(from.name, to.name)
  ahead.clock.jumpEpoch(400)
  client.put(ahead, 'key', 'earlier', { w: 'one' })
  client.put(behind, 'key', 'later', { w: 'one' })
  sim.network.mend()
  assert.deepEqual(client.values(behind, 'key', 'all'), ['earlier'])
  sim.dispose()
})

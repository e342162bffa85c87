/** Moves and repairs keep their pace beside faults and on slow links. All times are simulated. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { movesLeft } from '../../../../src/cluster/topology/moves.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'

test('Moves: lost messages delay only their own partitions (nightly)', (t) => {
  const sim = new ClusterSim({ seed: 'pace', nodes: 4, members: 3, operations: 0, faults: [], exchangePauseMs: 500 })
  const client = new SimClient(sim).start()
  for (let index = 0; index < 300; index++) client.put(sim.nodes[0]!, `key${index}`, 'value')
  let compares = 0
  tapData(sim, ({ type }) => (type !== 'summarize' && type !== 'compare') || ++compares % 20 > 0)
  sim.join(sim.nodes[3]!.name)
  assert.ok(sim.passUntil(() => movesLeft(sim.topology) > 0, 10_000))
  const beganMs = sim.events.nowMs
  assert.ok(sim.passUntil(() => movesLeft(sim.topology) === 0, 300_000))
  const tookMs = sim.events.nowMs - beganMs
  t.diagnostic(`The join took ${Math.round(tookMs)} ms`)
  assert.ok(tookMs < 65_000)
})

for (const by of ['hints', 'exchanges'] as const) {
  test(`Repair: ${by} bring missed writes in few round trips (slow)`, (t) => {
    const [keys, lagMs] = [4000, 100]
    const limits = by === 'hints' ? { exchangePauseMs: 1e9 } : { hintBytesMax: 1 }
    const sim = new ClusterSim({ seed: by, nodes: 2, operations: 0, faults: [], keys: ['key'], ...limits })
    const client = new SimClient(sim).start()
    const [first, second] = [sim.nodes[0]!, sim.nodes[1]!]
    sim.network.cut(first.name, second.name)
    sim.network.cut(second.name, first.name)
    sim.pass(10_000)
    for (let index = 0; index < keys; index++) client.put(first, `{tag}${index}`, 'value', { w: 1 })
    const { hints, tracker } = first.node.repair
    const writesBefore = second.shard.counts.writes
    sim.network.mend()
    sim.network.lag(first.name, second.name, lagMs)
    assert.ok(sim.passUntil(() => second.shard.counts.writes > writesBefore, 60_000))
    const beganMs = sim.events.nowMs
    assert.ok(sim.passUntil(() => hints.count + tracker.dirtyCount === 0, 300_000))
    const roundTrips = (sim.events.nowMs - beganMs) / lagMs
    t.diagnostic(`${keys} keys took ${Math.round(roundTrips)} round trips`)
    // The small simulated shard limits the pace, so the windows do not open fully.
    assert.ok(roundTrips < 140)
    assert.ok(second.shard.counts.writes - writesBefore >= keys)
  })
}

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Channel } from '../../src/cluster/replica/peer-network.ts'
import { ClusterSim } from '../sim/cluster/cluster-sim.ts'

test('ClusterPeers: only a node whose pause was long logs it, and it blames no other node (slow)', () => {
  const sim = new ClusterSim({ seed: 'paused', nodes: 3, operations: 0, faults: [] })
  sim.start()
  sim.pass(3000)
  sim.nodes[0]!.pause(6000)
  sim.nodes[1]!.pause(500)
  sim.pass(7000)
  const logged = sim.nodes.map(({ events }) => events.map(({ event }) => event))
  assert.deepEqual(
    logged.map((events) => events.filter((event) => event === 'node.paused').length),
    [1, 0, 0],
  )
  assert.ok(!logged[0]!.includes('member.suspected'))
  sim.dispose()
})

test('ClusterPeers: responds to the ping of a node that is not a member', (t) => {
  const sim = new ClusterSim({ seed: 'ping', nodes: 3, operations: 0, faults: [] })
  sim.start()
  const { node } = sim.nodes[0]!
  const { mock } = t.mock.method(node.peers.network, 'sendTo', () => true)
  node.receive({ nodeId: 'new', address: 'new:1' }, Uint8Array.of(Channel.ping))
  assert.deepEqual(mock.calls[0]?.arguments.slice(0, 2), ['new:1', Channel.pong])
  sim.dispose()
})

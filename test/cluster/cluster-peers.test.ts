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

test('ClusterPeers: times round trips again after pings were lost', (t) => {
  const sim = new ClusterSim({ seed: 'lost pings', nodes: 2, operations: 0, faults: [] })
  sim.start()
  const { network, slowNodes } = sim.nodes[0]!.node.peers
  const send = network.send.bind(network)
  let lost = 0
  t.mock.method(network, 'send', (...message: Parameters<typeof send>) => {
    if (message[1] !== Channel.ping || lost > 0) return send(...message)
    lost++
    return true
  })
  assert.ok(sim.passUntil(() => lost > 0, 5000))
  sim.pass(1000)
  const { mock } = t.mock.method(slowNodes.detector, 'recordRoundTrip')
  sim.pass(4000)
  assert.ok(mock.callCount() >= 2, `${mock.callCount()} round trips were timed`)
  sim.dispose()
})

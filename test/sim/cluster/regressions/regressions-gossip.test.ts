/**
 * Famous bugs of gossip and failure detection, each with the steps that showed it elsewhere.
 * README.md lists which bug is tested where.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteBudget } from '../../../../src/base/memory/byte-budget.ts'
import { encodeTopology } from '../../../../src/cluster/topology/topology-codec.ts'
import { topologyLogCodec } from '../../../../src/cluster/topology/topology-log-messages.ts'
import { encodeFrame, FrameDecoder, FrameType } from '../../../../src/node/transport/frame.ts'
import { ClusterSim, idOf } from '../cluster-sim.ts'
import { Channel, tap } from '../message-tap.ts'
import { requestChange } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'
import { type Begun, begin, bucketChange, simCluster } from './topology-stories.ts'

test('Regression: nodes that restarted during a network partition find each other afterwards (slow)', () => {
  const sim = new ClusterSim({ seed: 'halves anew', nodes: 4, operations: 0, faults: [] })
  sim.start()
  sim.pass(5000)
  const sideOf = (node: SimNode): boolean => sim.nodes.indexOf(node) < 2
  for (const from of sim.nodes) {
    for (const to of sim.nodes) if (sideOf(from) !== sideOf(to)) sim.network.cut(from.name, to.name)
  }
  for (const node of sim.nodes) node.kill()
  for (const node of sim.nodes) node.start()
  sim.pass(60_000)
  for (const node of sim.nodes) {
    const seen = sim.nodes.filter(
      (other) => other !== node && node.node.peers.membership.stateOf(other.nodeId) === 'alive',
    )
    assert.deepEqual(seen.map(sideOf), [sideOf(node)], `${node.name} knows its own side`)
  }
  sim.network.mend()
  sim.passUntilNoticed()
  sim.dispose()
})

test('Regression: gossip with a flipped bit. Every single-bit error is detected (slow)', () => {
  const client = simCluster('flipped gossip', { nodes: 4, members: 3 })
  const { sim } = client
  /** One message of each channel and type. */
  const heard = new Map<string, Uint8Array>()
  const end = tap(sim, ({ channel, body }) => {
    if (body.length < 1000) heard.set(`${channel} ${body[1]}`, Uint8Array.of(channel, ...body))
    return true
  })
  sim.join('n3')
  client.put(sim.nodes[0]!, 'key', 'value')
  sim.pass(10_000)
  sim.nodes[2]!.kill()
  sim.passUntilNoticed()
  end()
  assert.ok(heard.size > 10, `${[...heard.keys()]}`)
  let flips = 0
  for (const message of heard.values()) {
    const frame = encodeFrame(1, FrameType.messages, message)
    for (let bit = 0; bit < frame.length * 8; bit++) {
      frame[bit >>> 3]! ^= 1 << (bit & 7)
      const decoder = new FrameDecoder(2 ** 20, new ByteBudget(2 ** 22))
      decoder.version = 1
      // With a wrong length, the decoder may wait for more bytes. It must never deliver the frame.
      decoder.push(frame.slice(), () => assert.fail(`bit ${bit} of a frame`))
      frame[bit >>> 3]! ^= 1 << (bit & 7)
      flips++
    }
  }
  assert.ok(flips > 10_000, `${flips} bits`)
  // Flipped messages that pass all checksums must not stop a node, or keep a node marked as dead.
  for (const [index, message] of [...heard.values()].filter((each) => each[0] === Channel.membership).entries()) {
    for (let bit = 8; bit < message.length * 8; bit++) {
      const flipped = message.slice()
      flipped[bit >>> 3]! ^= 1 << (bit & 7)
      sim.nodes[index % 2]!.receive({ nodeId: idOf('n1'), address: 'n1' }, flipped)
    }
  }
  sim.nodes[2]!.start()
  sim.passUntilNoticed()
  client.put(sim.nodes[2]!, 'key', 'again')
})

/**
 * Nodes that missed many epochs hear of them all at once. Returns the number of whole topologies
 * that each received on average, and the bytes, as multiples of one topology.
 */
function fetchRing(seed: string): { readonly wholes: number; readonly topologies: number } {
  const client = simCluster(seed, { nodes: 12 })
  const { sim } = client
  const [left, right] = [sim.nodes.slice(0, 5), sim.nodes.slice(5)]
  const isLeft = (name: string): boolean => left.some((node) => node.name === name)
  let isHeld = true
  let bytes = 0
  let wholes = 0
  const askedAtMs = new Map<string, number[]>(right.map(({ name }) => [name, []]))
  // Only messages about epochs are withheld from the other side. Requests pass, and each reveals
  // that there is a newer epoch.
  const end = tap(sim, ({ channel, body, from, to }) => {
    if (channel !== Channel.topologyLog) return true
    const { type } = topologyLogCodec.decode(body)!
    if (type === 'have') askedAtMs.get(from)?.push(sim.events.nowMs)
    if (isHeld) return isLeft(from) === isLeft(to)
    bytes += body.length
    if (type === 'whole') wholes++
    return true
  })
  for (let count = 0; count < 120; count++) {
    const requested = requestChange(left[count % 5]!, bucketChange(`bucket${count}`))
    assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
    assert.equal(requested.outcome?.type, 'decided')
  }
  const isThere = (nodes: readonly SimNode[]): boolean =>
    nodes.every(({ node }) => node.topology!.epoch === sim.topology.epoch)
  assert.ok(sim.passUntil(() => isThere(left), 10_000))
  assert.ok(right.every(({ node }) => node.topology!.epoch === 1))
  let isOver = false
  const load = (): void => {
    if (isOver) return
    for (const at of sim.nodes) begin(client, at, `{load${sim.random.below(50)}}key`, 'value')
    sim.events.after(10, load)
  }
  load()
  sim.pass(3000)
  // With high latency, nodes send many messages before the first response arrives.
  sim.network.faults.delayMsMax = 1000
  isHeld = false
  const healedMs = sim.events.nowMs
  assert.ok(
    sim.passUntil(() => isThere(sim.nodes), 10_000),
    'All have the last epoch',
  )
  assert.ok(sim.events.nowMs - healedMs < 10_000)
  sim.pass(2000)
  isOver = true
  end()
  for (const [name, times] of askedAtMs) {
    const inAnySecond = Math.max(...times.map((at) => times.filter((other) => other >= at && other < at + 1000).length))
    assert.ok(inAnySecond <= 30, `${name} queried ${inAnySecond} times in a second`)
  }
  const { length } = encodeTopology(sim.topology)
  return { wholes: wholes / right.length, topologies: bytes / right.length / length }
}

test('Regression: all fetch the ring at once. Nodes catch up within 10 s with few messages (slow)', () => {
  // The numbers depend on the delays, so take the average of several runs.
  const runs = ['ring fetch', 'ring fetch 2', 'ring fetch 3', 'ring fetch 4'].map(fetchRing)
  const meanOf = (of: (run: (typeof runs)[number]) => number): number =>
    runs.reduce((sum, run) => sum + of(run), 0) / runs.length
  assert.ok(meanOf(({ wholes }) => wholes) <= 3, JSON.stringify(runs))
  assert.ok(meanOf(({ topologies }) => topologies) < 3, JSON.stringify(runs))
})

test('Regression: slow member. A node that stalls for 5 s does not make others look dead (slow)', () => {
  const client = simCluster('slow member', { nodes: 5 })
  const { sim } = client
  const slow = sim.nodes[2]!
  const others = sim.nodes.filter((node) => node !== slow)
  sim.passUntilNoticed()
  // Membership messages that arrive during a stall are dropped.
  const end = tap(sim, ({ channel, to }) => channel !== Channel.membership || to !== slow.name || !slow.isPaused)
  const begun: Begun[] = []
  for (let round = 0; round < 12; round++) {
    slow.pause(5000)
    for (let step = 0; step < 70; step++) {
      sim.pass(100)
      // Some writes start just when the node resumes.
      if (step % 10 === 0) begun.push(begin(client, sim.random.pick(others), `{slow${step}}${round}`, 'value'))
      for (const { name, node } of sim.nodes) {
        for (const other of others) {
          if (other.name !== name)
            assert.ok(node.peers.membership.stateOf(other.nodeId) === 'alive', `${name} considers ${other.name} down`)
        }
      }
    }
  }
  end()
  sim.pass(3000)
  // Writes that the slow node should coordinate wait for it, and may time out.
  assert.ok(begun.every(({ outcome }) => outcome !== undefined))
  const acked = begun.filter(({ outcome }) => outcome === 'acked')
  assert.ok(acked.length >= 0.75 * begun.length, `${acked.length} of ${begun.length} writes`)
  sim.passUntilNoticed()
})

/** The return of leadership to the preferred replicas, in the simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import type { ClusterSim } from '../../sim/cluster/cluster-sim.ts'
import { tapData } from '../../sim/cluster/message-tap.ts'
import type { Attempt, SimClient } from '../../sim/cluster/sim-client.ts'
import type { SimNode } from '../../sim/cluster/sim-node.ts'
import { isolate, key, simCluster } from '../../sim/cluster/strong/strong-cluster.ts'

const ledBy = ({ node }: SimNode): number => node.coordinator.kinds.strong.leader.leadership.ledCount
const shortWait = { leadershipWaitMs: 4000 }

/** Returns keys whose preferred replica is `node`. */
function keysOf(sim: ClusterSim, node: SimNode): string[] {
  return Array.from({ length: 300 }, (_, index) => `key ${index}`).filter((name) => sim.replicasOf(name)[0] === node)
}

/** Kills a node, writes keys without it, and waits until it serves again. */
function displace(client: SimClient, node: SimNode, keys: readonly string[], stop = () => node.kill()): void {
  const { sim } = client
  const others = sim.nodes.filter((each) => each !== node)
  stop()
  sim.passUntilNoticed()
  for (const [at, name] of keys.entries()) client.put(others[at % others.length]!, name, 'without it')
  node.start()
  sim.passUntilNoticed()
}

/** Returns the whole seconds until `other` leads its share again, and no more. */
function secondsUntilReturn({ sim }: SimClient, other: SimNode, share: number): number {
  const beganMs = sim.events.nowMs
  assert.equal(ledBy(other), share + 1)
  while (ledBy(other) > share && sim.events.nowMs < beganMs + 60_000) sim.pass(100)
  return Math.round((sim.events.nowMs - beganMs) / 1000)
}

test('Leadership: a node leads its share again 30 s after its return, and no request fails meanwhile (nightly)', () => {
  const { sim, client, leader } = simCluster('returns', { nodes: 4 })
  const shares = sim.nodes.map(ledBy)
  assert.equal(
    shares.reduce((sum, count) => sum + count),
    Limits.partitions,
  )
  const keys = keysOf(sim, leader)
  displace(client, leader, keys)
  sim.pass(1000)
  for (const name of keys) client.put(leader, name, 'back')
  const displaced = sim.nodes.map(ledBy)
  assert.notDeepEqual(displaced, shares)
  sim.pass(24_000)
  assert.deepEqual(sim.nodes.map(ledBy), displaced)
  // Some of the partitions have a request at every moment.
  for (const from of sim.nodes) for (const to of sim.nodes) sim.network.lag(from.name, to.name, 10)
  const writes: Attempt[] = []
  for (let round = 0; round < 400; round++) {
    for (const name of [...keys.slice(0, 2), keys[round % keys.length]!])
      writes.push(client.begin(sim.nodes[round % sim.nodes.length]!, name, `${round}`, { timeoutMs: 1000 }))
    sim.pass(20)
  }
  assert.deepEqual(sim.nodes.map(ledBy), shares)
  sim.pass(1000)
  assert.deepEqual(
    writes.filter(({ response }) => response === undefined),
    [],
  )
  sim.stopEachInTurn('power')
  assert.deepEqual(sim.nodes.map(ledBy), shares)
})

test('Leadership: the wait doubles while a node is displaced again soon, and is reset after a calm time (slow)', () => {
  const { sim, client, leader } = simCluster('flapping', shortWait)
  const others = sim.nodes.filter((node) => node !== leader)
  const shares = others.map(ledBy)
  const waits = [0, 0, 0, 40_000].map((calmMs) => {
    sim.pass(calmMs)
    displace(client, leader, [key])
    const at = others.findIndex((node, index) => ledBy(node) > shares[index]!)
    return Math.round(secondsUntilReturn(client, others[at]!, shares[at]!) / 4)
  })
  assert.deepEqual(waits, [1, 2, 4, 1])
})

test('Leadership: a transfer to a node that has just died holds up requests only briefly', () => {
  const { sim, client, leader, second } = simCluster('dies at its return', shortWait)
  displace(client, leader, [key])
  let isAsked = false
  tapData(sim, ({ type }) => {
    isAsked ||= type === 'takeOver'
    return type !== 'takeOver'
  })
  assert.ok(sim.passUntil(() => isAsked, 6000))
  leader.kill()
  client.put(second, key, 'meanwhile', { timeoutMs: 400 })
})

test('Leadership: a node that hands a partition back does not count as displaced (slow)', () => {
  const { sim, client, leader, second, third } = simCluster('both ways', shortWait)
  const shares = sim.nodes.map(ledBy)
  // Each of two nodes leads more partitions of the other than it transfers at once.
  for (const node of [leader, second]) {
    isolate(sim, node)
    sim.passUntil(() => !third.node.isAlive(node.nodeId), 10_000)
    for (const name of keysOf(sim, node)) client.put(third, name, 'without it')
    sim.network.mend()
    sim.passUntilNoticed()
  }
  sim.pass(7000)
  assert.deepEqual(sim.nodes.map(ledBy), shares)
})

test('Leadership: a full or resyncing node takes over no partition (slow)', () => {
  for (const trouble of ['full', 'resyncing']) {
    const { sim, client, leader } = simCluster(trouble, shortWait)
    const share = ledBy(leader)
    let asked = 0
    tapData(sim, ({ type }) => {
      if (type === 'takeOver') asked++
      return type !== 'summarize' || trouble === 'full'
    })
    displace(client, leader, [key], () => (trouble === 'full' ? leader.kill() : leader.loseDisk()))
    if (trouble === 'full') leader.reportFullDisk()
    sim.pass(14_000)
    assert.ok(asked > 0 && asked <= 3, `${trouble}: ${asked} requests`)
    assert.equal(ledBy(leader), share - 1, trouble)
  }
})

/** Disks that hang in the simulated cluster: requests go around them where they can. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { cases, seeds } from '../../../tier.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { diskFull, refuseEntries, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const key = 'key'
const noticeMs = 3500

function simCluster(consistency: 'available' | 'strong', nodes = 3) {
  const common = { seed: 'stalled', operations: 0, faults: [], keys: [key], exchangePauseMs: 1e9 }
  const sim = new ClusterSim({ ...common, nodes, consistency })
  const client = new SimClient(sim).start()
  const [first, second, third] = sim.replicasOf(key) as [SimNode, SimNode, SimNode]
  client.put(first, key, 'before')
  sim.pass(1000)
  const shedding = (): string[] =>
    sim.nodes.flatMap((each) => (each.isUp && each.node.peers.slowNodes.shedsClients ? each.name : []))
  return { sim, client, first, second, third, shedding }
}

for (const consistency of ['available', 'strong'] as const) {
  test(`No request to ${consistency} buckets waits for a disk that hangs, which catches up later (slow)`, () => {
    const { sim, client, first, shedding } = simCluster(consistency, 4)
    first.hangDisk()
    sim.pass(noticeMs)
    assert.deepEqual(shedding(), [first.name])
    for (const at of [first, ...sim.nodes]) {
      const beganMs = sim.events.nowMs
      client.put(at, key, at.name)
      assert.deepEqual(client.values(at, key), [at.name])
      assert.ok(sim.events.nowMs - beganMs < 100, `${sim.events.nowMs - beganMs} ms at ${at.name}`)
      sim.pass(50)
      for (const { node } of sim.nodes) assert.equal(node.pendingCount, 0)
    }
    first.resumeDisk()
    assert.ok(sim.passUntil(() => client.held(first, key) === sim.nodes.at(-1)!.name, 30_000))
    sim.pass(7500)
    assert.deepEqual(shedding(), [])
    assert.ok(sim.nodes.every(({ node }) => node.peers.speedOf(first.nodeId) !== 'stalled'))
  })

  for (const failure of ['is down', 'refuses', 'is silent'] as const) {
    test(`A write to ${consistency} buckets uses a stalled disk if another replica ${failure}`, () => {
      const { sim, client, first, second, third } = simCluster(consistency)
      third.hangDisk()
      sim.pass(noticeMs)
      if (failure === 'is down') {
        second.kill()
        sim.passUntilNoticed()
      } else {
        const refusal = failure === 'refuses' ? diskFull : 'silent'
        refuseEntries(second, ({ kind }) => (kind === FrameKind.replicate ? refusal : undefined))
      }
      third.resumeDisk()
      client.put(first, key, 'after', { timeoutMs: 2000 })
      assert.ok(first.node.peers.speedOf(third.nodeId) === 'stalled')
    })
  }

  test(`Disks that hang at random break no guarantee of ${consistency} buckets (slow)`, (t) => {
    let seedsWithStalls = 0
    for (const number of seeds(15)) {
      const seed = `stalled-${number}`
      const sim = new ClusterSim({
        seed,
        nodes: 4,
        consistency,
        operations: 200,
        thinkMsMax: 1000,
        faults: ['partition', 'kill'],
      })
      const random = new SeededRandom(seed)
      let stalls = 0
      for (let atMs = 1000; atMs < 15_000; atMs += 3000) {
        sim.events.after(atMs, () => {
          const running = sim.nodes.filter(({ isUp }) => isUp)
          if (running.length === 0 || sim.isHealed) return
          const node = random.pick(running)
          node.hangDisk()
          sim.events.after(random.between(2500, 6000), () => node.resumeDisk())
        })
      }
      for (let atMs = 0; atMs < 20_000; atMs += 100) {
        sim.events.after(atMs, () => {
          // Once the faults of a run are over, its requests must succeed.
          if (sim.isHealed) for (const node of sim.nodes) node.resumeDisk()
          stalls += sim.nodes.filter((each) => each.isUp && each.node.peers.speedOf(each.nodeId) === 'stalled').length
        })
      }
      assert.deepEqual(sim.run().violations, [], seed)
      if (stalls > 0) seedsWithStalls++
      sim.dispose()
    }
    // A run may kill each node before its disk counts as stalled.
    expectCoverage(t, { seedsWithStalls }, { seedsWithStalls: cases(3) })
  })
}

test('A node sheds no clients while no peer is healthier', () => {
  const { sim, first, second, third, shedding } = simCluster('available')
  for (const node of sim.nodes) {
    node.hangDisk()
    sim.pass(200)
  }
  assert.ok(!sim.passUntil(() => shedding().length > 0, 6000))
  third.resumeDisk()
  sim.pass(7500)
  assert.deepEqual(shedding(), [first.name, second.name].sort())
  third.kill()
  assert.ok(sim.passUntil(() => shedding().length === 0, 5000))
})

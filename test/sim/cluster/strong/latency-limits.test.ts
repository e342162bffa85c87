/** The times within which strong requests succeed while a replica fails, and the check of these times. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { positionOf } from '../../../../src/buckets/strong/term.ts'
import { slowCauses } from '../../../../src/cluster/membership/member-state.ts'
import { toBytes } from '../../../support/bytes.ts'
import { partitionOf } from '../checkers/observer.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { slowDown } from '../faults/slow-nodes.ts'
import { tapData } from '../message-tap.ts'
import { profileOf } from '../profile.ts'
import type { SimNode } from '../sim-node.ts'
import { LatencyLimits } from './latency-limits.ts'
import { isolate, key, simCluster, transact } from './strong-cluster.ts'

/** Sends a write as the clients of a seed do, so that it is checked. Returns how long it took. */
function timeWrite(sim: ClusterSim, at: SimNode, ...keys: string[]): number {
  const beganMs = sim.events.nowMs
  let isDone = false
  const writes = keys.map((each) => ({ op: 'put', key: each, value: `at ${beganMs}` }) as const)
  sim.strong!.transact(at, writes, () => {
    isDone = true
  })
  assert.ok(sim.passUntil(() => isDone, 20_000))
  return sim.events.nowMs - beganMs
}

/** Returns a cluster in which only the leader of `key` may fail. */
function withFaultyLeader(faults: ClusterSim['options']['faults'] = ['oneNode'], nodes = 3) {
  for (let number = 0; ; number++) {
    const cluster = simCluster(`faulty leader ${number}`, { faults, nodes })
    if (cluster.leader === cluster.sim.victim) return cluster
    cluster.sim.dispose()
  }
}

test('Latency limits: a leader that has changed several times in a row gets up to 3.2 s more (slow)', () => {
  const { sim, leader, third } = withFaultyLeader()
  timeWrite(sim, third, key)
  for (let restart = 0; restart < 6; restart++) {
    leader.kill()
    leader.start()
    sim.pass(500)
    timeWrite(sim, third, key)
  }
  assert.equal(sim.replicasOf(key)[positionOf(third.node.promisedTerms.of(partitionOf(key)))], leader)
  isolate(sim, leader)
  const tookMs = timeWrite(sim, third, key)
  assert.ok(tookMs > 3000 && tookMs < 4200, `${tookMs} ms`)
  assert.deepEqual(sim.violations, [])
})

test('Latency limits: a leader that has lost only the other replicas gets 1.5 s more (slow)', () => {
  const { sim, leader, second, third } = withFaultyLeader(['oneNode'], 4)
  const other = sim.nodes.find((node) => !sim.replicasOf(key).includes(node))!
  for (const { name } of [second, third]) sim.network.cut(leader.name, name)
  const tookMs = timeWrite(sim, other, key)
  assert.ok(tookMs > 1000 && tookMs < 2500, `${tookMs} ms`)
  assert.deepEqual(sim.violations, [])
})

test('Latency limits: a request that takes 1.5 s is a violation if no node is slow now (slow)', () => {
  const { sim, leader, third } = withFaultyLeader(['oneNode', 'slowNode'])
  // The checker knows of no fault that explains this.
  leader.speed.syncMs = 1500
  timeWrite(sim, third, key)
  assert.match(sim.violations.join(), /^unavailable: put key .* took 15\d\d ms, with a limit of 1000 ms/)
})

test('Latency limits: a slow node raises the limit only until it recovers (slow)', () => {
  const { sim, third } = withFaultyLeader(['oneNode', 'slowNode'])
  const limits = new LatencyLimits(sim)
  const phases = sim.faults.slowPhases!
  phases.begin()
  const { slowByMs } = phases
  const limitWhileSlow = limits.watch(third, key, true)
  assert.ok(slowByMs > 0)
  phases.end()
  assert.deepEqual([limitWhileSlow(), limits.watch(third, key, true)()], [1000 + 16 * slowByMs, 1000])
})

test('Latency limits: beside a slow replica, a failover takes at most a second and 16 of its delays (slow)', (t) => {
  const [a, b, c, d] = ['{key}a', '{key}b', '{key}c', '{key}d'].map(
    (name) => ({ op: 'put', key: toBytes(name) }) as const,
  )
  for (const cause of slowCauses) {
    for (const slow of ['second', 'third'] as const) {
      const cluster = simCluster(`failed and slow ${cause}`)
      const { sim, client, leader, third } = cluster
      // The leader leaves a transaction half done, and the last request queues behind two others.
      const release = tapData(sim, ({ type }) => type !== 'replicateResult')
      transact(client, leader, a!, b!)
      sim.pass(50)
      leader.kill()
      release()
      slowDown(sim, cluster[slow], cause, 150)
      client.begin(third, key, 'before', { timeoutMs: 5000 })
      const beganMs = sim.events.nowMs
      let outcome = 'pending'
      third.act(({ router }) =>
        router.transact(sim.bucket, [c!, d!], {}, (error) => {
          outcome = error?.code ?? 'applied'
        }),
      )
      sim.passUntil(() => outcome !== 'pending', 1000 + 16 * 150)
      t.diagnostic(`${cause} of the ${slow} replica: ${Math.round(sim.events.nowMs - beganMs)} ms`)
      assert.equal(outcome, 'applied', `${cause} of the ${slow} replica`)
      sim.dispose()
    }
  }
})

test('Latency limits: a leader that responds to pings stays, although two replicas have slow links (slow)', () => {
  for (const byMs of [150, 200, 250]) {
    const { sim, leader, second, third } = simCluster(`slow links ${byMs}`)
    const termNow = () => leader.node.promisedTerms.of(partitionOf(key))
    const term = termNow()
    for (const node of [second, third]) slowDown(sim, node, 'network', byMs)
    // Each transaction takes over 400 ms, so the leader would be overdue without pings.
    for (let round = 0; round < 2; round++) assert.ok(timeWrite(sim, third, '{key}a', '{key}b') > 400)
    assert.equal(termNow(), term, `round trips of ${byMs} ms`)
    sim.dispose()
  }
})

test('Latency limits: with two slow replicas, a request takes at most a second and 16 of their delays (slow)', () => {
  // This seed slows the links of the leader and of another replica.
  const sim = new ClusterSim(profileOf('sites-994664', 100))
  const { violations, faults } = sim.run()
  assert.deepEqual(violations, [])
  assert.ok(faults['slowNode']! >= 2)
  sim.dispose()
})

/** Clusters whose clocks jump: seeds of the sweep, and single cases step by step. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { expectCoverage } from '../../../runner/quotas.ts'
import { seeds } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { profileOf } from '../profile.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'
import { clockSeedOf } from '../strong/strong-profile.ts'

const hourMs = 3_600_000
const lease = { ttlMs: 600_000, ifNoneMatch: '*' } as const

function simCluster(options: Partial<ClusterSimOptions>) {
  const sim = new ClusterSim({ seed: 'clocks', nodes: 3, operations: 0, faults: [], usesStoreTime: true, ...options })
  const client = new SimClient(sim).start()
  const [first, second] = sim.replicasOf('key') as [SimNode, SimNode]
  const setClocks = (offsetMs: number, restarts = false): void => {
    if (restarts) for (const node of sim.nodes) node.kill()
    for (const node of sim.nodes) node.jumpClock(offsetMs - node.offsetMs)
    if (restarts) sim.start()
    sim.pass(1500)
  }
  return { sim, client, first, second, setClocks }
}

test('Wrong clocks: seeds with one or all clocks wrong are linearizable, and locks have one holder (slow)', (t) => {
  for (const index of seeds(6)) {
    const sim = new ClusterSim(profileOf(clockSeedOf(index), 200))
    assert.deepEqual(sim.run().violations, [], `npm run sim -- --seed ${sim.options.seed} --ops 200`)
    expectCoverage(t, { acked: sim.strong!.acked }, ['acked'])
    sim.dispose()
  }
})

test("Wrong clocks: a lease holds when its leader's clock jumps, also across a restart", () => {
  const { sim, client, first, second } = simCluster({ consistency: 'strong' })
  first.jumpClock(-hourMs)
  client.put(first, 'key', 'Ada', lease)
  first.jumpClock(2 * hourMs)
  assert.equal(client.attempt(second, 'key', 'Bob', lease).error?.code, 'PRECONDITION_FAILED')
  first.kill()
  first.start()
  sim.passUntil(() => first.node.topology !== undefined, 5000)
  assert.equal(client.attempt(first, 'key', 'Bob', lease).error?.code, 'PRECONDITION_FAILED')
  sim.dispose()
})

test('Wrong clocks: a strong put that a jump expires on arrival is not acknowledged', () => {
  const { sim, client, first, second } = simCluster({ consistency: 'strong', usesStoreTime: false })
  client.put(first, 'key', 'first')
  first.jumpClock(hourMs)
  assert.match(client.attempt(second, 'key', 'Ada', { ttlMs: 600_000 }).error?.message ?? '', /expired at once/)
  sim.dispose()
})

test('Wrong clocks: after all were wrong, values expire on time, none returns, and tombstones go (nightly)', () => {
  for (const consistency of ['strong', 'available'] as const) {
    for (const [offsetMs, restarts] of [
      [hourMs, false],
      [hourMs, true],
      [-hourMs, true],
    ] as const) {
      const { sim, client, first, second, setClocks } = simCluster({ consistency })
      client.put(first, '{key}expired', 'old', { ttlMs: 1000 })
      setClocks(offsetMs, restarts)
      const before = client.put(first, 'key', 'wrong')
      client.put(first, '{key}deleted', 'wrong')
      client.delete(first, '{key}deleted')
      client.settle()
      setClocks(0, restarts)

      assert.deepEqual(client.values(second, '{key}expired'), [])
      const expiresAtMs = first.clock.epochMs() + hourMs / 2
      const after = client.put(first, 'key', 'right', { expiresAtMs })
      assert.ok(Math.abs(after.modifiedAtMs! - first.clock.epochMs()) < 1000)
      if (consistency === 'strong') assert.ok(after.etag! > before.etag!)
      client.put(first, '{key}brief', 'brief', { ttlMs: 1000 })
      assert.deepEqual(client.values(second, '{key}brief'), ['brief'])
      sim.pass(1100)
      assert.deepEqual(client.values(second, '{key}brief'), [])

      // A jump forward would only shrink the offset, so these minutes must really pass.
      if (!restarts) {
        sim.pass(240_000)
        assert.ok(client.recycleUntil(() => client.held(first, '{key}deleted') === undefined))
      }
      assert.equal(client.get(second, 'key').values[0]?.expiresAtMs, expiresAtMs)
      sim.dispose()
    }
  }
})

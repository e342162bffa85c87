/**
 * Expired data in the tables of a cluster. It is removed once all replicas have it. Until then, the
 * tables must not be rewritten in vain.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterSim } from '../cluster-sim.ts'

test('Cluster: while a replica is down, tables with expired data are not rewritten repeatedly (slow)', () => {
  const keys = Array.from({ length: 600 }, (_, index) => `{tag${index % 4}}key${index}`)
  const sim = new ClusterSim({ seed: 'expired tables', nodes: 3, operations: 0, faults: [], keys })
  sim.start()
  sim.pass(3000)
  const [first, , last] = sim.nodes
  let done = 0
  for (const [index, key] of keys.entries()) {
    first!.act(({ router }) => {
      const value = new TextEncoder().encode(key.padEnd(100))
      const options = { timeoutMs: 5000, ...(index % 2 === 0 ? { ttlMs: 1000 } : {}) }
      router.mutate(sim.bucket, { op: 'put', key: new TextEncoder().encode(key), value, options }, () => done++)
    })
    if (index % 10 === 0) sim.pass(20)
  }
  assert.ok(sim.passUntil(() => done === keys.length, 30_000))
  last!.kill()
  // After expiry and the grace period.
  sim.pass(120_000)
  const { tables } = first!.shard.store
  assert.ok(tables!.tableCount > 0, 'The shard has tables')
  const before = tables!.compactions
  sim.pass(120_000)
  const compactions = tables!.compactions - before
  assert.ok(compactions <= 2, `${compactions} compactions in two minutes without a write`)
  sim.dispose()
})

/** Keys that expire or are deleted all the time. The replicas purge them while the load runs. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterSim } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** Returns the number of records in memory and in tables, including tombstones. */
function recordsAt({ shard: { store } }: SimNode): number {
  return store.tables.snapshot.stats.reduce((sum, { records }) => sum + records, store.index.entries)
}

for (const consistency of ['available', 'strong'] as const) {
  test(`Churn: ${consistency} buckets hold fewer keys than two minutes write, and none at rest (nightly)`, () => {
    const perSecond = 10
    const keys = Array.from({ length: 300 * perSecond }, (_, index) => `{tag${index % 8}}${index}`)
    const sim = new ClusterSim({ seed: 'churn', nodes: 3, operations: 0, faults: [], keys, consistency })
    const client = new SimClient(sim).start()
    let most = 0
    const attempts = keys.map((key, index) => {
      const at = sim.nodes[index % 3]!
      sim.pass(1000 / perSecond)
      most = Math.max(most, ...sim.nodes.map(recordsAt))
      if (index % 10 === 9) client.begin(at, keys[index - 9]!, undefined)
      return client.begin(at, key, 'x'.repeat(100), index % 10 === 0 ? {} : { ttlMs: 5000 })
    })
    assert.ok(attempts.every(({ error }) => error === undefined))
    assert.ok(sim.nodes[0]!.shard.store.tables.flushes > 3, 'The keys must not fit into memory')
    assert.ok(most <= 120 * perSecond, `A node held ${most} records`)
    sim.pass(180_000)
    assert.deepEqual(sim.nodes.map(recordsAt), [0, 0, 0])
    sim.dispose()
  })
}

test('Churn: purging waits for a replica that is down, but not for exchanges (slow)', () => {
  const sim = new ClusterSim({ seed: 'purging', nodes: 3, operations: 0, faults: [], keys: ['key'] })
  const client = new SimClient(sim).start()
  const [first, , last] = sim.nodes as [SimNode, SimNode, SimNode]
  tapData(sim, ({ type }) => type !== 'summarize')
  client.put(first, 'key', 'value', { w: 'all' })
  last.kill()
  client.delete(first, 'key')
  sim.pass(100_000)
  assert.equal(client.held(first, 'key'), '†')
  last.start()
  sim.pass(50_000)
  for (const node of sim.nodes) assert.equal(client.held(node, 'key'), undefined)
  sim.dispose()
})

test('Churn: purging waits for a replica that is up but lacks the delete (slow)', () => {
  const sim = new ClusterSim({ seed: 'lacking', nodes: 3, operations: 0, faults: [], keys: ['key'] })
  const client = new SimClient(sim).start()
  const [first, , last] = sim.nodes as [SimNode, SimNode, SimNode]
  // A write with a context does not wait for the horizon, so only its dot protects the tombstone.
  client.put(first, 'key', 'value', { w: 'all', context: client.get(first, 'key').context })
  const { context } = client.get(first, 'key')
  const heal = tapData(sim, ({ type, to }) => to !== last.name || type.startsWith('attest'))
  client.delete(first, 'key', { context })
  sim.pass(60_000)
  assert.deepEqual([client.held(first, 'key'), client.held(last, 'key')], ['†', 'value'])
  heal()
  sim.pass(60_000)
  for (const node of sim.nodes) assert.equal(client.held(node, 'key'), undefined)
  sim.dispose()
})

test('Churn: equal roots close the gap of a lost write, so that later deletes are purged (nightly)', () => {
  const sim = new ClusterSim({ seed: 'gap', nodes: 3, operations: 0, faults: [], keys: ['key'], hintBytesMax: 1 })
  const client = new SimClient(sim).start()
  const [first, , last] = sim.nodes as [SimNode, SimNode, SimNode]
  const resumeExchanges = tapData(sim, ({ type }) => type !== 'summarize')
  // One replica never sees the first write, because the delete replaces it.
  const heal = tapData(sim, ({ type, to }) => to !== last.name || type !== 'replicate')
  const { context } = client.put(first, 'key', 'value', { context: client.get(first, 'key').context })
  sim.pass(10_000)
  heal()
  client.delete(first, 'key', { context, w: 'all' })
  sim.pass(60_000)
  assert.equal(client.held(first, 'key'), '†', 'The gap keeps the delete from becoming stable')
  resumeExchanges()
  sim.pass(60_000)
  for (const node of sim.nodes) {
    assert.deepEqual([client.held(node, 'key'), node.node.repair.exchanges.differing], [undefined, 0], node.name)
  }
  sim.dispose()
})

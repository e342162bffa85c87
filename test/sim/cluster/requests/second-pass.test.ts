/** A blind write takes a second pass if it meets versions that its stamp does not replace. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterSim } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { partFromData, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

function simCluster(seed: string) {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys: ['key'], exchangePauseMs: 1e9 })
  const client = new SimClient(sim).start()
  const [first, second] = sim.replicasOf('key') as [SimNode, SimNode]
  return { sim, client, first, second }
}

for (const missed of ['put', 'delete']) {
  test(`Second pass: a write replaces a ${missed} with a later stamp that its first replica missed`, () => {
    const { sim, client, first, second } = simCluster('later stamp')
    const mend = partFromData(client, first)
    second.clock.jumpEpoch(400)
    client.put(second, 'key', missed === 'put' ? 'earlier' : undefined)
    mend()
    assert.equal(client.held(first, 'key'), undefined)
    client.put(first, 'key', 'later')
    assert.deepEqual(client.values(second, 'key', 'all'), ['later'])
    sim.dispose()
  })
}

test('Second pass: a write replaces a value that was written with a context', () => {
  const { sim, client, first, second } = simCluster('context')
  client.put(second, 'key', 'earlier', { context: client.get(second, 'key').context, w: 'all' })
  client.put(first, 'key', 'later')
  assert.deepEqual(client.values(second, 'key', 'all'), ['later'])
  sim.dispose()
})

test('Second pass: a write fails if only its first pass reaches a quorum', () => {
  const { sim, client, first, second } = simCluster('own acks')
  client.put(second, 'key', 'earlier', { context: client.get(second, 'key').context, w: 'all' })
  // Each other replica receives the first record, and no further one.
  const reached = new Set<string>()
  tapData(sim, ({ type, to }) => {
    if (type !== 'replicate') return true
    const isFirst = !reached.has(to)
    reached.add(to)
    return isFirst
  })
  const { error } = client.attempt(first, 'key', 'later', { w: 'quorum', timeoutMs: 500 })
  assert.deepEqual([client.held(first, 'key'), client.held(second, 'key')], ['later', 'earlier'])
  assert.deepEqual([error?.code, error?.outcome], ['QUORUM_NOT_MET', 'partial'])
  sim.dispose()
})

/** Tests clients that continue from the responses of their own writes, without a read in between. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterSim } from '../cluster-sim.ts'
import { SimClient } from '../sim-client.ts'

/** Returns a cluster without exchanges, with the value "base" on all replicas. */
function simCluster(seed: string, nodes: number) {
  const sim = new ClusterSim({ seed, nodes, operations: 0, faults: [], keys: ['key'], exchangePauseMs: 1e9 })
  const client = new SimClient(sim).start()
  sim.pass(1000)
  const replicas = sim.replicasOf('key')
  const { context } = client.put(replicas[0]!, 'key', 'base', { w: 'all' })
  return { sim, client, replicas, context }
}

test('Responses: a writer that continues from its own response keeps siblings that it has not seen', () => {
  const { sim, client } = simCluster('answers', 5)
  // Replicas assign the dots of their writes themselves. Other nodes ask a replica.
  for (const at of sim.nodes) {
    const base = client.put(at, 'key', 'base', { w: 'all' })
    client.put(at, 'key', 'Ada', { context: base.context, w: 'all' })
    let bob = client.put(at, 'key', 'Bob 1', { context: base.context, w: 'all' })
    for (const value of ['Bob 2', 'Bob 3']) {
      bob = client.put(at, 'key', value, { context: bob.context, w: 'all' })
      assert.equal(bob.siblings, 2, at.name)
      assert.deepEqual(client.values(at, 'key'), ['Ada', value], at.name)
    }
    client.delete(at, 'key', { context: bob.context, w: 'all' })
    assert.deepEqual(client.values(at, 'key'), ['Ada'], at.name)
  }
})

test('Responses: a replica that missed the last write of a client fetches it before the next write (slow)', () => {
  const { sim, client, replicas, context } = simCluster('answers elsewhere', 3)
  const [first, , third] = replicas
  sim.network.cut(first!.name, third!.name)
  client.put(first!, 'key', 'Ada', { context })
  const bob = client.put(first!, 'key', 'Bob 1', { context })
  assert.equal(client.held(third!, 'key'), 'base')
  const next = client.put(third!, 'key', 'Bob 2', { context: bob.context })
  assert.equal(next.siblings, 2)
  assert.deepEqual(client.values(third!, 'key'), ['Ada', 'Bob 2'])
})

test('Responses: a replica that cannot fetch the last write of a client keeps it as a sibling', () => {
  const { sim, client, replicas, context } = simCluster('answers alone', 3)
  const [first, second, third] = replicas
  for (const other of [first!, second!]) sim.network.cut(other.name, third!.name)
  client.put(first!, 'key', 'Ada', { context })
  const bob = client.put(first!, 'key', 'Bob 1', { context })
  client.put(third!, 'key', 'Bob 2', { context: bob.context, w: 1, timeoutMs: 3000 })
  assert.equal(client.held(third!, 'key'), 'Bob 2')
  sim.network.mend()
  sim.pass(10_000)
  assert.deepEqual(client.values(first!, 'key', 'all'), ['Ada', 'Bob 1', 'Bob 2'])
})

test('Responses: a delete knows whether the key existed, also at a replica that missed the last write', () => {
  const { sim, client } = simCluster('existed', 5)
  const [first, second, third] = sim.replicasOf('key')
  for (const at of sim.nodes) {
    const { modifiedAtMs } = client.put(at, 'key', 'value', { w: 'all' })
    assert.ok(modifiedAtMs! > 0)
    assert.equal(client.get(first!, 'key').values[0]!.modifiedAtMs, modifiedAtMs)
    const deletes = [1, 2].map(() => client.delete(at, 'key', { w: 'all' }).existed)
    assert.deepEqual(deletes, [true, false], at.name)
  }
  sim.network.cut(first!.name, third!.name)
  sim.network.cut(third!.name, first!.name)
  client.put(first!, 'key', 'missed')
  assert.notEqual(client.held(third!, 'key'), 'missed')
  assert.equal(client.delete(third!, 'key').existed, true)
  client.put(second!, 'key', 'stale', { w: 'all' })
  client.delete(first!, 'key')
  assert.equal(client.held(third!, 'key'), 'stale')
  assert.equal(client.delete(third!, 'key').existed, false)
})

test('Responses: their context removes no value from a replica that lacks what has replaced it', () => {
  const { sim, client, replicas } = simCluster('hidden replacement', 3)
  const [first, second, third] = replicas
  const key = '{key}other'
  const absent = client.get(first!, key)
  const base = client.put(first!, key, 'base', { context: absent.context, w: 'all' })
  for (const { name } of [first!, second!]) sim.network.cut(name, third!.name)
  client.put(second!, key, 'Ada', { context: base.context })
  const bob = client.put(second!, key, 'Bob 1', { context: absent.context })
  client.put(third!, key, 'Bob 2', { context: bob.context, w: 'one' })
  assert.deepEqual(client.values(third!, key, 'one').sort(), ['Bob 2', 'base'])
})

test('Responses: their context does not cover a sibling that was written without a context', () => {
  const { client, replicas, context } = simCluster('blind sibling', 3)
  const [first, second] = replicas
  client.put(first!, 'key', 'Ada', { w: 'all' })
  const bob = client.put(second!, 'key', 'Bob 1', { context, w: 'all' })
  client.put(second!, 'key', 'Bob 2', { context: bob.context, w: 'all' })
  assert.deepEqual(client.values(first!, 'key'), ['Ada', 'Bob 2'])
})

test('Responses: two clients that both found a key absent keep both their values', () => {
  const { client, replicas } = simCluster('absent', 3)
  const [first, second] = replicas
  const key = '{key}absent'
  const [ada, bob] = [client.get(first!, key), client.get(second!, key)]
  client.put(first!, key, 'Ada', { context: ada.context })
  client.put(second!, key, 'Bob', { context: bob.context })
  assert.deepEqual(client.values(first!, key), ['Ada', 'Bob'])
})

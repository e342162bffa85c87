/** A write counts once, although several replicas assign it a dot or its client sends it again. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterSim } from '../cluster-sim.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** Returns four nodes. The replicas have the value "base", and `other` is not a replica. */
function simCluster(seed: string, exchangePauseMs = 1e9) {
  const sim = new ClusterSim({ seed, nodes: 4, operations: 0, faults: [], keys: ['key'], exchangePauseMs })
  const client = new SimClient(sim).start()
  const replicas = sim.replicasOf('key') as [SimNode, SimNode, SimNode]
  const other = sim.nodes.find((node) => !replicas.includes(node))!
  const { context } = client.put(other, 'key', 'base', { w: 'all' })
  return { sim, client, replicas, other, context }
}

function assertShown(client: SimClient, values: readonly string[], what: string): void {
  for (const at of client.sim.nodes) assert.deepEqual(client.values(at, 'key', 'all'), values, `${what}, ${at.name}`)
}

for (const kind of ['blind write', 'write with a context'] as const) {
  test(`Duplicates: a ${kind} that got dots from two replicas is shown once, and both duplicates are replaced together`, () => {
    for (const isDuplicateLate of [false, true]) {
      const { sim, client, replicas, other, context } = simCluster('hedged')
      const [slow, second] = replicas
      // The replica assigns a dot, but is not heard for a while.
      for (const node of sim.nodes) sim.network.clog(slow.name, node.name, 1000)
      const written = client.put(other, 'key', 'hedged', { context: kind === 'blind write' ? undefined : context })
      assert.equal(written.siblings, 1)
      sim.pass(50)
      assert.equal(client.held(slow, 'key'), 'hedged hedged')
      if (!isDuplicateLate) {
        sim.pass(1500)
        assertShown(client, ['hedged'], 'With both duplicates')
      }
      // This context covers only the duplicate of the second replica.
      assert.equal(client.put(second, 'key', 'next', { context: written.context }).siblings, 1)
      sim.pass(1500)
      assertShown(client, ['next'], `Late duplicate: ${isDuplicateLate}`)
      for (const node of replicas) assert.equal(client.held(node, 'key'), 'next', node.name)
      sim.dispose()
    }
  })

  test(`Duplicates: a repeated ${kind} counts once, wherever its first attempt got to (slow)`, () => {
    for (const firstAttempt of ['complete', 'on one replica', 'still on its way'] as const) {
      const { sim, client, replicas, other, context } = simCluster('repeated')
      const [first, second] = replicas
      const signal = { aborted: false }
      const options = { identity: { id: 7 }, context: kind === 'blind write' ? undefined : context }
      const at = firstAttempt === 'on one replica' ? first : other
      if (firstAttempt !== 'complete') for (const node of sim.nodes) sim.network.clog(at.name, node.name, 1200)
      client.begin(at, 'key', 'once', { ...options, signal })
      sim.pass(250)
      signal.aborted = true
      const repeated = client.put(second, 'key', 'once', { ...options, identity: { id: 7, isRepeat: true } })
      assert.equal(repeated.siblings, 1, firstAttempt)
      assert.deepEqual(client.values(second, 'key'), ['once'], firstAttempt)
      if (firstAttempt === 'complete') assert.equal(client.held(second, 'key'), 'once', 'The repeat adds no duplicate')
      client.put(second, 'key', 'next', { context: repeated.context })
      sim.pass(2000)
      assertShown(client, ['next'], firstAttempt)
      sim.dispose()
    }
  })
}

test('Duplicates: a replica assigns no dot to a hedged write that reaches it after it was replaced', () => {
  const { sim, client, replicas, other, context } = simCluster('late request')
  const [slow, second] = replicas
  // Only the request to assign a dot is late. A late merge would remove the duplicate.
  sim.network.clog(other.name, slow.name, 1000)
  const hedged = client.begin(other, 'key', 'hedged', { context })
  sim.pass(1)
  sim.network.clog(other.name, slow.name, 0)
  sim.pass(500)
  client.put(second, 'key', 'next', { context: hedged.response!.context, w: 'all' })
  sim.pass(1500)
  assertShown(client, ['next'], 'After the late request')
  sim.dispose()
})

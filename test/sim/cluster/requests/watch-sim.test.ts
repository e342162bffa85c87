/** Tests watchers in simulated clusters. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { cases, seed } from '../../../tier.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { profileOf, watchPrefix } from '../profile.ts'
import { key, simCluster } from '../strong/strong-cluster.ts'

test('Watchers show what a list shows once the faults have ended (slow)', () => {
  for (let index = 0; index < cases(12); index++) {
    const sim = new ClusterSim(profileOf(`${watchPrefix}${1000 * seed + index}`, 200))
    const result = sim.run()
    sim.dispose()
    assert.deepEqual(result.violations, [], `seed ${result.seed}`)
  }
})

test('A watcher at a node that is no replica of its key gets each change (slow)', () => {
  const { sim, client, leader } = simCluster('no replica', { nodes: 4, consistency: 'available' })
  const at = sim.nodes.find((node) => !sim.replicasOf(key).includes(node))!
  const shown: string[] = []
  at.act((member) =>
    sim.watchers.hubOf(at).watch(
      member.bucket(sim.bucket.id)!,
      { key: toBytes(key) },
      {
        take: (event) => {
          if (event.type === 'change') shown.push(textOf(event.response.values[0]!.value))
          return true
        },
        fail: assert.fail,
      },
    ),
  )
  for (const value of ['second', 'third']) {
    sim.pass(1000)
    client.put(leader, key, value)
  }
  sim.pass(1000)
  assert.deepEqual(shown, ['first', 'second', 'third'])
})

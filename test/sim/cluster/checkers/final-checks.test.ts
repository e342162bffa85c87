import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AntiEntropy } from '../../../../src/cluster/repair/anti-entropy.ts'
import { ClusterSim } from '../cluster-sim.ts'

function violations(): readonly string[] {
  const sim = new ClusterSim({ seed: 'stuck exchange', nodes: 3, operations: 20, faults: [] })
  const found = sim.run().violations
  sim.dispose()
  return found
}

test('Final checks: a run fails if the exchange of one partition never ends (slow)', (context) => {
  assert.deepEqual(violations(), [])
  const { comparedWith } = AntiEntropy.prototype
  context.mock.method(AntiEntropy.prototype, 'comparedWith', function (this: AntiEntropy, partition: number) {
    return partition === 7 ? 'a peer' : comparedWith.call(this, partition)
  })
  assert.match(violations().join('\n'), /never becomes idle/)
})

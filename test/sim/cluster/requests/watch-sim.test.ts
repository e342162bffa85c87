/** Tests watchers in simulated clusters. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cases, seed } from '../../../tier.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { profileOf, watchPrefix } from '../profile.ts'

test('Watchers show what a list shows once the faults have ended (slow)', () => {
  for (let index = 0; index < cases(12); index++) {
    const sim = new ClusterSim(profileOf(`${watchPrefix}${1000 * seed + index}`, 200))
    const result = sim.run()
    sim.dispose()
    assert.deepEqual(result.violations, [], `seed ${result.seed}`)
  }
})

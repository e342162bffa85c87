import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterLimits } from '../../../../src/config.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { profileOf } from '../profile.ts'

test('Absences: over a quarter of the seeds of each kind keep a node away until it is evicted (slow)', () => {
  for (const prefix of ['', 'strong-', 'merging-', 'nx-', 'sites-', 'cold-', 'upgrade-', 'watch-', 'crowd-']) {
    const profiles = Array.from({ length: 200 }, (_, number) => profileOf(prefix + number, 200))
    const { length } = profiles.filter(({ healAfterMs }) => healAfterMs !== undefined)
    assert.ok(length > 55, `${length} of 200 seeds like ${prefix}42`)
  }
})

test('Absences: a node is evicted, is forgotten, and joins again with an empty disk (slow)', () => {
  const healing = { healAfterMs: ClusterLimits.healAfterMsMin, hasFewPartitions: true }
  const sim = new ClusterSim({ seed: 'forgotten', nodes: 4, operations: 30, faults: ['longAbsence'], ...healing })
  const { violations, evictions, faults } = sim.run()
  assert.deepEqual([violations, evictions, faults['returnTooLate'], sim.memberNames.length], [[], 1, 1, 4])
  sim.dispose()
})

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

test('Absences: the operator remembers a change of members while all nodes are down (slow)', () => {
  const options = { seed: 'down', nodes: 4, operations: 0, faults: [], hasFewPartitions: true }
  const sim = new ClusterSim(options)
  const { violations } = sim.runScript(() => {
    sim.start()
    sim.passUntilNoticed()
    sim.leave('n3')
    assert.ok(sim.passUntil(() => sim.latestTopology.members.length === 3, 60_000))
    for (const node of sim.nodes) node.kill()
    assert.deepEqual([sim.topology.members.length, sim.latestTopology.members.length], [4, 3])
  })
  assert.deepEqual(violations, [])
  sim.dispose()
})

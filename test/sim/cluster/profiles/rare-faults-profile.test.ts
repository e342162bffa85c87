/** The faults that rare-faults-profile.ts adds lead to the refusals that they are made for. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { StrongApplier } from '../../../../src/buckets/strong/apply.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { seed } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { narrowWindow, smallChunks } from './rare-faults-profile.ts'

function run(t: TestContext, options: Pick<ClusterSimOptions, 'faults'> & Partial<ClusterSimOptions>): ClusterSim {
  const sim = new ClusterSim({ seed: `rare ${seed}`, nodes: 3, operations: 1, hasFewPartitions: true, ...options })
  t.after(() => sim.dispose())
  assert.deepEqual(sim.run().violations, [], `Seed ${seed}`)
  return sim
}

for (const [fault, code] of [
  ['usurp', 'NOT_LEADER'],
  ['overtake', 'NOT_LEADER'],
  ['overfill', 'REQUEST_TOO_LARGE'],
] as const) {
  test(`Random runs: the fault ${fault} makes a shard refuse a step with ${code} (slow)`, (t) => {
    const { mock } = t.mock.method(StrongApplier.prototype, 'apply')
    run(t, { consistency: 'strong', faults: [fault], exchangePauseMs: 100, limits: narrowWindow })
    const refusals = mock.calls.filter(({ result }) => result instanceof SunwiseError && result.code === code).length
    expectCoverage(t, { refusals }, { refusals: 1 })
  })
}

test('Random runs: a move survives damaged chunks (slow)', (t) => {
  const load = { nodes: 5, operations: 80, clients: 8, thinkMsMax: 600 }
  const { faults } = run(t, { ...load, faults: ['moves', 'badChunks'], limits: smallChunks })
  expectCoverage(t, { damaged: faults.badChunks!.damaged }, { damaged: 1 })
})

test('Random runs: a node notices a rollback although all witnesses have crashed (slow)', (t) => {
  const { victim } = run(t, { faults: ['unseenRollback'], operations: 30, clients: 4, thinkMsMax: 400 })
  expectCoverage(t, { noticed: victim.rollbacksNoticed }, { noticed: 1 })
})

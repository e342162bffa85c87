/** The clients that tools-profile.ts adds get far enough for their checks to mean something. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { expectCoverage } from '../../../runner/quotas.ts'
import { seed } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { mergingKeys } from '../merging/merging-workload.ts'

function run(t: TestContext, options: Partial<ClusterSimOptions>): ClusterSim {
  const sim = new ClusterSim({ seed: `tools ${seed}`, nodes: 3, operations: 120, faults: ['lag'], ...options })
  t.after(() => sim.dispose())
  assert.deepEqual(sim.run().violations, [], `Seed ${seed}`)
  return sim
}

test('Random runs: a rename removes only the increments that it has read (slow)', (t) => {
  const keys = mergingKeys.filter((key) => /reset|map/.test(key))
  const { merging } = run(t, { conflict: 'merge', features: ['renames'], keys, clients: 2, thinkMsMax: 600 })
  const renames = merging!.history.writes.filter(({ observed, ack }) => observed && ack).length
  expectCoverage(t, { renames }, { renames: 5 })
})

test('Random runs: scans of a strong bucket show whole transfers (slow)', (t) => {
  const { strong } = run(t, { consistency: 'strong', features: ['transfers', 'scans', 'allowances'], clients: 4 })
  expectCoverage(t, { scans: strong!.scans!.ended }, { scans: 5 })
})

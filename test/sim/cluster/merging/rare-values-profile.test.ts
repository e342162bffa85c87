/** Runs with rare values and old hints get far enough for their checks to mean something. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { expectCoverage } from '../../../runner/quotas.ts'
import { seed } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { isShownIn, MergingHistory, type MergingWrite, memberValue } from './merging-history.ts'
import { sessionKeys, variedKeys } from './merging-workload.ts'

function run(t: TestContext, options: Partial<ClusterSimOptions>): ClusterSim {
  const common = { seed: `rare ${seed}`, nodes: 3, operations: 150, conflict: 'merge', hasFewPartitions: true } as const
  const sim = new ClusterSim({ ...common, faults: [], ...options })
  t.after(() => sim.dispose())
  assert.deepEqual(sim.run().violations, [], `Seed ${seed}`)
  return sim
}

test('Random runs: clients use sets, negative totals and renames of puts while hints expire (slow)', (t) => {
  const load = { keys: variedKeys, features: ['renames'], clients: 3, thinkMsMax: 600 } as const
  const { merging, nodes } = run(t, { ...load, faults: ['partition'], hintLimits: { hintAgeMsMax: 100 } })
  const { reads, writes } = merging!.history
  const shown = reads.flatMap(({ fields }) => [...fields.values()])
  const reached = {
    members: shown.filter((text) => text === memberValue).length,
    removedMembers: writes.filter(({ key, field, value, ack }) => key === variedKeys[0] && field && !value && ack)
      .length,
    negativeTotals: shown.filter((text) => text.startsWith('-')).length,
    renamedPuts: writes.filter(({ key, observed, ack }) => key.includes('moved') && observed && ack).length,
    oldHints: nodes.reduce((sum, { node }) => sum + node.repair.hints.counters.droppedOld, 0),
  }
  expectCoverage(t, reached, { members: 1, removedMembers: 1, negativeTotals: 1, renamedPuts: 1, oldHints: 1 })
})

const distantSites = { nodes: 6, sites: [3, 3], linkMs: 100, thinkMsMax: 300 } as const

test('Random runs: a site revives increments that have expired in another (slow)', (t) => {
  const { merging } = run(t, { ...distantSites, keys: sessionKeys.slice(0, 1) })
  const { reads, writes } = merging!.history
  // A later increment in its site has started a new total without it, and then it is back.
  const isRevived = (write: MergingWrite): boolean => {
    const later = reads.filter(({ key, beganMs }) => key === write.key && beganMs > write.ack!.atMs)
    const gone = later.find(
      ({ only, site, fields }) => only === write.field && site === write.ack!.site && !isShownIn(fields, write),
    )
    return gone !== undefined && later.some(({ beganMs, fields }) => beganMs > gone.endedMs && isShownIn(fields, write))
  }
  const revived = writes.filter((write) => write.digit !== undefined && write.ack && isRevived(write)).length
  expectCoverage(t, { revived }, { revived: 1 })
})

test('Random runs: a session keeps the writes that no short TTL has reached (slow)', (t) => {
  // Short TTLs end after the eighth increment of one field, which a shorter run may not reach.
  const keys = sessionKeys.filter((key) => key.includes('lasting'))
  for (let index = 0; index < 6; index++) {
    const { merging, clocks } = run(t, { ...distantSites, seed: `rare ${seed + index}`, keys })
    // Despite its short TTLs, the checker would notice if the session had vanished.
    const vanished = new MergingHistory()
    vanished.writes.push(...merging!.history.writes)
    vanished.reads.push({ ...merging!.history.reads.findLast(({ key }) => key === keys[0])!, fields: new Map() })
    assert.throws(() => vanished.check(true, clocks), /is lost/)
  }
})

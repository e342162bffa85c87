/** Exports of changes in a cluster under load and faults (change-exports.ts). */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { ByteWriter } from '../../../../src/base/bytes.ts'
import { writeEntry } from '../../../../src/engine/storage/page-entries.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { type Counts, sumOfCounts } from '../../../support/counts.ts'
import { type RowMap, textsOfRows } from '../../../support/rows.ts'
import { temporaryDirectory } from '../../../support/temporary-directory.ts'
import { isFullSize, seeds } from '../../../tier.ts'
import { offsetsOf } from '../checkers/observer.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { faultKinds } from '../faults/fault-kinds.ts'
import { mergingKeys } from '../merging/merging-workload.ts'
import { ChangeExports } from './change-exports.ts'

/** Longer than all times to live of the workloads, but the one of hours. */
const expiryMs = 30_000

/**
 * Once the faults have ended, the consumer must have what a quorum list shows. After that, neither
 * a restart of all nodes nor the moves of a node that leaves may look like a change.
 */
async function run(
  t: TestContext,
  name: string,
  seedCount: number,
  options: Partial<ClusterSimOptions>,
  check: (map: RowMap) => void = () => {},
): Promise<Counts> {
  const counts: Counts[] = []
  for (const number of seeds(seedCount)) {
    const seed = `changes ${name} ${number}`
    const sim = new ClusterSim({
      seed,
      nodes: 4,
      operations: 400,
      clients: 8,
      thinkMsMax: 300,
      faultRate: 0.3,
      faults: [],
      ...options,
    })
    const exports = new ChangeExports(sim, temporaryDirectory(t))
    try {
      // A fault stalls most exports for seconds, so several run at once.
      for (let count = 0; count < 6; count++) exports.repeat()
      assert.deepEqual(sim.run().violations, [])
      // Healing leaves the clocks wrong, so the nodes would still disagree on what has expired.
      const { most } = offsetsOf(sim.nodes)
      for (const node of sim.nodes) node.jumpClock(most - node.offsetMs, 1)
      sim.pass(expiryMs)
      assert.deepEqual(exports.exportNow().map, exports.list())
      for (const { map } of exports.applied) check(map)

      for (const node of sim.nodes) node.stop()
      for (const node of sim.nodes) node.start()
      sim.passUntilNoticed()
      assert.equal(exports.exportNow().changes, 0, 'A restart changes no row')
      if (options.sites === undefined) {
        const leaving = sim.replicasOf(sim.keys[0]!)[0]!
        sim.leave(leaving.name)
        const hasLeft = (): boolean => !sim.memberNames.includes(leaving.name)
        for (let steps = 0; !hasLeft() && steps < 1000; steps++) sim.pass(500)
        assert.ok(hasLeft(), sim.explain())
        assert.equal(exports.exportNow().changes, 0, 'A move changes no row')
      }
    } catch (cause) {
      throw new Error(`Seed "${seed}": ${(cause as Error).message}`, { cause })
    } finally {
      await Promise.all(exports.published)
      sim.dispose()
    }
    counts.push(exports.counts, sim.faultCounts)
  }
  t.diagnostic(`${name}: ${JSON.stringify(sumOfCounts(counts))}`)
  if (isFullSize && options.sites === undefined) expectCoverage(t, sumOfCounts(counts), ['kill', 'moves', 'lostDisk'])
  return sumOfCounts(counts)
}

const faults = [...faultKinds, 'lag', 'moves', 'lostDisk'] as const
const twoSites = { nodes: 6, sites: [3, 3], faults: ['loss', 'kill', 'lag', 'siteCut', 'lostDisk'] } as const

test('Changes: under all faults, a consumer ends with the siblings that a list shows (slow)', async (t) => {
  const counts = await run(t, 'siblings', 5, { faults, features: ['ttl', 'blindWrites'] })
  expectCoverage(t, counts, ['deletions', 'siblings', 'expiries', 'unchanged'])
})

test('Changes: under all faults, a consumer ends with the counters, sets and maps that a list shows (slow)', async (t) => {
  const counts = await run(t, 'merging', 5, { faults, conflict: 'merge', keys: mergingKeys, features: ['ttl'] })
  expectCoverage(t, counts, ['deletions', 'unchanged'])
})

/** Adds up the balances of all accounts. */
function sumOf(map: RowMap): number {
  const rows = new ByteWriter()
  for (const [key, values] of map)
    if (key.includes('account')) writeEntry(rows, Buffer.from(key), 0, key.length, Buffer.from(values, 'latin1'))
  return textsOfRows(rows.written).reduce((sum, [, balance]) => sum + Number(balance), 0)
}

const strong = { consistency: 'strong', features: ['transfers', 'registers', 'ttl'], tags: 3, clients: 6 } as const
const checkSum = (map: RowMap): void => assert.equal(sumOf(map), 0, 'The accounts keep their sum')

test('Changes: under transfers and changes of leaders, every applied export keeps the sum (slow)', async (t) => {
  const counts = await run(t, 'strong', 5, { ...strong, faults }, checkSum)
  expectCoverage(t, counts, { exports: 8, deletions: 1, unchanged: 1 })
})

test('Changes: in two sites, a consumer of each kind of bucket ends with what a list shows (nightly)', async (t) => {
  const counts = [
    await run(t, 'two sites', 3, { ...twoSites, features: ['ttl', 'blindWrites'] }),
    await run(t, 'two sites lww', 3, { ...twoSites, conflict: 'lww', features: ['ttl'] }),
    await run(t, 'two sites merging', 3, { ...twoSites, conflict: 'merge', keys: mergingKeys, features: ['ttl'] }),
    await run(t, 'two sites strong', 3, { ...twoSites, ...strong }, checkSum),
  ]
  expectCoverage(t, sumOfCounts(counts), ['deletions', 'siblings', 'expiries', 'unchanged'])
})

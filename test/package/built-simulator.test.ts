/** The build rewrites the code, so the simulator must also run the core as it is shipped. */
import assert from 'node:assert/strict'
import { cpSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { buildThreads } from '../../deploy/build-code.ts'
import { ClusterSim, type ClusterSimResult } from '../sim/cluster/cluster-sim.ts'
import { profileOf } from '../sim/cluster/profile.ts'
import { limitChanges } from '../support/limits.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { cases, seed as firstSeed } from '../tier.ts'

const root = join(import.meta.dirname, '..', '..')

/** Returns the result of a run, which includes a hash of its history. */
function resultOf(Simulator: typeof ClusterSim, seed: number): ClusterSimResult {
  const sim = new Simulator(profileOf(String(seed), 500))
  const result = sim.run()
  sim.dispose()
  return { ...result, wallSeconds: 0 }
}

test('Built code keeps the guarantees in the simulator, and runs exactly as its sources do (nightly)', async (t) => {
  const folder = temporaryDirectory(t)
  cpSync(join(root, 'package.json'), join(folder, 'package.json'))
  symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'))
  await buildThreads(folder, ['../test/sim/cluster/cluster-sim'])
  const built = await import(join(folder, 'cluster-sim.js'))
  for (let seed = firstSeed, compared = 0; compared < cases(10); seed++) {
    assert.ok(seed < firstSeed + 10 * cases(10), 'Most seeds lower a limit')
    const changesBefore = limitChanges
    const expected = resultOf(ClusterSim, seed)
    // The build has the limits as constants, so it cannot repeat a run that lowers one.
    if (limitChanges > changesBefore) continue
    compared++
    const result = resultOf(built.ClusterSim, seed)
    assert.deepEqual(result.violations, [], `seed ${seed}`)
    assert.deepEqual(result, expected)
  }
})

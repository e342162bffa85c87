/** Runs helm-cluster.ts in a network of its own. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { needsHelm } from '../../deploy/helm-chart.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { TestProcess } from '../../support/test-process.ts'
import { networkProblem, unshareFlags } from '../host-network.ts'

test(
  'Helm chart: its containers found one secure cluster, also if volumes are lost (nightly)',
  needsHelm,
  async (t) => {
    const problem = networkProblem()
    if (problem !== undefined) return t.skip(problem)
    const script = join(import.meta.dirname, 'helm-cluster.ts')
    await using run = new TestProcess(['unshare', ...unshareFlags, process.execPath, script], {
      cwd: temporaryDirectory(t),
    })
    const { code, stdout, stderr } = await run.end(400_000)
    assert.equal(code, 0, stdout + stderr)
  },
)

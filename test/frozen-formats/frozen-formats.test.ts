/** Needs no git. planted-changes.test.ts shows which changes it stops. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { supportedVersions } from '../../src/cluster/cluster-version.ts'
import { fingerprints } from './fingerprints.ts'
import { incompatibility, previousRelease } from './previous-release.ts'

// This takes longer than others of its tier, but a change of a format must fail at once.
test('Frozen formats: those of the previous release are unchanged, and new ones have a new cluster version', async () => {
  const release = previousRelease()
  assert.ok(supportedVersions.oldest <= release.clusterVersion, 'Keep the cluster version of the previous release')
  const problem = incompatibility(release, await fingerprints())
  if (problem !== undefined) assert.fail(problem)
})

/**
 * Tests a cluster of three hosts on a real network, and disconnects one of them. The hosts are
 * network namespaces. The test is skipped if the system does not allow them.
 */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { networkProblem, unshareFlags } from '../host-network.ts'
import type { NodeFindings } from './hosts.ts'

test('Three hosts: a disconnected host does not stop the others and catches up when it returns (nightly)', async (t) => {
  const problem = networkProblem()
  if (problem !== undefined) return t.skip(problem)
  const words = [...unshareFlags, process.execPath, join(import.meta.dirname, 'hosts.ts')]
  const { stdout, stderr } = await promisify(execFile)('unshare', words, { timeout: 300_000 })
  const { members, missing, writes, failed, alone } = JSON.parse(stdout) as NodeFindings
  assert.deepEqual(members, ['10.77.0.11:7071', '10.77.0.12:7071', '10.77.0.13:7071'])
  assert.deepEqual(missing, [0, 0, 0], stderr)
  // A disconnected host resets no connections, so requests to it may wait until their deadline.
  assert.ok(writes === 400 && failed <= 20, `${failed} of ${writes} writes failed: ${stderr}`)
  assert.match(alone, /^(QUORUM_NOT_MET|TIMEOUT)$/)
})

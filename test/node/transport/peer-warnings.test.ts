import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PeerWarnings, refusalRememberedMs, refusalsMax } from '../../../src/node/transport/peer-warnings.ts'
import { testLog } from '../../support/event-log.ts'

test('PeerWarnings names the node, and keeps a refusal until the node is admitted or gives up', () => {
  const log: string[] = []
  let nowMs = 0
  const warnings = new PeerWarnings({
    clock: { monotonicMs: () => nowMs as never },
    logger: testLog(log),
    nameAt: (address) => (address === 'b:1' ? 'db2' : undefined),
  })
  warnings.warn('b:1', 'dead')
  assert.deepEqual(log, ['No connection with db2 at b:1: it stopped responding'])
  assert.deepEqual(warnings.refusals(), [])
  for (const address of ['b:1', 'c:1', 'b:1']) warnings.warn(address, 'cluster')
  assert.deepEqual(warnings.refusals(), [
    'db2 at b:1: it belongs to another cluster',
    'the node at c:1: it belongs to another cluster',
  ])
  warnings.admitted('b:1')
  assert.equal(warnings.refusals().length, 1)
  nowMs = refusalRememberedMs
  assert.deepEqual(warnings.refusals(), [])
  for (let port = 1; port <= 100; port++) warnings.warn(`c:${port}`, 'tls')
  assert.equal(warnings.refusals().length, refusalsMax)
})

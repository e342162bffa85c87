import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Liveness } from '../../src/client/liveness.ts'

test('Liveness: a server is silent only after another has overtaken its probe, and until it responds', () => {
  const liveness = new Liveness()
  liveness.probeBegan(1000)
  liveness.otherWorked(999, 2000)
  assert.equal(liveness.isSilent(9000), false)
  liveness.otherWorked(1000, 9000)
  assert.deepEqual([liveness.isSilent(9100), liveness.isSilent(9300)], [false, true])
  liveness.responded(9400)
  liveness.probeEnded(false, 9500)
  assert.equal(liveness.isSilent(9500), false, 'A response counts for more than a lost probe')
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LastingSlowness } from '../../../../src/node/monitoring/status/slowness.ts'

test('Slowness is a problem only after 20 s without a break, even if its cause changes', () => {
  const slowness = new LastingSlowness()
  for (const [second, cause, problem] of [
    [0, 'disk', undefined],
    [12, 'disk', undefined],
    [13, undefined, undefined],
    [14, 'network', undefined],
    [33, 'cpu', undefined],
    [34, 'cpu', 'cpu'],
    [35, undefined, undefined],
  ] as const)
    assert.equal(slowness.update(cause, 1000 * second), problem, `after ${second} s`)
})

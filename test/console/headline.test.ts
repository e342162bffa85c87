import assert from 'node:assert/strict'
import { test } from 'node:test'
import { splitSummary } from '../../src/console/pages/overview/headline.ts'

test('The headline ends with the cause of a problem, or with the words that it needs no action', () => {
  for (const [headline, rest] of [
    ['All is well: all 3 nodes are up.', ''],
    ['Reads fail for all keys. Since 09:15:02 UTC, n2 and n3 are down.', 'Start the missing nodes.'],
    ['n3 will be replaced in 8s. You need not do anything.', 'Since 09:15:02 UTC, n3 is down.'],
  ])
    assert.deepEqual(splitSummary(`${headline} ${rest}`.trim()), { headline, rest })
})

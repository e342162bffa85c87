import assert from 'node:assert/strict'
import { test } from 'node:test'
import { largeMembersMin, largePrefix, runLarge } from './large-run.ts'

for (const [members, tier] of [
  [largeMembersMin, 'slow'],
  [200, 'nightly'],
] as const) {
  test(`A cluster of ${members} nodes keeps its data through deaths, joins and the outage of a zone (${tier})`, () => {
    assert.deepEqual(runLarge(`${largePrefix}1`, members).violations, [])
  })
}

/** A small part of `node test/sim/sweep.ts --only heal`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { healingPrefix, healingStories, runUnattended } from './unattended-run.ts'

for (const [index, story] of healingStories.entries()) {
  test(`Healing: the story ${story} ends well without an operator (slow)`, () => {
    assert.deepEqual(runUnattended(healingPrefix + index).violations, [])
  })
}

test('Healing: a seed repeats its run, with an eviction and acknowledged writes (slow)', () => {
  const seed = healingPrefix + healingStories.indexOf('returns')
  const { hash, faults, acked } = runUnattended(seed)
  assert.ok(acked > 0 && faults['eviction'] === 1)
  assert.equal(runUnattended(seed).hash, hash)
})

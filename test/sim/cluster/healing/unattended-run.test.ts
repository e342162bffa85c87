/** A small part of `node test/sim/sweep.ts --only heal`, with fewer operations. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { seed as firstSeed } from '../../../tier.ts'
import { healingStories, runUnattended, shortHealingPrefix } from './unattended-run.ts'

for (const [index, story] of healingStories.entries()) {
  test(`Healing: the story ${story} ends well without an operator (slow)`, () => {
    const seed = shortHealingPrefix + (firstSeed * healingStories.length + index)
    assert.deepEqual(runUnattended(seed).violations, [], `npm run sim -- --seed ${seed}`)
  })
}

// In some runs of this story, the node returns before any tombstone could be purged.
test('Healing: deleted keys stay deleted whenever a removed node returns (slow)', () => {
  for (const round of [2, 3, 4]) {
    const index = (firstSeed + round) * healingStories.length + healingStories.indexOf('removedReturns')
    const seed = shortHealingPrefix + index
    assert.deepEqual(runUnattended(seed).violations, [], `npm run sim -- --seed ${seed}`)
  }
})

test('Healing: a seed repeats its run, with an eviction and acknowledged writes (slow)', () => {
  const seed = shortHealingPrefix + healingStories.indexOf('returns')
  const { hash, evictions, acked } = runUnattended(seed)
  assert.ok(acked > 0 && evictions === 1)
  assert.equal(runUnattended(seed).hash, hash)
})

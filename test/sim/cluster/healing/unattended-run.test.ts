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

test('Healing: a seed repeats its run, with an eviction and acknowledged writes (slow)', () => {
  const seed = shortHealingPrefix + healingStories.indexOf('returns')
  const { hash, evictions, acked } = runUnattended(seed)
  assert.ok(acked > 0 && evictions === 1)
  assert.equal(runUnattended(seed).hash, hash)
})

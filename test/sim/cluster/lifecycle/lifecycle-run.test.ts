/** A small part of `node test/sim/sweep.ts --only life`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LifecycleRun, lifecyclePrefix, runLifecycle, type Story, storyNames } from './lifecycle-run.ts'

for (const [index, story] of storyNames.entries()) {
  test(`Lifecycle: the story ${story} ends well despite faults (slow)`, () => {
    assert.deepEqual(runLifecycle(lifecyclePrefix + index).violations, [])
  })
}

test('Lifecycle: a seed repeats its run, with faults and acknowledged writes (slow)', () => {
  const { hash, faults, acked } = runLifecycle(`${lifecyclePrefix}2`)
  assert.ok(acked > 0 && Object.keys(faults).length > 0)
  assert.equal(runLifecycle(`${lifecyclePrefix}2`).hash, hash)
})

test('Lifecycle: the requests of a node that has not joined leave nothing behind (slow)', () => {
  for (const story of ['join', 'found'] as const) {
    using run = new LifecycleRun('early')
    run.faultAt = () => undefined
    run.play(story)
    assert.ok(run.earlyRequests.length > 0 && run.earlyRequests.every(({ isDone }) => isDone))
  }
})

/** Runs a story once for each kind of step of a node, with a power cut right after that step. */
function cutPowerAtEach(story: Story, pattern: RegExp): void {
  const play = (at: string | undefined): string[] => {
    using run = new LifecycleRun(story)
    run.faultAt = (step, count) => (step === at && count === 1 ? 'power' : undefined)
    assert.doesNotThrow(() => run.play(story), `after "${at}"`)
    assert.equal(run.strikes[0]?.step, at)
    return [...run.steps.keys()]
  }
  const steps = play(undefined).filter((step) => pattern.test(step))
  assert.ok(steps.length >= 5, steps.join())
  for (const step of steps) play(step)
}

for (const [story, node] of [
  ['found', 'n0'],
  ['join', 'n3'],
] as const) {
  test(`Lifecycle: the story ${story} survives a power cut at each step (nightly)`, () =>
    cutPowerAtEach(story, new RegExp(`^${node} `)))
}

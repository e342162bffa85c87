import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Hysteresis } from '../../src/base/hysteresis.ts'

/** Returns how many equal samples it takes to change the verdict. */
function samplesUntil(health: Hysteresis, isRaised: boolean): number {
  let count = 0
  for (; health.isRaised !== isRaised && count < 1000; count++) health.sample(isRaised)
  return count
}

test('Short hiccups are not a stall, and only a suspect disk is probed', () => {
  const health = new Hysteresis()
  for (let sample = 0; sample < 100; sample++) {
    const wasSlow = sample % 4 !== 0
    health.sample(wasSlow)
    assert.deepEqual([health.isRaised, health.isInDoubt], [false, wasSlow])
  }
})

test('A stalled disk stays stalled and probed while it is slow now and then', () => {
  const health = new Hysteresis()
  assert.equal(samplesUntil(health, true), 4)
  for (let sample = 0; sample < 100; sample++) {
    health.sample(sample % 10 === 0)
    assert.ok(health.isRaised && health.isInDoubt)
  }
})

test('Each relapse doubles the time to recover, until the disk has been well for long', () => {
  const health = new Hysteresis()
  const stallAndRecover = (): number => {
    samplesUntil(health, true)
    return samplesUntil(health, false)
  }
  assert.deepEqual(Array.from({ length: 6 }, stallAndRecover), [10, 20, 40, 80, 160, 160])
  for (let sample = 0; sample < 240; sample++) health.sample(false)
  assert.equal(stallAndRecover(), 10)
})

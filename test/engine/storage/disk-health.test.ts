import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DiskHealth } from '../../../src/engine/storage/disk-health.ts'

/** Returns how many equal samples it takes to change the verdict. */
function samplesUntil(health: DiskHealth, isStalled: boolean): number {
  let count = 0
  for (; health.isStalled !== isStalled && count < 1000; count++) health.sample(isStalled)
  return count
}

test('Short hiccups are not a stall, and only a suspect disk is probed', () => {
  const health = new DiskHealth()
  for (let sample = 0; sample < 100; sample++) {
    const wasSlow = sample % 4 !== 0
    health.sample(wasSlow)
    assert.deepEqual([health.isStalled, health.needsProbe], [false, wasSlow])
  }
})

test('A stalled disk stays stalled and probed while it is slow now and then', () => {
  const health = new DiskHealth()
  assert.equal(samplesUntil(health, true), 4)
  for (let sample = 0; sample < 100; sample++) {
    health.sample(sample % 10 === 0)
    assert.ok(health.isStalled && health.needsProbe)
  }
})

test('Each relapse doubles the time to recover, until the disk has been well for long', () => {
  const health = new DiskHealth()
  const stallAndRecover = (): number => {
    samplesUntil(health, true)
    return samplesUntil(health, false)
  }
  assert.deepEqual(Array.from({ length: 6 }, stallAndRecover), [10, 20, 40, 80, 160, 160])
  for (let sample = 0; sample < 240; sample++) health.sample(false)
  assert.equal(stallAndRecover(), 10)
})

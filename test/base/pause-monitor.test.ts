import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PauseMonitor, pauseMsMin } from '../../src/base/pause-monitor.ts'

function fixture() {
  const clock = { nowMs: 1000, monotonicMs: () => clock.nowMs }
  const pauses = new PauseMonitor(clock)
  const tickAfter = (...gapsMs: number[]): void => {
    for (const gapMs of gapsMs) {
      clock.nowMs += gapMs
      pauses.tick()
    }
  }
  return { clock, pauses, tickAfter }
}

test('PauseMonitor: reports a pause before the next tick, and counts it once', () => {
  const { clock, pauses, tickAfter } = fixture()
  tickAfter(100, pauseMsMin - 1)
  assert.equal(pauses.pausedMs(clock.nowMs), 0)
  clock.nowMs += 5000
  assert.equal(pauses.pausedMs(clock.nowMs), 5000)
  const lastPause = { endedMs: pauses.poll(), durationMs: 5000 }
  assert.deepEqual(pauses.lastPause, lastPause)
  tickAfter(0, 100)
  assert.deepEqual([pauses.pausedMs(clock.nowMs), pauses.lastPause], [5000, lastPause])
})

test('PauseMonitor: a short pause does not hide a long one, and the awake clock excludes both', () => {
  const { clock, pauses, tickAfter } = fixture()
  tickAfter(5000, 300, 50)
  assert.deepEqual([pauses.pausedMs(clock.nowMs), pauses.awakeMs], [5300, 2 * pauseMsMin + 50])
})

test('PauseMonitor: polls do not hide a long iteration of the event loop', () => {
  const { clock, pauses } = fixture()
  for (let polls = 0; polls < 30; polls++) {
    clock.nowMs += 100
    pauses.poll()
  }
  assert.deepEqual([pauses.pausedMs(clock.nowMs), pauses.awakeMs], [3000, 0])
})

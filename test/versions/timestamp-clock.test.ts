import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TimestampClock } from '../../src/versions/timestamp-clock.ts'
import { fc } from '../support/property.ts'

const aheadMsMax = 500
const hour = 3_600_000
const now = 1_700_000_000_000

test('TimestampClock: timestamps never go back and exceed the latest timestamp of the key', () => {
  const clock = new TimestampClock(aheadMsMax)
  assert.equal(clock.highWater, 0)
  assert.equal(clock.next(now + 0.7, 0, 0), now)
  assert.equal(clock.next(now, 0, 0), now, 'Keys may share a time: a burst does not run ahead of the clock')
  assert.equal(clock.next(now, 0, now), now + 1)
  assert.equal(clock.next(now, now + 7, 0), now + 7)
  assert.equal(clock.next(now - hour, 0, 0), now + 7, 'The host was set back')
  for (let write = 0; write < 2 * aheadMsMax; write++) clock.next(now - hour, 0, clock.highWater)
  assert.equal(clock.next(now - hour, 0, 0), now + 7 + 2 * aheadMsMax, 'Overwrites count while the clock stands still')
  assert.equal(clock.next(now + hour, 0, 0), now + hour)
})

test('TimestampClock: follows remote timestamps only up to the maximum clock difference', () => {
  const clock = new TimestampClock(aheadMsMax)
  clock.next(now, 0, 0)
  clock.see(now, now + aheadMsMax)
  assert.equal(clock.next(now, 0, 0), now + aheadMsMax)
  for (let step = 0; step < 10; step++) clock.see(now, clock.highWater + 1)
  assert.equal(clock.highWater, now + aheadMsMax, 'Small steps do not push the clock further ahead')
  clock.see(now, now + hour)
  assert.equal(clock.highWater, now + aheadMsMax)
  assert.equal(clock.next(now, 0, now + hour), now + hour + 1, "A key's new timestamp exceeds its stored one")
  assert.equal(clock.next(now, 0, 0), now + aheadMsMax, 'Other keys are not affected')
  clock.see(now - hour, now + aheadMsMax + 1)
  clock.see(now + 5, now + aheadMsMax + 5)
  assert.equal(clock.highWater, now + aheadMsMax + 5)
})

test('TimestampClock: starts above all timestamps of an earlier run', () => {
  const clock = new TimestampClock(aheadMsMax)
  clock.begin(0)
  assert.equal(clock.highWater, 0)
  clock.begin(now)
  assert.equal(clock.next(now - hour, 0, 0), now + 1)
})

test('TimestampClock: timestamps never go back while the host clock jumps', () => {
  const step = fc.record({ jumpMs: fc.integer({ min: -2000, max: 2000 }), key: fc.nat(3), seenMs: fc.nat(400) })
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const clock = new TimestampClock(aheadMsMax)
      const latest = [0, 0, 0, 0]
      let nowMs = now
      let highest = 0
      for (const { jumpMs, key, seenMs } of steps) {
        nowMs += jumpMs
        clock.see(nowMs, nowMs + seenMs)
        const timestamp = clock.next(nowMs, 0, latest[key]!)
        assert.ok(timestamp >= highest && timestamp > latest[key]! && timestamp >= nowMs)
        highest = timestamp
        latest[key] = timestamp
        // Forgets the key now and then.
        if (jumpMs % 3 === 0) latest[key] = 0
      }
    }),
  )
})

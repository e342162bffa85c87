import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { EpochMs, MonotonicMs } from '../../../src/base/ids.ts'
import { Limits } from '../../../src/config.ts'
import type { Clock } from '../../../src/env.ts'
import { PauseDetector } from '../../../src/server/pause-detector.ts'
import { ConnectionStamps } from '../../../src/server/redis/late-stamps.ts'

/** Returns the stamps of a connection that has got input at these times, and was behind if `isBehind`. */
function stampsAfter(timesMs: readonly number[], isBehind: boolean): ConnectionStamps {
  let nowMs = 0
  const stamps = new ConnectionStamps({ epochMs: () => nowMs as EpochMs, monotonicMs: () => nowMs as MonotonicMs })
  for (nowMs of timesMs) stamps.onInput(isBehind)
  nowMs += 1000
  return stamps
}

const msOf = (stamps: ConnectionStamps, keyHash: number): number => Math.floor(stamps.stampUsOf(keyHash) / 1000)

test('A late write has the time of the last input, or of the one before a backlog', () => {
  assert.equal(msOf(stampsAfter([10_000, 10_200], false), 1), 10_200)
  assert.equal(msOf(stampsAfter([10_000, 10_200], true), 1), 10_000)
  const laterMs = 10_000 + Limits.timeoutMsDefault
  assert.equal(msOf(stampsAfter([10_000, 10_200, laterMs], true), 1), laterMs)
})

test('Input that has waited through a pause has the time of its start, in the order of its arrival', () => {
  const [first, second] = [stampsAfter([10_000], false), stampsAfter([10_000], false)]
  let nowMs = 10_400.2
  let pausedMs = 0
  const clock = { monotonicMs: () => nowMs - 0.5, epochMs: () => Math.floor(nowMs) } as Clock
  const detector = new PauseDetector(clock, { pausedMs: () => pausedMs, tick() {} } as never)
  detector.start()
  ;[nowMs, pausedMs] = [11_000.3, 600]
  detector.poll()
  first.onInput(false, detector.nextArrival())
  // The wall clock has whole milliseconds, so it has not advanced.
  nowMs += 0.6
  second.onInput(false, detector.nextArrival())
  detector.stop()
  assert.deepEqual([msOf(first, 1), second.stampUsOf(1) - first.stampUsOf(1)], [10_399, 1])
})

test('A late write follows the earlier writes of its connection, but only those of its key', () => {
  const stamps = stampsAfter([10_000], false)
  stamps.add(1, 10_300_000)
  stamps.close()
  assert.deepEqual([stamps.stampUsOf(1), msOf(stamps, 2)], [10_300_001, 10_000])
  stamps.add(1, 10_300_001)
  assert.equal(stamps.stampUsOf(1), 10_300_002)
})

test('New input frees the remembered writes, and a late write still follows one that had a stamp from a fast clock', () => {
  const stamps = stampsAfter([10_000], false)
  stamps.add(1, 20_000_000)
  assert.ok(stamps.bytes > 0)
  stamps.onInput(false)
  assert.deepEqual([stamps.bytes, stamps.stampUsOf(1)], [0, 20_000_001])
})

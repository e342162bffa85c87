import assert from 'node:assert/strict'
import { test } from 'node:test'
import { WriteThrottle } from '../../../../src/engine/storage/space/write-throttle.ts'

/**
 * Writes as fast as the throttle allows, at most `mostBytes` per millisecond, for `durationMs`.
 * Returns the bytes and the longest wait.
 */
function write(
  throttle: WriteThrottle,
  state: { nowMs: number; bytes: number },
  { durationMs, mostBytes, pressure }: { durationMs: number; mostBytes: number; pressure: () => number },
): { readonly bytes: number; readonly longestWaitMs: number } {
  const before = state.bytes
  let longestWaitMs = 0
  let waitMs = 0
  for (let ms = 0; ms < durationMs; ms++) {
    state.nowMs++
    if (throttle.isBehind(pressure(), state.bytes, state.nowMs)) waitMs++
    else {
      state.bytes += mostBytes
      waitMs = 0
    }
    longestWaitMs = Math.max(longestWaitMs, waitMs)
  }
  return { bytes: state.bytes - before, longestWaitMs }
}

test('WriteThrottle does not delay writers without pressure', () => {
  const state = { nowMs: 0, bytes: 0 }
  const { longestWaitMs } = write(new WriteThrottle(), state, {
    durationMs: 5000,
    mostBytes: 50_000,
    pressure: () => 0,
  })
  assert.equal(longestWaitMs, 0)
})

test('WriteThrottle slows writers in proportion to the pressure, with short waits', () => {
  const throttle = new WriteThrottle()
  const state = { nowMs: 0, bytes: 0 }
  const free = write(throttle, state, { durationMs: 2000, mostBytes: 50_000, pressure: () => 0 }).bytes
  for (const pressure of [0.25, 0.5, 0.75, 0.9]) {
    const slowed = write(throttle, state, { durationMs: 2000, mostBytes: 50_000, pressure: () => pressure })
    const share = slowed.bytes / free
    assert.ok(Math.abs(share - (1 - pressure)) < 0.05, `At ${pressure}: ${share}`)
    assert.ok(slowed.longestWaitMs <= 1 / (1 - pressure) + 1, `At ${pressure}: ${slowed.longestWaitMs} ms`)
  }
  const least = write(throttle, state, { durationMs: 2000, mostBytes: 50_000, pressure: () => 1 })
  assert.ok(least.bytes > 0, 'The throttle never stops writes completely')
  assert.equal(write(throttle, state, { durationMs: 100, mostBytes: 50_000, pressure: () => 0 }).longestWaitMs, 0)
})

test('WriteThrottle slows writers enough that the free margin is not used up', () => {
  const throttle = new WriteThrottle()
  const state = { nowMs: 0, bytes: 0 }
  write(throttle, state, { durationMs: 2000, mostBytes: 50_000, pressure: () => 0 })
  // Writes use the margin twice as fast as it is refilled. Without a throttle, it would last 800
  // ms.
  let margin = 20_000_000
  let before = state.bytes
  let least = margin
  let longest = 0
  for (let ms = 0; ms < 10_000; ms++) {
    const pressure = (): number => 1 - margin / 20_000_000
    longest = Math.max(longest, write(throttle, state, { durationMs: 1, mostBytes: 50_000, pressure }).longestWaitMs)
    margin = Math.min(20_000_000, margin - (state.bytes - before) + 25_000)
    before = state.bytes
    least = Math.min(least, margin)
  }
  assert.ok(least > 5_000_000, `${least} bytes were left at the least`)
})

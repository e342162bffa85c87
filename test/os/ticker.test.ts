import assert from 'node:assert/strict'
import { test } from 'node:test'
import { idleTickMs, onIdleTicks, Ticker } from '../../src/os/ticker.ts'

test('The idle parts of a thread share one timer, which ends with the last of them', (t) => {
  t.mock.timers.enable({ apis: ['setInterval', 'setTimeout'] })
  const calls: string[] = []
  const stop = onIdleTicks(() => calls.push('first'))
  t.mock.timers.tick(idleTickMs / 2)
  const ticker = new Ticker(() => {
    calls.push('second')
    return idleTickMs
  })
  ticker.wake(idleTickMs)
  t.mock.timers.tick(idleTickMs / 2)
  assert.deepEqual(calls.splice(0), ['first', 'second'])
  stop()
  t.mock.timers.tick(idleTickMs)
  assert.deepEqual(calls.splice(0), ['second'])
  ticker.stop()
  ticker.wake(1)
  t.mock.timers.tick(idleTickMs)
  assert.deepEqual(calls, [])
})

test('A ticker follows the interval that its part asks for, and a wake only shortens it', (t) => {
  t.mock.timers.enable({ apis: ['setInterval', 'setTimeout'] })
  let intervalMs = 500
  const tick = t.mock.fn(() => intervalMs)
  const ticksIn = (durationMs: number): number => {
    tick.mock.resetCalls()
    for (let ms = 0; ms < durationMs; ms++) t.mock.timers.tick(1)
    return tick.mock.callCount()
  }
  const ticker = new Ticker(tick)
  ticker.wake(500)
  assert.equal(ticksIn(1000), 2)
  intervalMs = 20
  ticker.wake(20)
  assert.equal(ticksIn(10), 0)
  ticker.wake(20)
  ticker.wake(500)
  assert.equal(ticksIn(10), 1)
  assert.equal(ticksIn(200), 10)
  ticker.stop()
  assert.equal(ticksIn(1000), 0)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { StreamEvent } from '../../../src/client/api/transport.ts'
import { WatchRetries } from '../../../src/client/api/watch-retries.ts'

const away = new SunwiseError('NOT_READY', 'The node is starting')
const reset: StreamEvent = { type: 'reset' }
const ready: StreamEvent = { type: 'ready', isDegraded: false }

function retriesAt(retries: WatchRetries, nowMs: number, error = away): boolean {
  try {
    retries.recordFailure(error, nowMs)
    return true
  } catch (thrown) {
    assert.equal(thrown, error)
    return false
  }
}

test('WatchRetries: a watch retries a transient error once it has started, or if it has its own limit', () => {
  for (const [timeoutMs, events, error, expected] of [
    [undefined, [], away, false],
    [undefined, [reset], away, false],
    [undefined, [reset, ready], away, true],
    [100, [], away, true],
    [100, [reset, ready], new SunwiseError('FORBIDDEN', 'No role'), false],
  ] as const) {
    const retries = new WatchRetries(timeoutMs)
    for (const event of events) retries.recordEvent(event, 0, 0)
    assert.equal(retriesAt(retries, 1, error), expected, `${timeoutMs} ${events.length} ${error.code}`)
  }
})

test('WatchRetries: the limit counts from the first failure, without the time in the application', () => {
  const retries = new WatchRetries(100)
  assert.ok(retriesAt(retries, 1000))
  retries.recordEvent(reset, 1010, 1060)
  assert.deepEqual([retriesAt(retries, 1149), retriesAt(retries, 1150)], [true, false])
  retries.recordEvent(ready, 2000, 2000)
  assert.ok(retriesAt(retries, 3000), 'A complete list starts the limit again')
})

test('WatchRetries: the limit of a list that stalls counts from its latest event', () => {
  const retries = new WatchRetries(100)
  retries.recordEvent(reset, 1000, 1000)
  assert.ok(!retriesAt(retries, 1100))
})

test('WatchRetries: pauses grow until a list is complete, and degraded streams until one has a quorum', () => {
  const retries = new WatchRetries(300)
  const pauses = [0, 1].map((nowMs) => retriesAt(retries, nowMs) && retries.pauseMsMax)
  assert.deepEqual([pauses, retries.beginStream()], [[200, 300], 500])
  retries.recordEvent({ type: 'ready', isDegraded: true }, 2, 2)
  assert.deepEqual([retries.pauseMsMax, retries.beginStream()], [100, 1000])
  retries.recordEvent(ready, 3, 3)
  assert.equal(retries.beginStream(), 500)
})

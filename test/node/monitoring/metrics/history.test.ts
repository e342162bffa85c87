import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import type { DataOperationResult } from '../../../../src/model/requests.ts'
import { History, sampleIntervalMs } from '../../../../src/node/monitoring/metrics/history.ts'
import { ClientCounters, ClientTotals, createCounterMemory, Operation } from '../../../../src/server/client-counters.ts'
import { recordedRequest } from '../../../support/recorded-request.ts'

function start() {
  const memory = createCounterMemory(['one', 'two'], 1)
  const history = new History(0)
  const sample = (nowMs: number, atMs = nowMs) => {
    history.add(nowMs, ClientTotals.ofServed(memory), { atMs, diskBytes: 1, memoryBytes: 2 })
    return history.since(0).at(-1)!
  }
  return { history, sample, one: new ClientCounters(memory, 'one'), two: new ClientCounters(memory, 'two') }
}

test('History: a sample has the rates of all protocols since the previous one, without other requests', () => {
  const { sample, one, two } = start()
  for (let count = 0; count < 6; count++) one.request(Operation.get, count === 0 ? 404 : 200, 1, 0, recordedRequest())
  two.request(Operation.put, 503, 1, 0, recordedRequest())
  two.request(Operation.batch, 200, 1, 0, recordedRequest())
  const failed = { op: 'delete', error: new SunwiseError('TIMEOUT', 'late') }
  two.batch(1, [{ op: 'get' }, { op: 'get' }, { op: 'put' }, failed] as DataOperationResult[])
  one.request(Operation.other, 503, 9000, 0, recordedRequest())
  const rest = { diskBytes: 1, memoryBytes: 2 }
  const busy = { readsPerSecond: 2, writesPerSecond: 0.75, errorsPerSecond: 0.5, p99Ms: 0.995 }
  assert.deepEqual(sample(4000), { atMs: 4000, ...busy, ...rest })
  const idle = { readsPerSecond: 0, writesPerSecond: 0, errorsPerSecond: 0, p99Ms: 0 }
  assert.deepEqual(sample(6000), { atMs: 6000, ...idle, ...rest })
})

test('History: the p99 ignores the slowest hundredth, and ends at the last bound', () => {
  const { sample, one } = start()
  const p99With = (slow: number, nowMs: number): number => {
    for (let count = 0; count < 1000; count++)
      one.request(Operation.get, 200, count < slow ? 400 : 2, 0, recordedRequest())
    return sample(nowMs).p99Ms
  }
  assert.equal(p99With(10, 2000), 2.5)
  assert.equal(p99With(20, 4000), 375)
  one.request(Operation.get, 200, 60_000, 0, recordedRequest())
  assert.equal(sample(6000).p99Ms, 10_000)
})

test('History: it keeps ten minutes, in the order of time even if the clock is set back (slow)', () => {
  const { history, sample } = start()
  for (let nowMs = 0; nowMs <= 3_600_000; nowMs += sampleIntervalMs / 4) if (history.isDue(nowMs)) sample(nowMs)
  const timesSince = (sinceMs: number): number[] => history.since(sinceMs).map(({ atMs }) => atMs)
  assert.equal(timesSince(0)[0], 3_002_000)
  assert.deepEqual(timesSince(3_596_000), [3_598_000, 3_600_000])
  sample(3_602_000, 3_597_000)
  assert.deepEqual(timesSince(3_595_000), [3_596_000, 3_597_000])
})

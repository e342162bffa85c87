/** What a request over HTTP adds to the counters of the load. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { loadRecordersOf } from '../../../../src/server/client-counters.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { until } from '../../../support/wait.ts'
import { Harness } from '../http-harness.ts'

test('HTTP load: the first request of a connection does not include the time in which the thread was idle', async () => {
  const clock = new SimClock({ monotonicMs: 3_600_000 })
  await using harness = await Harness.start({ clock })
  const { secret } = harness.users.add('root', 'admin')
  harness.router.holding = true
  const response = harness.call('GET', '/v1/kv/default/a', { headers: { Authorization: `Bearer ${secret}` } })
  await until('the read starts', () => harness.router.held.length > 0)
  clock.advance(7)
  harness.router.held[0]!()
  await response
  assert.deepEqual([harness.handedOver, harness.count('slow'), harness.totals.durations('get').sumMs], [0, 0, 7])
})

test('HTTP load: a refusal that sends the client to another node is not an error of its bucket', async () => {
  const health = { liveProblems: () => [], readyProblems: () => [], readyWarnings: () => [] }
  await using harness = await Harness.start({ health: { ...health, partitionsWithoutQuorum: () => [1] } })
  const bucketsCounted = (): number => {
    const totals = new Map()
    loadRecordersOf(harness.counterMemory).inUse()[0]!.buckets.addTo(totals)
    return totals.size
  }
  const { code } = await harness.json('GET', '/v1/kv/default/a', { headers: { 'Sunwise-Quorum': 'required' } })
  assert.deepEqual([code, bucketsCounted()], ['NO_QUORUM', 0])
  await harness.call('GET', '/v1/kv/default/a')
  assert.equal(bucketsCounted(), 1)
})

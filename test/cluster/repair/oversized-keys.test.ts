import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OversizedKeys } from '../../../src/cluster/repair/oversized-keys.ts'
import { SimClock } from '../../sim/sim-clock.ts'

test('OversizedKeys: a refusal counts until all replicas were received since, or the partition has moved', () => {
  const clock = new SimClock()
  const receivedMs = new Map<string, number>()
  const others = new Map([1, 2].map((partition) => [partition, ['a', 'b']]))
  const oversized = new OversizedKeys({
    clock,
    tracker: {
      hasReceivedSince: (partition, peer, sinceMs) => (receivedMs.get(`${partition}${peer}`) ?? -1) >= sinceMs,
    },
    othersOf: (partition) => others.get(partition) ?? [],
  })
  oversized.record(1)
  oversized.record(2)
  receivedMs.set('1a', clock.monotonicMs())
  assert.equal(oversized.countPartitions(), 2)
  receivedMs.set('1b', clock.monotonicMs())
  assert.equal(oversized.countPartitions(), 1)
  others.delete(2)
  assert.equal(oversized.countPartitions(), 0)
})

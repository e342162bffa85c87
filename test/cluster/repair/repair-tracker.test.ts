import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RepairTracker } from '../../../src/cluster/repair/repair-tracker.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const partition = 7
const peer = 'n1'

function fixture(): { readonly clock: SimClock; readonly tracker: RepairTracker; readonly state: () => string } {
  const clock = new SimClock()
  const tracker = new RepairTracker(clock)
  return { clock, tracker, state: () => tracker.statusOf(partition, peer).state }
}

test('RepairTracker: records equality with the start time and epoch of the exchange', () => {
  const { clock, tracker, state } = fixture()
  assert.equal(state(), 'unknown')
  clock.advance(1000)
  const beganMs = clock.epochMs()
  const begun = tracker.begin(partition, peer, 4)
  clock.advance(500)
  tracker.equal(begun)
  assert.deepEqual(tracker.statusOf(partition, peer), { state: 'equal', equalAsOfMs: beganMs })
  for (const isSent of [false, true]) assert.equal(tracker.exchangedIn(partition, peer, isSent), 4)
  assert.equal(tracker.statusOf(partition, 'n2').state, 'unknown')
})

test('RepairTracker: a peer that missed a write is behind until a later exchange succeeds', () => {
  const { clock, tracker, state } = fixture()
  tracker.equal(tracker.begin(partition, peer, 1))
  const asOfMs = tracker.statusOf(partition, peer).equalAsOfMs
  tracker.missed(partition, peer)
  assert.equal(state(), 'behind')
  assert.equal(tracker.statusOf(partition, peer).equalAsOfMs, asOfMs, 'The time of the last proof of equality is kept')
  clock.advance(1000)
  const begun = tracker.begin(partition, peer, 1)
  tracker.missed(partition, peer)
  tracker.equal(begun)
  assert.equal(state(), 'behind', 'An exchange that began earlier may have missed the write')
  tracker.equal(tracker.begin(partition, peer, 1))
  assert.equal(state(), 'equal')
})

test('RepairTracker: a write missed during the first exchange still counts after it', () => {
  const { tracker, state } = fixture()
  const begun = tracker.begin(partition, peer, 1)
  tracker.missed(partition, peer)
  tracker.equal(begun)
  assert.equal(state(), 'behind')
})

test('RepairTracker: a dirty flag survives exchanges that fail or started before it', () => {
  const { tracker, state } = fixture()
  const before = tracker.begin(partition, peer, 1)
  tracker.markDirty(partition, peer)
  tracker.markDirty(8, peer)
  tracker.equal(before)
  assert.equal(state(), 'dirty')
  assert.deepEqual(
    [...tracker.dirtyPairs],
    [
      { partition, peer },
      { partition: 8, peer },
    ],
  )
  tracker.postpone({ partition, peer }, true)
  assert.deepEqual([...tracker.dirtyPairs][0], { partition: 8, peer }, 'A failed repair moves to the end of the queue')
  assert.equal(state(), 'dirty')
  tracker.equal(tracker.begin(partition, peer, 1))
  assert.equal(state(), 'equal')
  assert.equal(tracker.dirtyCount, 1)
  tracker.postpone({ partition: 8, peer }, false)
  assert.equal(tracker.dirtyCount, 0)
})

test('RepairTracker: hasReceivedSince() uses the monotonic clock', () => {
  const { clock, tracker } = fixture()
  const isSince = (sinceMs: number): boolean => tracker.hasReceivedSince(partition, peer, sinceMs)
  assert.equal(isSince(0), false)
  clock.advance(1000)
  const sinceMs = clock.monotonicMs()
  tracker.equal(tracker.begin(partition, peer, 1))
  assert.ok(isSince(sinceMs))
  clock.advance(1)
  assert.equal(isSince(clock.monotonicMs()), false)
  tracker.invalidate()
  assert.equal(isSince(0), false)
})

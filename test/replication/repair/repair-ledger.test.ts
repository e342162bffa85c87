import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RepairLedger } from '../../../src/replication/repair/repair-ledger.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const partition = 7
const peer = 'n1'

function rig(): { readonly clock: SimClock; readonly ledger: RepairLedger; readonly state: () => string } {
  const clock = new SimClock()
  const ledger = new RepairLedger(clock)
  return { clock, ledger, state: () => ledger.statusOf(partition, peer).state }
}

test('RepairLedger: records equality with the start time and epoch of the exchange', () => {
  const { clock, ledger, state } = rig()
  assert.equal(state(), 'unknown')
  clock.advance(1000)
  const beganMs = clock.epochMs()
  const begun = ledger.begin(partition, peer, 4)
  clock.advance(500)
  ledger.equal(begun, 3)
  assert.deepEqual(ledger.statusOf(partition, peer), {
    state: 'equal',
    equalAsOfMs: beganMs,
    epoch: 4,
    keysRepaired: 3,
  })
  assert.equal(ledger.statusOf(partition, 'n2').state, 'unknown')
})

test('RepairLedger: a peer that missed a write is behind until a later exchange succeeds', () => {
  const { clock, ledger, state } = rig()
  ledger.equal(ledger.begin(partition, peer, 1), 0)
  const asOfMs = ledger.statusOf(partition, peer).equalAsOfMs
  ledger.missed(partition, peer)
  assert.equal(state(), 'behind')
  assert.equal(ledger.statusOf(partition, peer).equalAsOfMs, asOfMs, 'The time of the last proof of equality is kept')
  clock.advance(1000)
  const begun = ledger.begin(partition, peer, 1)
  ledger.missed(partition, peer)
  ledger.equal(begun, 0)
  assert.equal(state(), 'behind', 'An exchange that began earlier may have missed the write')
  ledger.equal(ledger.begin(partition, peer, 1), 0)
  assert.equal(state(), 'equal')
})

test('RepairLedger: a write missed during the first exchange still counts after it', () => {
  const { ledger, state } = rig()
  const begun = ledger.begin(partition, peer, 1)
  ledger.missed(partition, peer)
  ledger.equal(begun, 0)
  assert.equal(state(), 'behind')
})

test('RepairLedger: a dirty flag survives exchanges that fail or started before it', () => {
  const { ledger, state } = rig()
  const before = ledger.begin(partition, peer, 1)
  ledger.markDirty(partition, peer)
  ledger.markDirty(8, peer)
  ledger.equal(before, 0)
  assert.equal(state(), 'dirty')
  assert.deepEqual(
    [...ledger.dirtyPairs],
    [
      { partition, peer },
      { partition: 8, peer },
    ],
  )
  ledger.passOver({ partition, peer }, true)
  assert.deepEqual([...ledger.dirtyPairs][0], { partition: 8, peer }, 'A failed repair moves to the end of the queue')
  assert.equal(state(), 'dirty')
  ledger.equal(ledger.begin(partition, peer, 1), 5)
  assert.equal(state(), 'equal')
  assert.equal(ledger.dirtyCount, 1)
  ledger.passOver({ partition: 8, peer }, false)
  assert.equal(ledger.dirtyCount, 0)
})

test('RepairLedger: peersThatMissed() leaves out pairs that are dirty without a missed write', () => {
  const { ledger } = rig()
  ledger.markDirty(partition, peer)
  assert.deepEqual([...ledger.peersThatMissed()], [])
  ledger.missed(partition, peer)
  ledger.markDirty(partition, 'n2')
  assert.deepEqual([...ledger.peersThatMissed()], [peer])
  ledger.equal(ledger.begin(partition, peer, 1), 0)
  assert.deepEqual([...ledger.peersThatMissed()], [])
})

test('RepairLedger: hasReceivedSince() uses the monotonic clock', () => {
  const { clock, ledger } = rig()
  const isSince = (sinceMs: number): boolean => ledger.hasReceivedSince(partition, peer, sinceMs)
  assert.equal(isSince(0), false)
  clock.advance(1000)
  const sinceMs = clock.monotonicMs()
  ledger.equal(ledger.begin(partition, peer, 1), 0)
  assert.ok(isSince(sinceMs))
  clock.advance(1)
  assert.equal(isSince(clock.monotonicMs()), false)
  ledger.doubt()
  assert.equal(isSince(0), false)
})

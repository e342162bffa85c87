/** Slot locks on a single node, through its router. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits } from '../../../src/config.ts'
import { shardLockWaitBytesMax } from '../../../src/engine/shard/locked-requests.ts'
import type { TransactionResponse, TransactOperation } from '../../../src/model/requests.ts'
import type { SlotLock } from '../../../src/model/versions/strong/slot-locks.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { ShardFixture, send, strongBucket } from '../../support/engine/shard-fixture.ts'

const key = toBytes('key')
const put = (text: string): TransactOperation => ({ op: 'put', key, value: toBytes(text) })

function heldFixture(segmentBytes = 65536) {
  const clock = new SimClock()
  const fixture = new ShardFixture({
    disk: new SimDisk(),
    clock,
    segmentBytes,
    actor: { low: 1, high: 1 },
  }).open()
  const begin = (operation: TransactOperation, slotLock?: SlotLock) => {
    const result = send<TransactionResponse>((done) =>
      fixture.router.transact(strongBucket, [operation], { slotLock }, done),
    )
    for (let round = 0; round < 3; round++) fixture.iterate()
    return result
  }
  assert.equal(begin({ op: 'get', key }, { id: 1, ends: false }).calls, 1)
  return { clock, fixture, begin, value: () => textOf(fixture.get(key, strongBucket).values[0]!.value) }
}

test('Shard: a write waits for a slot lock, and follows its commit', () => {
  const { begin, value } = heldFixture()
  const waiting = begin(put('waiting'))
  assert.equal(waiting.calls, 0)
  const commit = begin({ op: 'put', key, options: { ifNoneMatch: '*' } }, { id: 1, ends: true })
  assert.deepEqual([commit.calls, commit.error, waiting.calls, value()], [1, undefined, 1, 'waiting'])
})

test('Shard: a transaction waits while too many records wait for the disk', (t) => {
  const { fixture, begin, value } = heldFixture()
  t.mock.getter(fixture.shards[0]!.store, 'canAccept', () => true)
  const full = t.mock.getter(fixture.shards[0]!.store.staged, 'isNearlyFull', () => true)
  const waiting = begin(put('waiting'), { id: 1, ends: true })
  assert.equal(waiting.calls, 0)
  full.mock.restore()
  fixture.settle()
  assert.deepEqual([waiting.calls, value()], [1, 'waiting'])
})

test('Shard: writes that wait for a slot lock are limited once one is late, and run when it expires', () => {
  const { clock, fixture, begin, value } = heldFixture()
  const filler = 'x'.repeat(4096)
  let accepted = 0
  while (accepted * filler.length <= shardLockWaitBytesMax) assert.equal(begin(put(`${accepted++}${filler}`)).calls, 0)
  send((done) => fixture.router.transact(strongBucket, [put('late')], { timeoutMs: 1 }, done))
  assert.equal(begin(put(`${accepted++}`)).calls, 0)
  clock.advance(5)
  const refused = begin(put('refused'))
  assert.deepEqual([refused.error?.code, refused.error?.outcome], ['OVERLOADED', 'none'])
  clock.advance(BucketLimits.slotLockMs)
  fixture.tick()
  fixture.settle()
  assert.equal(Number.parseInt(value(), 10), accepted - 1)
})

test('Shard: asks for another iteration if the writes that waited for a lock exceed one group', () => {
  const { fixture, begin } = heldFixture(4 * 2 ** 20)
  const writes = Array.from({ length: 20 }, (_, index) => begin(put(`${index % 10}`.repeat(50_000))))
  send((done) => fixture.router.transact(strongBucket, [put('last')], { slotLock: { id: 1, ends: true } }, done))
  fixture.iterationsWanted = 0
  fixture.iterate()
  assert.deepEqual([writes.at(-1)!.calls, fixture.iterationsWanted], [0, 1])
})

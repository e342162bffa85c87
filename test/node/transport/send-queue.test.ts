import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteBudget } from '../../../src/base/memory/byte-budget.ts'
import { SendQueue } from '../../../src/node/transport/send-queue.ts'

test('SendQueue accepts one message beyond its limit, also behind others', () => {
  const limits = { frameBytesMax: 8192, messageBytesMax: 100_000, queueBytesMax: 20_000 }
  const queue = new SendQueue(limits, new ByteBudget(Number.POSITIVE_INFINITY))
  const accepted = [10_000, 15_000, 30_000, 30_000].map((bytes) => queue.push(new Uint8Array(bytes)))
  assert.deepEqual(accepted, [true, false, true, false])
})

test('SendQueue accepts other messages behind an oversized one, up to its limit', () => {
  const limits = { frameBytesMax: 8192, messageBytesMax: 100_000, queueBytesMax: 20_000 }
  const queue = new SendQueue(limits, new ByteBudget(Number.POSITIVE_INFINITY))
  const push = (...sizes: number[]): boolean[] => sizes.map((bytes) => queue.push(new Uint8Array(bytes)))
  assert.deepEqual(push(50_000, 10, 15_000, 15_000), [true, true, true, false])
  // Writing the oversized message makes no room for the others.
  while (queue.messages > 2) {
    assert.deepEqual(push(15_000), [false])
    queue.take(1)
    queue.written()
  }
  queue.clear()
  assert.deepEqual(push(15_000, 15_000), [true, false])
})

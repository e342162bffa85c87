import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../src/base/errors.ts'
import { PendingMessages } from '../../src/threads/pending-messages.ts'

test('PendingMessages matches messages by shard and type, and rejects waits on an ended shard', async () => {
  const awaited = new PendingMessages()
  const first = awaited.next(1, 'drained')
  const second = awaited.next(1, 'drained')
  const other = awaited.next(2, 'listening')
  const held = awaited.next(2, 'pinned')
  awaited.receive(2, { type: 'drained' })
  awaited.receive(1, { type: 'drained' })
  assert.deepEqual(await first, { type: 'drained' })
  const error = new SunwiseError('CLOSED', 'It ended')
  assert.equal(awaited.reject(2, error, 'pinned'), true)
  await assert.rejects(held, error)
  awaited.receive(2, { type: 'listening', reusePort: false })
  assert.equal((await other).reusePort, false)
  assert.equal(awaited.reject(2, error), false)
  awaited.rejectAll(error)
  await assert.rejects(second, error)
})

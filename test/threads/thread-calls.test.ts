import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../src/base/errors.ts'
import { AdminCalls } from '../../src/threads/admin-calls.ts'
import type { AdminHandlers } from '../../src/threads/messages.ts'
import { ThreadCalls } from '../../src/threads/thread-calls.ts'

function connect<Remote extends Record<string, (args: never) => unknown>>(handlers: Remote): ThreadCalls<Remote> {
  const caller: ThreadCalls<Remote> = new ThreadCalls((message) => callee.receive(structuredClone(message)), {})
  const callee = new ThreadCalls((message) => caller.receive(structuredClone(message)), handlers)
  return caller
}

test('ThreadCalls matches responses that come in any order, and keeps the codes of errors', async () => {
  const slow = Promise.withResolvers<string>()
  const calls = connect({ slow: () => slow.promise, double: (value: number) => 2 * value })
  const first = calls.call('slow', undefined)
  assert.deepEqual(await Promise.all([calls.call('double', 1), calls.call('double', 2)]), [2, 4])
  slow.reject(new SunwiseError('TIMEOUT', 'Too late', { outcome: 'none' }))
  await assert.rejects(first, { code: 'TIMEOUT', message: 'Too late', outcome: 'none' })
})

test('ThreadCalls.fail() rejects pending and later calls, and ignores late responses', async () => {
  const calls = connect({ one: () => 1 })
  const outcomes: unknown[] = []
  calls.send('one', undefined, (error, result) => outcomes.push(error ?? result))
  const error = new SunwiseError('CLOSED', 'The thread has ended')
  calls.fail(error)
  await assert.rejects(calls.call('one', undefined), error)
  assert.deepEqual(outcomes, [error])
})

test('AdminCalls reports an unknown outcome only for changes that were sent', () => {
  const calls = new AdminCalls(connect<AdminHandlers>({ admin: () => new Promise(() => {}) }))
  const outcomes: unknown[] = []
  const change = (): void => calls.send({ op: 'deleteBucket', name: 'a' }, (error) => outcomes.push(error?.outcome))
  change()
  calls.fail(new SunwiseError('CLOSED', 'The thread has ended', { outcome: 'none' }))
  change()
  assert.deepEqual([outcomes, calls.waitingCount], [['unknown', 'none'], 0])
})

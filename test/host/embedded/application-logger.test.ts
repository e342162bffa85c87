import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { eventWriterOf } from '../../../src/host/embedded/open-options.ts'
import { loggedEvent } from '../../../src/host/event-log.ts'

test('A logger that rejects does not end the application with an unhandled rejection', async (t) => {
  const unhandled = t.mock.fn()
  process.on('unhandledRejection', unhandled)
  t.after(() => process.off('unhandledRejection', unhandled))
  const fail = (): Promise<void> => Promise.reject(new Error('The log is broken'))
  eventWriterOf({ info: fail, warn: fail, error: fail })!(loggedEvent('db1', 'node.rolledBack', {}))
  await nextIteration()
  assert.equal(unhandled.mock.callCount(), 0)
})

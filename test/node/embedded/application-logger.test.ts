import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { eventWriterOf } from '../../../src/node/embedded/open-options.ts'
import { loggedEvent } from '../../../src/node/monitoring/event-log.ts'

test('A logger that rejects does not end the application with an unhandled rejection', async (t) => {
  const unhandled = t.mock.fn()
  process.on('unhandledRejection', unhandled)
  t.after(() => process.off('unhandledRejection', unhandled))
  const fail = (): Promise<void> => Promise.reject(new Error('The log is broken'))
  eventWriterOf({ info: fail, warn: fail, error: fail })!(loggedEvent('db1', 'node.rolledBack', {}))
  await nextIteration()
  assert.equal(unhandled.mock.callCount(), 0)
})

test('Loggers get the message, whichever arguments they expect', () => {
  const logged = loggedEvent('db1', 'node.waiting', { reason: 'why' })
  const argumentsFor = (traits: object): unknown[] => {
    const received: unknown[] = []
    const log = (...values: unknown[]): void => void received.push(...values)
    eventWriterOf({ ...traits, info: log, warn: log, error: log })!(logged)
    return received
  }
  const fields = { event: 'node.waiting', node: 'db1', reason: 'why' }
  assert.deepEqual(argumentsFor({}), [fields, 'why'], 'pino')
  assert.deepEqual(argumentsFor({ transports: [] }), [{ ...fields, message: 'why' }], 'winston')
  assert.equal(`${argumentsFor({})[0]}`, 'why', 'a logger of plain text')
})

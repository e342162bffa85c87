import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { type ScheduledConnection, Scheduler } from '../../src/server/scheduler.ts'

function connectionOf(name: string, calls: string[]): ScheduledConnection {
  return {
    isScheduled: false,
    startRequests: () => void calls.push(`start ${name}`),
    advance: () => void calls.push(`write ${name}`),
  }
}

test('Scheduler starts the requests of all ready connections before it writes, each once', async () => {
  const calls: string[] = []
  const [scheduler, a, b] = [new Scheduler(), connectionOf('a', calls), connectionOf('b', calls)]
  for (let round = 0; round < 2; round++) {
    for (const connection of [a, b, a]) scheduler.serve(connection)
    await nextIteration()
    assert.deepEqual(calls.splice(0), ['start a', 'start b', 'write a', 'write b'])
  }
})

test('Scheduler serves a lone connection immediately, and batches again under load', async () => {
  const calls: string[] = []
  const scheduler = new Scheduler()
  const lone = connectionOf('lone', calls)
  scheduler.serve(lone)
  await nextIteration()
  calls.length = 0
  scheduler.serve(lone)
  assert.deepEqual(calls, ['write lone'])
  const many = Array.from({ length: 64 }, (_, index) => connectionOf(`${index}`, calls))
  for (const connection of many) scheduler.serve(connection)
  assert.ok(many.at(-1)!.isScheduled)
})

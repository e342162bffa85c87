import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { ThreadLimits } from '../../../src/config.ts'
import {
  EventLog,
  eventCharactersMax,
  eventMessagesMax,
  eventsKeptMax,
  type LoggedEvent,
} from '../../../src/node/monitoring/event-log.ts'

function logOf(t: TestContext, name?: string) {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'], now: 1000 })
  const written: LoggedEvent[] = []
  const take = (): string[] => written.splice(0).map(({ message }) => message)
  return { log: new EventLog((event) => written.push(event), name), written, take }
}

test('EventLog adds the time, the level and the name of the node', (t) => {
  const { log, written } = logOf(t)
  log.identify('n1')
  log.emit('member.up', { member: 'n2', downMs: 41_020 })
  const fields = { member: 'n2', downMs: 41_020 }
  const message = 'n2 is up again after 41 s'
  assert.deepEqual(written, [{ atMs: 1000, level: 'info', event: 'member.up', node: 'n1', message, fields }])
})

test('EventLog prefers the name that the operator gave to the id', (t) => {
  const { log, written } = logOf(t, 'given')
  log.identify('9c5e0ff155211642')
  log.emit('node.removed', {})
  assert.equal(written[0]?.node, 'given')
})

test('EventLog writes a repeated event once, and then one sum per period', (t) => {
  const { log, take } = logOf(t)
  const fail = (address: string, times: number): void => {
    for (let count = 0; count < times; count++) log.emit('peer.failed', { address, reason: 'it is stopping' })
  }
  fail('a:1', 1000)
  fail('b:1', 1)
  assert.deepEqual(take(), [
    'No connection with the node at a:1: it is stopping',
    'No connection with the node at b:1: it is stopping',
  ])
  t.mock.timers.tick(ThreadLimits.eventPeriodMs)
  assert.deepEqual(take(), ['No connection with the node at a:1: it is stopping (999 more in the last 60 s)'])
  fail('a:1', 7)
  t.mock.timers.tick(ThreadLimits.eventPeriodMs)
  assert.deepEqual(take(), ['No connection with the node at a:1: it is stopping (7 more in the last 60 s)'])
  t.mock.timers.tick(ThreadLimits.eventPeriodMs)
  fail('a:1', 3)
  assert.deepEqual(
    take(),
    ['No connection with the node at a:1: it is stopping'],
    'After a quiet period, it is news again',
  )
  log.flush()
  assert.deepEqual(take(), ['No connection with the node at a:1: it is stopping (2 more in the last 1 s)'])
})

test('EventLog limits the lines of an event whose messages all differ', (t) => {
  const { log, written, take } = logOf(t)
  for (let port = 1; port <= 500; port++) log.emit('peer.failed', { address: `a:${port}`, reason: 'wrong' })
  assert.equal(take().length, eventMessagesMax)
  t.mock.timers.tick(ThreadLimits.eventPeriodMs)
  assert.equal(written[0]?.fields['repeats'], 480)
  assert.deepEqual(take(), [
    'No connection with the node at a:500: wrong (the last of 480 similar events in the last 60 s)',
  ])
})

test('EventLog never sums up a change of state, so the last line is true', (t) => {
  const { log, written } = logOf(t)
  const disk = { freeBytes: 0, directory: '/data' }
  const events = ['disk.full', 'disk.freed', 'disk.full'] as const
  for (const event of events) log.emit(event, disk)
  assert.deepEqual(
    written.map(({ event }) => event),
    events,
  )
})

test('EventLog keeps a limited number of events, and cuts long messages', (t) => {
  const { log } = logOf(t)
  for (let shard = 0; shard < 1000; shard++) {
    t.mock.timers.tick(1)
    log.emit('shard.crashed', { shard, error: 'x'.repeat(10_000), isRestarted: true })
  }
  assert.equal(log.recentEvents(0).length, eventsKeptMax)
  const latest = log.recentEvents(1998)
  assert.deepEqual(
    latest.map(({ fields }) => fields['shard']),
    [998, 999],
  )
  assert.equal(latest[0]?.message.length, eventCharactersMax)
})

test('Events that keep repeating do not displace the kept changes of state', () => {
  const log = new EventLog(() => {}, 'db1')
  log.emit('member.down', { member: 'db2', address: 'db2:7071' })
  for (let period = 0; period < 2 * eventsKeptMax; period++) {
    log.emit('peer.failed', { address: 'db2:7071', reason: 'refused' })
    log.flush()
  }
  const kept = log.recentEvents(0)
  assert.deepEqual([kept.length, kept[0]!.event], [eventsKeptMax, 'member.down'])
})

test('EventLog repeats what a node waits for once per period, and never after the wait', (t) => {
  const { log, take } = logOf(t)
  for (let period = 0; period < 2; period++) {
    for (let count = 0; count < 3; count++) log.emit('node.waiting', { reason: 'Found a cluster' })
    assert.deepEqual(take(), ['Found a cluster'])
    t.mock.timers.tick(ThreadLimits.eventPeriodMs)
    assert.deepEqual(take(), [])
  }
})

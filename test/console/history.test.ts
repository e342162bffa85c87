import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { chooseEvents, mergeEvents } from '../../src/console/pages/overview/merged-events.ts'
import { axisTicks, stretchesOf, sumOf, valueAt } from '../../src/console/pages/overview/series.ts'
import { type ClusterHistory, extendHistory, sinceMsOf } from '../../src/console/state/history.ts'

/** The times of all samples and events that a node has. Undefined while it is down. */
type Times = readonly number[] | undefined

function poller() {
  let history: ClusterHistory = new Map()
  let status: ClusterStatus | undefined
  /** Returns the `since` of the poll, and the times that the console then has of each node. */
  return (...all: Times[]): string => {
    const sinceMs = sinceMsOf(history, status)
    const nodes = all.map((times, index) => {
      const items = times?.filter((atMs) => atMs > sinceMs).map((atMs) => ({ atMs }))
      return {
        nodeId: `${index}`,
        liveness: times ? 'up' : 'down',
        startedMs: times?.[0],
        samples: items,
        events: items,
      }
    })
    status = { atMs: 10, nodes } as unknown as ClusterStatus
    history = extendHistory(history, status, sinceMs)
    for (const { samples, events } of history.values()) assert.deepEqual(events, samples)
    const times = [...history.values()].map(({ samples }) => samples.map(({ atMs }) => atMs).join(''))
    return `since ${sinceMs}: ${times.join(' ')}`
  }
}

test('History: a poll asks only for what is new, and fills the gap of a node that was cut off', () => {
  const poll = poller()
  assert.equal(poll([1, 2], [1]), 'since 0: 12 1')
  assert.equal(poll([1, 2, 3], undefined), 'since 1: 123 1')
  assert.equal(poll([1, 2, 3, 4], [1, 2, 3, 4]), 'since 3: 1234 1')
  assert.equal(poll([1, 2, 3, 4], [1, 2, 3, 4]), 'since 1: 1234 1234')
})

test('History: a node keeps its past when it restarts, and a new node brings its own', () => {
  const poll = poller()
  assert.equal(poll([1, 2]), 'since 0: 12')
  assert.equal(poll([5], [1, 5]), 'since 2: 125 ')
  assert.equal(poll([5, 6], [1, 5, 6]), 'since 0: 1256 156')
})

test('Events: one that several nodes logged appears once, and a repetition appears again', () => {
  const event = (atMs: number, node: string) => ({ atMs, node, level: 'warn', event: 'down', message: 'c is down' })
  const merged = mergeEvents([event(0, 'a'), event(900, 'a'), event(500, 'b'), event(60_000, 'b')])
  assert.deepEqual(
    merged.map(({ atMs, nodes }) => `${atMs} ${nodes}`),
    ['60000 b', '900 a', '0 a,b'],
  )
})

test('Charts: a sum has no dips between the samples of its nodes, and a node that is down leaves a gap', () => {
  const series = (value: number, ...times: number[]) => times.map((atMs) => ({ atMs, value }))
  const steady = series(1, 0, 2100, 4200, 6300, 8400, 10_500)
  const interrupted = series(10, 0, 1900, 11_000)
  assert.equal(
    sumOf([steady, interrupted], 12_500)
      .map(({ value }) => value)
      .join(),
    '11,11,11,11,1,1,11',
  )
  assert.deepEqual([valueAt(interrupted, 3000), valueAt(interrupted, 9000)], [10, undefined])
  assert.equal(stretchesOf(interrupted).length, 2)
})

test('Charts: an axis has a few round ticks that cover the highest value', () => {
  assert.deepEqual(axisTicks(17_300, 1000), [0, 5000, 10_000, 15_000, 20_000])
  assert.deepEqual(axisTicks(2.5 * 2 ** 30, 1024), [0, 2 ** 30, 2 * 2 ** 30, 3 * 2 ** 30])
  for (const base of [1000, 1024]) {
    for (let max = 0; max < 1e15; max = max * 1.01 + 0.01) {
      const ticks = axisTicks(max, base)
      assert.ok(ticks.length >= 3 && ticks.length <= 5 && ticks.at(-1)! >= max, `${max}: ${ticks}`)
    }
  }
})

test('Console: slow requests and other news do not push the death of a node off the recent events', () => {
  const names = ['member.down', ...new Array(20).fill('task.done'), ...new Array(20).fill('request.slow')]
  const events = names.map((event, atMs) => ({
    atMs,
    event,
    level: atMs === 0 ? 'error' : 'info',
    node: 'db1',
    message: `${atMs}`,
  }))
  assert.deepEqual(
    chooseEvents(mergeEvents(events), 4).map(({ atMs }) => atMs),
    [40, 20, 19, 0],
  )
})

test('Console: the failed connections of a network partition are folded, and do not hide its cause', () => {
  const failed = (atMs: number, node: string, message: string) => ({
    atMs,
    node,
    level: 'warn',
    event: 'peer.failed',
    message,
  })
  const merged = mergeEvents([
    { atMs: 0, node: 'a', level: 'error', event: 'member.down', message: 'c is down' },
    failed(1, 'a', 'c is silent'),
    failed(2, 'b', 'd is silent'),
    failed(9000, 'b', 'c is silent'),
    failed(60_000, 'a', 'c is silent (7 more in the last 60 s)'),
  ])
  assert.deepEqual(
    merged.map(({ atMs, nodes, message, count }) => `${atMs} ${nodes} ${count}: ${message}`),
    ['60000 a,b 9: c is silent', '2 b 1: d is silent', '0 a 1: c is down'],
  )
  assert.deepEqual(
    chooseEvents(merged, 2).map(({ atMs }) => atMs),
    [60_000, 0],
  )
})

/**
 * Tests a cluster of real processes: one is killed, one paused and one cut off while clients write
 * through all of them. Also tests the checker of such runs, which must find every violation. Longer
 * runs with more faults: `node test/torture/torture.ts`.
 */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { connect } from '../../../src/client/connect.ts'
import type { Result } from '../../linearizability/model.ts'
import { History, type WriteRecord } from '../../sim/cluster/checkers/history.ts'
import { StrongHistory, type StrongOperation, type StrongRequest } from '../../sim/cluster/strong/strong-history.ts'
import { keysOf, sumOf } from '../../sim/cluster/strong/strong-tasks.ts'
import { until } from '../../support/wait.ts'
import { agreedObservation, defaultSpace } from '../../torture/torture-clients.ts'
import { TortureRun } from '../../torture/torture-run.ts'
import type { TorturedNode } from '../../torture/tortured-cluster.ts'
import { ClientLoad } from '../client-load.ts'

/** Creates the history of one key. Each write ends before the next one begins. */
function historyOf(writes: readonly Partial<WriteRecord>[]): History {
  const history = new History()
  for (const [index, write] of writes.entries()) {
    const beganMs = 10 * index
    const fresh = {
      space: defaultSpace,
      key: 'key',
      kind: 'put',
      context: undefined,
      ttlMs: undefined,
      beganMs,
    } as const
    Object.assign(history.begin(fresh), { outcome: 'acked', endedMs: beganMs + 5, acks: 2, ...write })
  }
  return history
}

/** Returns the verdict of the checker if the replicas have these values at the end. */
function verdictOf(history: History, ...replicas: readonly (readonly number[])[]): string {
  try {
    history.check([agreedObservation('key', replicas, 1000, 1001)], true, { apartMs: 0 })
    return 'right'
  } catch (error) {
    return (error as Error).message.split(':')[0]!
  }
}

test('The torture checker finds lost writes, revived deletes, false outcomes and differing replicas', () => {
  const context = { shown: [1], beganMs: 7, acks: 2 }
  const all = (...values: readonly number[]) => [values, values, values]
  const replaced = historyOf([{}, { context }])
  assert.equal(verdictOf(replaced, ...all(2)), 'right')
  assert.equal(verdictOf(replaced, ...all()), 'lost write')
  assert.equal(verdictOf(replaced, ...all(1)), 'resurrection')
  const deleted = historyOf([{}, { kind: 'delete', context }])
  assert.equal(verdictOf(deleted, ...all()), 'right')
  assert.equal(verdictOf(deleted, ...all(1)), 'resurrection')
  const refused = historyOf([{}, { outcome: 'none', endedMs: Infinity }])
  assert.equal(verdictOf(refused, ...all(1)), 'right')
  assert.equal(verdictOf(refused, ...all(2)), 'invented', 'A write with outcome "none" must not be visible')
  const falselyRefused = historyOf([{}, { kind: 'delete', outcome: 'none', endedMs: Infinity }])
  assert.equal(verdictOf(falselyRefused, ...all()), 'lost write', 'A delete with outcome "none" must not take effect')
  const siblings = historyOf([{}, { context }, { context }])
  assert.equal(verdictOf(siblings, ...all(2, 3)), 'right')
  assert.equal(verdictOf(siblings, ...all(3)), 'lost write')
  assert.equal(verdictOf(siblings, [2, 3], [3, 2], [3]), 'replicas')
  assert.equal(verdictOf(siblings, [2, 3], [2, 3]), 'replicas', 'One replica lacks the key')
})

test('The torture checker finds a changed sum, two holders of a lock, a falling token and a stale read', () => {
  const requestOf = (
    startedAt: number,
    operations: readonly StrongOperation[],
    ...results: readonly Result[]
  ): StrongRequest => ({
    operations,
    bucket: 'strong',
    label: 'client',
    response: { kind: 'ok', results },
    unsettled: 1,
    receivedAt: startedAt,
    startedAt,
    endedAt: startedAt + 1,
  })
  const check = (parts: Partial<StrongHistory>) => () => Object.assign(new StrongHistory(), parts).check({ apartMs: 0 })
  const get = { op: 'get', key: 'key' } as const
  const put = { op: 'put', key: 'key', value: 'value' } as const

  const getAccounts = keysOf('transfers', 0).map((key) => ({ ...get, key }))
  const audit = (...values: readonly (string | null)[]) =>
    sumOf(requestOf(0, getAccounts, ...values.map((value) => ({ value }))))
  assert.equal(audit('-5', '5', null), 0)
  assert.equal(audit('-5', null, null), -5)

  const hold = (token: string, fromMs: number, untilMs: number) => ({
    token,
    acquired: requestOf(fromMs, [{ ...put, ttlMs: 1000 }]),
    released: requestOf(untilMs, [{ op: 'delete', key: 'key' }]),
  })
  assert.doesNotThrow(check({ leases: [hold('b', 10, 15), hold('a', 0, 5)] }))
  assert.throws(check({ leases: [hold('a', 0, 15), hold('b', 10, 20)] }), { message: /^two holders/ })
  assert.throws(check({ leases: [hold('b', 0, 5), hold('a', 10, 15)] }), { message: /^fencing/ })
  assert.throws(check({ leases: [hold('a', 0, 5), hold('a', 10, 15)] }), { message: /^fencing/ })

  const read = (value: string | null) => check({ requests: [requestOf(0, [put]), requestOf(10, [get], { value })] })
  assert.doesNotThrow(read('value'))
  assert.throws(read(null), { message: /^not linearizable/ })
})

const said: string[] = []
const run = new TortureRun({
  nodes: 3,
  random: new SeededRandom('kill, pause, partition'),
  faults: [],
  clients: 4,
  strikeMs: 0,
  pauseMsMax: 0,
  say: (line) => said.push(line),
})
after(() => run[Symbol.asyncDispose]())

/** Waits for `count` more operations. */
function more(count: number, done: () => number): Promise<void> {
  const target = done() + count
  return until(`${count} more operations`, () => done() >= target, { explain: () => said.join('\n') })
}

test('Replicas agree and keep acknowledged writes after a kill, a pause and a partition (nightly)', async () => {
  await run.begin()
  const { cluster, stats } = run
  const [a, b, c] = cluster.nodes as [TorturedNode, TorturedNode, TorturedNode]
  const acknowledged = (count: number): Promise<void> => more(count, () => stats.acked)
  await run.round(async () => {
    await acknowledged(40)
    await cluster.kill(b)
    await acknowledged(40)
    await cluster.start(b)
    cluster.pause(c)
    // A third of the requests of each client waits for that node.
    await acknowledged(10)
    cluster.resume(c)
    for (const other of [b, c]) {
      cluster.links.cut(a.name, other.name)
      cluster.links.cut(other.name, a.name)
    }
    await acknowledged(40)
  })
  assert.deepEqual(run.violations, [], said.join('\n'))
  assert.ok(stats.acked >= 130 && stats.reads >= 80, `${stats.acked} writes, ${stats.reads} reads`)
  const { ok, transfers, holds } = run.strongStats
  assert.ok(ok >= 100 && transfers > 0 && holds > 0, JSON.stringify(run.strongStats))
})

test('A rolling restart fails no client request (nightly)', async () => {
  const { cluster } = run
  assert.deepEqual(run.violations, [], 'The run found no violation')
  const timeoutMs = 30_000
  await using client = connect({ endpoints: cluster.nodes.map(({ server }) => server!.ready.http), timeoutMs })
  await using load = new ClientLoad(client, timeoutMs, 4)
  await more(50, () => load.done)
  for (const node of cluster.nodes) {
    await cluster.stop(node)
    await more(50, () => load.done)
    await cluster.start(node)
    await cluster.untilWhole()
    await more(50, () => load.done)
  }
  assert.equal(await load.finish(), 0, load.failed.join('\n'))
  assert.deepEqual(cluster.wrong, [])
})

/** `status` and `repair` against a fake server. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterStatus, NodeStatus, Problem, Task } from '../../../src/cluster/status.ts'
import { until } from '../../support/wait.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { sunwise } from '../run-command.ts'
import { FakeServer } from './fake-server.ts'

const GiB = 2 ** 30
const atMs = 1_000_000
const bare = {
  nodeId: 'aa',
  state: 'normal',
  liveness: 'up',
  sinceMs: atMs - 65_000,
  site: 'east',
  partitions: 9,
  problems: [],
} as const
const figures = {
  ledPartitions: 341,
  keys: 1200,
  diskBytes: GiB,
  diskFreeBytes: 20 * GiB,
  memoryBytes: GiB / 4,
  memoryBytesMax: GiB,
}
const db1: NodeStatus = {
  ...bare,
  ...figures,
  name: 'db1',
  zone: 'west',
  version: '1.2.3',
  clusterVersions: { oldest: 1, newest: 2 },
}
const db2: NodeStatus = { ...bare, name: 'db2', zone: '', liveness: 'down', sinceMs: atMs - 12_000 }
const well: ClusterStatus = {
  atMs,
  replicationFactor: 3,
  node: 'db1',
  epoch: 7,
  clusterVersion: 1,
  health: 'ok',
  summary: 'All is well.',
  partitionsLackingCopy: 0,
  impacts: [],
  notes: [],
  buckets: [],
  problems: [],
  tasks: [],
  sites: [{ name: 'east', isHome: true, nodes: 1, nodesUp: 1 }],
  nodes: [db1],
}
const join: Task = {
  kind: 'moves',
  about: 'db3 is joining',
  done: 312,
  total: 512,
  unit: 'partitions',
  sinceMs: 0,
  waitsOn: [],
}
const busy: ClusterStatus = { ...well, health: 'busy', tasks: [{ ...join, etaMs: 130_000 }] }
const down: Problem = {
  kind: 'down',
  severity: 'warning',
  sinceMs: db2.sinceMs,
  message: 'db2 is down',
  advice: 'Start it',
}
const unwell: ClusterStatus = {
  ...well,
  health: 'critical',
  summary: 'The disk is full on db1.',
  problems: [
    { ...down, kind: 'diskFull', severity: 'critical', message: 'the disk is full on db1', advice: 'Free it' },
    down,
  ],
  tasks: [{ ...join, waitsOn: ['db2 is down'] }],
  nodes: [db1, db2, { ...db1, name: 'db3', state: 'joining' }],
}

const serving = (...statuses: readonly ClusterStatus[]): FakeServer =>
  new FakeServer({ 'GET /v1/status': [...statuses], 'POST /v1/repair': { epoch: 7, silent: [] } })

test('status begins with one sentence, then lists nodes, problems and why work is stuck', async () => {
  await using server = serving(unwell)
  const { code, terminal } = await server.run(['status'])
  assert.equal(code, 7)
  assert.deepEqual(terminal.output.split('\n'), [
    'The disk is full on db1.',
    '',
    'name  state    for    build          zone  leads  keys   disk     disk free  memory',
    'db1   up       1m05s  1.2.3 (v1-v2)  west  341    1,200  1.0 GiB  20.0 GiB   256 MiB',
    'db2   down     12s    -              -     -      -      -        -          -',
    'db3   joining  1m05s  1.2.3 (v1-v2)  west  341    1,200  1.0 GiB  20.0 GiB   256 MiB',
    '',
    'cluster version 1',
    '',
    'critical for 12s: the disk is full on db1',
    '  Free it',
    'warning for 12s: db2 is down',
    '  Start it',
    '',
    'db3 is joining: 60%, 312 of 512 partitions',
    '  no progress: db2 is down',
    '',
  ])
})

test('status gives no time for a node that has missed only this request', async () => {
  await using server = serving({ ...unwell, nodes: [db1, { ...db2, sinceMs: atMs }] })
  assert.match((await server.run(['status'])).terminal.output, /^db2 +down +- /m)
})

test('status counts the degraded operations of each node that has any', async () => {
  await using server = serving({ ...well, nodes: [{ ...db1, degradedReads: 1200, degradedWrites: 0 }, db2] })
  const { terminal } = await server.run(['status'])
  assert.deepEqual(terminal.output.match(/^degraded.*/gm), ['degraded on db1 since its start: 1,200 reads, 0 writes'])
})

test('status succeeds while work makes progress, and prints the document with -o json', async () => {
  await using server = serving(busy)
  assert.match(await server.print('status'), /\ndb3 is joining: 60%, 312 of 512 partitions, about 2m10s left\n$/)
  assert.deepEqual(JSON.parse(await server.print('status', '-o', 'json')), busy)
  const { code, errors } = await sunwise('cluster status')
  assert.deepEqual([code, errors.includes('"sunwise status"')], [2, true])
})

test('status --wait returns when all is well and no work is left, and fails after its time', async () => {
  await using ending = serving(busy, well)
  assert.match(
    await ending.print('status', '--wait', '1m'),
    /^All is well\.\n\nname .*\ndb1 .*\n\ncluster version 1\n\n.*If requests are slow, run: sunwise top\n$/,
  )
  await using endless = serving(busy)
  const { code, terminal } = await endless.run(['status', '--wait', '1ms'])
  assert.deepEqual([code, terminal.output.includes('db3 is joining')], [7, true])
})

test('status --wait goes on while the node cannot be reached (slow)', async () => {
  const beganMs = performance.now()
  assert.equal((await sunwise('status --wait 1s --timeout 50ms --endpoint http://127.0.0.1:9')).code, 5)
  assert.ok(performance.now() - beganMs >= 1000)
})

test('status --watch prints each change once, until a signal (slow)', async () => {
  await using server = serving(well, well, unwell)
  const terminal = new FakeTerminal()
  const running = server.run(['status', '--watch', '-o', 'json'], terminal)
  await until('it shows the problem', () => terminal.output.includes('critical'))
  terminal.signal('SIGINT')
  assert.equal((await running).code, 0)
  assert.deepEqual(
    terminal.output
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line).health),
    ['ok', 'critical'],
  )
  assert.equal(terminal.listenerCount, 0)
})

const repair: Task = { ...join, kind: 'repair' }

test('repair waits until its task has ended, unless it has --no-wait', async () => {
  const statuses = [{ ...busy, tasks: [repair] }, well, unwell]
  await using server = new FakeServer({ 'GET /v1/status': statuses, 'POST /v1/repair': { epoch: 7, silent: [] } })
  assert.match(await server.print('repair', '--no-wait'), /^the repair has started/)
  assert.equal(statuses.length, 3)
  assert.match(await server.print('repair'), /^all replicas were compared/)
  assert.equal(statuses.length, 1)
})

test('repair fails and names the node if a node refuses data, or missed the start', async () => {
  await using stuck = serving({ ...unwell, tasks: [{ ...repair, waitsOn: ['the disk is full on db1'] }] })
  await using missed = new FakeServer({
    'GET /v1/status': well,
    'POST /v1/repair': { epoch: 7, silent: ['bb'] },
    'GET /v1/cluster': { members: [{ nodeId: 'bb', name: 'db2' }], waiting: [], evicted: [], unreplaced: [] },
  })
  for (const [server, cause] of [
    [stuck, 'the disk is full on db1'],
    [missed, 'db2 did not respond'],
  ] as const) {
    const { code, terminal } = await server.run(['repair'])
    assert.equal(code, 5)
    assert.ok(terminal.errorText.includes(`Cannot compare all replicas: ${cause}`), terminal.errorText)
  }
})

test('repair fails if a node stays down, whose part nobody reports (slow)', async () => {
  await using server = serving({ ...unwell, tasks: [] })
  const { code, terminal } = await server.run(['repair'])
  assert.deepEqual([code, terminal.errorText.includes('db2 is down')], [5, true])
})

test('status has a line for each site, and the site of each node, if there are several', async () => {
  const sites = [...well.sites, { name: 'north', isHome: false, nodes: 3, nodesUp: 0, lagMs: 12_000 }]
  await using server = serving({ ...well, sites })
  const output = await server.print('status')
  assert.match(
    output,
    /^site +nodes up +lag\neast \(home\) +1 of 1 +unknown\nnorth +0 of 3 +12s\n\nname +site .*\ndb1 +east /m,
  )
})

test('status tells a member that is being evicted from one that leaves', async () => {
  const leaving: NodeStatus = { ...db2, state: 'leaving', healing: { state: 'rebuilding', change: 'removal' } }
  const nodes: NodeStatus[] = [
    leaving,
    { ...leaving, name: 'db3', healing: { state: 'rebuilding', change: 'eviction' } },
  ]
  await using stand = new FakeServer({ 'GET /v1/status': { ...well, nodes } })
  assert.match(await stand.print('status'), /^db2 +leaving, down .*\ndb3 +evicting, down /m)
})

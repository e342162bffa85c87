import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SharedText } from '../../../../src/base/memory/shared-text.ts'
import {
  ControlWord,
  controlWords,
  type ShardMemory,
  ShardState,
  shardMetricsOf,
  WriteRefusal,
} from '../../../../src/engine/storage/shard-memory.ts'
import type { Requester } from '../../../../src/model/requests.ts'
import { EventLog } from '../../../../src/node/monitoring/event-log.ts'
import {
  type MemberView,
  type ServerView,
  StatusMonitor,
} from '../../../../src/node/monitoring/status/status-monitor.ts'
import { builtInLevels } from '../../../support/node-report.ts'

const dayMs = 86_400_000

const httpsServer: ServerView = {
  http: { scheme: 'https', host: '::1', port: 7070 },
  redis: undefined,
  devLink: undefined,
  lacksUsers: () => false,
}

function monitored(server?: ServerView, member?: MemberView) {
  const control = new Int32Array(new SharedArrayBuffer(4 * controlWords))
  control[ControlWord.state] = ShardState.up
  const oversized = new SharedArrayBuffer(256)
  const logger = new EventLog(() => {}, 'db1')
  const expiryMs = { clients: undefined as number | undefined, peers: Date.now() + 99 * dayMs }
  const monitor = new StatusMonitor({
    compaction: () => undefined,
    version: { active: 1, describe: () => ({ oldest: 1, newest: 1, active: 1, prepared: 1 }) },
    nodeId: '00000000000000aa',
    member: () => member,
    server: () => server,
    memories: () => [{ control: control.buffer, usage: new SharedArrayBuffer(8), oversized } as ShardMemory],
    buckets: () => builtInLevels,
    metrics: {
      recentFailure: () => undefined,
      figures: () => ({
        keys: 7,
        diskBytes: 1,
        diskFreeBytes: 2,
        memoryBytes: 3,
        degradedReads: 0,
        degradedWrites: 0,
        memoryBytesMax: 4,
      }),
      samples: () => [],
      certificateExpiryMs: () => expiryMs,
    },
    refusals: () => [],
    isDiskStalled: () => false,
    time: { recentJumpMs: 0 },
    logger,
  })
  return { control, oversized, logger, expiryMs, monitor }
}

test('A node outside a cluster has a status, with history only on request', async () => {
  const { monitor } = monitored(httpsServer)
  const { health, summary, nodes } = await monitor.gather()
  assert.deepEqual([health, summary], ['ok', 'All is well: the node is up.'])
  const { name, state, url, keys, samples, events } = nodes[0]!
  assert.deepEqual([name, state, url, keys], ['db1', 'standalone', 'https://[::1]:7070', 7])
  assert.deepEqual([samples, events, nodes[0]!.ledPartitions], [undefined, undefined, 1024])
})

test('A problem begins and ends at once in the status, the warnings and the log', async () => {
  const { monitor, control, logger } = monitored()
  const warnings = new SharedText(monitor.warnings, 0)
  control[ControlWord.writeRefusal] = WriteRefusal.memory
  monitor.tick()
  const tickedMs = Date.now()
  assert.match(warnings.read()!, /^memory is used up on db1\. Restart with more --memory/)
  const { health, problems } = await monitor.gather()
  assert.deepEqual([health, problems.length, problems[0]!.sinceMs <= tickedMs], ['critical', 1, true])
  control[ControlWord.writeRefusal] = 0
  monitor.tick()
  assert.deepEqual([warnings.read(), (await monitor.gather()).health], ['', 'ok'])
  assert.deepEqual(
    logger.recentEvents(0).map(({ event }) => event),
    ['problem.began', 'problem.ended'],
  )
})

test('Damaged tables that a shard counts are a warning', async () => {
  const { monitor, control } = monitored()
  shardMetricsOf(control.buffer).fill(1)
  assert.match((await monitor.gather()).summary, /tables are damaged on db1\. Check the disk/)
})

test('Failed flushes and compactions are a warning until they have stopped for two minutes', async (t) => {
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() })
  const { monitor, logger } = monitored()
  logger.emit('storage.error', { shard: 0, code: 'DISK_FULL', error: 'no space' })
  assert.equal((await monitor.gather()).health, 'ok')
  logger.emit('storage.error', { shard: 0, code: 'DISK_FAILED', error: 'EIO' })
  assert.match((await monitor.gather()).summary, /compactions or checks of tables fail on db1/)
  t.mock.timers.tick(120_000)
  assert.equal((await monitor.gather()).health, 'ok')
})

test('A certificate is a warning for two weeks before it expires, and then critical', async () => {
  const { monitor, expiryMs } = monitored()
  for (const [days, health, summary] of [
    [15, 'ok', /All is well/],
    [13, 'warning', /a certificate of db1 expires at 2.* Replace its files/],
    [-1, 'critical', /a certificate of db1 expired at/],
  ] as const) {
    expiryMs.clients = Date.now() + days * dayMs
    const status = await monitor.gather()
    assert.equal(status.health, health)
    assert.match(status.summary, summary)
  }
})

test('Only admins of all buckets see the events that may name buckets or users', async () => {
  const { monitor, logger } = monitored()
  logger.emit('cluster.changed', { change: 'secret', by: 'ada' })
  logger.emit('node.rolledBack', {})
  const countFor = async (role: Requester['role'], buckets?: readonly string[]): Promise<number> =>
    (await monitor.gather(0, { name: 'bob', role, buckets })).nodes[0]!.events!.length
  assert.deepEqual([await countFor('admin'), await countFor('admin', ['own']), await countFor('write')], [2, 1, 1])
  assert.deepEqual((await monitor.gather(Date.now())).nodes[0]!.events, [])
})

test('A shard that does not serve is critical', async () => {
  const { monitor, control } = monitored()
  for (const state of [ShardState.down, ShardState.starting, ShardState.recovering]) {
    control[ControlWord.state] = state
    const { health, summary } = await monitor.gather()
    assert.equal(health, 'critical')
    assert.match(summary, /a shard of db1 has crashed/)
  }
})

test('A node that refuses all clients for lack of users is critical', async () => {
  const { monitor } = monitored({ ...httpsServer, lacksUsers: () => true })
  const { health, summary } = await monitor.gather()
  assert.equal(health, 'critical')
  assert.match(summary, /db1 is refusing all requests.*sunwise user add/)
})

test('A single node says what fails, and names only the buckets that the user may see', async () => {
  const { monitor, control } = monitored()
  control[ControlWord.diskFull] = 1
  assert.match((await monitor.gather()).summary, /^Writes that add data fail for all keys in all buckets\. Since/)
  assert.deepEqual(monitor.impacts(), (await monitor.gather()).impacts)
  const limited = await monitor.gather(undefined, { name: 'bob', role: 'read', buckets: ['default'] })
  assert.match(limited.summary, /in the bucket "default"/)
  assert.doesNotMatch(JSON.stringify(limited), /strong/)
})

test('The status warns before the indexes of tables fill their memory', async () => {
  const { monitor, control } = monitored()
  control[ControlWord.indexPermille] = 800
  assert.equal((await monitor.gather()).health, 'ok')
  control[ControlWord.indexPermille] = 900
  const { health, summary } = await monitor.gather()
  assert.equal(health, 'warning')
  assert.match(summary, /tables take 90 % of their memory on db1.*Restart with more --memory/)
})

test('The status names an oversized partition, and shows its tag only to admins', async () => {
  const { monitor, oversized, logger } = monitored()
  const found = { partition: 17, bytes: 9 * 2 ** 30, keys: 9e6, limit: 'table', tag: 'secret' }
  new SharedText(oversized, 0).write(JSON.stringify(found))
  const { health, summary } = await monitor.gather()
  assert.equal(health, 'warning')
  assert.match(summary, /partition 17 has 9,216 MiB, .*the tag \{secret\}.*spread them over several tags/)
  const restricted = await monitor.gather(0, { name: 'bob', role: 'write', buckets: undefined })
  for (const shown of [restricted, new SharedText(monitor.warnings, 0).read(), logger.recentEvents(0)]) {
    assert.match(JSON.stringify(shown), /partition 17/)
    assert.doesNotMatch(JSON.stringify(shown), /secret/)
  }
})

test('A slow node is logged once, with the time of its declaration, although its figures change', () => {
  let [nowMs, syncMs] = [27_000, 50]
  const findings = () => [{ kind: 'slow', node: 'db1', detail: `disk: ${syncMs} ms per sync`, sinceMs: 7000 }]
  const member = { name: 'db1', clock: { epochMs: () => nowMs }, backlogs: [], tick() {}, lastUsage() {}, findings }
  const { monitor, logger } = monitored(undefined, member as unknown as MemberView)
  for (; syncMs < 200; syncMs += 50, nowMs += 1000) monitor.tick()
  assert.deepEqual([monitor.findings[0]!.sinceMs, monitor.findings[0]!.detail], [7000, 'disk: 150 ms per sync'])
  assert.deepEqual(
    logger.recentEvents(0).map(({ message }) => message.split('. ')[0]),
    ['since 00:00:07 UTC, the disk of db1 is slow (50 ms per sync)'],
  )
})

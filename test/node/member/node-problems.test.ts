/** What operators see of members that are not in their normal state. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Channel } from '../../../src/cluster/replica/peer-network.ts'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { succeed } from '../../cli/run-command.ts'
import { problemOf } from '../../process/server-process.ts'
import { lowerLimits } from '../../support/limits.ts'
import { until } from '../../support/wait.ts'
import { MemberFixture } from './member-fixture.ts'

const MiB = 1024 * 1024

const statusAt = (fixture: MemberFixture, name: string): Promise<ClusterStatus> => fixture.read(name, '/v1/status')

test('A node whose --value-max stops its join is named everywhere, and a restart ends the join (nightly)', async () => {
  await using fixture = new MemberFixture()
  const large = { valueBytesMax: 8 * MiB, memoryBytes: 512 * MiB }
  const path = '/v1/kv/default/large?timeout=60s'
  const value = 'x'.repeat(8 * MiB)
  await (await fixture.start('a', [], large)).joined
  assert.equal((await fixture.request('a', 'PUT', path, value)).status, 204)
  const { nodeId } = await fixture.start('b', ['a'])
  const cause = `${nodeId} cannot store a key that other nodes hold`
  await until('the task names it', async () => (await statusAt(fixture, 'a')).tasks[0]?.waitsOn[0] === cause)
  const { summary, tasks } = await statusAt(fixture, 'a')
  assert.equal(tasks[0]!.etaMs, undefined)
  assert.match(summary, new RegExp(`${cause}. Restart with a --value-max`))
  await until('it logs it', () => fixture.log.some((line) => /^b: .*--value-max/.test(line)))
  assert.match((await fixture.request('b', 'GET', '/readyz')).body.toString(), /--value-max/)
  const { detail } = problemOf(await fixture.request('a', 'PUT', path, value))
  assert.match(detail, new RegExp(`${nodeId} needs a higher --value-max`))

  await fixture.stop('b')
  await fixture.start('b', ['a'], large)
  await until('the join ends', async () => (await statusAt(fixture, 'a')).health === 'ok')
  assert.equal((await fixture.request('b', 'GET', `${path}&r=2`)).body.length, value.length)
})

test('The status says that a node waits for a cluster, and is ok only when all voters are known (slow)', async () => {
  await using fixture = new MemberFixture()
  const names = ['a', 'b', 'c']
  await Promise.all(names.map((name) => fixture.start(name, names)))
  const advice = /serves no requests yet\. It is waiting for a cluster of a:1, b:1, c:1/
  await until('it says what to do', async () => advice.test((await statusAt(fixture, 'a')).summary))
  const { health, nodes } = await statusAt(fixture, 'a')
  assert.deepEqual([health, ...nodes.map(({ state }) => state)], ['critical', 'waiting'])
  assert.equal((await fixture.request('a', 'POST', '/v1/cluster/init')).status, 200)
  await until('all is well', async () => (await statusAt(fixture, 'a')).health === 'ok')
  assert.equal((await fixture.read<{ voters: readonly string[] }>('a', '/v1/cluster')).voters.length, 3)
  const led = (await statusAt(fixture, 'a')).nodes.map(({ ledPartitions }) => ledPartitions)
  assert.deepEqual(led.toSorted(), [341, 341, 342])
  const metrics = String((await fixture.request('a', 'GET', '/metrics')).body)
  assert.match(metrics, /^sunwise_led_partitions 34[12]$/m)
})

test('The status of a member names a refused replacement, the reason and the command (slow)', async () => {
  await using fixture = new MemberFixture()
  const named = (name: string, replaces?: string) => ({
    cluster: { openPeers: fixture.peers.at(`${name}:1`), join: ['a:1', 'b:1'], zone: '', name, replaces },
  })
  await fixture.found(['a', 'b'], { a: named('a'), b: named('b') })
  await fixture.stop('b')
  await fixture.start('empty', [], named('b', 'b'))
  await until('the node is listed', async () => (await statusAt(fixture, 'a')).nodes.length === 3)
  for (const server of ['a', 'empty']) {
    const { summary, nodes } = await statusAt(fixture, server)
    assert.match(summary, /b \(new\) cannot join the cluster.*only copy.*: sunwise cluster remove b --force\./)
    assert.doesNotMatch(summary, /the network/)
    const rows = nodes.map(({ name, state, liveness }) => `${name}: ${state}, ${liveness}`)
    assert.deepEqual(rows, ['a: normal, up', 'b: normal, down', 'b (new): waiting, up'])
  }
})

test('Unreadable reports are named in the status and the log, and their sender is not down (slow)', async () => {
  await using fixture = new MemberFixture()
  await fixture.found(['a', 'b'])
  fixture.peers.isLost = (to, bytes) => {
    if (to === 'a:1' && bytes[0] === Channel.reports) bytes[1]!++
    return false
  }
  const cause = `received unreadable messages from ${fixture.server('b').nodeId} (channel reports)`
  await until('the status names only that', async () => {
    const { summary, impacts, nodes } = await statusAt(fixture, 'a')
    return summary.includes(cause) && impacts.length === 0 && nodes.every(({ liveness }) => liveness === 'up')
  })
  assert.ok(fixture.log.some((line) => line.startsWith('a: ') && line.includes(cause)))
})

test('A forgotten node is critical and not ready, and hands over after the advised command (nightly)', async () => {
  using _limits = lowerLimits({ rejoinMsMax: 0 })
  await using fixture = new MemberFixture()
  await fixture.found(['a', 'b', 'c', 'd'])
  const run = (line: string) =>
    succeed(`${line} --timeout 60s --endpoint http://127.0.0.1:${fixture.server('a').address.port}`)
  for (let key = 0; key < 20; key++) await fixture.request('a', 'PUT', `/v1/kv/default/${key}?w=all`, 'value')
  await run('cluster heal-after 10s')
  await fixture.stop('d')
  await until('the cluster has forgotten it', async () => {
    const { members, evicted } = await fixture.read<Record<string, unknown[]>>('a', '/v1/cluster')
    return members!.length === 3 && evicted!.length === 0
  })

  const node = await fixture.start('d', ['a'])
  const problemAtNode = async () => (await statusAt(fixture, 'd')).problems[0]
  await until('it knows', async () => (await problemAtNode())?.kind === 'forgotten')
  const { health, summary } = await statusAt(fixture, 'd')
  assert.deepEqual([health, node.memberStatus], ['critical', 'forgotten'])
  assert.equal((await fixture.request('d', 'GET', '/readyz')).status, 503)
  const [, command] = /"sunwise (cluster remove \w+)"/.exec(summary)!
  // The members accept the id only once they reach the node.
  await until('the command succeeds', async () => (await run(`${command} --yes`).catch(() => undefined)) !== undefined)
  await until('it has handed over', async () =>
    /has handed over all data: stop it/.test((await problemAtNode())!.advice),
  )
})

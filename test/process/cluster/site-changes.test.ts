/** Adds sites to running clusters, moves their home, and removes sites, with the commands of an operator. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runCommandLine } from '../../../src/cli/program.ts'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { succeed } from '../../cli/run-command.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()

/** The name of a node is its site and a digit. */
const nodeOf = (cluster: string, name: string) => ({
  directory: join(root, cluster, name),
  flags: ['--name', name, '--site', name.slice(0, -1), '--shards', '1', '--durability', 'os'],
})

/** Runs a command at a node, and returns all that it printed. */
async function run(node: ServerProcess, line: string, code = 0): Promise<string> {
  const terminal = new FakeTerminal()
  const machinery = { startServer: () => assert.fail('The command must not start a server') }
  const ended = await runCommandLine([...line.split(' '), '--endpoint', node.ready.http], terminal, machinery)
  const text = terminal.errorText + terminal.output
  assert.equal(ended, code, `${line}: ${text}`)
  return text
}

const read = async (node: ServerProcess, path: string) => JSON.parse((await node.request('GET', path)).body.toString())
const statusAt = (node: ServerProcess): Promise<ClusterStatus> => read(node, '/v1/status')
const rest = (node: ServerProcess): Promise<string> => run(node, 'status --wait 5m')

const untilUnreachable = (node: ServerProcess): Promise<void> =>
  until('the site is unreachable', async () =>
    /the site \w+ is unreachable/.test((await node.request('GET', '/readyz')).body.toString()),
  )

const counters = 16

/** Writes keys and increments strong counters. Every request must succeed. */
class Writer {
  rounds = 0

  async during(node: ServerProcess, work: () => Promise<unknown>): Promise<void> {
    let isDone = false
    const write = async (): Promise<void> => {
      for (; !isDone; this.rounds++) {
        const put = await node.request('PUT', `/v1/kv/default/k${this.rounds}?timeout=20s`, 'value')
        const sum = await node.request('POST', `/v1/kv/strong/n${this.rounds % counters}?increment=1&timeout=20s`)
        assert.ok(put.status < 300 && sum.status < 300, `${put.body}${sum.body}`)
      }
    }
    await Promise.all([
      write(),
      work().finally(() => {
        isDone = true
      }),
    ])
  }

  async check(node: ServerProcess): Promise<void> {
    let total = 0
    for (let index = 0; index < counters; index++) total += await read(node, `/v1/kv/strong/n${index}?timeout=20s`)
    assert.equal(total, this.rounds)
    assert.equal((await run(node, 'list')).trim().split('\n').length, this.rounds)
  }
}

test('A site joins under writes and becomes the home, and the first site leaves (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const [east] = await foundCluster(held, [nodeOf('grows', 'east1'), nodeOf('grows', 'east2')])
  const { members } = await read(east, '/v1/cluster')
  const [west] = ['west1', 'west2'].map((name) => {
    const { directory, flags } = nodeOf('grows', name)
    const addresses = ['--peer', '127.0.0.1:0', '--join', members[0].address]
    return held.use(new ServerProcess(directory, { flags: [...flags, ...addresses] }))
  }) as [ServerProcess, ServerProcess]
  const writer = new Writer()
  await writer.during(east, async () => {
    await until('both nodes wait', async () => (await read(east, '/v1/cluster')).waiting.length === 2)
    await run(east, 'cluster add --site west')
    assert.match(await rest(east), /^east \(home\) +2 of 2 .*\nwest +2 of 2 /m)
    await run(east, 'cluster home west')
    assert.match(await rest(east), /^west \(home\)/m)
  })
  assert.ok(await west.isReady())
  assert.match(west.stderr, /sunwise cluster add --site west/)
  assert.match(
    await run(west, 'cluster explain k0'),
    /reads need 2 of 2 replicas \(fewer if degraded\) .*\nnode +site /,
  )
  assert.deepEqual(
    (await read(west, '/v1/ring')).sites.map(({ name }: { name: string }) => name),
    ['west', 'east'],
  )
  await writer.during(west, async () => {
    await run(west, 'cluster remove --site east --yes')
    assert.match(await rest(west), /All 2 nodes are up, but each key has only 2 copies/)
  })
  await writer.check(west)
})

test('Strong buckets that span three sites lose nothing when their home is lost and removed (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const [east, west] = await foundCluster(held, [
    nodeOf('spans', 'east1'),
    nodeOf('spans', 'west1'),
    nodeOf('spans', 'north1'),
  ])
  const writer = new Writer()
  await rest(west)
  await writer.during(west, async () => {
    await run(west, 'cluster home east --span --yes')
    await rest(west)
  })
  await east.kill()
  await untilUnreachable(west)
  await writer.during(west, async () => {
    const said = await run(west, 'cluster remove --site east --force --yes')
    assert.match(said, /moving the home of strong buckets/)
    assert.doesNotMatch(said, /"strong"/)
    await rest(west)
  })
  await writer.check(west)
})

test('A site that is lost with all voters lags, and its removal first says what is lost (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const [east, west] = await foundCluster(held, [nodeOf('lost', 'east1'), nodeOf('lost', 'west1')])
  await rest(west)
  assert.match(await run(west, 'cluster remove --site west --force --yes', 4), /this node is in it/)
  await east.kill()
  await untilUnreachable(west)
  await run(west, 'put key value')
  await until('east lags', async () => (await statusAt(west)).sites[0]!.lagMs! > 1000)
  assert.match(
    (await west.request('GET', '/metrics')).body.toString(),
    /^sunwise_site_lag_seconds\{site="east"\} [1-9]/m,
  )
  assert.deepEqual(
    (await statusAt(west)).problems.map(({ kind }) => kind),
    ['siteDown'],
  )
  assert.match(await run(west, 'cluster remove --site east --yes', 4), /add --force/)
  assert.match(await run(west, 'bucket create late', 5), /"sunwise cluster remove --site east --force"/)
  for (const flags of ['', ' --yes', ' --dry-run'])
    assert.match(await run(west, `cluster home west${flags}`, 4), /^error: .*"east".*remove --site east --force/)
  assert.match(await run(west, 'cluster replicas 1', 5), /^error: .*needs \d of \d voters/)
  assert.match(await run(west, 'cluster remove east1 --force', 2), /"strong"/)
  const said = await run(west, 'cluster remove --site east --force', 2)
  assert.match(said, /"strong".*unreachable since .* the lag in its last report.*Nothing was changed/s)
  await run(west, 'cluster remove --site east --force --yes')
  await rest(west)
  assert.equal(await run(west, 'cluster home'), 'west\n')
  await run(west, 'put key value --bucket strong')
})

test('A backup of one site saves its copy of the strong buckets while their home is lost (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const [east, west] = await foundCluster(held, [nodeOf('backup', 'east1'), nodeOf('backup', 'west1')])
  const directory = join(root, 'backup', 'backups')
  // More keys than fit into a page, and all in one partition.
  const keys = Array.from({ length: 1100 }, (_, index) => `{a}${index}`).concat('b', 'c')
  const records = keys.map((key) => `${JSON.stringify({ key, value: 'v' })}\n`).join('')
  await succeed('import - --bucket strong --timeout 60s', records, { SUNWISE_ENDPOINT: east.ready.http })
  await until('west has all keys', async () => {
    return (await run(west, 'list --bucket strong --r one')).trim().split('\n').length === keys.length
  })
  assert.doesNotMatch(await run(west, 'export - --bucket strong --one-site --prefix {a}'), /may be old/)
  await east.kill()
  await untilUnreachable(west)

  assert.match(await run(west, `backup create ${directory} --one-site`), /may be old.*: strong\n.* 1,102 keys/)
  assert.match((await succeed(`backup list ${directory}`)).output, /strong buckets may be old/)
  assert.match((await succeed(`backup verify ${directory}`)).errors, /may be old.*is intact/s)
  assert.match(await run(west, 'export - --bucket strong --one-site'), /may be old.*1,102 records/s)
  assert.match(await run(west, 'export - --bucket strong --timeout 1s', 5), /--one-site/)

  await using server = await ServerProcess.start(join(root, 'backup', 'restored'))
  assert.match(await run(server, `backup restore ${directory}`), /may be old.*restored/s)
  assert.deepEqual((await run(server, 'list --bucket strong')).trim().split('\n').sort(), keys.sort())
})

test('A site that starts after its forced removal hands over its writes, and says when to stop it (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const [eastNode, westNode] = [nodeOf('returns', 'east1'), nodeOf('returns', 'west1')]
  const [east, west] = await foundCluster(held, [eastNode, westNode])
  await rest(west)
  const { members } = await read(west, '/v1/cluster')
  const start = async ({ directory, flags }: typeof eastNode): Promise<ServerProcess> => {
    const { address } = members.find(({ name }: { name: string }) => flags.includes(name))
    return held.use(await ServerProcess.start(directory, { flags: [...flags, '--peer', address] }))
  }
  await west.stop()
  for (const key of ['unsent', 'both'])
    for (const bucket of ['default', 'strong']) await run(east, `put ${key} east --bucket ${bucket}`)
  await east.stop()
  const survivor = await start(westNode)
  await untilUnreachable(survivor)
  assert.match(await run(survivor, 'cluster remove --site east --force --yes'), /keep its data directory/)
  await rest(survivor)
  for (const bucket of ['default', 'strong']) await run(survivor, `put both west --bucket ${bucket}`)

  const returned = await start(eastNode)
  const adviceOf = async (): Promise<string> =>
    (await statusAt(returned)).problems.find(({ kind }) => kind === 'removed')?.advice ?? ''
  await until('the status allows to stop it', async () => /has handed over all data: stop it/.test(await adviceOf()))
  assert.match(returned.stderr, /keep it running.*has handed over all data: stop it/s)
  await returned.stop()
  assert.equal(await run(survivor, 'get unsent'), 'east')
  assert.match(await run(survivor, 'get unsent --bucket strong', 3), /NOT_FOUND/)
  for (const bucket of ['default', 'strong']) assert.equal(await run(survivor, `get both --bucket ${bucket}`), 'west')
})

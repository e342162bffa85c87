/** Which bucket is Redis database 0: in new stores, in those of cluster version 1, and after a restore. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../src/client/connect.ts'
import { ConfigDefaults } from '../../../src/config.ts'
import { Node } from '../../../src/node/node.ts'
import { testLog } from '../../support/event-log.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryPath } from '../../support/temporary-directory.ts'
import { program, runProcess } from '../../support/test-process.ts'
import { patient } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { redisFlags, ServerProcess } from '../server-process.ts'

const flags = ['--shards', '1', '--memory', '96mb', ...redisFlags]

async function start(directory = temporaryPath(), ...more: string[]): Promise<ServerProcess> {
  const server = await ServerProcess.start(directory, { flags: [...flags, ...more] })
  await server.untilServing()
  return server
}

const startCluster = (held: AsyncDisposableStack) =>
  foundCluster(
    held,
    [0, 1, 2].map(() => ({ directory: temporaryPath(), flags })),
  )

/** Returns an empty directory with the oldest cluster version. */
async function oldDirectory(): Promise<string> {
  const config = { ...ConfigDefaults, directory: temporaryPath(), shards: 1, memoryBytes: 96 * 2 ** 20 }
  const start = { config, joins: true, frontEnd: false, salvage: false, logger: testLog(), onFatal: assert.fail }
  await (await Node.start(start)).close()
  return config.directory
}

const run = (server: ServerProcess, ...words: string[]) =>
  runProcess([process.execPath, program, ...words, '--endpoint', server.ready.http])

async function sunwise(server: ServerProcess, ...words: string[]): Promise<string> {
  const { code, stdout, stderr } = await run(server, ...words)
  assert.equal(code, 0, stderr)
  return stdout + stderr
}

async function redis(server: ServerProcess, ...args: string[]): Promise<unknown> {
  using client = await RespClient.connect(server.redisPort)
  return await client.callPatiently(...args)
}

const textAt = async (server: ServerProcess, path: string): Promise<string> =>
  `${(await server.request('GET', path)).body}`

async function backupOf(server: ServerProcess, ...flags: string[]): Promise<string> {
  const directory = temporaryPath()
  await sunwise(server, 'backup', 'create', directory, ...flags)
  return directory
}

test('FLUSHDB in a new store spares the bucket strong, at every node of a cluster (slow)', async () => {
  await using held = new AsyncDisposableStack()
  for (const nodes of [[held.use(await start())], await startCluster(held)]) {
    await using store = connect({ endpoints: [nodes[0]!.ready.http], ...patient })
    await store.bucket('strong').put('balance', 10)
    for (const [index, node] of nodes.entries()) {
      assert.equal(await redis(node, 'GET', 'balance'), null)
      assert.equal(await redis(node, 'INCR', 'count'), index + 1)
    }
    assert.equal((await store.bucket('db0').get('count'))?.json(), nodes.length)
    assert.equal(await redis(nodes.at(-1)!, 'FLUSHDB'), 'OK')
    assert.equal(await redis(nodes[0]!, 'FLUSHALL'), 'OK')
    assert.equal(await store.bucket('db0').get('count'), undefined)
    assert.equal((await store.bucket('strong').get('balance'))?.json(), 10)
  }
})

test('A new store keeps db0 when it becomes a cluster, and --redis-bucket overrides it (slow)', async () => {
  const directory = temporaryPath()
  for (const [more, bucket, count] of [
    [[], 'db0', 1],
    [['--redis-bucket', 'strong'], 'strong', 1],
    [['--peer', '127.0.0.1:0'], 'db0', 2],
  ] as const) {
    await using server = await start(directory, ...more)
    assert.equal(await redis(server, 'INCR', 'count'), count)
    assert.equal(await textAt(server, `/v1/kv/${bucket}/count`), `${count}`)
    assert.equal(JSON.parse(await textAt(server, '/v1/buckets')).redisBucket, bucket)
    await server.stop()
  }
})

test('An earlier store keeps strong beside a bucket db0, and so does an empty one that restores it (slow)', async () => {
  await using held = new AsyncDisposableStack()
  const old = held.use(await start(await oldDirectory()))
  await sunwise(old, 'bucket', 'create', 'db0')
  assert.equal(await redis(old, 'MSET', 'a', 'old', 'b', 'old'), 'OK')
  assert.equal(await textAt(old, '/v1/kv/strong/a'), 'old')
  assert.match(await sunwise(old, 'cluster', 'upgrade'), /from 1 to \d+\n.*refuses a Redis MSET.*--non-atomic-multi/)
  assert.match(JSON.stringify(await redis(old, 'MSET', 'a', 'x', 'b', 'x')), /CROSSSLOT.*bucket create strong /)
  assert.equal(await redis(old, 'GET', 'a'), 'old')
  const backup = await backupOf(old)

  const nodes = await startCluster(held)
  await sunwise(nodes[0]!, 'backup', 'restore', backup)
  for (const node of nodes) assert.equal(await redis(node, 'GET', 'a'), 'old')

  const directory = temporaryPath()
  const single = held.use(await start(directory))
  await sunwise(single, 'backup', 'restore', await backupOf(nodes[1]!), '--overwrite')
  await single.kill()
  assert.equal(await redis(held.use(await start(directory)), 'GET', 'a'), 'old')
})

test('A backup of a new store brings db0 to an empty store, but a store with keys keeps its bucket (slow)', async () => {
  await using source = await start()
  await redis(source, 'SET', 'a', 'full')
  const backups = await backupOf(source, '--incremental')
  await redis(source, 'SET', 'a', 'increment')
  assert.match(await sunwise(source, 'backup', 'create', backups, '--incremental'), /increment (of|on|to)/)

  await using empty = await start(await oldDirectory())
  const { code, stderr } = await run(empty, 'backup', 'restore', backups)
  assert.notEqual(code, 0)
  assert.match(stderr, /store is unchanged[\s\S]*Run "sunwise cluster upgrade" first/)
  await sunwise(empty, 'cluster', 'upgrade')
  await sunwise(empty, 'backup', 'restore', backups)
  assert.equal(await redis(empty, 'GET', 'a'), 'increment')

  await using used = await start(await oldDirectory())
  await redis(used, 'SET', 'a', 'live')
  assert.match(await sunwise(used, 'backup', 'restore', backups, '--overwrite'), /warning: .*--redis-bucket db0/)
  assert.equal(await redis(used, 'GET', 'a'), 'live')
})

/** Runs unmodified Redis packages and programs against one node, and against three of which one is killed. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { connect } from '../../src/client/connect.ts'
import { ServerProcess } from '../process/server-process.ts'
import { lacksProgram } from '../support/facilities.ts'
import { RespClient } from '../support/redis.ts'
import { compatSkip } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'
import { unusedPort } from '../support/unused-port.ts'
import { until, within } from '../support/wait.ts'
import { assertNoRefusals, clusterSkip, redisFlags, startRedisCluster } from './redis-cluster.ts'
import { packageChecks } from './redis-packages.ts'
import { runVitest } from './vitest.ts'

/** Debian's packages install their modules for this Python only. */
const python = '/usr/bin/python3'

/** Only these databases allow a MULTI across slots: that of @keyv/redis, and that of redis-py. */
async function allowBatches(server: ServerProcess): Promise<void> {
  await using client = connect({ endpoints: [server.ready.http] })
  for (const name of ['db1', 'db2']) await client.putBucket(name, { consistency: 'strong', nonAtomicMulti: true })
}

/** On a slow machine, loading Lua beside all the checks would take longer than the deadline of a script. */
async function loadLua(port: number): Promise<void> {
  using client = await RespClient.connect(port)
  await until('a script has run', async () => (await client.call('EVAL', 'return 1', 0)) === 1)
}

/**
 * Runs each check up to its `failure()`, calls `fail`, and lets all go on at once. They start in
 * turn, because cold nodes on a slow machine cannot serve all first writes within a script's deadline.
 */
async function runPackages(t: TestContext, port: number, ports: readonly number[], fail: () => Promise<unknown>) {
  const failed = Promise.withResolvers<void>()
  const runs: Promise<void>[] = []
  for (const [name, check] of Object.entries(packageChecks)) {
    const reached = Promise.withResolvers<void>()
    const failure = (): Promise<void> => {
      reached.resolve()
      return failed.promise
    }
    const ended = t.test(name, async (t) => {
      const run = check({ t, port, ports, failure })
      await within(`${name} reaches the failure`, Promise.race([reached.promise, run]))
      await Promise.race([failed.promise, run])
      await within(`${name} goes on`, run)
    })
    runs.push(ended)
    await Promise.race([reached.promise, ended])
  }
  await fail()
  failed.resolve()
  await Promise.all(runs)
}

async function outputOf(...command: string[]): Promise<string> {
  const { code, stdout, stderr } = await runProcess(command)
  assert.deepEqual({ code, stderr }, { code: 0, stderr: '' }, stdout + stderr)
  return stdout
}

async function runPrograms(t: TestContext, port: number): Promise<void> {
  const address = ['-h', '127.0.0.1', '-p', String(port)]
  const needs = (name: string) => ({ skip: lacksProgram(name) })

  await t.test('the suite of keyv, with @keyv/redis', async (t) => {
    assert.ok((await runVitest(t, 'keyv-redis.spec.ts', { REDIS_URL: `redis://127.0.0.1:${port}/1` })) > 40)
  })

  await t.test('redis-cli', needs('redis-cli'), async () => {
    const cli = (...words: string[]) => outputOf('redis-cli', ...address, ...words)
    assert.equal(await cli('set', 'cli:text', 'hello', 'ex', '600'), 'OK\n')
    assert.equal(await cli('-c', 'get', 'cli:text'), 'hello\n')
    assert.equal(await cli('-n', '3', 'hset', 'cli:hash', 'name', 'Ada'), '1\n')
    assert.equal(await cli('-n', '3', '-3', '--no-raw', 'hgetall', 'cli:hash'), '1# "name" => "Ada"\n')
    assert.equal(await cli('--scan', '--pattern', 'cli:*'), 'cli:text\n')
    assert.match(await cli('-n', '3', '--bigkeys'), /Biggest +hash found .*cli:hash.* has 1 fields/)
    const piped = `printf 'INCR cli:count\\r\\n%.0s' $(seq 100) | redis-cli ${address.join(' ')} --pipe`
    assert.match(await outputOf('sh', '-c', piped), /errors: 0, replies: 100/)
    assert.equal(await cli('get', 'cli:count'), '100\n')
  })

  await t.test('redis-benchmark', needs('redis-benchmark'), async () => {
    const work = ['-t', 'ping,set,get,incr,mset,hset,sadd,spop', '-n', '160', '-c', '8', '-P', '4', '-r', '100']
    // Its MSET has keys of several slots.
    const rows = (await outputOf('redis-benchmark', ...address, ...work, '--dbnum', '1', '--csv')).trim().split('\n')
    assert.deepEqual(
      rows.slice(1).map((row) => /\w+/.exec(row)![0]),
      ['PING_INLINE', 'PING_MBULK', 'SET', 'GET', 'INCR', 'SADD', 'HSET', 'SPOP', 'MSET'],
    )
  })

  const skip = spawnSync(python, ['-c', 'import redis']).status !== 0 && 'python3-redis is not installed'
  await t.test('python3-redis', { skip }, async () => {
    assert.equal(await outputOf(python, join(import.meta.dirname, 'redis-client.py'), String(port)), 'done\n')
  })
}

test('Redis clients work on one node (nightly)', { skip: compatSkip, concurrency: true }, async (t) => {
  const port = await unusedPort()
  await using server = await ServerProcess.start(temporaryDirectory(t), { flags: redisFlags(port) })
  await allowBatches(server)
  await runPackages(t, port, [port], async () => {})
  await runPrograms(t, port)
  await assertNoRefusals([port])
})

test('Redis clients go on when their node is killed (nightly)', { skip: clusterSkip, concurrency: true }, async (t) => {
  await using held = new AsyncDisposableStack()
  // The proxy sends every client to the first node, as long as that one lives.
  const cluster = await startRedisCluster(held, temporaryDirectory(t), 'first')
  await allowBatches(cluster.nodes[0]!)
  await Promise.all(cluster.ports.map(loadLua))
  await runPackages(t, cluster.proxyPort, cluster.ports, async () => {
    await assertNoRefusals(cluster.ports)
    await cluster.kill(0)
    // node-redis fails the commands that it sends before it has noticed the loss.
    await new Promise((resolve) => setTimeout(resolve, 200))
  })
  await runPrograms(t, cluster.proxyPort)
  await assertNoRefusals(cluster.ports.slice(1))
})

/**
 * Tests shard workers that throw, exit, hang or meet disk errors in a running server. The worker is
 * restarted, and its shard recovers all acknowledged writes from the log. Meanwhile, its requests
 * get an error code, and the other shard keeps serving. The fault hook injects the faults.
 */
import assert from 'node:assert/strict'
import { Agent } from 'node:http'
import type { Socket } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { partitionOfSlot, shardOfPartition, slotOfKey } from '../../../src/model/slots.ts'
import { createCheckpoint } from '../../../src/node/data-directory/checkpoint.ts'
import { Load } from '../../support/load.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { sourceProgram } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { Witness } from '../../support/witness.ts'
import { faultEnvironment, giveOrder } from '../faults.ts'
import { foundCluster } from '../found-cluster.ts'
import { readBack, recordResponse } from '../load.ts'
import { type HttpResponse, pathOf, problemOf, redisFlags, requestAt, ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()
let directories = 0

type Paths = { readonly data: string; readonly orders: string }

function newPaths(): Paths {
  const base = join(root, `paths-${directories++}`)
  return { data: join(base, 'data'), orders: join(base, 'orders') }
}

function start(paths: Paths, ...flags: readonly string[]): Promise<ServerProcess> {
  return ServerProcess.start(paths.data, { flags: ['--shards', '2', ...flags], env: faultEnvironment(paths) })
}

function shardOf(key: string): number {
  const bytes = Buffer.from(key)
  return shardOfPartition(partitionOfSlot(slotOfKey(bytes, 0, bytes.length)), 2)
}

/** Returns keys that belong to the given one of two shards. */
function keysOf(shard: number, count: number): string[] {
  const keys: string[] = []
  for (let index = 0; keys.length < count; index++) if (shardOf(`key ${index}`) === shard) keys.push(`key ${index}`)
  return keys
}

/**
 * Sends a request over a new connection. Returns undefined if that fails, for example because the
 * kernel gave the connection to the dying worker. Callers then retry, as any client would for a
 * read.
 */
async function requestOnNewConnection(
  server: ServerProcess,
  method: string,
  path: string,
  body?: string,
): Promise<HttpResponse | undefined> {
  try {
    return await requestAt(server.ready.port, false, method, path, body)
  } catch {
    return undefined
  }
}

const isReady = (server: ServerProcess) => async (): Promise<boolean> =>
  (await requestOnNewConnection(server, 'GET', '/readyz'))?.status === 200

/** Returns the actor in the context of a response. It identifies the writes of one incarnation of the node. */
function actorOf(response: HttpResponse): string {
  return Buffer.from(String(response.headers['sunwise-context']), 'base64url').subarray(5, 13).toString('hex')
}

for (const [fault, message] of [
  ['throw', 'Thrown by order'],
  ['exit', 'exited with code 7'],
] as const) {
  test(`A worker that does "${fault}" under load is restarted, and nothing acknowledged is lost (nightly)`, {
    timeout: 240_000,
  }, async () => {
    const paths = newPaths()
    await using server = await start(paths)
    const witness = new Witness()
    const refusals = new Map<string, number>()
    const agent = new Agent({ keepAlive: true, maxSockets: 16 })
    let values = 0
    // Clients continue over new connections, because those to the dying worker are reset.
    const keys = [...keysOf(0, 36), ...keysOf(1, 36)]
    await using load = new Load(12, async (client, count) => {
      const key = keys[(client + 12 * count) % keys.length]!
      const value = `${fault} ${++values}`
      const response = await requestAt(server.ready.port, agent, 'PUT', pathOf(key), value).catch(() => undefined)
      if (response === undefined) witness.unknown(key, value)
      else recordResponse(witness, key, value, response, refusals)
    })
    await until('writes are under way', () => witness.acknowledgedWrites > 300)
    await giveOrder(paths.orders, 1, fault)
    await until('the crash is reported', () => /Shard 1 crashed/.test(server.stderr))
    const atCrash = witness.acknowledgedWrites
    await until('the shard is back', isReady(server))
    await until('writes go on', () => witness.acknowledgedWrites > atCrash + 300)
    await load.stop()
    agent.destroy()
    assert.match(server.stderr, new RegExp(`Shard 1 crashed: .*${message}`))
    for (const code of refusals.keys()) assert.equal(code, 'SHARD_UNAVAILABLE')
    assert.deepEqual(await readBack(server, witness), [])
    assert.equal((await server.stop()).code, 0, server.stderr)
    await using again = await start(paths)
    assert.deepEqual(await readBack(again, witness), [])
  })
}

test('A disk error as a checkpoint starts fails the checkpoint, and the shard restarts without data loss (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths, '--durability', 'os', '--sync-interval', '60s')
  const [key] = keysOf(0, 1)
  assert.equal((await server.request('PUT', pathOf(key!), 'before')).status, 204)
  await giveOrder(paths.orders, 0, 'fail fdatasync EIO')
  const checkpoint = createCheckpoint(paths.data, join(paths.data, '..', 'checkpoint'))
  await assert.rejects(checkpoint, { code: 'DISK_FAILED' })
  await until('the shard is rebuilt', () => /Shard 0 crashed: .*EIO/.test(server.stderr))
  await until('the shard is back', isReady(server))
  assert.equal((await requestOnNewConnection(server, 'GET', pathOf(key!)))?.body.toString(), 'before')
  assert.equal((await requestOnNewConnection(server, 'PUT', pathOf(key!), 'after'))?.status, 204)
})

test('A worker with data in tables restarts after a crash without losing acknowledged writes (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  const flags = ['--memory', '140mb', '--durability', 'os']
  await using server = await start(paths, ...flags)
  const witness = new Witness()
  const tables = async (): Promise<number> => {
    const { body } = await server.request('GET', '/metrics')
    return Number(/^sunwise_shard_flushes_total\{shard="0"\} (\d+)$/m.exec(body.toString())?.[1] ?? 0)
  }
  let values = 0
  const write = async (key: string, fresh: boolean): Promise<boolean> => {
    const value = `${++values} ${'x'.repeat(200_000)}`
    const request = fresh
      ? requestOnNewConnection(server, 'PUT', pathOf(key), value)
      : server.request('PUT', pathOf(key), value)
    const response = await request
    if (response === undefined) witness.unknown(key, value)
    else recordResponse(witness, key, value, response, new Map())
    return response?.status === 204
  }
  const keys = keysOf(0, 400)
  for (let round = 0; (await tables()) < 2; round++) {
    assert.ok(round < keys.length, 'Data beyond memory goes to tables')
    await Promise.all([0, 1, 2, 3].map((lane) => write(keys[(4 * round + lane) % keys.length]!, false)))
  }
  await giveOrder(paths.orders, 0, 'throw')
  await until('the crash is reported', () => /Shard 0 crashed/.test(server.stderr))
  await until('the shard is back', isReady(server))
  assert.deepEqual(await readBack(server, witness), [])
  await until('writes go on', async () => (await write(keys[0]!, true)) && (await write(keysOf(1, 1)[0]!, true)))
  assert.deepEqual(await readBack(server, witness), [])
  assert.equal((await server.stop()).code, 0, server.stderr)
  await using again = await start(paths, ...flags)
  assert.deepEqual(await readBack(again, witness), [])
})

test('Two workers that crash at the same time both restart and reach each other again (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths)
  const witness = new Witness()
  const keys = [...keysOf(0, 20), ...keysOf(1, 20)]
  for (const key of keys) {
    recordResponse(witness, key, 'before', await server.request('PUT', pathOf(key), 'before'), new Map())
  }
  await Promise.all([giveOrder(paths.orders, 0, 'exit'), giveOrder(paths.orders, 1, 'exit')])
  await until('both crashes are reported', () => (server.stderr.match(/Shard \d crashed/g) ?? []).length === 2)
  await until('both shards are back', isReady(server))
  // Many connections, so that each worker must reach the other one.
  for (const key of keys) {
    for (let connection = 0; connection < 4; connection++) {
      const response = await requestOnNewConnection(server, 'PUT', pathOf(key), 'after')
      assert.equal(response?.status, 204, `${key}: ${response?.body}`)
      witness.acknowledged(key, 'after')
    }
  }
  assert.deepEqual(await readBack(server, witness), [])
  assert.equal((await server.stop()).code, 0, server.stderr)
})

test('A worker in an endless loop is detected and restarted while the other shard keeps serving (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths)
  const [hung] = keysOf(1, 1)
  const [served] = keysOf(0, 1)
  // Some of these connections belong to the worker of shard 0, which responds while shard 1 hangs.
  assert.equal((await server.request('PUT', pathOf(hung!), 'before')).status, 204)
  const agents = Array.from({ length: 24 }, () => new Agent({ keepAlive: true, maxSockets: 1 }))
  await Promise.all(agents.map((agent) => requestAt(server.ready.port, agent, 'GET', '/healthz')))
  await giveOrder(paths.orders, 1, 'hang')
  const hungAt = performance.now()
  const responses = agents.map(async (agent, index) => {
    const response = await requestAt(server.ready.port, agent, 'PUT', `${pathOf(served!)}?timeout=4s`, `while ${index}`)
    return { response, agent, ms: performance.now() - hungAt }
  })
  const firstOne = await Promise.any(responses)
  assert.equal(firstOne.response.status, 204)
  assert.ok(firstOne.ms < 4_500, 'The healthy shard responds before the hung one is detected')
  // A write to the hung shard ends at its deadline, with outcome unknown.
  const late = await requestAt(server.ready.port, firstOne.agent, 'PUT', `${pathOf(hung!)}?timeout=300ms`, 'during')
  assert.equal(late.status, 504)
  assert.equal(problemOf(late).code, 'TIMEOUT')
  assert.equal(problemOf(late).outcome, 'unknown')
  // Data in memory can still be read, because reads do not need the thread of the shard.
  const read = await requestAt(server.ready.port, firstOne.agent, 'GET', pathOf(hung!))
  assert.equal(read.body.toString(), 'before')
  const found = /Shard 1 crashed: .*was unresponsive for (\d+) s/
  await until('the hang is reported', () => found.test(server.stderr))
  // This excludes the time in which the worker had no processor, so a busy machine takes longer.
  assert.match(found.exec(server.stderr)![1]!, /^[567]$/)
  await Promise.allSettled(responses)
  for (const agent of agents) agent.destroy()
  await until('the shard is back', isReady(server))
  const now = await server.request('GET', pathOf(hung!))
  assert.ok(['before', 'during'].includes(now.body.toString()))
  assert.equal((await server.request('PUT', pathOf(hung!), 'after')).status, 204)
  assert.equal((await server.stop()).code, 0, server.stderr)
})

test('SIGTERM ends a server with a worker in an endless loop, and nothing acknowledged is lost (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths, '--drain-timeout', '100ms')
  const witness = new Witness()
  for (const key of [...keysOf(0, 10), ...keysOf(1, 10)]) {
    recordResponse(witness, key, 'value', await server.request('PUT', pathOf(key), 'value'), new Map())
  }
  await giveOrder(paths.orders, 1, 'hang')
  assert.equal((await server.stop()).signal, null, 'A hung worker does not block a stop')
  await using again = await start(paths)
  assert.deepEqual(await readBack(again, witness), [])
})

test('A worker that stalls for a second is not treated as hung (nightly)', { timeout: 240_000 }, async () => {
  const paths = newPaths()
  await using server = await start(paths)
  await giveOrder(paths.orders, 1, 'stall')
  const [key] = keysOf(1, 1)
  await until('the shard responds again', async () => {
    return (await requestOnNewConnection(server, 'PUT', pathOf(key!), 'value'))?.status === 204
  })
  assert.doesNotMatch(server.stderr, /crashed/)
})

/** Starts a node with one shard whose Redis commands misbehave, as these orders of the fault hook say. */
async function startImpaired(...orders: readonly string[]): Promise<ServerProcess> {
  const paths = newPaths()
  const flags = ['--shards', '1', ...redisFlags]
  // The hook replaces commands in the modules of the sources.
  const server = await ServerProcess.start(paths.data, { flags, env: faultEnvironment(paths), program: sourceProgram })
  for (const order of orders) await giveOrder(paths.orders, 0, order)
  await until('the orders apply', () => server.stderr.match(/is impaired/g)?.length === orders.length)
  return server
}

test('A worker that is busy for longer than the limit on hangs, but makes progress, is not restarted (nightly)', {
  timeout: 240_000,
}, async () => {
  await using server = await startImpaired('drag append 2400')
  using client = await RespClient.connect(server.redisPort)
  await Promise.all(['a', 'b', 'c'].map((key) => client.call('APPEND', key, 'x')))
  assert.equal(await client.call('PING'), 'PONG')
  assert.doesNotMatch(server.stderr, /crashed/)
})

test('A bug in a Redis command fails that request, changes nothing, and restarts nothing (nightly)', {
  timeout: 240_000,
}, async () => {
  await using server = await startImpaired('break append', 'break strlen')
  using client = await RespClient.connect(server.redisPort)
  const transaction = [['MULTI'], ['SET', 'key', 'lost'], ['APPEND', 'key', 'x'], ['EXEC']]
  const replies = await Promise.all(transaction.map((args) => client.call(...args)))
  assert.match(JSON.stringify(replies.at(-1)), /^{"error"/)
  assert.match(JSON.stringify(await client.call('STRLEN', 'key')), /INTERNAL/)
  assert.equal(await client.call('GET', 'key'), null)
  await until('the bug is logged', () => server.stderr.includes('TypeError: Broken by order'))
  assert.doesNotMatch(server.stderr, /crashed/)
})

test('A stop during a slow sync waits for the sync and exits cleanly (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths, '--durability', 'interval')
  await giveOrder(paths.orders, 1, 'delay fdatasync 700')
  // Large enough for a sync outside of the event loop.
  assert.equal((await server.request('PUT', pathOf(keysOf(1, 1)[0]!), Buffer.alloc(1_000_000))).status, 204)
  await until('the sync waits', () => server.stderr.includes('fdatasync waits'))
  assert.equal((await server.stop()).code, 0, server.stderr)
})

test('Requests for a shard that is down get 503 SHARD_UNAVAILABLE with outcome none (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths)
  // Enough data that the recovery of the log takes a while.
  const [key, ...others] = keysOf(1, 40)
  const value = Buffer.alloc(1024 * 1024, 1)
  await Promise.all(others.map((other) => server.request('PUT', `${pathOf(other)}?durability=os`, value)))
  assert.equal((await server.request('PUT', pathOf(key!), 'acknowledged')).status, 204)
  const agents = Array.from({ length: 16 }, () => new Agent({ keepAlive: true, maxSockets: 1 }))
  await Promise.all(agents.map((agent) => requestAt(server.ready.port, agent, 'GET', '/healthz')))
  await giveOrder(paths.orders, 1, 'exit')
  const refusals: HttpResponse[] = []
  let buckets = 0
  await until('a request was refused, and one was served again', async () => {
    // All threads receive bucket changes, even the one that recovers its log.
    await requestOnNewConnection(server, 'PUT', `/v1/buckets/during-${buckets++}`)
    for (const agent of agents) {
      const response = await requestAt(server.ready.port, agent, 'GET', pathOf(key!)).catch(() => undefined)
      if (response?.status === 503) refusals.push(response)
      else if (response?.status === 200) assert.equal(response.body.toString(), 'acknowledged')
      else if (response !== undefined) assert.fail(`A read got ${response.status}: ${response.body}`)
      const put = await requestAt(server.ready.port, agent, 'PUT', pathOf('elsewhere'), 'x').catch(() => undefined)
      if (put?.status === 503) refusals.push(put)
    }
    return refusals.length > 0 && (await isReady(server)())
  })
  for (const agent of agents) agent.destroy()
  for (const response of refusals) {
    const { code, outcome } = problemOf(response)
    assert.equal(code, 'SHARD_UNAVAILABLE')
    assert.ok(response.headers['retry-after'] !== undefined)
    assert.ok(outcome === 'none' || outcome === 'unknown')
  }
  assert.ok(refusals.some((response) => problemOf(response).outcome === 'none'))
})

test('Crashes never end the process, but the third disk error within a minute does, and says why (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths)
  assert.equal((await server.request('PUT', pathOf('key'), 'acknowledged')).status, 204)
  const diskError = 'fail fdatasync EIO'
  const cause = async (order: string, shard: number): Promise<void> => {
    await giveOrder(paths.orders, shard, order)
    if (order === diskError) await requestOnNewConnection(server, 'PUT', pathOf(keysOf(shard, 1)[0]!), 'value')
  }
  for (const [index, order] of ['throw', 'exit', 'throw', diskError, diskError].entries()) {
    await cause(order, index % 2)
    await until('the shard is back', () => (server.stderr.match(/Shard \d serves again/g) ?? []).length > index)
    await until('the node is ready', isReady(server))
  }
  await cause(diskError, 1)
  const ending = await server.end()
  assert.equal(ending.signal, null)
  assert.equal(ending.code, 1)
  assert.match(ending.stderr, /WORKERS_FAILED/)
  assert.match(ending.stderr, /failed 3 times within 60 s/)
  await using again = await start(paths)
  assert.equal((await again.request('GET', pathOf('key'))).body.toString(), 'acknowledged')
})

test('A write whose fdatasync fails is not acknowledged, and the shard restarts with a new actor (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths)
  const witness = new Witness()
  const refusals = new Map<string, number>()
  const [fresh, ...keys] = keysOf(1, 21)
  let actor = ''
  for (const key of keys) {
    const response = await server.request('PUT', pathOf(key), 'before')
    recordResponse(witness, key, 'before', response, refusals)
    actor = actorOf(response)
  }
  assert.deepEqual([...refusals], [])
  // The order applies to the next sync, whether it is synchronous or runs in the thread pool.
  await giveOrder(paths.orders, 1, 'fail fdatasync EIO')
  const key = keys[0]!
  let response: HttpResponse | undefined
  try {
    response = await server.request('PUT', pathOf(key), 'during')
    recordResponse(witness, key, 'during', response, refusals)
  } catch {
    witness.unknown(key, 'during')
  }
  if (response !== undefined) {
    assert.ok(response.status >= 500, `A write whose sync failed got ${response.status}`)
    assert.equal(problemOf(response).outcome, 'unknown')
  }
  await until('the crash is reported', () => /Shard 1 crashed: .*EIO/.test(server.stderr))
  await until('the shard is back', isReady(server))
  assert.deepEqual(await readBack(server, witness), [])
  // The context of a new key names only the current actor.
  const after = await server.request('PUT', pathOf(fresh!), 'after')
  assert.equal(after.status, 204)
  witness.acknowledged(fresh!, 'after')
  assert.notEqual(actorOf(after), actor, 'Writes continue under a new actor')
  const [ofOther] = keysOf(0, 1)
  assert.equal(actorOf(await server.request('PUT', pathOf(ofOther!), 'after')), actorOf(after))
  await server.kill()
  await using again = await start(paths)
  assert.deepEqual(await readBack(again, witness), [])
})

test('A failed sync during a stop is reported, and the server exits with 1 (nightly)', {
  timeout: 240_000,
}, async () => {
  const paths = newPaths()
  await using server = await start(paths, '--durability', 'os', '--sync-interval', '1m')
  const key = keysOf(1, 1)[0]!
  // The first write uses less than `sync`, which the catalog must record first.
  for (let write = 0; write < 20; write++)
    assert.equal((await server.request('PUT', pathOf(key), `${write}`)).status, 204)
  await giveOrder(paths.orders, 1, 'fail fdatasync EIO')
  const ending = await server.stop()
  assert.equal(ending.code, 1, ending.stderr)
  assert.match(ending.stderr, /EIO/)
  await using again = await start(paths)
  assert.equal((await again.request('GET', pathOf(key))).body.toString(), '19')
})

test('A cluster member whose only shard crashes keeps its connections and serves r=one reads (nightly)', {
  timeout: 240_000,
}, async () => {
  const flags = ['--shards', '1', '--memory', '96mb']
  const paths = newPaths()
  await using held = new AsyncDisposableStack()
  const [server, other] = await foundCluster(held, [
    { directory: paths.data, flags, env: faultEnvironment(paths) },
    { directory: newPaths().data, flags },
  ])
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  const connections = new Set<Socket>()
  agent.on('free', (socket: Socket) => connections.add(socket))
  const request = (method: string, path: string, body?: string): Promise<HttpResponse> =>
    requestAt(server.ready.port, agent, method, path, body)
  assert.equal((await request('PUT', `${pathOf('key')}?w=all`, 'acknowledged')).status, 204)
  await giveOrder(paths.orders, 0, 'throw')
  let reads = 0
  await until('the shard is back', async () => {
    const response = await request('GET', `${pathOf('key')}?r=one`)
    assert.deepEqual([response.status, response.body.toString()], [200, 'acknowledged'])
    reads++
    return /Shard 0 crashed/.test(server.stderr) && (await request('GET', '/readyz')).status === 200
  })
  assert.ok(reads > 1)
  assert.equal(connections.size, 1)
  assert.equal((await request('PUT', `${pathOf('key')}?w=all`, 'again')).status, 204)
  agent.destroy()
  for (const node of [other, server]) assert.equal((await node.stop()).code, 0)
})

test('A cluster member reports a stall while its shard hangs, before that shard is restarted (nightly)', async () => {
  const flags = ['--shards', '1', '--memory', '96mb']
  const paths = newPaths()
  await using held = new AsyncDisposableStack()
  const [server] = await foundCluster(held, [
    { directory: paths.data, flags, env: faultEnvironment(paths) },
    { directory: newPaths().data, flags },
  ])
  await giveOrder(paths.orders, 0, 'hang')
  await until('the node sheds its clients', async () =>
    /a shard or the disk hangs/.test(String((await requestOnNewConnection(server, 'GET', '/readyz'))?.body)),
  )
  await until('the shard is back', isReady(server))
})

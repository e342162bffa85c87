/** Clients and proxies leave a node without a quorum. A client does not wait for a site that is cut off. */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { runCommandLine } from '../../../src/cli/program.ts'
import { connect } from '../../../src/client/connect.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { lacksProgram } from '../../support/facilities.ts'
import { listen } from '../../support/listen.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until, within } from '../../support/wait.ts'
import { TorturedCluster } from '../../torture/tortured-cluster.ts'
import { documentedProxy, documentedRedisProxy, startProxy } from '../proxy-process.ts'
import { redisFlags, requestAt } from '../server-process.ts'

const newCluster = () =>
  new TorturedCluster({ random: new SeededRandom('quorum'), hasHook: false, flags: redisFlags, log: () => {} })

const skip = lacksProgram('nginx', 'haproxy')

/** Cuts the links of `n1` to all other nodes, and waits until it has noticed. */
async function isolateFirst({ nodes: [first, ...others], links }: TorturedCluster): Promise<void> {
  for (const { name } of others) {
    links.cut(first!.name, name)
    links.cut(name, first!.name)
  }
  const hasNoticed = async () => (await first!.server!.request('GET', '/readyz/quorum')).status === 503
  await until('the check of the isolated node fails', hasNoticed)
}

async function heal({ nodes, links }: TorturedCluster): Promise<void> {
  links.heal()
  for (const { server } of nodes)
    await until('a check passes again', async () => (await server!.request('GET', '/readyz/quorum')).status === 200)
}

/** Whether `attempt` succeeds so often in a row that a proxy has used each of its nodes. */
async function alwaysHolds(attempt: () => Promise<boolean>): Promise<boolean> {
  for (let round = 0; round < 6; round++) if (!(await attempt())) return false
  return true
}

test('A client gets degraded responses only if it reaches no node with a quorum (nightly)', async () => {
  await using cluster = newCluster()
  await cluster.begin(3)
  const endpoints = cluster.nodes.map(({ server }) => server!.ready.http)
  await using free = connect({ endpoints, timeoutMs: 60_000 })
  await using bound = connect({ endpoints: [endpoints[0]!, `http://127.0.0.1:${await unusedPort()}`] })
  await free.putBucket('counts', { conflict: 'merge' })
  await isolateFirst(cluster)
  assert.equal((await cluster.nodes[0]!.server!.request('GET', '/readyz')).status, 200)
  const options = { onDegraded: () => assert.fail('The response is degraded') }
  for (let round = 0; round < 12; round++) {
    const key = `key${round}`
    // A new client knows no ring, and begins with the isolated node.
    await using fresh = connect({ endpoints, timeoutMs: 60_000 })
    for (const client of [fresh, free]) {
      assert.equal((await client.put(key, key)).receipt.degraded, false)
      assert.equal((await client.get(key, options))?.text(), key)
      await client.batch([{ op: 'put', key, value: key }], options)
      assert.equal((await Array.fromAsync(client.list(options))).length, round + 1)
      await client.bucket('counts').increment('count', 1)
    }
  }
  const stray = await cluster.nodes[0]!.server!.request('GET', '/v1/kv/default/key0')
  assert.equal(stray.status, 404, 'The isolated node has applied a write')
  assert.equal((await bound.put('alone', 'v')).receipt.degraded, true)
  const sunwise = async (at: readonly string[], ...words: string[]): Promise<FakeTerminal> => {
    const terminal = new FakeTerminal()
    const machinery = { startServer: () => assert.fail('The command must not start a server') }
    const code = await runCommandLine([...words, '--endpoint', at.join(','), '--timeout', '60s'], terminal, machinery)
    assert.equal(code, 0, terminal.errorText)
    return terminal
  }
  assert.doesNotMatch((await sunwise(endpoints, 'put', 'typed', 'v')).errorText, /degraded/)
  assert.equal((await sunwise(endpoints, 'get', 'key0')).output, 'key0')
  assert.match((await sunwise(endpoints, 'list')).output, /typed/)
  assert.match((await sunwise(endpoints.slice(0, 1), 'put', 'typed', 'v')).errorText, /degraded/)
  await heal(cluster)
  assert.equal((await free.bucket('counts').get('count', { r: 'all' }))?.text(), '24')
})

test('Writes and a watch in progress leave a node that loses its quorum, and count once (nightly)', async () => {
  await using cluster = newCluster()
  await cluster.begin(3)
  const endpoints = cluster.nodes.map(({ server }) => server!.ready.http)
  await using client = connect({ endpoints, timeoutMs: 60_000 })
  await client.putBucket('counts', { conflict: 'merge' })
  const counts = client.bucket('counts')
  await client.put('watched', 'before', { w: 'all' })
  // A new client begins with the first endpoint.
  await using watching = connect({ endpoints })
  const events = watching.watch({ key: 'watched' })
  assert.equal((await events.next()).value?.entry?.text(), 'before')

  const keys = Array.from({ length: 24 }, (_, index) => `count${index}`)
  // Some of these may degrade, if all three nodes stall before they notice the cut.
  const incrementAll = () =>
    Promise.all(keys.flatMap((key) => [counts.increment(key), counts.batch([{ op: 'increment', key, by: 1 }])]))
  await incrementAll()
  await Promise.all([isolateFirst(cluster), incrementAll()])
  await cluster.nodes[1]!.server!.request('PUT', '/v1/kv/default/watched', 'after')
  const { value } = await within('the watch has moved', events.next())
  assert.deepEqual([value?.entry?.text(), value?.degraded], ['after', false])

  // Without the header, the isolated node applies a write, as it does with one that was in progress.
  let degradedWrites = 0
  await using relay = createServer(async (request, response) => {
    const { 'sunwise-quorum': _, ...headers } = request.headers
    const { httpPort } = cluster.nodes[0]!
    const got = await requestAt(httpPort, false, request.method!, request.url!, await text(request), headers)
    if (request.method === 'POST' && got.headers['sunwise-degraded'] !== undefined) degradedWrites++
    response.writeHead(got.status, got.headers).end(got.body)
  })
  const relayed = [`http://127.0.0.1:${await listen(relay)}`, endpoints[1]!]
  for (const [index, key] of keys.entries()) {
    await using fresh = connect({ endpoints: relayed, timeoutMs: 60_000 })
    const bucket = fresh.bucket('counts')
    await (index % 2 === 0 ? bucket.increment(key) : bucket.batch([{ op: 'increment', key, by: 1 }]))
  }
  assert.ok(degradedWrites > 0)
  await heal(cluster)
  for (const key of keys) assert.equal((await counts.get(key, { r: 'all' }))?.text(), '5', key)
})

test('A client uses another site only while its own node lacks a quorum (nightly)', async () => {
  await using cluster = newCluster()
  await cluster.begin(4, [], ['east', 'east', 'east', 'west'])
  const endpoints = [cluster.nodes[0]!, cluster.nodes[3]!].map(({ server }) => server!.ready.http)
  await using client = connect({ endpoints, timeoutMs: 60_000 })
  // A receipt counts the replicas of one site: three in the east, and one in the west.
  const put = async () => (await client.put('key', 'v')).receipt
  const isInEast = async () => (await put()).replicas === 3
  await until('the client uses its own site', isInEast)
  await isolateFirst(cluster)
  assert.partialDeepStrictEqual(await put(), { replicas: 1, degraded: false })
  await heal(cluster)
  await until('the client is back in its site', isInEast)
})

test('The documented proxies use an isolated node only if no other is left (nightly)', { skip }, async (t) => {
  await using cluster = newCluster()
  await cluster.begin(3)
  const root = temporaryDirectory(t)
  const ports = cluster.nodes.map(({ httpPort }) => httpPort)
  const redisPorts = cluster.nodes.map(({ server }) => server!.redisPort)
  await using nginx = await startProxy('nginx', root, documentedProxy('nginx', ports))
  await using haproxy = await startProxy('haproxy', root, documentedProxy('haproxy', ports))
  await using redis = await startProxy('haproxy', root, documentedRedisProxy(redisPorts, ports))
  await using client = connect({ endpoints: [nginx.origin], timeoutMs: 60_000 })
  await client.putBucket('counts', { conflict: 'merge' })
  const putsGet = (status: number, port: number) =>
    alwaysHolds(async () => (await requestAt(port, false, 'PUT', '/v1/kv/default/key', 'v')).status === status)
  const repliesAre = (reply: RegExp) =>
    alwaysHolds(async () => {
      using connection = await RespClient.connect(redis.port)
      return reply.test(await connection.call('SET', 'key', 'v').then(JSON.stringify, String))
    })

  await isolateFirst(cluster)
  // nginx has not noticed anything yet, so it sends one of these POST requests on.
  for (let count = 1; count <= 6; count++)
    assert.equal((await client.bucket('counts').increment('count')).receipt.degraded, false)
  assert.equal((await client.bucket('counts').get('count'))?.text(), '6')
  assert.ok(await putsGet(204, nginx.port))
  await until('haproxy avoids the node', () => putsGet(204, haproxy.port))
  await until('haproxy avoids the node for Redis clients', () => repliesAre(/OK/))

  for (const node of cluster.nodes.slice(1)) await cluster.kill(node)
  for (const { port } of [nginx, haproxy]) await until('a proxy uses the last node', () => putsGet(202, port))
  await until('Redis clients reach the last node', () => repliesAre(/TRYAGAIN/))
  const { value } = await within('an event arrives', client.watch({ key: 'key' }).next())
  assert.equal(value?.degraded, true)
})

test('The documented nginx never repeats a write that a node may have applied (nightly)', { skip }, async (t) => {
  for (const hasQuorum of [true, false]) {
    await using held = new AsyncDisposableStack()
    const applied: string[] = []
    const ports: number[] = []
    for (let index = 0; index < 3; index++) {
      // This node dies after each write that it applies.
      const node = held.use(
        createServer((request, response) => {
          if (request.method === 'GET') return void response.end()
          if (!hasQuorum && request.headers['sunwise-quorum'] === 'required') return void response.writeHead(502).end()
          applied.push(request.url!)
          request.socket.destroy()
        }),
      )
      ports.push(await listen(node))
    }
    const nginx = held.use(await startProxy('nginx', temporaryDirectory(t), documentedProxy('nginx', ports)))
    // nginx gives up on the nodes one after another, so these requests take all of its paths.
    for (let write = 0; write < 8; write++) {
      const { status } = await requestAt(nginx.port, false, write % 2 === 0 ? 'POST' : 'PUT', `/${write}`, 'v')
      assert.equal(status, 502)
    }
    assert.ok(applied.length >= 3)
    assert.deepEqual(applied, [...new Set(applied)])
  }
})

test('A call to a strong bucket fails before its deadline while the home is cut off (nightly)', async () => {
  await using cluster = newCluster()
  await cluster.begin(3, [], ['east', 'west', 'west'])
  const west = cluster.nodes.slice(1).map(({ server }) => server!)
  cluster.links.cutOff('east')
  const isNoticed = async (server: (typeof west)[number]) =>
    (await server.request('GET', '/v1/kv/strong/k?timeout=200ms')).body.includes('siteUnreachable')
  for (const server of west) await until('a node has noticed the cut', () => isNoticed(server))
  await using client = connect({ endpoints: west.map(({ ready }) => ready.http), timeoutMs: 600_000, attemptsMax: 999 })
  const strong = client.bucket('strong')
  const refusal = { code: 'QUORUM_NOT_MET', outcome: 'none', message: /"east", which is the home.*r=one/ }
  const calls: Promise<unknown>[] = [strong.get('k'), strong.put('k', 'v'), Array.fromAsync(strong.list())]
  await within('the calls fail', Promise.all(calls.map((call) => assert.rejects(call, refusal))))
})

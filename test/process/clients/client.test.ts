/** Tests the client against a real server. cluster.test.ts tests it against a cluster. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runCommandLine } from '../../../src/cli/program.ts'
import { connect } from '../../../src/client/connect.ts'
import { Endpoint } from '../../../src/client/endpoint.ts'
import { HttpSender } from '../../../src/client/http-sender.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { textOf } from '../../support/bytes.ts'
import { lacksProgram } from '../../support/facilities.ts'
import { Load } from '../../support/load.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { union } from '../client-load.ts'
import { foundCluster } from '../found-cluster.ts'
import { startProxy } from '../proxy-process.ts'
import { ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()

const common = ['--shards', '1', '--memory', '96mb', '--durability', 'os']

test('Client and server understand each other (nightly)', async () => {
  await using server = await ServerProcess.start(join(root, 'one'), { flags: common })
  await using client = connect({ endpoints: [server.ready.http], timeoutMs: 60_000 })
  const bytes = Buffer.from([0, 255, 10])
  const keys = Array.from({ length: 300 }, (_, index) => `key/${index} {ü}`)
  const options = { contentType: 'text/plain', ttlMs: 3_600_000 }
  const written = await Promise.all(keys.map((key) => client.put(key, key, options)))
  const alone = await client.put('alone', 'value', options)
  for (const { receipt, siblings } of [...written, alone]) assert.deepEqual([receipt.acks, siblings], [1, 1])
  const entries = await Promise.all(keys.map((key) => client.get(key)))
  assert.deepEqual(
    entries.map((entry) => entry?.text()),
    keys,
  )
  assert.ok(entries.every((entry) => entry?.contentType === 'text/plain' && entry.expiresAtMs! > 1e12))

  const { context, etag } = await client.put(bytes, bytes)
  await client.put(bytes, 'left', { context })
  const { siblings, receipt } = await client.put(bytes, 'right', { context })
  assert.equal(siblings, 2)
  assert.deepEqual([receipt.acks, receipt.replicas, receipt.degraded], [1, 1, false])
  const held = (await client.get(bytes))!
  assert.deepEqual(held.values.map(({ value }) => textOf(value)).sort(), ['left', 'right'])
  await assert.rejects(client.put(bytes, 'late', { ifMatch: etag! }), { code: 'NEEDS_STRONG_BUCKET', outcome: 'none' })
  assert.equal((await client.resolve(bytes, union('mine')))!.text(), 'left mine right')
  assert.equal((await client.get(bytes))!.values.length, 1)

  // The merges of one client run one after another.
  await Promise.all(Array.from({ length: 6 }, () => client.resolve<number>('count', ([count = 0]) => count + 1)))
  assert.equal((await client.get('count'))!.text(), '6')
  assert.equal(await client.resolve('count', () => null), undefined)
  assert.equal(await client.get('count'), undefined)
  await client.resolve('count', () => 'again')

  let listed = 0
  for await (const entry of client.list({ prefix: 'key/' })) {
    assert.equal(entry.text(), entry.key)
    listed++
  }
  assert.equal(listed, keys.length)
  const [put, get] = await client.batch([
    { op: 'put', key: 'b', value: 'v' },
    { op: 'get', key: 'absent' },
  ])
  assert.deepEqual([put!.written!.siblings, get!.error, get!.entry], [1, undefined, undefined])
  await assert.rejects(client.put('k', new Uint8Array(2 ** 21)), { code: 'VALUE_TOO_LARGE', outcome: 'none' })
  await assert.rejects(client.get('k', { r: 4 }), { code: 'BAD_QUORUM' })
  assert.equal(client.ringEpoch, undefined)

  await client.putBucket('short', { ttlMs: 60_000, conflict: 'lww' })
  await client.putBucket('short', { ttlMs: null, r: 'one' })
  const short = (await client.buckets()).find(({ name }) => name === 'short')
  assert.deepEqual([short?.ttlMs, short?.conflict, short?.r], [null, 'lww', 'one'])
  const sunwise = async (...words: string[]): Promise<string> => {
    const terminal = new FakeTerminal()
    terminal.environment['SUNWISE_ENDPOINT'] = server.ready.http
    const machinery = { startServer: () => assert.fail('The command must not start a server') }
    const code = await runCommandLine(words, terminal, machinery)
    return `${code} ${terminal.output}${terminal.errorText}`
  }
  assert.match(
    await sunwise('bucket', 'create', 'long', '--w', 'all', '--ttl', '7d', '--value-max', '64kb'),
    /^0 .*created/,
  )
  assert.match(
    await sunwise('bucket', 'list'),
    /^long +available +prefer-quorum +all +siblings +- +7d +65536 +false +0 +0 B$/m,
  )
  assert.match(await sunwise('bucket', 'put', 'long', '--non-atomic-multi'), /^0 .*changed/)
  assert.match(await sunwise('bucket', 'list'), /^long .* 65536 +true +0 +0 B$/m)
  assert.match(await sunwise('bucket', 'create', 'exact', '--consistency', 'strong'), /^0 .*created/)
  assert.match(await sunwise('bucket', 'list'), /^exact +strong +quorum +- +- +sync /m)
  await client.deleteBucket('exact')
  assert.match(await sunwise('bucket', 'delete', 'long'), /^2 .*--yes/)
  assert.match(await sunwise('bucket', 'delete', 'long', '--yes'), /^0 .*deleted/)
  assert.match(await sunwise('get', 'b', '--r', 'one'), /^0 v$/)
  await client.deleteBucket('short')
  assert.deepEqual(
    (await client.buckets()).map(({ name }) => name),
    ['default', 'strong'],
  )
})

test('One paused node of three fails no read on a healthy node, although writes wait for it (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const founders = ['a', 'b', 'c'].map((name) => ({ directory: join(root, name), flags: common }))
  const [healthy, , paused] = await foundCluster(held, founders)
  await using client = connect({ endpoints: [healthy!.ready.http], timeoutMs: 60_000, connectionsMax: 8 })
  const keys = Array.from({ length: 64 }, (_, index) => `key:${index}`)
  const isWritten = (key: string): Promise<boolean> => client.put(key, key, { w: 'all' }).then(Boolean, () => false)
  await until('all three hold the keys', async () => (await Promise.all(keys.map(isWritten))).every(Boolean))
  paused!.signal('SIGSTOP')
  held.defer(() => paused!.signal('SIGCONT'))
  let waiting = 0
  let readWhileFull = 0
  const stuck: Promise<unknown>[] = []
  for (let round = 0; round < 20; round++) {
    waiting++
    stuck.push(isWritten(`stuck:${round}`).finally(() => waiting--))
    stuck.push(client.get(`stuck:${round}`, { r: 'all', timeoutMs: 300 }).catch(() => {}))
    const entries = await Promise.all(keys.map((key) => client.get(key, { timeoutMs: 5000 })))
    assert.deepEqual(
      entries.map((entry) => entry?.text()),
      keys,
    )
    if (waiting > 8) readWhileFull++
  }
  assert.ok(readWhileFull > 0, 'Reads succeeded while more writes waited than there are connections')
  await client.close()
  await Promise.all(stuck)
})

test('No call of a client fails while one node of three is paused, continues, and is killed (nightly)', async () => {
  await using held = new AsyncDisposableStack()
  const founders = ['d', 'e', 'f'].map((name) => ({ directory: join(root, name), flags: common }))
  const servers = await foundCluster(held, founders)
  await using client = connect({ endpoints: servers.map(({ ready }) => ready.http), timeoutMs: 10_000 })
  await until('all three take writes', () => client.put('all', 'x', { w: 'all' }).then(Boolean, () => false))
  const failures: unknown[] = []
  let rounds = 0
  const round = async (key: string, value: string): Promise<void> => {
    const { context } = await client.put(key, 'blind')
    await client.put(key, value, { context })
    assert.ok((await client.get(key))!.values.some((each) => each.text() === value))
    const [put, get] = await client.batch([
      { op: 'put', key, value: 'batched' },
      { op: 'get', key },
    ])
    assert.deepEqual([put!.error, get!.entry?.values.map((each) => each.text())], [undefined, ['batched']])
    await client.delete(key)
    assert.equal(await client.get(key), undefined)
    if (key.startsWith('0:')) assert.equal((await client.list({ prefix: 'all' }).next()).value?.key, 'all')
  }
  await using load = new Load(8, async (caller, count) => {
    await round(`${caller}:${count % 5}`, `${count}`).catch((error) => failures.push(error))
    rounds++
  })
  for (const signal of ['SIGSTOP', 'SIGCONT', 'SIGKILL', undefined] as const) {
    const before = rounds
    await until('the calls go on', () => rounds > before + 32)
    if (signal !== undefined) servers[0]!.signal(signal)
  }
  await load.stop()
  assert.deepEqual(failures, [])
})

test('Client tells a node from nginx and haproxy (nightly)', {
  skip: lacksProgram('nginx', 'haproxy'),
}, async (t) => {
  const learnDepth = t.mock.method(Endpoint.prototype, 'learnDepth')
  await using server = await ServerProcess.start(join(root, 'proxied'), { flags: common })
  const address = `127.0.0.1:${server.ready.port}`
  const keepAlive = 'proxy_http_version 1.1; proxy_set_header Connection "";'
  const location = `location / { ${keepAlive} proxy_pass http://${address}; }`
  await using nginx = await startProxy('nginx', root, `server { listen 8080; keepalive_requests 5; ${location} }`)
  await using haproxy = await startProxy('haproxy', root, `listen a\n bind :8080\n mode http\n server a ${address}`)
  for (const origin of [server.ready.http, nginx.origin, haproxy.origin]) {
    const limits = { timeoutMs: 60_000, connectionsMax: 8, attemptsMax: 1 }
    const sender = new HttpSender({ endpoints: [origin], ...limits })
    const call = { method: 'PUT', isRead: false, isPipelined: true, accepted: [204], options: {} } as const
    await Promise.all(Array.from({ length: 300 }, (_, key) => sender.call({ ...call, path: `/v1/kv/default/${key}` })))
    sender.close()
    const endpoint = learnDepth.mock.calls.at(-1)!.this as Endpoint
    assert.deepEqual([endpoint.origin, endpoint.depth === 1], [origin, origin !== server.ready.http])
  }
})

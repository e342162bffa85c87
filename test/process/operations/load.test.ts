/** Finds hot keys and the causes of slow requests in real processes. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import type { ClusterLoad, SlowRequest } from '../../../src/cluster/load.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { succeed } from '../../cli/run-command.ts'
import { type Resp, RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { faultEnvironment, giveOrder } from '../faults.ts'
import { foundCluster } from '../found-cluster.ts'
import { redisFlags, ServerProcess } from '../server-process.ts'

function faulty(root: string, shards: number, more: readonly string[]) {
  const [directory, orders] = [join(root, 'data'), join(root, 'orders')]
  const flags = ['--shards', `${shards}`, ...more]
  return { directory, orders, flags, env: faultEnvironment({ data: directory, orders }) }
}

const loadAt = async (server: ServerProcess): Promise<ClusterLoad> =>
  JSON.parse(`${(await server.request('GET', '/v1/load')).body}`)

/** Repeats `act` until a slow request is found, because on a busy machine other waits may be longer. */
async function untilSlow(server: ServerProcess, wanted: Partial<SlowRequest>, act: () => Promise<unknown>) {
  let found: readonly SlowRequest[] = []
  const matches = (request: SlowRequest): boolean =>
    Object.entries(wanted).every(([name, value]) => request[name as keyof SlowRequest] === value)
  const isFound = async (): Promise<boolean> => {
    await act()
    found = (await loadAt(server)).slowRequests
    return found.some(matches)
  }
  await until(JSON.stringify(wanted), isFound, { explain: () => JSON.stringify(found.slice(0, 5)) })
}

test('Load: any node names the hot key, and the queue, disk or replica that makes requests slow (nightly)', async (t) => {
  await using held = new AsyncDisposableStack()
  const founders = ['db1', 'db2', 'db3'].map((name) => faulty(temporaryDirectory(t), 1, ['--name', name, '--insecure']))
  const [db1, db2, db3] = (await foundCluster(held, founders)) as [ServerProcess, ServerProcess, ServerProcess]
  const put = (server: ServerProcess, key: string) => server.request('PUT', `/v1/kv/default/${key}?w=all`, 'my-value')

  for (const server of [db1, db2, db3, db1, db2, db3]) await server.request('GET', '/v1/kv/default/hot%1B%5B2J')
  for (const key of ['cold', 'cold', 'other']) await put(db1, key)
  const top = `top --endpoint ${db2.ready.http}`
  assert.match((await succeed(top)).output, /^key +bucket +reads\/s.*\nhot\\u001b\[2J +default .*\ncold /m)
  const terminal = new FakeTerminal({ isTTY: true, columns: 200, rows: 20 })
  const live = succeed(top, '', {}, terminal)
  await until('the terminal is drawn', () => terminal.output.includes('hot'))
  terminal.signal('SIGINT')
  assert.ok((await live).output.split('\x1b[H\x1b[2J')[1]!.split('\n').length <= 20)

  // A shard that is busy for a second, without any disk call.
  const putWhileBusy = (key: string, node: number) => async () => {
    await giveOrder(founders[node]!.orders, 0, 'stall')
    await put(db1, key)
  }
  await untilSlow(db1, { key: 'busy2', cause: 'replica', waitedFor: 'the replica db2' }, putWhileBusy('busy2', 1))
  await untilSlow(db1, { key: 'busy1', cause: 'queue', waitedFor: 'a queue on db1' }, putWhileBusy('busy1', 0))

  // Shorter than the time of a stalled disk, so nothing else reports it.
  await giveOrder(founders[2]!.orders, 0, 'slow 600000 150')
  const ofDb3 = { cause: 'replica', replica: 'db3', waitedFor: 'the disk of db3' } as const
  // A third of these keys are led by db3, but only until it declares itself slow. So they go first.
  let round = 0
  const putStrong = () => db1.request('PUT', `/v1/kv/strong/${round++}`, 'my-value')
  await untilSlow(db2, { ...ofDb3, bucket: 'strong' }, putStrong)
  await untilSlow(db2, { ...ofDb3, key: 'far', node: 'db1', operation: 'put', bytes: 8 }, () => put(db1, 'far'))
  await untilSlow(db2, { key: 'near', cause: 'disk', waitedFor: 'the disk of db3' }, () => put(db3, 'near'))
  const batch = JSON.stringify(['a', 'b'].map((key) => ({ op: 'put', key, value: 'my-value' })))
  const json = { 'content-type': 'application/json' }
  await untilSlow(db2, { ...ofDb3, operation: 'batch' }, () =>
    db1.request('POST', '/v1/batch/default?w=all', batch, json),
  )
  await untilSlow(db2, { key: 'piped', operation: 'get', cause: 'queue' }, async () => {
    const socket = connect(db1.ready.port, '127.0.0.1').resume()
    const line = '/v1/kv/default/piped'
    socket.write(`PUT ${line}?w=all HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx`)
    socket.write(`GET ${line} HTTP/1.1\r\nHost: localhost\r\n\r\n`)
    await once(socket, 'data')
    socket.destroy()
  })
  assert.match(db1.stderr, /request\.slow.*in the bucket \\?"default.*It waited [1-9]/)
  assert.doesNotMatch(db1.stderr, /my-value|busy[12]|piped/)
  await until('a cause names the disk', async () => {
    // These writes do not wait for db3, but keep its disk busy.
    await db1.request('PUT', '/v1/kv/default/quorum', 'my-value')
    // The second form replaces the first as soon as db3 has declared itself slow.
    const named = /disk of db3 (was slow \d+ % of the time|is slow \(\d+ ms per sync)/
    return (await loadAt(db2)).causes.some(({ message }) => named.test(message))
  })

  await db3.kill()
  const load = JSON.parse((await succeed(`${top} -o json`)).output) as ClusterLoad
  assert.deepEqual(
    load.nodes.map(({ name, hasResponded }) => `${name} ${hasResponded}`),
    ['db1 true', 'db2 true', 'db3 false'],
  )
  assert.match(load.causes[0]!.message, /^No response: db3 /)
})

test('Load: SLOWLOG and the metrics have all threads and protocols, no values, and respect rights (nightly)', async (t) => {
  const options = faulty(temporaryDirectory(t), 2, redisFlags)
  await using server = await ServerProcess.start(options.directory, options)
  await server.untilServing()
  const json = { 'content-type': 'application/json' }
  await server.request('PUT', '/v1/buckets/db0', '{"consistency":"strong"}', json)
  await server.request('POST', '/v1/transaction/db0', '[{"op":"put","key":"in-http","value":"my-value"}]', json)
  await server.request('GET', '/v1/kv/db0?limit=1')
  await server.request('GET', '/v1/kv/db0')
  await server.request('GET', '/v1/kv/default/missing')
  for (const line of ['root --role admin', 'app --role read --buckets default', 'eye --role monitor'])
    await succeed(`user add ${line} --data-dir ${options.directory}`, 'open sesame')
  using held = new DisposableStack()
  const logIn = async (user: string): Promise<RespClient> => {
    const client = held.use(await RespClient.connect(server.redisPort))
    assert.equal(await client.call('AUTH', user, 'open sesame'), 'OK')
    return client
  }
  const [root, app, eye] = [await logIn('root'), await logIn('app'), await logIn('eye')]
  assert.equal(await root.call('SLOWLOG', 'RESET'), 'OK')

  for (const shard of [0, 1]) await giveOrder(options.orders, shard, 'slow 600000 300')
  await root.call('SET', 'plain', 'my-value')
  await root.call('HSET', 'hash', 'my-field', 'my-value')
  await root.call('EVAL', 'return redis.call("set", KEYS[1], ARGV[1] .. "my-script")', 1, 'scripted', 'my-value')
  for (const command of [['MULTI'], ['SET', 'queued', 'my-value'], ['EXEC']]) await root.call(...command)
  await Promise.all([root.call('SET', 'piped', 'my-value'), root.call('PING'), root.call('GET', 'piped')])

  const entriesOf = async (client: RespClient) => (await client.call('SLOWLOG', 'GET', -1)) as Resp[][]
  const entries = await entriesOf(root)
  assert.deepEqual(entries.map((entry) => (entry[3] as string[]).join(' ')).sort(), [
    'EVAL scripted',
    'EXEC queued',
    'GET piped',
    'HSET hash',
    'SET piped',
    'SET plain',
  ])
  assert.doesNotMatch(JSON.stringify(entries) + server.stderr, /my-(value|field|script)/)
  const [id, seconds, micros, , address, facts] = entries.at(-1)!
  assert.ok(Number.isInteger(id) && Math.abs(Number(seconds) - Date.now() / 1000) < 600 && Number(micros) >= 290_000)
  assert.match(`${address} ${facts}`, /^127\.0\.0\.1:\d+ user=root bucket=db0 bytes=\d+ cause=\w+$/)
  const causesOf = (name: string): string => entries.filter((entry) => `${entry[3]}`.startsWith(name)).join()
  assert.match(causesOf('SET'), /cause=disk/)
  assert.match(causesOf('GET'), /cause=queue/)
  // New connections reach both threads.
  for (let count = 0; count < 6; count++) assert.equal(await (await logIn('root')).call('SLOWLOG', 'LEN'), 6)
  const latest = (await root.call('SLOWLOG', 'GET', 2)) as Resp[][]
  assert.deepEqual(
    latest.map(([each]) => each),
    [Number(id) + 5, Number(id) + 4],
  )
  assert.match(JSON.stringify(await root.call('SLOWLOG', 'GET', -2)), /ERR count should be/)
  assert.deepEqual(await entriesOf(app), [])
  assert.equal((await entriesOf(eye)).length, 6)
  assert.doesNotMatch(JSON.stringify(await entriesOf(eye)), /plain|root|127/)
  assert.match(JSON.stringify(await eye.call('SLOWLOG', 'RESET')), /NOPERM/)
  assert.deepEqual([await root.call('SLOWLOG', 'RESET'), await root.call('SLOWLOG', 'LEN')], ['OK', 0])

  const textAs = async (user: string, path: string): Promise<string> =>
    `${(await server.request('GET', path, undefined, { authorization: `Basic ${btoa(`${user}:open sesame`)}` })).body}`
  const metrics = await textAs('eye', '/metrics')
  assert.match(metrics, /^sunwise_bucket_requests_total\{bucket="db0",result="ok"\} 9$/m)
  assert.match(metrics, /^sunwise_bucket_request_duration_seconds_count\{bucket="db0"\} 9$/m)
  assert.match(metrics, /^sunwise_slow_requests_total\{protocol="redis"\} 6$/m)
  const limited = await textAs('app', '/metrics')
  assert.match(limited, /^sunwise_bucket_requests_total\{bucket="default",result="client_error"\} 1$/m)
  assert.match(metrics, /^sunwise_bucket_keys\{bucket="db0"\} /m)
  assert.match(limited, /^sunwise_bucket_bytes\{bucket="default"\} /m)
  assert.doesNotMatch(limited, /bucket="db0"/)
  const keysFor = async (user: string) =>
    (JSON.parse(await textAs(user, '/v1/load')) as ClusterLoad).keys.map(({ key }) => key)
  assert.deepEqual([await keysFor('app'), await keysFor('eye')], [['missing'], []])
  assert.deepEqual((await keysFor('root')).sort(), [
    'hash',
    'in-http',
    'missing',
    'piped',
    'plain',
    'queued',
    'scripted',
  ])
})

test('Load: the slow log has the prefix of a list, and the number of keys that it has skipped (nightly)', async (t) => {
  const flags = [...redisFlags, '--shards', '1', '--slow-request', '1ms']
  await using server = await ServerProcess.start(temporaryDirectory(t), { flags })
  await server.untilServing()
  using redis = await RespClient.connect(server.redisPort)
  const keys = Array.from({ length: 100 }, (_, index) => `out:${index}`)
  await Promise.all(keys.map((key) => redis.call('SET', key, 'v', 'PX', 50)))
  const wanted = { key: 'out:', skippedKeys: keys.length }
  await untilSlow(server, { ...wanted, operation: 'KEYS' }, () => redis.call('KEYS', 'out:*'))
  await untilSlow(server, { ...wanted, operation: 'list' }, () => server.request('GET', '/v1/kv/db0?prefix=out:'))
  assert.match(JSON.stringify(await redis.call('SLOWLOG', 'GET')), /\["KEYS","out:"\].*skipped=100/)
  assert.match((await succeed(`top --endpoint ${server.ready.http}`)).output, /list \(100 skipped\) .* out:/)
})

/**
 * Tests a cluster behind nginx and haproxy: with the configurations of docs/operations/proxy.md,
 * and with careless ones that rewrite paths, compress and cache.
 */
import assert from 'node:assert/strict'
import { Agent } from 'node:http'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { runCommandLine } from '../../../src/cli/program.ts'
import { type Client, connect } from '../../../src/client/connect.ts'
import { Limits } from '../../../src/config.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { lacksProgram } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until, within } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { documentedProxy, startProxy } from '../proxy-process.ts'
import { problemOf, requestAt, type ServerProcess } from '../server-process.ts'

const MiB = 1024 * 1024

const awkwardKeys = [
  ...['https://example.org/a', 'user/42/../7/cart', 'user/7/cart', 'user/../../admin/flag', '.', '..', '/', 'a/'],
  ...['a', 'A', 'YQ', 'a.', 'a/./b', 'a//b', 'a/b', 'a%2Fb', 'a%252Fb', '%', 'a\\b', 'a;b', 'a+b', 'a b', 'a?b#c'],
  ...['user:42', '\u00fc', 'u\u0308', 'a\0b', 'a\r\nb', '\u00fc'.repeat(Limits.keyBytesMax / 2)],
]

const skipWithout = (...names: string[]) => ({ skip: lacksProgram(...names) })

const clientOf = (endpoint: string): Client => connect({ endpoints: [endpoint], timeoutMs: 60_000 })

async function sunwise(endpoint: string, ...words: string[]): Promise<string> {
  const terminal = new FakeTerminal()
  const machinery = { startServer: () => assert.fail('The command must not start a server') }
  const code = await runCommandLine([...words, '--endpoint', endpoint, '--timeout', '60s'], terminal, machinery)
  assert.equal(code, 0, terminal.errorText)
  return terminal.output
}

describe('A cluster behind a proxy (nightly)', skipWithout('nginx', 'haproxy'), () => {
  const held = new AsyncDisposableStack()
  const servers: ServerProcess[] = []
  let root: string
  let direct: Client

  before(async () => {
    root = temporaryDirectory()
    const flags = ['--shards', '1', '--memory', '1gb', '--value-max', '16mb', '--durability', 'os']
    flags.push('--allowed-hosts', 'kv.example.org')
    const founders = ['a', 'b', 'c'].map((name) => ({ directory: join(root, name), flags }))
    servers.push(...(await foundCluster(held, founders)))
    direct = clientOf(servers[0]!.ready.http)
    await createBucket('admin')
    await direct.bucket('admin').put('flag', 'untouched')
  })

  after(async () => {
    await direct?.close()
    await held.disposeAsync()
  })

  async function createBucket(name: string): Promise<void> {
    await direct.putBucket(name)
    for (const server of servers) {
      await until(`a node has ${name}`, async () => (await server.request('GET', `/v1/buckets/${name}`)).status === 200)
    }
  }

  const documented = (name: 'nginx' | 'haproxy'): string =>
    documentedProxy(
      name,
      servers.map(({ ready }) => ready.port),
    )

  /** Checks that each key is the same key alone, in a batch, in a list and on the command line. */
  async function checkKeys(endpoint: string, name: string): Promise<void> {
    await createBucket(name)
    await using client = clientOf(endpoint)
    const bucket = client.bucket(name)
    for (const key of awkwardKeys) await bucket.put(key, key)
    const stored = await direct.bucket(name).batch(awkwardKeys.map((key) => ({ op: 'get', key })))
    assert.deepEqual(
      stored.map(({ entry }) => entry?.text()),
      awkwardKeys,
    )
    for (const key of awkwardKeys) assert.equal((await bucket.get(key))?.text(), key)
    for (const prefix of ['a/', 'a+', 'a%', awkwardKeys.at(-1)!]) {
      const listed = await Array.fromAsync(bucket.list({ prefix }), ({ key }) => key)
      assert.deepEqual(listed.sort(), awkwardKeys.filter((key) => key.startsWith(prefix)).sort())
    }
    const key = 'user/../../admin/flag'
    assert.equal(await sunwise(endpoint, 'get', key, '--bucket', name), key)
    const explain = async (at: string) =>
      JSON.parse(await sunwise(at, 'cluster', 'explain', key, '--bucket', name, '-o', 'json')).partition ??
      assert.fail()
    assert.equal(await explain(endpoint), await explain(servers[0]!.ready.http))
    for (const each of awkwardKeys) await bucket.delete(each)
    assert.deepEqual(await Array.fromAsync(direct.bucket(name).list()), [])
    await assert.rejects(client.bucket('a/../admin').put('flag', 'changed'), { code: 'BAD_BUCKET' })
    await assert.rejects(client.deleteBucket('a/../admin'), { code: 'BAD_BUCKET' })
    assert.equal((await direct.bucket('admin').get('flag'))?.text(), 'untouched')
  }

  for (const name of ['nginx', 'haproxy'] as const) {
    test(`The documented ${name} passes on keys and large batches`, async () => {
      await using proxy = await startProxy(name, root, documented(name))
      await checkKeys(proxy.origin, name)
      await using client = clientOf(proxy.origin)
      const keys = Array.from({ length: 64 }, (_, index) => `large:${index}`)
      await Promise.all(keys.map((key) => client.put(key, Buffer.alloc(20_000))))
      const entries = await Promise.all(keys.map((key) => client.get(key)))
      assert.ok(entries.every((entry) => entry?.value.length === 20_000))
      // The paths of other HTTP clients arrive unchanged, too.
      for (const prefix of name === 'nginx' ? ['', '/kv'] : ['']) {
        const path = `${prefix}/v1/kv/default/a//b/../c%2Fd%25?w=all`
        const put = await requestAt(proxy.port, false, 'PUT', path, name + prefix, { Host: 'kv.example.org:8080' })
        assert.equal(put.status, 204, put.body.toString())
        assert.equal((await direct.get('a//b/../c/d%'))?.text(), name + prefix)
      }
      const foreign = await requestAt(proxy.port, false, 'GET', '/v1/buckets', undefined, { Host: 'evil.example' })
      assert.equal(problemOf(foreign).code, 'BAD_HOST')
    })
  }

  for (const name of ['nginx', 'haproxy'] as const) {
    test(`The documented ${name} passes on each event of a watch at once, and its end`, async () => {
      await using proxy = await startProxy(name, root, documented(name))
      const countWatchers = async (): Promise<number> => {
        const responses = await Promise.all(servers.map((server) => server.request('GET', '/metrics')))
        return responses.reduce((sum, { body }) => sum + Number(/^sunwise_watchers\S* (\d+)$/m.exec(`${body}`)![1]), 0)
      }
      await using client = clientOf(proxy.origin)
      const key = `${name}/../watched`
      await direct.put(key, 'first', { w: 'all' })
      const events = client.watch({ key })
      const nextText = async () => (await within('an event arrives', events.next())).value!.entry?.text()
      assert.equal(await nextText(), 'first')
      await direct.put(key, 'second')
      assert.equal(await nextText(), 'second')
      assert.equal(await countWatchers(), 1)
      await client.close()
      await until('the node has ended the watcher', async () => (await countWatchers()) === 0)
    })
  }

  for (const name of ['nginx', 'haproxy'] as const) {
    test(`A pool of ${name} that mixes lists and gets keeps its gets on the fast path`, async () => {
      const [server] = servers as [ServerProcess]
      await direct.put('pooled', 'value', { w: 'all' })
      // Without health checks, all requests are those of this test.
      await using proxy = await startProxy(
        name,
        root,
        documentedProxy(name, [server.ready.port]).replaceAll(/ (check|track \S+)$/gm, ''),
      )
      const pool = new Agent({ keepAlive: true, maxSockets: 4 })
      const counts = async (): Promise<number[]> => {
        const text = (await server.request('GET', '/metrics')).body.toString()
        const names = ['requests_handed_over_total', 'connections_accepted_total']
        return names.map((metric) => Number(new RegExp(`^sunwise_${metric}\\S* (\\d+)$`, 'm').exec(text)![1]))
      }
      const before = await counts()
      const paths = Array.from(
        { length: 200 },
        (_, index) => `/v1/kv/default${index % 5 === 0 ? '?limit=1000' : '/pooled'}`,
      )
      for (const { status } of await Promise.all(paths.map((path) => requestAt(proxy.port, pool, 'GET', path))))
        assert.equal(status, 200)
      pool.destroy()
      const [handedOver, connections] = (await counts()).map((count, index) => count - before[index]!)
      assert.equal(handedOver, 40 + 1, 'Only the long lists and one scrape were handed over')
      assert.ok(connections! <= 20, `The proxy reuses its connections, but opened ${connections}`)
    })
  }

  test('An nginx that rewrites paths, compresses and caches changes no result', async () => {
    const node = `127.0.0.1:${servers[0]!.ready.port}`
    await using proxy = await startProxy(
      'nginx',
      root,
      `upstream kv { server ${node}; }
      proxy_cache_path cache keys_zone=all:1m;
      server {
        listen 8080;
        gzip on; gzip_types application/json;
        location /kv/ { proxy_pass http://${node}/; proxy_cache all; proxy_cache_valid any 1m; }
        location / { proxy_pass http://kv; }
      }`,
    )
    await checkKeys(`${proxy.origin}/kv/`, 'careless')

    const request = (method: string, body?: string, headers = {}) =>
      requestAt(proxy.port, false, method, '/kv/v1/kv/default/cached', body, headers)
    const json = JSON.stringify('x'.repeat(100))
    assert.equal((await request('GET')).status, 404)
    await request('PUT', json, { 'Content-Type': 'application/json' })
    const { etag, 'sunwise-context': context } = (await request('GET', undefined, { 'Accept-Encoding': 'gzip' }))
      .headers
    assert.match(String(etag), /^W\//)
    const strong = (method: string, body: string | undefined, headers: object) =>
      requestAt(proxy.port, false, method, '/kv/v1/kv/strong/cached', body, { ...headers })
    await strong('PUT', json, { 'Content-Type': 'application/json' })
    const weakened = (await strong('GET', undefined, { 'Accept-Encoding': 'gzip' })).headers.etag
    assert.match(String(weakened), /^W\//)
    assert.equal((await strong('PUT', 'second', { 'If-Match': weakened })).status, 204)
    assert.equal((await strong('PUT', 'third', { 'If-Match': weakened })).status, 412)
    await request('PUT', 'second')
    assert.equal((await request('GET')).body.toString(), 'second')
    await request('PUT', 'sibling', { 'Sunwise-Context': context })
    assert.equal((await request('GET')).status, 300)
    await request('PUT', 'merged')
    assert.equal((await request('GET')).body.toString(), 'merged')

    const bucket = '/kv/v1/buckets/located'
    const { location } = (await requestAt(proxy.port, false, 'PUT', bucket, '')).headers
    assert.equal(new URL(String(location), proxy.origin + bucket).pathname, bucket)
    assert.equal((await requestAt(proxy.port, false, 'GET', '/readyz')).status, 200)
    assert.match(problemOf(await requestAt(proxy.port, false, 'GET', '/v1/buckets')).detail, /'kv'.*--allowed-hosts/)
  })

  test('haproxy finds the nodes healthy with each usual form of its check', async () => {
    const checks = ['', '/readyz', 'GET /readyz', 'HEAD /healthz', 'GET /readyz HTTP/1.1']
    const node = `127.0.0.1:${servers[0]!.ready.port}`
    const backends = checks.map((check, at) => `backend b${at}\n option httpchk ${check}\n server node ${node} check`)
    const head = 'defaults\n mode http\n timeout connect 9s\n timeout client 9s\n timeout server 9s'
    const stats = 'frontend stats\n bind :8080\n stats enable\n stats uri /stats'
    await using proxy = await startProxy('haproxy', root, [head, stats, ...backends].join('\n'))
    let table = ''
    const allPassed = async (): Promise<boolean> => {
      table = (await requestAt(proxy.port, false, 'GET', '/stats;csv')).body.toString()
      return table.match(/L7OK,200/g)?.length === checks.length
    }
    await until('all checks have passed', allPassed, { explain: () => table })
  })

  test('The largest values are read, exported and imported, whatever JSON makes of their bytes', async () => {
    await using proxy = await startProxy('nginx', root, documented('nginx'))
    await createBucket('source')
    await createBucket('copy')
    await using client = clientOf(proxy.origin)
    const source = client.bucket('source')
    const zeros = Buffer.alloc(Limits.valueBytesMax)
    const quotes = Buffer.alloc(9 * MiB, '"')
    await source.put('zeros', zeros)
    // Together, these siblings exceed the limit for the values of a batch.
    const { context } = await source.put('quotes', '')
    for (let sibling = 0; sibling < 2; sibling++) await source.put('quotes', quotes, { context })
    const [result] = await source.batch([{ op: 'get', key: 'quotes' }])
    assert.equal(result!.entry?.values.length, 2, String(result!.error))
    const file = join(root, 'export.ndjson')
    await sunwise(proxy.origin, 'export', file, '--bucket', 'source')
    await sunwise(proxy.origin, 'import', file, '--bucket', 'copy')
    assert.ok(zeros.equals((await client.bucket('copy').get('zeros'))!.value))
    assert.ok(quotes.equals((await client.bucket('copy').get('quotes'))!.values[0]!.value))
  })

  test('Reads through both documented proxies go on when a node dies', async () => {
    await using nginx = await startProxy('nginx', root, documented('nginx'))
    await using haproxy = await startProxy('haproxy', root, documented('haproxy'))
    await direct.put('survivor', 'here', { w: 'all' })
    await servers[2]!.kill()
    for (const { origin } of [haproxy, nginx]) {
      await using client = clientOf(origin)
      for (let read = 0; read < 6; read++) assert.equal((await client.get('survivor'))?.text(), 'here')
    }
  })
})

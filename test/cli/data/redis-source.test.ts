/** Imports from a real redis-server, and reads the result through the Redis port of Sunwise. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { Redis } from 'ioredis'
import { runCommandLine } from '../../../src/cli/program.ts'
import { connect } from '../../../src/client/connect.ts'
import { Limits } from '../../../src/config.ts'
import { redisFlags, ServerProcess } from '../../process/server-process.ts'
import { createCertificate } from '../../support/certificates.ts'
import { lacksProgram } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, TestProcess } from '../../support/test-process.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { FakeTerminal } from '../fake-terminal.ts'

const needsRedis = { skip: lacksProgram('redis-server') }
const password = 'p@ss/word:1'

function clientOf(t: TestContext, port: number, options: { password?: string } = {}): Redis {
  const redis = new Redis({ host: '127.0.0.1', port, ...options })
  t.after(() => redis.disconnect())
  return redis.on('error', () => {})
}

async function startRedis(t: TestContext, ...flags: string[]): Promise<{ redis: Redis; port: number; url: string }> {
  const port = await unusedPort()
  const words = ['--bind', '127.0.0.1', '--port', `${port}`, '--save', '', '--requirepass', password, ...flags]
  const server = new TestProcess(['redis-server', ...words], { cwd: temporaryDirectory(t) })
  t.after(() => server.kill())
  await until('Redis is ready', () => server.stdout.includes('Ready to accept'), { explain: () => server.stdout })
  const url = `redis://:${encodeURIComponent(password)}@127.0.0.1:${port}`
  return { redis: clientOf(t, port, { password }), port, url }
}

function startSunwise(t: TestContext): Promise<ServerProcess> {
  return ServerProcess.start(temporaryDirectory(t), { flags: [...redisFlags, '--shards', '1', '--value-max', '64kb'] })
}

async function runImport(...words: string[]) {
  const terminal = new FakeTerminal()
  const code = await runCommandLine(['import', '--overwrite', ...words], terminal, {
    startServer: () => assert.fail('No server'),
  })
  const printed = terminal.output + terminal.errorText
  for (const secret of [password, encodeURIComponent(password), 'wrong-secret'])
    assert.ok(!printed.includes(secret), printed)
  return { code, output: terminal.output, errors: terminal.errorText }
}

test('import copies strings, hashes and sets with their expiry, and counts the rest (slow)', needsRedis, async (t) => {
  const { redis, url } = await startRedis(t)
  await using server = await startSunwise(t)
  const binary = Buffer.from([0, 255, 13, 10, 0xc3])
  const many = Array.from({ length: 1500 }, (_, index) => `m${index}`)
  await redis.mset(many.flatMap((key) => [key, `value of ${key}`]))
  await redis.mset(binary, binary, 'empty', '', 'largest', 'x'.repeat(65_536))
  await redis.hset('hash', 'name', 'Zoë', binary, binary, '__proto__', '')
  await redis.hset('long hash', ...many.flatMap((field) => [field, field]))
  await redis.sadd('set', ...many, binary)
  const expiresAtMs = Date.now() + 3_600_000
  for (const key of ['m0', 'hash', 'set']) await redis.pexpireat(key, expiresAtMs)
  await Promise.all([redis.rpush('list', 'a'), redis.rpush('other list', 'a'), redis.zadd('scores', 1, 'a')])
  await redis.mset('large', 'x'.repeat(65_537), 'k'.repeat(Limits.keyBytesMax + 1), 'v', '', 'v')
  await redis.sadd('large set', ...many.map((member) => member.repeat(20)))
  // Its bytes are within the limit, but not when they are encoded.
  await redis.hset('large when stored', 'field', 'x'.repeat(65_530))
  await redis.pfadd('visitors', 'a')
  await redis.set('no HyperLogLog', 'HYLL is how this text begins')
  await redis.set('eternal', 'v', 'PX', 2 * Limits.ttlMsMax)

  const { code, output, errors } = await runImport(url, '--endpoint', server.ready.http, '-o', 'json')
  assert.equal(code, 1, errors)
  const { stored, failed, skipped } = JSON.parse(output)
  assert.deepEqual([stored, failed], [1507, 0])
  const types = { 'type list': 2, 'type zset': 1, HyperLogLog: 1 }
  assert.deepEqual(skipped, { ...types, 'value too large': 3, 'key too long': 1, 'empty key': 1, 'expiry too late': 1 })
  assert.match(errors, /skipped key "scores": type zset\n/)

  const sunwise = clientOf(t, server.redisPort)
  const contents = async (store: Redis) => ({
    strings: await store.mgetBuffer(...many, binary, 'empty', 'largest'),
    fields: await store.hmgetBuffer('hash', 'name', binary, '__proto__'),
    long: await store.hgetall('long hash'),
    members: (await store.smembersBuffer('set')).sort(Buffer.compare),
    ttl: await store.pttl('m1'),
  })
  assert.deepEqual(await contents(sunwise), await contents(redis))
  for (const key of ['m0', 'hash', 'set'])
    assert.ok(Math.abs((await sunwise.pexpiretime(key)) - expiresAtMs) < 5000, key)
  const again = await runImport(url, '--endpoint', server.ready.http)
  assert.match(again.errors, /1,507 records stored, .*2 skipped \(type list\), .*3 skipped \(value too large\);/)
})

test('import writes into the bucket of the database, and reports failures of Redis (slow)', needsRedis, async (t) => {
  const { redis, port, url } = await startRedis(t, '--databases', '20')
  await using server = await startSunwise(t)
  const run = (source: string, ...words: string[]) => runImport(source, '--endpoint', server.ready.http, ...words)
  for (const database of [0, 3, 17]) await redis.multi().select(database).set('key', `of ${database}`).exec()
  assert.equal((await run(`${url}/3`)).code, 0)
  assert.equal((await run(`${url}/17`, '--bucket', 'default')).code, 0)
  const read = async (bucket: string) => (await server.request('GET', `/v1/kv/${bucket}/key`)).body.toString()
  assert.deepEqual([await read('db3'), await read('default')], ['of 3', 'of 17'])
  assert.match((await server.request('GET', '/v1/buckets/db3')).body.toString(), /"consistency":"strong"/)

  await using store = connect({ endpoints: [server.ready.http], timeoutMs: 60_000 })
  await store.putBucket('merging', { conflict: 'merge' })
  const merging = store.bucket('merging')
  await redis.multi().select(4).incrby('likes', 5).hset('cart', 'pear', 2).sadd('tags', Buffer.of(255)).exec()
  await redis.pexpire('tags', 3_600_000)
  // The second import replaces the totals, and does not add to them.
  for (let round = 0; round < 2; round++) {
    assert.equal((await run(`${url}/4`, '--bucket', 'merging')).code, 0)
    assert.equal((await merging.increment('likes')).total, 6)
    assert.deepEqual((await merging.edit('cart', { increment: { pear: 1 } })).totals, { pear: 3 })
    const tags = (await merging.get('tags'))!
    assert.deepEqual([tags.json(), tags.expiresAtMs !== undefined], [['\udcff'], true])
  }

  for (const [source, code, expected] of [
    [`${url}/17`, 2, /choose a bucket with --bucket/],
    [`${url}/25`, 1, /DB index is out of range/],
    [`redis://:wrong-secret@127.0.0.1:${port}`, 1, /Cannot read from Redis at 127\.0\.0\.1:\d+: WRONGPASS/],
    [`redis://127.0.0.1:${port}`, 1, /NOAUTH/],
    [`redis://:wrong-secret@127.0.0.1:${await unusedPort()}`, 1, /ECONNREFUSED.*\(SOURCE_FAILED\)/],
  ] as const) {
    const result = await run(source)
    assert.match(result.errors, expected)
    assert.equal(result.code, code, source)
  }
  assert.equal((await server.request('GET', '/v1/kv/db0/key')).status, 404)
})

test('import fails for what Redis has outside the keys that it copies (slow)', needsRedis, async (t) => {
  const { redis, url } = await startRedis(t)
  await using server = await startSunwise(t)
  const run = async (source: string) => {
    const { code, output } = await runImport(source, '--endpoint', server.ready.http, '-o', 'json')
    return [code, JSON.parse(output).skipped]
  }
  await redis.multi().select(2).mset('a', 1, 'b', 2).select(0).hset('user', 'name', 'Ada', 'code', '7').exec()
  assert.deepEqual(await run(url), [1, { 'other database': 2 }])
  assert.deepEqual(await run(`${url}/0`), [0, {}])
  await redis.call('FUNCTION', 'LOAD', "#!lua name=shop\nredis.register_function('one', function() return 1 end)")
  assert.deepEqual(await run(`${url}/0`), [1, { function: 1 }])
  // Fields can expire since Redis 7.4 and Valkey 9. With an older server, the hash is still copied.
  const [hasCommand] = (await redis.call('COMMAND', 'INFO', 'HEXPIRE')) as unknown[]
  if (hasCommand) await redis.call('HEXPIRE', 'user', 3600, 'FIELDS', 1, 'code')
  const expiring = hasCommand ? { 'hash with expiring fields': 1 } : {}
  assert.deepEqual(await run(`${url}/0`), [1, { function: 1, ...expiring }])
})

test('import reads all primaries of a Redis Cluster (slow)', needsRedis, async (t) => {
  const busPorts = [await unusedPort(), await unusedPort()]
  const nodes = await Promise.all(
    busPorts.map((bus) => startRedis(t, '--cluster-enabled', 'yes', '--cluster-port', `${bus}`)),
  )
  for (const [index, { redis }] of nodes.entries())
    await redis.call('CLUSTER', 'ADDSLOTSRANGE', 8192 * index, 8192 * index + 8191)
  await nodes[0]!.redis.call('CLUSTER', 'MEET', '127.0.0.1', nodes[1]!.port, busPorts[1]!)
  await using server = await startSunwise(t)
  for (const { redis } of nodes)
    await until('Redis has a cluster', async () => (await redis.cluster('INFO')).includes('state:ok'))
  await Promise.all([nodes[0]!.redis.set('b', 'first'), nodes[1]!.redis.set('a', 'second')])
  assert.match(
    (await runImport(nodes[0]!.url, '--endpoint', server.ready.http)).errors,
    /^reading the primaries of a Redis Cluster: [\d.:]+, [\d.:]+\n2 records stored;/,
  )
  assert.deepEqual(await clientOf(t, server.redisPort).mget('b', 'a'), ['first', 'second'])

  const assertRefused = async (expected: RegExp, ...flags: string[]): Promise<void> => {
    const { code, errors } = await runImport(nodes[1]!.url, '--endpoint', server.ready.http, ...flags)
    assert.equal(code, 1, errors)
    assert.match(errors, expected)
  }
  await nodes[0]!.redis.call('CLUSTER', 'SETSLOT', 7, 'MIGRATING', await nodes[1]!.redis.cluster('MYID'))
  await assertRefused(/slot 7 is open/, '--allow-loss')
  await nodes[0]!.redis.call('CLUSTER', 'SETSLOT', 7, 'STABLE')
  const empty = await startRedis(t, '--cluster-enabled', 'yes', '--cluster-port', `${await unusedPort()}`)
  assert.match((await runImport(empty.url, '--endpoint', server.ready.http)).errors, /16384 slots have no primary/)
})

test('import names the rights that it needs, and refuses a replica without a link (slow)', needsRedis, async (t) => {
  const { redis, port } = await startRedis(t)
  await using server = await startSunwise(t)
  await redis.select(1)
  await Promise.all([redis.set('string', 'v'), redis.hset('hash', 'a', '1'), redis.sadd('set', 'a')])
  await redis.call('ACL', 'SETUSER', 'reader', 'on', '>sesame', '~*', '+@read')
  const words = [`redis://reader:sesame@127.0.0.1:${port}/1`, '--endpoint', server.ready.http]
  const [, rights] = /NOPERM.*needs these rights: (.*) \(SOURCE_FAILED\)/.exec((await runImport(...words)).errors) ?? []
  await redis.call('ACL', 'SETUSER', 'reader', ...rights!.split(' '))
  assert.match((await runImport(...words)).errors, /^3 records stored;/)

  await redis.call('REPLICAOF', '127.0.0.1', await unusedPort())
  const refused = await runImport(...words)
  assert.equal(refused.code, 1)
  assert.match(refused.errors, /^error: .* link to its primary is down.*--allow-loss/)
  const allowed = await runImport(...words, '--allow-loss')
  assert.equal(allowed.code, 0, allowed.errors)
  assert.match(allowed.errors, /^3 records stored;.*\nwarning: .* link to its primary is down/)
})

test('import checks the certificate of rediss://, and takes REDISCLI_AUTH (nightly)', needsRedis, async (t) => {
  const { certificate, key, authority } = await createCertificate(temporaryDirectory(t), 'localhost')
  const port = await unusedPort()
  const tls = [
    '--tls-port',
    `${port}`,
    '--tls-cert-file',
    certificate,
    '--tls-key-file',
    key,
    '--tls-auth-clients',
    'no',
  ]
  await (await startRedis(t, ...tls)).redis.set('key', 'value')
  await using server = await startSunwise(t)
  const words = [`rediss://localhost:${port}`, '--endpoint', server.ready.http]
  assert.match((await runImport(...words)).errors, /Cannot read from Redis .*certificate/)
  const env = { NODE_EXTRA_CA_CERTS: authority, REDISCLI_AUTH: password }
  await using trusting = new TestProcess([process.execPath, program, 'import', '--overwrite', ...words], { env })
  assert.match((await trusting.end()).stderr, /^1 record stored;/)
})

test('import refuses an invalid URL without showing it', async () => {
  for (const url of ['redis://:wrong-secret@host:port', 'redis://:wrong-secret#@host', 'reds://:wrong-secret@host']) {
    const { code, errors } = await runImport(url)
    assert.equal(code, 2)
    assert.match(errors, /write it as redis:\/\/\[USER:PASSWORD@\]HOST/)
  }
  assert.match((await runImport('redis://host', '--skip', '1')).errors, /--skip is for files/)
})

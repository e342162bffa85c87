/** Imports from a server that only pretends to be Redis. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { after, type TestContext, test } from 'node:test'
import { RedisConnection } from '../../../src/cli/data/redis-connection.ts'
import { listen } from '../../support/listen.ts'
import { commandText, parseReply, startRedisServer } from '../../support/redis.ts'
import { succeed, sunwise } from '../run-command.ts'

const store = await startRedisServer()
after(() => store.close())

const attack = '\x1b]0;title\x07\x1b[2J'
const bulk = (text: string): string => `$${text.length}\r\n${text}\r\n`
const page = (...items: string[]): string => `*2\r\n${bulk('0')}${commandText(items)}`
const cluster = (host: string, port: number) => ({
  info: bulk('cluster_enabled:1'),
  'cluster NODES': bulk(''),
  cluster: `*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n${bulk(host)}:${port}\r\n`,
})
const honest: Readonly<Record<string, string>> = {
  info: bulk(''),
  dbsize: ':1\r\n',
  scan: page('key'),
  type: '+string\r\n',
  strlen: ':5\r\n',
  get: bulk('value'),
  pttl: ':-1\r\n',
}

/** Starts a server with one key. `replies` replaces its replies, by command or by whole request. */
async function startFake(t: TestContext, replies: Readonly<Record<string, string>> = {}) {
  const received: string[] = []
  const server = createServer((socket) => {
    let text = ''
    socket.on('error', () => {})
    socket.setEncoding('latin1').on('data', (data: string) => {
      text += data
      for (let parsed = parseReply(text); parsed !== undefined; parsed = parseReply(text)) {
        const words = parsed.reply as string[]
        const name = words[0]!.toLowerCase()
        text = text.slice(parsed.end)
        received.push([name, ...words.slice(1)].join(' '))
        socket.write(replies[received.at(-1)!] ?? replies[name] ?? honest[name] ?? '+OK\r\n', 'latin1')
      }
    })
  })
  t.after(() => void server.close())
  return { port: await listen(server), received }
}

const importFrom = (host: string, port: number, flags = '') =>
  sunwise(
    `import redis://:sesame@${host}:${port} --overwrite --endpoint http://127.0.0.1:${store.address.port}${flags}`,
  )

test('import prints no control character and no stack trace, whatever Redis replies (slow)', async (t) => {
  const hostile = [
    `-ERR ${attack}\r\n`,
    `+${attack}\r\n`,
    `!${attack.length + 7}\r\n${attack}\n  at x\r\n`,
    '*1\r\n:1\r\n',
    '*2\r\n$-1\r\n:1\r\n',
    `${attack}\r\n`,
    `>3\r\n${bulk('subscribe')}${bulk('a')}:1\r\n*1\r\n$-1\r\n`,
    '*1\r\n'.repeat(20_000),
    '+'.repeat(200_000),
    '$9999999999\r\n',
    '*9999999999\r\n',
  ]
  const cases = hostile.flatMap((reply) => [
    ...['dbsize', 'scan', 'type', 'strlen', 'pttl'].map((name) => ({ [name]: reply })),
    { ...cluster('', 1), cluster: reply },
    { type: '+hash\r\n', hscan: reply },
  ])
  for (const replies of [...cases, cluster(attack, 1), { auth: hostile[0]! }, { info: `-NOPERM ${attack}\r\n` }]) {
    const { code, output, errors } = await importFrom('127.0.0.1', (await startFake(t, replies)).port)
    const explanation = `${JSON.stringify(replies).slice(0, 200)} gave ${JSON.stringify(errors)}`
    assert.equal(code, 1, explanation)
    assert.match(errors, /^error: Cannot read from Redis at .*\(SOURCE_FAILED\)\n$/m, explanation)
    assert.doesNotMatch((output + errors).replaceAll('\n', ' '), /\p{Cc}/u, explanation)
  }
})

test('import fails if Redis loses its link, or moves slots, while it is read (slow)', async (t) => {
  const replies: Record<string, string> = {}
  const { port, received } = await startFake(t, replies)
  for (const [command, later, expected] of [
    ['info replication', bulk('role:slave\r\nmaster_link_status:down\r\n'), /link to its primary is down/],
    ['cluster SLOTS', cluster('', port + 1).cluster, /slots have moved/],
  ] as const) {
    received.length = 0
    Object.assign(replies, cluster('', port))
    Object.defineProperty(replies, command, {
      configurable: true,
      get: () => (received.includes('get key') ? later : undefined),
    })
    const { code, errors } = await importFrom('127.0.0.1', port)
    assert.equal(code, 1, errors)
    assert.match(errors, expected)
    assert.match(errors, /1 record stored/)
    delete replies[command]
  }
})

test('A reply may take any time while its bytes arrive, but silence ends the connection', async (t) => {
  const server = createServer()
  t.after(() => void server.close())
  const address = { host: '127.0.0.1', port: await listen(server), username: '', password: '', tlsName: undefined }
  const accepted = once(server, 'connection')
  using redis = await RedisConnection.open(address, 0)
  const [socket] = (await accepted) as [Socket]
  t.after(() => void socket.destroy())
  socket.setNoDelay().on('error', () => {})
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const pass = async (elapsedMs: number): Promise<void> => {
    // On loopback, the bytes are there when the event loop polls the next time.
    for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
    t.mock.timers.tick(elapsedMs)
  }
  const replies = Promise.all([redis.call('GET', 'a'), redis.call('GET', 'b')])
  for (const part of ['$4\r\n', 'sl', 'ow\r\n$1\r\n', 'b\r\n']) {
    await pass(20_000)
    await new Promise((resolve) => socket.write(part, resolve))
  }
  assert.deepEqual((await replies).map(String), ['slow', 'b'])
  const silent = assert.rejects(redis.call('GET', 'c'), { code: 'SOURCE_FAILED', message: /sent nothing for 30000 ms/ })
  await pass(30_000)
  await silent
})

test('import reads from another host of a Redis Cluster only if that is allowed, and says so', async (t) => {
  const replies = {}
  const other = await startFake(t, replies)
  Object.assign(replies, cluster('127.0.0.1', other.port))
  const { port } = await startFake(t, replies)
  for (const flags of ['', ' --cluster-hosts 10.0.0.1']) {
    const refused = await importFrom('localhost', port, flags)
    assert.match(refused.errors, /add --cluster-hosts 127\.0\.0\.1 /)
    assert.deepEqual([refused.code, other.received], [2, []])
  }
  const { errors } = await importFrom('localhost', port, ' --cluster-hosts 10.0.0.1,127.0.0.1')
  assert.match(errors, RegExp(`^reading the primaries of a Redis Cluster: 127.0.0.1:${other.port}\n1 record stored`))
  assert.equal(other.received[0], 'auth sesame')
})

const hash = { type: '+hash\r\n', hscan: page('a', '1', 'b', '2') }

test('import fails if it leaves anything behind in Redis, unless that is allowed (slow)', async (t) => {
  for (const [replies, reason] of [
    [{ type: '+list\r\n' }, 'type list'],
    [{ type: '+ReJSON-RL\r\n' }, 'type ReJSON-RL'],
    [{ get: bulk(`HYLL\x01${'\0'.repeat(11)}\x7f\xff`) }, 'HyperLogLog'],
    [{ ...hash, hpttl: '*2\r\n:-1\r\n:5000\r\n' }, 'hash with expiring fields'],
    [{ strlen: ':99999999\r\n' }, 'value too large'],
    [{ 'info keyspace': bulk('db0:keys=1,expires=0\r\ndb3:keys=1,expires=0\r\n') }, 'other database'],
    [{ 'info memory': bulk('number_of_functions:1\r\n') }, 'function'],
    [{ 'info modules': bulk('search_number_of_indexes:1\r\n') }, 'search index'],
  ] as const) {
    const { port } = await startFake(t, replies)
    const refused = await importFrom('127.0.0.1', port)
    assert.equal(refused.code, 1, reason)
    assert.ok(refused.errors.endsWith(`1 skipped (${reason}). To accept that, add --allow-loss\n`), refused.errors)
    const { code, output } = await importFrom('127.0.0.1', port, ' --allow-loss -o json')
    assert.deepEqual([code, JSON.parse(output).skipped], [0, { [reason]: 1 }])
  }
})

test('import copies a hash whose fields do not expire, and fails if Redis does not tell (slow)', async (t) => {
  for (const [hpttl, expected] of [
    ['*2\r\n:-1\r\n:-1\r\n', '{"a":"1","b":"2"}'],
    ['*2\r\n:-2\r\n:-1\r\n', '{"b":"2"}'],
    ["-ERR unknown command 'HPTTL'\r\n", '{"a":"1","b":"2"}'],
  ] as const) {
    assert.equal((await importFrom('127.0.0.1', (await startFake(t, { ...hash, hpttl })).port)).code, 0)
    const { output } = await succeed(`get key --bucket db0 --endpoint http://127.0.0.1:${store.address.port}`)
    assert.equal(output.trim(), expected)
  }
  const { port } = await startFake(t, { ...hash, hpttl: '-NOPERM hpttl\r\n' })
  const { code, errors } = await importFrom('127.0.0.1', port, ' --allow-loss')
  assert.deepEqual([code, /NOPERM/.test(errors)], [1, true])
})

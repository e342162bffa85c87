/** Redis commands in a database whose bucket merges, on a real server. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { inspect } from 'node:util'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { type Resp, RespClient } from '../../support/redis.ts'
import { seed } from '../../tier.ts'
import { redisFlags, ServerProcess } from '../server-process.ts'

type Command = (string | number)[]

const laterExpiries = { EXPIRE: 1000, PEXPIRE: 1e6, EXPIREAT: 4e9, PEXPIREAT: 4e12 }

function drawCommand(random: SeededRandom, key: string): Command {
  const name = (): string => random.pick(['a', 'b', '\xff', ''])
  const value = (): string => random.pick(['7', '-1', 'text', ''])
  const draws: (() => Command)[] = [
    () => [random.pick(['INCR', 'DECR', 'DEL', 'UNLINK', 'PERSIST']), key],
    () => [random.pick(['INCRBY', 'DECRBY']), key, value()],
    () => ['HINCRBY', key, name(), value()],
    () => [random.pick(['HSET', 'HMSET']), key, name(), value(), name(), value()],
    () => [random.pick(['SADD', 'SREM', 'HDEL']), key, name(), name()],
    () => ['SET', key, value(), ...random.pick([[], ['EX', 1000], ['KEEPTTL'], ['PXAT', 1]])],
    () =>
      random.pick([
        ['SETEX', key, 1000, value()],
        ['PSETEX', key, 1_000_000, value()],
        ['MSET', key, value()],
      ]),
    () =>
      random.pick([
        ['SETNX', key, value()],
        ['SET', key, value(), 'NX', ...random.pick([[], ['EX', 1000], ['PXAT', 1]])],
      ]),
    () => {
      const [command, later] = random.pick(Object.entries(laterExpiries))
      return [command, key, random.pick([later, later, -1]), ...random.pick([[], ['NX'], ['XX']])]
    },
    () => [random.pick(['GET', 'TYPE', 'EXISTS', 'SCARD', 'HLEN']), key],
    () => [random.pick(['HGET', 'SISMEMBER']), key, name()],
  ]
  return random.pick(draws)()
}

const isRead = ([name]: Command): boolean => /^(H?GET|TYPE|EXISTS|SCARD|HLEN|SISMEMBER)$/.test(String(name))

test('The comparison with a strong bucket draws every write that a merging bucket accepts', () => {
  const random = new SeededRandom('all commands')
  const drawn = new Set(Array.from({ length: 2000 }, () => String(drawCommand(random, 'key')[0]).toLowerCase()))
  const missed = [...dataCommands.values()].filter(({ name, merging }) => merging !== undefined && !drawn.has(name))
  assert.deepEqual(
    missed.map(({ name }) => name),
    [],
  )
})

describe('Redis with --redis-bucket (slow)', () => {
  const directory = mkdtempSync(join(tmpdir(), 'sunwise-redis-merging-'))
  let server: ServerProcess
  let merging: RespClient
  let strong: RespClient
  let missing: Resp
  const putBucket = (name: string, properties: object) =>
    server.request('PUT', `/v1/buckets/${name}`, JSON.stringify(properties), { 'content-type': 'application/json' })

  before(async () => {
    server = new ServerProcess(directory, { flags: [...redisFlags, '--redis-bucket', 'likes', '--shards', '1'] })
    await server.isReady()
    merging = await RespClient.connect(server.redisPort)
    strong = await RespClient.connect(server.redisPort)
    await strong.call('SELECT', 1)
    missing = await merging.call('INCR', 'k')
    assert.equal((await putBucket('likes', { conflict: 'merge', nonExclusiveNx: true })).status, 201)
  })

  after(async () => {
    for (const client of [merging, strong]) client[Symbol.dispose]()
    await server.kill()
    rmSync(directory, { recursive: true })
  })

  test('a write does not create that bucket', () => {
    assert.match(JSON.stringify(missing), /of --redis-bucket does not exist; create it/)
  })

  test('commands, pipelines and transactions reply as in a strong bucket', async () => {
    const random = new SeededRandom(`redis ${seed}`)
    const sent: Command[][] = []
    for (let round = 0; round < 400; round++) {
      const key = `key${round >> 3}`
      const commands = Array.from({ length: random.between(1, 4) }, () => drawCommand(random, key))
      // A MULTI may not read before it removes.
      const readsLast = commands.toSorted((a, b) => Number(isRead(a)) - Number(isRead(b)))
      const all = random.chance(1, 2) ? commands : [['MULTI'], ...readsLast, ['EXEC']]
      sent.push(all)
      const observe = async (client: RespClient) => {
        const replies = await Promise.all(all.map((command) => client.call(...command)))
        const [type, ttl, ...values] = await Promise.all(
          ['TYPE', 'TTL', 'GET', 'HVALS', 'SMEMBERS'].map((name) => client.call(name, key)),
        )
        return [
          replies,
          type,
          Math.min(Number(ttl), 1),
          values.map((each) => (Array.isArray(each) ? each.toSorted() : each)),
        ]
      }
      const actual = await observe(merging)
      // Nor may it remove a counter that it has incremented. Later rounds show that it changed nothing.
      const mayDropTotal = /^MULTI.*(INCR|DECR).*(DEL|UNLINK|SET|EXPIRE(AT)?,\w+,-1)/.test(all.join(' '))
      if (mayDropTotal && inspect(actual).includes('To drain a counter')) continue
      if (all.length > 3 && /^MULTI.* (SETNX|SET,\S+,NX)/.test(all.join(' '))) {
        assert.match(inspect(actual, { depth: 4 }), /A MULTI with SET NX needs one order/)
        continue
      }
      const expected = await observe(strong)
      assert.deepEqual(actual, expected, `With the seed ${seed}: ${JSON.stringify(sent.slice(round & ~7))}`)
    }
  })

  test('concurrent increments get distinct totals, and HTTP reads them', async () => {
    const clients = await Promise.all(Array.from({ length: 8 }, () => RespClient.connect(server.redisPort)))
    const totals = await Promise.all(
      clients.flatMap((client) => [1, 2].map(() => client.call('HINCRBY', 'cart', 'pear', 1))),
    )
    for (const client of clients) client[Symbol.dispose]()
    assert.equal(new Set(totals).size, 16)
    assert.equal((await server.request('GET', '/v1/kv/likes/cart')).body.toString(), '{"pear":16}')
  })

  test('HTTP sees the JSON values of a map with all their digits, and Redis sees strings', async () => {
    const edit = '{"set":{ "id" : 12345678901234567890 , "tags":["a"],"on":true},"increment":{"n":2}}'
    await server.request('PATCH', '/v1/kv/likes/json', edit, { 'content-type': 'application/json' })
    const post = async (path: string, body: string): Promise<string> =>
      (await server.request('POST', path, body, { 'content-type': 'application/json' })).body.toString()
    const tooDeep = `"set":{"id":${'['.repeat(33)}${']'.repeat(33)}}`
    const refused = await server.request('PATCH', '/v1/kv/likes/json', `{${tooDeep}}`, {
      'content-type': 'application/json',
    })
    assert.match(refused.body.toString(), /at most 32 levels/)
    assert.match(await post('/v1/batch/likes', `[{"op":"edit","key":"json",${tooDeep}}]`), /at most 32 levels/)
    // An edit in a batch also keeps its digits, and may have as many members as any other.
    const exact = '{"id":12345678901234567891,"range":[1e999]}'
    const members = JSON.stringify(Array.from({ length: 300 }, (_, index) => `m${index}`))
    await post(
      '/v1/batch/likes',
      `[{"op":"edit","key":"exact","set":${exact}},{"op":"edit","key":"many","add":${members}}]`,
    )
    assert.equal((await server.request('GET', '/v1/kv/likes/exact')).body.toString(), exact)
    assert.equal(await merging.call('SCARD', 'many'), 300)
    await merging.call('HSET', 'json', 'text', '7')
    const values = await merging.call('HMGET', 'json', 'id', 'n', 'on', 'tags', 'text')
    assert.deepEqual(values, ['12345678901234567890', '2', 'true', '["a"]', '7'])
    const { body } = await server.request('GET', '/v1/kv/likes/json')
    assert.equal(body.toString(), '{"id":12345678901234567890,"n":2,"on":true,"tags":["a"],"text":"7"}')
  })

  test('a command that needs one order is refused, says what to do, and changes nothing', async () => {
    await merging.call('SET', 'k', 1)
    const refused = [
      'SET k 2 XX',
      'SET k 2 GET',
      'SET k 2 NX GET',
      'APPEND k 2',
      'INCRBYFLOAT k 1',
      'SPOP k',
      'GETDEL k',
      'EXPIRE k 1 GT',
      'WATCH k',
    ]
    for (const command of [...refused.map((text) => text.split(' ')), ['EVAL', 'return 1', 1, 'k']])
      assert.match(
        JSON.stringify(await merging.call(...command)),
        /needs one order.*SELECT a database with a strong bucket/,
        command.join(' '),
      )
    await merging.call('UNWATCH')
    assert.deepEqual([await merging.call('GET', 'k'), await merging.call('TTL', 'k')], ['1', -1])
  })

  test('a script is refused with both cures', async () => {
    assert.match(JSON.stringify(await merging.call('EVAL', 'return 1', 1, 'k')), /strong bucket.*sunwise\/rate-limit/)
  })

  test('SET NX needs the setting of a merging bucket, and the refusal says that it is not a lock', async () => {
    assert.match(
      (await putBucket('db2', { nonExclusiveNx: true })).body.toString(),
      /only a bucket with conflict=merge/,
    )
    await putBucket('db2', { conflict: 'merge' })
    using client = await RespClient.connect(server.redisPort)
    await client.call('SELECT', 2)
    for (const command of [
      ['SET', 'k', 1, 'nx'],
      ['SETNX', 'k', 1],
    ])
      assert.match(JSON.stringify(await client.call(...command)), /not a lock.*bucket create db2 --non-exclusive-nx/)
    await putBucket('db2', { nonExclusiveNx: true })
    assert.equal(await client.call('SETNX', 'k', 1), 1)
  })

  test('one of many concurrent SET NX wins, and all then read its value', async () => {
    const clients = await Promise.all(Array.from({ length: 50 }, () => RespClient.connect(server.redisPort)))
    for (const [won, lost, name, ...options] of [
      ['OK', null, 'SET', 'NX'],
      [1, 0, 'SETNX'],
    ] as const) {
      const replies = await Promise.all(
        clients.map((client, index) =>
          Promise.all([client.call(name, name, index, ...options), client.call('GET', name)]),
        ),
      )
      const winner = replies.findIndex(([reply]) => reply === won)
      assert.deepEqual(
        replies,
        clients.map((_, index) => [index === winner ? won : lost, String(winner)]),
      )
    }
    for (const client of clients) client[Symbol.dispose]()
  })

  test('SET with an expiry in the past deletes the key', async () => {
    await merging.call('SET', 'past', 'old')
    for (const form of ['EXAT', 'PXAT'])
      assert.deepEqual(
        [await merging.call('SET', 'past', 'new', form, 1), await merging.call('GET', 'past')],
        ['OK', null],
      )
  })

  test('a read in a pipeline returns at least the total of the increment before it', async () => {
    const count = async (): Promise<void> => {
      using client = await RespClient.connect(server.redisPort)
      for (let round = 0; round < 20; round++) {
        const [total, read] = await Promise.all([client.call('INCR', 'piped'), client.call('GET', 'piped')])
        assert.ok(Number(read) >= Number(total), `GET returned ${read} after INCR returned ${total}`)
      }
    }
    await Promise.all(Array.from({ length: 6 }, count))
  })

  test('a counter that gets its expiry in the same MULTI never lacks one, also as it expires', async () => {
    const count = async (...options: string[]): Promise<void> => {
      using client = await RespClient.connect(server.redisPort)
      const key = `window${options}`
      for (let round = 0; round < 200; round++) {
        const commands = [['MULTI'], ['INCR', key], ['PEXPIRE', key, 3, ...options], ['EXEC']]
        await Promise.all(commands.map((command) => client.call(...command)))
        assert.notEqual(await client.call('PTTL', key), -1, key)
      }
    }
    await Promise.all([1, 2, 3].flatMap(() => [count(), count('NX')]))
  })

  test('a MULTI that reads a key and then deletes it is refused, and changes nothing', async () => {
    const multi = async (...commands: string[][]) =>
      (await Promise.all([['MULTI'], ...commands, ['EXEC']].map((command) => merging.call(...command)))).at(-1)
    await merging.call('INCR', 'drained')
    assert.match(JSON.stringify(await multi(['GET', 'drained'], ['DEL', 'drained'])), /reads a key and then removes/)
    assert.equal(String(await multi(['GET', 'drained'], ['INCR', 'drained'])), '1,2')
  })

  test('a MULTI that increments a counter and then removes or replaces it is refused', async () => {
    const multi = async (lines: string) =>
      (await Promise.all(`MULTI; ${lines}; EXEC`.split('; ').map((line) => merging.call(...line.split(' '))))).at(-1)
    await merging.call('INCRBY', 'n', 5)
    await merging.call('HINCRBY', 'h', 'a', 5)
    const ofKey = [
      'DEL n',
      'UNLINK n',
      'SET n 0',
      'SETEX n 9 0',
      'MSET n 0',
      'EXPIRE n 0',
      'PEXPIREAT n 1',
      'DEL n; INCR n',
    ]
    const ofField = ['DEL h', 'HDEL h b a', 'HSET h a 0', 'HMSET h a 0', 'HSET h b 1; HDEL h a', 'SET h 0']
    for (const lines of [...ofKey.map((end) => `INCRBY n 0; ${end}`), ...ofField.map((end) => `HINCRBY h a 1; ${end}`)])
      assert.match(inspect(await multi(lines)), /GET it and then DECRBY/, lines)
    assert.equal(String(await multi('HINCRBY h a 1; HSET h b 1; HDEL h b')), '6,1,1')
    assert.equal(String(await multi('INCR n; EXPIRE n 1000')), '6,1')
    assert.equal(String(await multi('DEL n; INCR n')), '1,1')
  })

  test('a command of a pipeline that exceeds a limit fails alone', async () => {
    await merging.call('HSET', 'large', 'first', 'v'.repeat(120_000))
    const replies = await Promise.all(
      ['v', 'v'.repeat(20_000), 'v'].map((value, index) => merging.call('HSET', 'large', index, value)),
    )
    assert.deepEqual([replies[0], replies[2], await merging.call('HLEN', 'large')], [1, 1, 3])
    assert.match(JSON.stringify(replies[1]), /VALUE_TOO_LARGE/)
    const [, refused, read] = await Promise.all([
      merging.call('HLEN', 'large'),
      merging.call('HSET', 'large', 'next', 'v'.repeat(20_000)),
      merging.call('HLEN', 'large'),
    ])
    assert.match(JSON.stringify(refused), /VALUE_TOO_LARGE/)
    assert.equal(read, 3)
  })
})

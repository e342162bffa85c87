/** EVAL and SCRIPT on a single node. */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { after, before, test } from 'node:test'
import { Limits } from '../../../../src/config.ts'
import { type Resp, RespClient, startRedisServer } from '../../../support/redis.ts'

let server: Awaited<ReturnType<typeof startRedisServer>>
let client: RespClient
const connect = (): Promise<RespClient> => RespClient.connect(server.port)
const errorIn = (reply: Resp): string => (reply as { error?: string } | null)?.error ?? `no error: ${reply}`
const increment = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n"

before(async () => {
  server = await startRedisServer({ shards: 2 })
  client = await connect()
})

after(async () => {
  client.close()
  await server.close()
})

test('EVAL stores values, expiries and deletes (slow)', async () => {
  await client.call('mset', '{a}old', 1, '{a}kept', 2)
  const script = `redis.call('set', KEYS[1], ARGV[1], 'ex', 100) redis.call('del', KEYS[2])
    redis.call('hset', KEYS[4], 'field', 1700000000000123) return {redis.call('get', KEYS[3]), #ARGV}`
  assert.deepEqual(await client.call('eval', script, 4, '{a}new', '{a}old', '{a}kept', '{a}hash', '\xff\0'), ['2', 1])
  assert.deepEqual(await client.call('mget', '{a}new', '{a}old', '{a}kept'), ['\xff\0', null, '2'])
  assert.ok(Number(await client.call('ttl', '{a}new')) > 90)
  assert.equal(await client.call('ttl', '{a}hash'), -1)
  assert.equal(await client.call('hget', '{a}hash', 'field'), '1700000000000123')
})

test('A token bucket that formats its times with %d limits the calls, and its key expires by PXAT (slow)', async () => {
  const takeToken = `local capacity, refillMs, nowMs = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
    local tokens, sinceMs = (redis.call('get', KEYS[1]) or capacity .. ' ' .. ARGV[3]):match('(%d+) (%d+)')
    local refills = math.floor((nowMs - sinceMs) / refillMs)
    tokens = math.min(capacity, tokens + refills)
    if tokens == 0 then return 0 end
    local state = string.format('%d %d', tokens - 1, sinceMs + refills * refillMs)
    redis.call('set', KEYS[1], state, 'pxat', ('%d'):format(nowMs + capacity * refillMs))
    return 1`
  const [startMs, hourMs] = [Date.now(), 3_600_000]
  const passedAt = async (nowMs: number): Promise<number> => {
    const calls = Array.from({ length: 100 }, () =>
      client.callPatiently('eval', takeToken, 1, 'bucket', 5, hourMs, nowMs),
    )
    return (await Promise.all(calls)).reduce((sum: number, reply) => sum + Number(reply), 0)
  }
  assert.equal(await passedAt(startMs), 5)
  assert.equal(await client.call('get', 'bucket'), `0 ${startMs}`)
  assert.equal(await client.call('pexpiretime', 'bucket'), startMs + 5 * hourMs)
  assert.equal(await passedAt(startMs + 2 * hourMs), 2)
})

test('Each script gets its own microsecond from TIME (slow)', async () => {
  const record = "return redis.call('sadd', KEYS[1], table.concat(redis.call('time'), '.'))"
  await Promise.all(Array.from({ length: 200 }, () => client.callPatiently('eval', record, 1, 'times')))
  assert.equal(await client.call('scard', 'times'), 200)
})

test('Writes before an error stay (slow)', async () => {
  const reply = await client.call('eval', "redis.call('set', KEYS[1], 'x')\nredis.call('incr', KEYS[1])", 1, 'partly')
  assert.match(errorIn(reply), /^ERR value is not an integer .* on @user_script:2\. The command was 'incr partly'\.$/)
  assert.equal(await client.call('get', 'partly'), 'x')
})

test('A script may use keys of its slot that it has not declared', async () => {
  await client.call('sadd', 'tag', 'a', 'b')
  const invalidate = `local moved = '{' .. KEYS[1] .. '}' .. KEYS[1]
    redis.call('rename', KEYS[1], moved) return redis.call('scard', moved)`
  assert.equal(await client.call('eval', invalidate, 1, 'tag'), 2)
  assert.deepEqual([await client.call('exists', 'tag'), await client.call('scard', '{tag}tag')], [0, 2])
  assert.equal(await client.call('eval_ro', "return redis.call('scard', '{tag}tag')", 0), 2)
  const unpredictable = `local key = '{r}' .. math.random(2^30) .. table.concat(redis.call('time'))
    redis.call('set', key, 'x') return key`
  assert.equal(await client.call('get', String(await client.call('eval', unpredictable, 0))), 'x')
})

test('Concurrent scripts that make keys from a counter each get their own (slow)', async () => {
  const create = "local id = redis.call('incr', '{o}next') return redis.call('setnx', '{o}' .. id, 1) * id"
  const ids = await Promise.all(
    Array.from({ length: 8 }, async (_, index) => {
      using own = await connect()
      const declared = index % 2 === 0 ? [0] : [1, '{o}next']
      return await Promise.all([1, 2, 3].map(() => own.callPatiently('eval', create, ...declared)))
    }),
  )
  assert.deepEqual(new Set(ids.flat()), new Set(ids.flat().map((_, at) => at + 1)))
})

test('A script that uses another slot, or too many keys, changes nothing, and its error names the key', async () => {
  const run = async (rest: string, ...keys: string[]): Promise<string> =>
    errorIn(await client.call('eval', `redis.call('set', '{x}first', 1) ${rest}`, keys.length, ...keys))
  assert.match(await run("redis.pcall('get', 'other')"), /^CROSSSLOT .* key 'other', .* slot of '{x}first'/)
  assert.match(await run('', 'declared'), /^CROSSSLOT .* key '{x}first', .* slot of 'declared'/)
  assert.match(await run('', 'a', 'b'), /^CROSSSLOT .*'a' and 'b'/)
  const many = "local all = {} for i = 1, 300 do all[i] = '{x}' .. i end redis.call('del', unpack(all))"
  assert.match(await run(many), /^ERR .* key '{x}256', and may use at most 256 keys/)
  assert.match(await run("redis.call('get', '{x}' .. string.rep('k', 3000))"), /BAD_KEY/)
  assert.equal(await client.call('exists', '{x}first'), 0)
})

test('The error of a command that a script cannot call names it', async () => {
  for (const [call, expected] of [
    ["'ZADD', 'k', 1, 'a'", /^ERR Unknown .*: 'ZADD'/],
    ["'get'", /^ERR Wrong number .*: 'get'/],
    ["'del', 'k'", /^ERR Write commands .*: 'del'/],
  ] as const) {
    assert.match(errorIn(await client.call('eval_ro', `return redis.pcall(${call})`, 0)), expected)
  }
})

test('A script writes only if it may', async () => {
  assert.match(errorIn(await client.call('eval_ro', increment, 1, 'readOnly')), /read-only scripts/)
  assert.match(errorIn(await client.call('eval', `#!lua flags=no-writes\n${increment}`, 1, 'readOnly')), /read-only/)
  assert.equal(await client.call('exists', 'readOnly'), 0)
})

test('The scripts of a pipeline stay in order while their thread looks for one of them (slow)', async () => {
  const append = "return redis.call('append', KEYS[1], ARGV[1])"
  const others = await Promise.all(Array.from({ length: 8 }, connect))
  for (const [index, other] of others.entries()) {
    const script = `${append} -- ${index}`
    await client.call('eval', script, 1, 'appended', '')
    await client.call('del', 'appended')
    const replies = await Promise.all([
      other.call('evalsha', hash('sha1', script), 1, 'appended', 'a'),
      other.call('evalsha', 'f'.repeat(40), 1, 'appended', 'x'),
      other.call('eval', append, 1, 'appended', 'b'),
      other.call('get', 'appended'),
    ])
    assert.deepEqual(replies, [1, { error: 'NOSCRIPT No matching script. Please use EVAL.' }, 2, 'ab'])
    other.close()
  }
})

test('Every thread knows a loaded script until SCRIPT FLUSH, and none that does not compile', async () => {
  const sha = await client.call('script', 'load', 'return ARGV[1]')
  assert.equal(sha, hash('sha1', 'return ARGV[1]'))
  const others = await Promise.all(Array.from({ length: 8 }, connect))
  for (const other of others) assert.deepEqual(await other.call('script', 'exists', String(sha), 'f'), [1, 0])
  assert.equal(await client.call('evalsha', String(sha).toUpperCase(), 0, 'x'), 'x')
  assert.equal(await client.call('script', 'flush'), 'OK')
  for (const other of others) assert.match(errorIn(await other.call('evalsha', String(sha), 0)), /^NOSCRIPT/)
  for (const other of others) other.close()
  assert.match(errorIn(await client.call('eval', 'return (', 0)), /^ERR Error compiling/)
  assert.match(errorIn(await client.call('script', 'load', 'return (')), /^ERR Error compiling/)
  assert.deepEqual(await client.call('script', 'exists', hash('sha1', 'return (')), [0])
})

test('A pipeline of scripts and commands applies in order (slow)', async () => {
  const sha = hash('sha1', increment)
  const replies = Array.from({ length: 200 }, (_, at) =>
    at % 50 === 49
      ? client.call('incr', 'ordered')
      : client.call(...(at === 0 ? ['eval', increment] : ['evalsha', sha]), 1, 'ordered'),
  )
  assert.deepEqual(
    await Promise.all(replies),
    replies.map((_, at) => at + 1),
  )
})

test('A script with an invalid key fails alone', async () => {
  const keys = ['{v}', `{v}${'x'.repeat(Limits.keyBytesMax)}`, '{v}']
  const [first, invalid, last] = await Promise.all(keys.map((key) => client.call('eval', increment, 1, key)))
  assert.deepEqual([first, last], [1, 2])
  assert.match(errorIn(invalid!), /BAD_KEY/)
})

test('Scripts and INCR on many connections lose no count (slow)', async () => {
  const counts = await Promise.all(
    Array.from({ length: 8 }, async (_, index) => {
      using own = await connect()
      const seen: Resp[] = []
      for (let round = 0; round < 10; round++)
        seen.push(await (index % 2 === 0 ? own.call('incr', 'hot') : own.call('eval', increment, 1, 'hot')))
      return seen
    }),
  )
  assert.equal(new Set(counts.flat()).size, 80)
  assert.equal(await client.call('get', 'hot'), '80')
})

test('Scripts in MULTI run in order with its commands, and not after a watched key has changed', async () => {
  const transaction = async (): Promise<Resp> => {
    void client.call('multi')
    void client.call('set', '{m}n', 10)
    void client.call('eval', increment, 1, '{m}n')
    void client.call('evalsha', 'unknown', 0)
    void client.call('incr', '{m}n')
    return client.call('exec')
  }
  await client.call('watch', '{m}guard')
  assert.deepEqual(await transaction(), ['OK', 11, { error: 'NOSCRIPT No matching script. Please use EVAL.' }, 12])
  await client.call('watch', '{m}guard')
  await client.call('mset', '{m}guard', 1, '{m}n', 0)
  assert.equal(await transaction(), null)
  assert.equal(await client.call('get', '{m}n'), '0')
})

test('A script publishes once, after its writes', async () => {
  using subscriber = await connect()
  await subscriber.call('subscribe', 'news')
  await client.call('eval', "redis.call('publish', 'news', 'script') redis.call('set', KEYS[1], 1)", 1, 'announced')
  await client.call('publish', 'news', 'command')
  assert.deepEqual(await subscriber.next(), ['message', 'news', 'script'])
  assert.deepEqual(await subscriber.next(), ['message', 'news', 'command'])
})

test('The first scripts in a database create it, and keep their order', async () => {
  using own = await connect()
  await own.call('select', 3)
  assert.equal(await own.call('eval_ro', "return redis.call('get', KEYS[1])", 1, 'ordered'), null)
  assert.deepEqual(await Promise.all([1, 2, 3].map(() => own.call('eval', increment, 1, 'ordered'))), [1, 2, 3])
})

const runaways = {
  loops: 'while true do pcall(function() while true do end end) end',
  backtracks: "string.find(string.rep('a', 200), string.rep('a*', 30) .. 'b')",
  allocates: "local all = {} while true do all[#all + 1] = string.rep('x', 1000) .. #all end",
  'recurses in C': "string.find(string.rep('a', 3e5), string.rep('a?', 3e5))",
}

for (const [what, code] of Object.entries(runaways)) {
  test(`A script that ${what} without end is stopped, changes nothing, and harms no other (slow)`, async () => {
    assert.equal(await client.call('eval', increment, 1, `{r}${what}`), 1)
    const before = client.call('eval', increment, 1, `{r}${what}`)
    const runaway = client.call('eval', `redis.call('set', KEYS[1], 1000) ${code}`, 1, `{r}${what}`)
    const behind = client.call('eval', increment, 1, `{r}${what}`)
    assert.match(errorIn(await runaway), /^ERR The script (was stopped|ran out of memory).* changed nothing$/)
    // They would fail with TRYAGAIN if the runaway had held them up beyond their deadline.
    assert.deepEqual([await before, await behind], [2, 3])
    assert.equal(await client.call('get', `{r}${what}`), '3')
  })
}

test('A transaction whose script is stopped changes nothing (slow)', async () => {
  void client.call('multi')
  void client.call('set', 'undone', 1)
  void client.call('eval', runaways.loops, 1, 'undone')
  assert.match(errorIn(await client.call('exec')), /was stopped/)
  assert.equal(await client.call('exists', 'undone'), 0)
})

// This needs the stack of a worker thread. That of the main thread is too small for optimized code.
test('The deepest nesting of C functions damages nothing (slow)', async () => {
  const nested = (depth: number, innermost: string): Promise<Resp> => {
    const script = `local function f(n) if n == 0 then return ${innermost} end
      return (string.gsub('a', 'a', function() return f(n - 1) end)) end return f(${depth})`
    return client.call('eval', script, 0)
  }
  assert.equal(await nested(60, "'inner'"), 'inner')
  assert.match(errorIn(await nested(1000, "'inner'")), /^ERR C stack overflow/)
  const deepJson = "cjson.decode_max_depth(1e9) and select(2, pcall(cjson.decode, string.rep('[', 1e5)))"
  assert.match(String(await nested(180, deepJson)), /^Found too many nested data structures/)
})

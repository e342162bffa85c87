/** Sends the same scripts to Sunwise and to a real `redis-server`, and compares the replies. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { lacksProgram, programPath } from '../../../support/facilities.ts'
import { type Resp, RespClient, startRedisServer } from '../../../support/redis.ts'
import { temporaryDirectory } from '../../../support/temporary-directory.ts'
import { TestProcess } from '../../../support/test-process.ts'
import { unusedPort } from '../../../support/unused-port.ts'
import { until } from '../../../support/wait.ts'
import { cases, seed } from '../../../tier.ts'
import { randomScript } from './random-scripts.ts'

/** One for each line. A tilde begins a new line within a script. */
const scripts = String.raw`
return {1, 2.9, -2.9, -0.5, 2^53, 2^62, 'a\0\255', true, false, {}, {{1}}, type, nil, 1}
return {KEYS[1], KEYS[2], ARGV[1], ARGV[2], #KEYS, #ARGV}
return 1, 2
return false
local nothing
return {ok = 'fine\r\nok'}
return {1, {err = 'MY error'}, {ok = 'a'}, {err = 1}}
return {err = 'plain'}
return {{double = 1.5}, {map = {a = 1}}, {set = {a = true}}, {big_number = '123'}}
return {verbatim_string = {format = 'txt', string = 'text'}}
return setmetatable({1}, {__index = function() return 2 end})
return {redis.error_reply('word'), redis.error_reply('My text'), redis.error_reply('-MY text'), redis.error_reply(1)}
return redis.status_reply('DONE')
return {redis.sha1hex(''), redis.sha1hex('a\0b'), redis.sha1hex(1)}
return {redis.replicate_commands(), redis.REPL_ALL, redis.LOG_WARNING, redis.log(redis.LOG_DEBUG, 'a')}
return {redis.call('set', KEYS[1], 1.5), redis.call('get', KEYS[1]), redis.call('get', KEYS[2]) == false}
return {redis.call('echo', 0.5), redis.call('echo', 1e15), redis.call('echo', 1e20)}
local t = {} for i = 1, 7999 do t[i] = i end return redis.call('sadd', KEYS[1], 'a', unpack(t))
local t = {1} for i = 1, 150 do t = {t} end return t
return {{verbatim_string = {format = 'txt'}}, redis.status_reply()}
error()
error(true)
return {redis.call('ping'), redis.call('PING', 'a'), #redis.call('time'), redis.call('publish', 'c', 'm')}
redis.call('set', KEYS[1], 'a', 'ex', 100) return {redis.call('ttl', KEYS[1]), redis.call('mget', KEYS[1], KEYS[2])}
redis.call('hset', KEYS[1], 'a', 1) return {redis.call('hgetall', KEYS[1]), redis.call('type', KEYS[1])}
redis.setresp(3) redis.call('hset', KEYS[1], 'a', 1) return redis.call('hgetall', KEYS[1])
redis.setresp(3) redis.call('sadd', KEYS[1], 'a') return redis.call('smembers', KEYS[1])
redis.setresp(3) return {true, false, type(redis.call('get', KEYS[1])), type(redis.call('mget', KEYS[1])[1])}
redis.setresp(4)
redis.call('hset', KEYS[1], 'a', 1)~redis.call('get', KEYS[1])~return 1
redis.call('hset', KEYS[1], 'a', 1)~return redis.call('get', KEYS[1])
redis.call('hset', KEYS[1], 'a', 1) return redis.pcall('get', KEYS[1])
redis.call('hset', KEYS[1], 'a', 1) return {pcall(redis.call, 'get', KEYS[1])}
redis.call()
redis.call('nonsense')
redis.call('get')
redis.call('set', KEYS[1], {})
return redis.pcall('set', KEYS[1], nil)
local a~return missing~
created = 1
local function fail()~error('text')~end~fail()
error('text', 0)
error(5)
error({err = 'MY text'})
error(redis.error_reply('MY text'))
local a~return a.b
assert(false, 'text')
return (
return {cjson.encode({a = {1, 2.5, 'x'}}), cjson.decode('[1,"a",{"b":null}]'), tostring(10 / 2)}
return cjson.decode('{')
return {cmsgpack.unpack(cmsgpack.pack({1, 'a', {2}})), struct.pack('>I2', 258), bit.band(12, 10)}
return {2^31, -2^31 - 1, 1799136000123, 2^53 + 2, -2^53 - 2, -2^63}
return {redis.call('incrby', KEYS[1], 2^53), redis.call('incrby', KEYS[1], 3), redis.call('decrby', KEYS[2], 2^40)}
redis.call('set', KEYS[1], 1, 'pxat', string.format('%d', 5e12)) return redis.call('pexpiretime', KEYS[1])
return {_G.redis.call('echo', 1799136000123456), loadstring('return redis.call("echo", -2^53)')(), ...}
return {tostring(cjson.null), tostring(tonumber('0x')), {ok = 'a\0b'}, {err = 'MY text\r\n'}}
local function f()~return string.format('%d', {})~end~return {f()}
error('text', 2)
redis.call = nil
return {select(2, pcall(error, {err = 'MY text'})) .. '', type(select(2, pcall(error, {err = {}})))}
return {xpcall(function() redis.call('incr', KEYS[1], 1) end, type)}
redis.call('sadd', KEYS[1], 1) error(select(2, pcall(redis.call, 'get', KEYS[1])), 0)
#!lua~return missing
#!lua flags=no-writes,allow-stale~redis.call('set', KEYS[1], 1)
#!lua flags=other~return 1
#!lua other=1~return 1
#!js~return 1
#!lua`
  .trim()
  .split('\n')
  .map((line) => line.replaceAll('~', '\n'))

const commands = [
  ...scripts.map((script) => ['eval', script, 2, '{k}a', '{k}b', 'x', '']),
  ['eval', 'return 1', -1],
  ['eval', 'return 1', 2, 'a'],
  ['eval', 'return 1', 'x'],
  ['eval_ro', "redis.call('del', KEYS[1])", 1, '{k}a'],
  ['eval_ro', "redis.call('publish', 'c', 'm')", 0],
  ['eval_ro', '#!lua\nreturn 1', 0],
  ['evalsha', 'f'.repeat(40), 0],
  ['script', 'load', 'return 1'],
  ['script', 'load', 'return ('],
  ['script', 'exists', 'e0e1f9fabfc9d4800c877a703b823ac0578ff8db', 'f'],
  ['evalsha_ro', 'e0e1f9fabfc9d4800c877a703b823ac0578ff8db', 0],
  ['script', 'flush', 'other'],
  ['script', 'flush', 'async'],
  ['script', 'kill'],
]

/** The errors of Sunwise also name their command, and then lack the full stop that some have in Redis. */
function withoutNames(reply: Resp): Resp {
  if (typeof reply !== 'object' || reply === null || !('error' in reply)) return reply
  return { error: reply.error.replace(/ The command was '.*'\.$/, '').replace(/(?<=scripts?)(: '\w+'|\.)/, '') }
}

const skip = lacksProgram('redis-server')

describe('Scripts reply as in redis-server (slow)', { skip }, () => {
  const held = new AsyncDisposableStack()
  let ports: readonly [ours: number, theirs: number]

  before(async () => {
    const server = await startRedisServer()
    held.defer(() => server.close())
    const port = await unusedPort()
    const flags = ['--bind', '127.0.0.1', '--port', `${port}`, '--save', '']
    const redis = held.use(new TestProcess([programPath('redis-server')!, ...flags], { cwd: temporaryDirectory() }))
    await until('redis-server is ready', () => redis.stdout.includes('Ready to accept'), redis.waiting())
    ports = [server.port, port]
  })
  after(() => held.disposeAsync())

  test('Replies, commands and errors are the same', async () => {
    const repliesAt = async (at: number): Promise<unknown[]> => {
      using client = await RespClient.connect(at)
      const replies: unknown[] = []
      for (const version of [2, 3]) {
        await client.call('hello', version)
        for (const args of commands) {
          await client.call('del', '{k}a', '{k}b')
          replies.push({ version, command: args.join(' '), reply: withoutNames(await client.call(...args)) })
        }
      }
      return replies
    }
    assert.deepEqual(await repliesAt(ports[0]), await repliesAt(ports[1]))
  })

  test('Random calls of the library have the same results, with numbers of every size', async () => {
    using sunwise = await RespClient.connect(ports[0])
    using redis = await RespClient.connect(ports[1])
    const random = new SeededRandom(seed)
    for (let round = 0; round < cases(5000); round++) {
      const script = randomScript(random)
      const [ours, theirs] = await Promise.all([sunwise.call('eval', script, 0), redis.call('eval', script, 0)])
      assert.ok(Array.isArray(theirs), script)
      assert.deepEqual({ script, reply: ours }, { script, reply: theirs })
    }
  })
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { commands } from '../../../../src/server/redis/command-table.ts'
import { unsupportedCommands } from '../../../../src/server/redis/commands/unsupported.ts'
import type { Resp } from '../../../support/redis.ts'
import { until } from '../../../support/wait.ts'
import { errorOf, fieldsOf, numbered, setAll, useServer } from './fixture.ts'

const connect = useServer()

test('INFO has what clients read, in the sections that they ask for (slow)', async (t) => {
  const client = await connect(t)
  const first = fieldsOf(await client.call('INFO'))
  assert.match(first['redis_version']!, /^7\.2\./)
  assert.deepEqual([first['loading'], first['role'], first['connected_clients']], ['0', 'master', '1'])
  await client.call('GET', 'k')
  const stats = fieldsOf(await client.call('INFO', 'STATS'))
  assert.equal(Number(stats['total_commands_processed']), Number(first['total_commands_processed']) + 2)
  assert.equal(await client.call('INFO', 'cluster', 'nothing'), '# Cluster\r\ncluster_enabled:0\r\n')
})

test('CONFIG GET matches patterns, and CONFIG SET is refused', async (t) => {
  const client = await connect(t)
  assert.deepEqual(await client.call('CONFIG', 'GET', 'SAVE', 'sav?', 'data*'), ['databases', '16', 'save', ''])
  assert.deepEqual(await client.call('CONFIG', 'GET', 'nothing'), [])
  assert.match(errorOf(await client.call('CONFIG', 'SET', 'save', '')), /'config\|set' is not supported/)
})

test('DBSIZE and FLUSHDB cover all pages of one database, and FLUSHALL all databases (slow)', async (t) => {
  const client = await connect(t)
  await setAll(client, ['a', 'b'])
  await client.call('SELECT', 1)
  assert.deepEqual([await client.call('DBSIZE'), await client.call('FLUSHDB')], [0, 'OK'])
  await setAll(client, numbered('{tag}', 1100))
  assert.equal(await client.call('DBSIZE'), 1100)
  const untilKeyspace = (pattern: RegExp) =>
    until(`the estimates match ${pattern}`, async () =>
      pattern.test(
        Object.entries(fieldsOf(await client.call('INFO', 'keyspace')))
          .flat()
          .join(' '),
      ),
    )
  await untilKeyspace(/^db0 keys=2,expires=0,avg_ttl=0 db1 keys=1100,expires=0,avg_ttl=0$/)
  assert.equal(fieldsOf(await client.call('INFO'))['db1'], 'keys=1100,expires=0,avg_ttl=0')
  assert.equal(errorOf(await client.call('FLUSHDB', 'LATER')), 'ERR syntax error')
  assert.equal(await client.call('FLUSHDB', 'ASYNC'), 'OK')
  assert.equal(await client.call('DBSIZE'), 0)
  await client.call('SET', 'c', 'v', 'EX', 1000)
  await untilKeyspace(/^db0 keys=2,expires=0,avg_ttl=0 db1 keys=1,expires=1,avg_ttl=(9\d{5}|1000000)$/)
  assert.equal(await client.call('FLUSHALL'), 'OK')
  await untilKeyspace(/^$/)
})

test('TIME, ROLE, MODULE LIST, MEMORY USAGE, WAIT and WAITAOF describe a single node', async (t) => {
  const client = await connect(t)
  const [seconds, micros] = ((await client.call('TIME')) as string[]).map(Number)
  assert.ok(Math.abs(1000 * seconds! + micros! / 1000 - Date.now()) < 60_000)
  assert.deepEqual(await client.call('ROLE'), ['master', 0, []])
  assert.deepEqual(await client.call('MODULE', 'LIST'), [])
  const usage = [client.call('SET', 'key', 'value'), client.call('MEMORY', 'USAGE', 'key', 'SAMPLES', 0)]
  assert.deepEqual(await Promise.all(usage), ['OK', 8])
  assert.equal(await client.call('MEMORY', 'USAGE', 'absent'), null)
  assert.equal(await client.call('WAIT', 2, 0), 0)
  assert.deepEqual(await client.call('WAITAOF', 1, 1, 0), [1, 0])
  assert.equal(errorOf(await client.call('WAIT', 1, -1)), 'ERR timeout is negative')
})

test('COMMAND describes the table', async (t) => {
  const client = await connect(t)
  const all = (await client.call('COMMAND')) as Resp[][]
  assert.equal(await client.call('COMMAND', 'COUNT'), all.length)
  const described = all.flatMap((row) => [row[0], ...(row[9] as Resp[][]).map(([name]) => name)])
  assert.deepEqual(new Set(commands.keys()).difference(new Set(described)), new Set())
  assert.deepEqual(new Set((await client.call('COMMAND', 'LIST')) as Resp[]), new Set(described))
  const [mset, absent, usage] = (await client.call('COMMAND', 'INFO', 'MSET', 'absent', 'memory|usage')) as Resp[][]
  assert.deepEqual(mset!.slice(0, 7), ['mset', -3, ['write'], 1, -1, 2, ['@write', '@string']])
  assert.deepEqual([absent, usage!.slice(3, 6)], [null, [2, 2, 1]])
  assert.deepEqual(await client.call('COMMAND', 'LIST', 'FILTERBY', 'PATTERN', 'flush*'), ['flushdb', 'flushall'])
  assert.deepEqual(await client.call('COMMAND', 'GETKEYS', 'MSET', 'a', 1, 'b', 2), ['a', 'b'])
  assert.equal(errorOf(await client.call('COMMAND', 'GETKEYS', 'PING', 'a')), 'ERR The command has no key arguments')
  assert.match(errorOf(await client.call('COMMAND', 'GETKEYS', 'GET', 'a', 'b')), /Invalid number of arguments/)
  assert.match(errorOf(await client.call('COMMAND', 'NOTHING')), /unknown subcommand/)
  assert.ok(((await client.call('ACL', 'CAT', 'dangerous')) as Resp[]).includes('flushall'))
  await client.call('HELLO', 3)
  const docs = (await client.call('COMMAND', 'DOCS', 'echo', 'absent')) as Map<Resp, Map<Resp, Resp>>
  assert.deepEqual([...docs.keys(), docs.get('echo')!.get('group')], ['echo', 'connection'])
})

test('Each unsupported command says so, unlike an unknown one', async (t) => {
  const client = await connect(t)
  for (const name of Object.values(unsupportedCommands).flat()) {
    const error = errorOf(await client.call(...name.toUpperCase().split('|'), 'k'))
    assert.ok(error.startsWith(`ERR '${name}' is not supported: `), error)
  }
  assert.match(errorOf(await client.call('NOTHING')), /^ERR unknown command/)
})

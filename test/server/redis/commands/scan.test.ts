import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { Limits, RedisLimits } from '../../../../src/config.ts'
import type { ListPage, ListRequestOptions } from '../../../../src/model/requests.ts'
import type { RedisClient } from '../../../../src/server/redis/client.ts'
import { scanCommands } from '../../../../src/server/redis/commands/scan.ts'
import { ScanCursors } from '../../../../src/server/redis/scan-cursors.ts'
import { Reservation } from '../../../../src/server/shared-budget.ts'
import { errorOf, numbered, scanAll, setAll, useServer } from './fixture.ts'

const connect = useServer()

test('A database that was never written has no keys (slow)', async (t) => {
  const client = await connect(t)
  await client.call('SELECT', 9)
  assert.deepEqual(await client.call('SCAN', 0), ['0', []])
  assert.deepEqual(await client.call('KEYS', '*'), [])
  assert.equal(await client.call('RANDOMKEY'), null)
  assert.equal(errorOf(await client.call('SCAN', 'x')), 'ERR invalid cursor')
  assert.equal(errorOf(await client.call('SCAN', 0, 'COUNT', 0)), 'ERR syntax error')
})

test('SCAN returns each key once on one connection, and honours MATCH and TYPE (slow)', async (t) => {
  const client = await connect(t)
  const [spread, tagged, odd] = [numbered('user:', 60), numbered('{t}', 60), ['a*b', 'axb', '\xff\x00']]
  await setAll(client, [...spread, ...tagged, ...odd])
  await client.call('HSET', 'user:hash', 'f', 'v')
  const assertFinds = async (options: readonly (string | number)[], keys: readonly string[]): Promise<void> =>
    assert.deepEqual((await scanAll([client], options)).sort(), keys.toSorted())
  await assertFinds([], [...spread, ...tagged, ...odd, 'user:hash'])
  await assertFinds(['MATCH', 'user:*', 'TYPE', 'string', 'COUNT', 7], spread)
  await assertFinds(['TYPE', 'HASH', 'COUNT', 1_000_000], ['user:hash'])
  await assertFinds(['MATCH', '{t}*', 'COUNT', 7], tagged)
  await assertFinds(['MATCH', '*:5[0-1]'], ['user:50', 'user:51'])
  await assertFinds(['MATCH', 'a\\*b'], ['a*b'])
  await assertFinds(['MATCH', 'x'.repeat(Limits.keyBytesMax + 1)], [])
  assert.deepEqual(await client.call('KEYS', '\xff?'), ['\xff\x00'])
})

test('An unknown cursor starts its partition again, and finishes it (slow)', async (t) => {
  const client = await connect(t)
  await client.call('SELECT', 1)
  const keys = numbered('{t}', 1200)
  await setAll(client, keys)
  const [start] = (await client.call('SCAN', 0)) as [string]
  const [cursor, first] = (await client.call('SCAN', start, 'COUNT', 5)) as [string, string[]]
  assert.equal(first.length, 5)
  const unknown = Number(cursor) + Limits.partitions
  assert.deepEqual(await client.call('SCAN', unknown, 'COUNT', 5), ['0', keys.toSorted()])
  assert.equal(((await client.call('KEYS', '*')) as string[]).length, keys.length)
})

test('A call of SCAN that fails can be repeated with its cursor (slow)', async (t) => {
  const starts: unknown[] = []
  const list = async (_user: string, _bucket: unknown, { start }: ListRequestOptions): Promise<ListPage> => {
    starts.push(start)
    throw new SunwiseError('OVERLOADED', 'Too many lists')
  }
  const scanCursors = new ScanCursors({
    listen: () => {},
    send: (_kind, _message, _awaited, done) => done(undefined, []),
  })
  const services = { list, buckets: { find: () => ({}) }, clock: { monotonicMs: () => 0 }, admission: {} }
  t.mock.method(Reservation.prototype, 'release', () => {})
  const client = {
    server: { services, scanCursors },
    recorded: {},
    database: 0,
    caller: { name: 'ada' },
  } as unknown as RedisClient
  const position = { partition: 7, after: Uint8Array.of(1) }
  const args = ['SCAN', String(scanCursors.add('ada', 0, position))]
  for (let call = 0; call < 2; call++)
    await assert.rejects(async () => await scanCommands[0]!.serve!(client, args), { code: 'OVERLOADED' })
  assert.deepEqual(starts, [position, position])
})

test('RANDOMKEY finds the only key from any partition, and chooses among several (slow)', async (t) => {
  const client = await connect(t)
  await client.call('SELECT', 2)
  const draw = async (): Promise<Set<unknown>> =>
    new Set(await Promise.all(Array.from({ length: 40 }, () => client.call('RANDOMKEY'))))
  await setAll(client, ['{t}a'])
  assert.deepEqual(await draw(), new Set(['{t}a']))
  await setAll(client, ['{t}b'])
  assert.deepEqual(await draw(), new Set(['{t}a', '{t}b']))
})

test('KEYS refuses a reply that is too large, and SCAN goes on in parts (nightly)', async (t) => {
  const client = await connect(t)
  await client.call('SELECT', 3)
  const keys = numbered(`{t}${'k'.repeat(2000)}`, Math.ceil(RedisLimits.replyBytesMax / 2000))
  await setAll(client, keys)
  assert.match(errorOf(await client.call('KEYS', '*')), /more than \d+ bytes/)
  const [cursor, first] = (await client.call('SCAN', 0, 'MATCH', '{t}*')) as [string, string[]]
  const unknown = Number(cursor) + Limits.partitions
  const [next, most] = (await client.call('SCAN', unknown, 'MATCH', '{t}*')) as [string, string[]]
  const [end, rest] = (await client.call('SCAN', next, 'MATCH', '{t}*', 'COUNT', 10_000)) as [string, string[]]
  assert.deepEqual([first.length, most.length + rest.length, end], [0, keys.length, '0'])
})

/** The default time to live of a bucket, on each path that a Redis write can take. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { connect } from '../../../src/client/connect.ts'
import { RespClient, startRedisServer } from '../../support/redis.ts'
import { patient } from '../../support/wait.ts'

/** More than 32 bits of milliseconds. */
const defaultDays = 100
const daySeconds = 86_400
const ttlMs = defaultDays * daySeconds * 1000

/** Commands between commas, and the days for which they leave the key `k`. */
type Case = readonly [lines: string, days: number | 'for ever']

const inAllBuckets: readonly Case[] = [
  ['set k 1', defaultDays],
  ['mset k 1', defaultDays],
  [`set k 1 ex ${daySeconds}, set k 2`, defaultDays],
  [`setex k ${200 * daySeconds} 1`, 200],
]
const inMergingBuckets: readonly Case[] = [
  ...inAllBuckets,
  ...['incr k', 'decr k', 'incrby k 2', 'decrby k 2', 'hset k a 1', 'hmset k a 1', 'hincrby k a 1', 'sadd k a'].flatMap(
    (line): Case[] => [
      [line, defaultDays],
      [`${line}, expire k ${daySeconds}, ${line}`, 1],
      [`${line}, persist k, ${line}`, 'for ever'],
    ],
  ),
  ['set k 1 keepttl', defaultDays],
  ['set k 1, persist k, set k 2 keepttl', 'for ever'],
  ['sadd k a, persist k, srem k a, sadd k b', defaultDays],
]
const inStrongBuckets: readonly Case[] = [
  ...inMergingBuckets,
  ...[
    'set k 1 nx',
    'setnx k 1',
    'msetnx k 1',
    'getset k 1',
    'append k a',
    'setrange k 1 a',
    'incrbyfloat k 1',
    'hsetnx k a 1',
    'hincrbyfloat k a 1',
    'sadd {k}2 a, persist {k}2, smove {k}2 k a',
    'sadd k a, persist k, sunionstore k k',
    'set k 1, getex k',
  ].map((lines): Case => [lines, defaultDays]),
  ['set k 1, getex k persist', 'for ever'],
  [`set {k}2 1 ex ${daySeconds}, rename {k}2 k`, 1],
  ['set {k}2 1, persist {k}2, copy {k}2 k', 'for ever'],
]

type Send = (client: RespClient, commands: readonly string[][]) => Promise<unknown>

const oneByOne: Send = async (client, commands) => {
  for (const args of commands) await client.callPatiently(...args)
}
const inPipeline: Send = (client, commands) => Promise.all(commands.map((args) => client.call(...args)))
const inTransaction: Send = (client, commands) => inPipeline(client, [['multi'], ...commands, ['exec']])
const inScript: Send = (client, commands) => {
  const calls = commands.map((args) => `redis.call('${args.join("', '")}')`)
  return client.callPatiently('eval', calls.join('\n'), 2, 'k', '{k}2')
}

describe('The default time to live (slow)', () => {
  let server: Awaited<ReturnType<typeof startRedisServer>>
  before(async () => {
    server = await startRedisServer()
    await using store = connect({ endpoints: [`http://127.0.0.1:${server.address.port}`], ...patient })
    await store.putBucket('db1', { consistency: 'strong', ttlMs })
    await store.putBucket('db2', { conflict: 'merge', ttlMs })
    await store.putBucket('db3', { conflict: 'lww', ttlMs })
  })
  after(() => server.close())

  for (const [kind, database, cases, ways] of [
    ['a strong', 1, inStrongBuckets, [oneByOne, inTransaction, inScript]],
    ['a merging', 2, inMergingBuckets, [oneByOne, inPipeline, inTransaction]],
    ['an available', 3, inAllBuckets, [oneByOne, inPipeline]],
  ] as const) {
    test(`In ${kind} bucket, a key that is created or replaced without an expiry gets the default`, async () => {
      using client = await RespClient.connect(server.port)
      await client.call('select', database)
      for (const send of ways) {
        for (const [lines, days] of cases) {
          await client.call('del', 'k', '{k}2')
          const commands = lines.split(', ').map((line) => line.split(' '))
          await send(client, commands)
          const seconds = Number(await client.call('ttl', 'k'))
          assert.equal(seconds === -1 ? 'for ever' : Math.round(seconds / daySeconds), days, `${send.name}: ${lines}`)
        }
      }
    })
  }
})

/** The kinds of Redis commands that the case `every-call` times. Sunwise and Valkey get the same ones. */
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import type { Redis } from 'ioredis'
import { type CallKind, type CallSizes, numbered, pick, smallValue } from './call-kind.ts'

const keyCount = 3000
const largeValue = 'x'.repeat(64 * 1024)

const tokenBucket = `
  local now, limit = tonumber(ARGV[1]), tonumber(ARGV[2])
  local state = redis.call('HMGET', KEYS[1], 'tokens', 'at')
  local tokens = math.min(limit, (tonumber(state[1]) or limit) + (now - (tonumber(state[2]) or now)) / 1000)
  redis.call('HSET', KEYS[1], 'tokens', math.max(0, tokens - 1), 'at', now)
  redis.call('PEXPIRE', KEYS[1], 60000)
  return tokens >= 1 and 1 or 0`
export const fixedWindow =
  "local count = redis.call('INCR', KEYS[1]) if count == 1 then redis.call('EXPIRE', KEYS[1], 60) end return count"
const release = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])"

const stringKey = (): string => `string:${pick(keyCount)}`
const counterKey = (): string => `counter:${pick(keyCount)}`

export async function loadRedisKeys(redis: Redis, { members }: CallSizes): Promise<void> {
  await Promise.all(numbered('string:', keyCount).map((key) => redis.set(key, smallValue)))
  await Promise.all(numbered('large:', 20).map((key) => redis.set(key, largeValue)))
  for (const size of [20, members]) {
    const names = numbered('member:', size)
    for (const key of numbered(`hash${size}:`, 20)) await redis.hset(key, ...names.flatMap((name) => [name, '100']))
    for (const key of numbered(`set${size}:`, 20)) await redis.sadd(key, ...names)
  }
}

function collectionCalls(size: number, label: string): CallKind<Redis>[] {
  const [hash, set, member] = [`hash${size}:`, `set${size}:`, 'member:']
  const field = (prefix: string): [string, string] => [prefix + pick(20), member + pick(size)]
  return [
    { name: `HGET, ${label}`, call: async (redis) => assert.ok(await redis.hget(...field(hash))) },
    { name: `HSET, ${label}`, inFlight: 8, call: (redis) => redis.hset(...field(hash), 100 + pick(900)) },
    {
      name: `HGETALL, ${label}`,
      inFlight: 4,
      call: async (redis) => assert.equal(Object.keys(await redis.hgetall(hash + pick(20))).length, size),
    },
    { name: `SISMEMBER, ${label}`, call: async (redis) => assert.equal(await redis.sismember(...field(set)), 1) },
    {
      name: `SMEMBERS, ${label}`,
      inFlight: 4,
      call: async (redis) => assert.equal((await redis.smembers(set + pick(20))).length, size),
    },
    { name: `SRANDMEMBER, ${label}`, call: async (redis) => assert.ok(await redis.srandmember(set + pick(20))) },
  ]
}

export function redisCalls({ members }: CallSizes): CallKind<Redis>[] {
  return [
    { name: 'GET', call: async (redis) => assert.equal(await redis.get(stringKey()), smallValue) },
    { name: 'SET with an expiry', call: (redis) => redis.set(stringKey(), smallValue, 'EX', 3600) },
    { name: 'INCR', call: (redis) => redis.incr(counterKey()) },
    { name: 'GET, 64 KiB', inFlight: 8, call: async (redis) => assert.ok(await redis.getBuffer(`large:${pick(20)}`)) },
    { name: 'SET, 64 KiB', inFlight: 8, call: (redis) => redis.set(`large:${pick(20)}`, largeValue) },
    {
      name: 'MGET of 20',
      inFlight: 8,
      call: async (redis) => assert.ok((await redis.mget(Array.from({ length: 20 }, stringKey))).every(Boolean)),
    },
    {
      name: 'MSET of 20',
      inFlight: 8,
      call: (redis) => redis.mset(Array.from({ length: 20 }, () => [stringKey(), smallValue]).flat()),
    },
    {
      name: 'MULTI of INCR and EXPIRE',
      call: async (redis) => {
        const key = counterKey()
        assert.deepEqual((await redis.multi().incr(key).expire(key, 60).exec())?.[1], [null, 1])
      },
    },
    { name: 'script: fixed window', call: async (redis) => assert.ok(await redis.eval(fixedWindow, 1, counterKey())) },
    {
      name: 'script: token bucket',
      call: (redis) => redis.eval(tokenBucket, 1, `bucket:${pick(keyCount)}`, Date.now(), 100),
    },
    { name: 'SET NX, and release by script', call: (redis, index) => lockAndRelease(redis, `lock:${index}`) },
    ...collectionCalls(20, '20 members'),
    ...collectionCalls(members, `${members.toLocaleString('en')} members`),
    { name: 'PUBLISH without subscribers', call: (redis) => redis.publish('news', smallValue) },
    dbsizeCall('DBSIZE, small database'),
  ]
}

const dbsizeCall = (name: string): CallKind<Redis> => ({
  name,
  inFlight: 1,
  call: async (redis) => assert.ok(await redis.dbsize()),
})

/** The number of a second database, which has only the `countedKeys`. */
export const countedDatabase = 1

export async function loadCountedKeys(redis: Redis, { countedKeys }: CallSizes): Promise<void> {
  for (let start = 0; start < countedKeys; start += 100)
    await redis.mset(numbered(`counted:${start}:`, 100).flatMap((key) => [key, '1']))
}

export function countedCalls({ countedKeys }: CallSizes): CallKind<Redis>[] {
  return [dbsizeCall(`DBSIZE, ${countedKeys.toLocaleString('en')} keys`)]
}

/** Retries every 10 ms while the lock is taken. */
export async function lockAndRelease(redis: Redis, key: string): Promise<void> {
  while ((await redis.set(key, 'holder', 'PX', 10_000, 'NX')) === null) await delay(10)
  assert.equal(await redis.eval(release, 1, key, 'holder'), 1)
}

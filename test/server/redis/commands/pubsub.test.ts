import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { RedisLimits, ThreadLimits } from '../../../../src/config.ts'
import type { Broadcasts } from '../../../../src/server/broadcasts.ts'
import type { RedisClient } from '../../../../src/server/redis/client.ts'
import { pubsubCommands } from '../../../../src/server/redis/commands/pubsub.ts'
import { HeavyWork } from '../../../../src/server/redis/heavy-work.ts'
import { SharedBudget } from '../../../../src/server/shared-budget.ts'
import { type Resp, RespClient, startRedisServer } from '../../../support/redis.ts'
import { temporaryDirectory } from '../../../support/temporary-directory.ts'
import { until } from '../../../support/wait.ts'

const password = 'correct horse battery'
const adminFile = join(temporaryDirectory(), 'admin')
writeFileSync(adminFile, `root:${password}`, { mode: 0o600 })
const server = await startRedisServer({ shards: 2, adminFile })
after(() => server.close())

async function logIn(user = 'root'): Promise<RespClient> {
  const client = await RespClient.connect(server.port)
  assert.equal(await client.call('AUTH', user, password), 'OK')
  return client
}

async function putUser(name: string, rights: object): Promise<void> {
  const headers = { authorization: `Basic ${btoa(`root:${password}`)}`, 'content-type': 'application/json' }
  const url = `http://127.0.0.1:${server.address.port}/v1/users/${name}`
  const response = await fetch(url, { method: 'PUT', headers, body: JSON.stringify({ ...rights, password }) })
  assert.ok(response.ok, await response.text())
}

const errorOf = (reply: Resp): string => (reply as { error?: string }).error ?? `no error: ${reply}`
const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

test('confirms each subscription with a count, and delivers to channels, patterns and shard channels (slow)', async () => {
  using client = await logIn()
  using publisher = await logIn()
  assert.deepEqual(await client.call('UNSUBSCRIBE'), ['unsubscribe', null, 0])
  assert.deepEqual(await client.call('SUBSCRIBE', 'news', 'news'), ['subscribe', 'news', 1])
  assert.deepEqual(await client.next(), ['subscribe', 'news', 1])
  assert.deepEqual(await client.call('PSUBSCRIBE', 'n?w*'), ['psubscribe', 'n?w*', 2])
  assert.deepEqual(await client.call('SSUBSCRIBE', 'news'), ['ssubscribe', 'news', 1])
  assert.match(errorOf(await client.call('PUBLISH', 'news', 'x')), /^ERR Can't execute 'publish'/)

  assert.equal(await publisher.call('PUBLISH', 'news', '\0\xff\r\n'), 2)
  assert.equal(await publisher.call('PUBLISH', 'other', 'x'), 0)
  assert.equal(await publisher.call('SPUBLISH', 'news', ''), 1)
  assert.deepEqual(await client.next(), ['message', 'news', '\0\xff\r\n'])
  assert.deepEqual(await client.next(), ['pmessage', 'n?w*', 'news', '\0\xff\r\n'])
  assert.deepEqual(await client.next(), ['smessage', 'news', ''])

  assert.deepEqual(await client.call('UNSUBSCRIBE', 'never'), ['unsubscribe', 'never', 2])
  assert.deepEqual(await client.call('UNSUBSCRIBE'), ['unsubscribe', 'news', 1])
  assert.deepEqual(await client.call('PUNSUBSCRIBE'), ['punsubscribe', 'n?w*', 0])
  assert.deepEqual(await client.call('SUNSUBSCRIBE'), ['sunsubscribe', 'news', 0])
  assert.equal(await client.call('PUBLISH', 'news', 'x'), 0)
})

test('RESP3 gets pushes and may send any command, and RESET unsubscribes', async () => {
  using client = await logIn()
  using publisher = await logIn()
  await client.call('HELLO', 3)
  assert.deepEqual(await client.call('SUBSCRIBE', 'three'), { push: ['subscribe', 'three', 1] })
  assert.equal(await client.call('PUBLISH', 'three', 'x'), 1)
  assert.deepEqual(await client.next(), { push: ['message', 'three', 'x'] })
  assert.equal(await client.call('RESET'), 'RESET')
  assert.equal(await publisher.call('PUBLISH', 'three', 'x'), 0)
})

test('subscribers of both threads get a pipeline in order, and are counted until they close (slow)', async () => {
  using held = new DisposableStack()
  using publisher = await logIn()
  // The kernel spreads the connections. That one thread gets all of them is very unlikely.
  const clients: RespClient[] = []
  for (const _ of upTo(20)) clients.push(held.use(await logIn()))
  for (const [index, client] of clients.entries()) {
    await client.call('SUBSCRIBE', 'all')
    await client.call('PSUBSCRIBE', `none${index % 2}*`)
    await client.call('SSUBSCRIBE', 'shard')
    assert.equal(await publisher.call('SPUBLISH', 'shard', 'x'), index + 1)
    for (const each of clients.slice(0, index + 1)) assert.deepEqual(await each.next(), ['smessage', 'shard', 'x'])
  }
  const counts = await Promise.all(upTo(100).map((index) => publisher.call('PUBLISH', 'all', index)))
  assert.deepEqual(new Set(counts), new Set([20]))
  for (const client of clients)
    for (const index of upTo(100)) assert.deepEqual(await client.next(), ['message', 'all', String(index)])

  assert.deepEqual(await publisher.call('PUBSUB', 'NUMSUB', 'shard', 'all'), ['shard', 0, 'all', 20])
  assert.deepEqual(await publisher.call('PUBSUB', 'SHARDNUMSUB', 'shard'), ['shard', 20])
  assert.deepEqual(await publisher.call('PUBSUB', 'NUMSUB'), [])
  assert.deepEqual(await publisher.call('PUBSUB', 'CHANNELS'), ['all'])
  assert.deepEqual(await publisher.call('PUBSUB', 'CHANNELS', 'a[kl]?'), ['all'])
  assert.deepEqual(await publisher.call('PUBSUB', 'CHANNELS', 'al'), [])
  assert.deepEqual(await publisher.call('PUBSUB', 'SHARDCHANNELS', '*d'), ['shard'])
  assert.equal(await publisher.call('PUBSUB', 'NUMPAT'), 2)
  held.dispose()
  await until('no subscriber is left', async () => (await publisher.call('PUBLISH', 'all', 'x')) === 0)
})

test('a script gets the number of subscribers, may act on it, and publishes and writes once (slow)', async () => {
  using held = new DisposableStack()
  using publisher = await logIn()
  const clients = await Promise.all(upTo(6).map(async () => held.use(await logIn())))
  for (const [index, client] of clients.entries())
    await client.call(
      ...[
        ['SUBSCRIBE', 'lua1'],
        ['PSUBSCRIBE', 'lua*'],
        ['SSUBSCRIBE', 'lua1'],
      ][index % 3]!,
    )
  const script = `local first = redis.call('publish', 'lua1', 'x')
    return {first, redis.call('publish', 'lua' .. first, 'x'), redis.call('spublish', 'lua1', 'x'),
      redis.call('publish', 'other', 'x'), redis.call('incr', KEYS[1])}`
  let runs = 0
  await until('all subscribers are counted', async () => {
    const reply = (await publisher.call('EVAL', script, 1, 'runs')) as number[]
    assert.equal(reply.pop(), ++runs)
    return String(reply) === '4,2,2,0'
  })
  await publisher.call('PUBLISH', 'lua1', 'end')
  for (const payload of [...Array(runs).fill('x'), 'end'])
    assert.deepEqual(await clients[0]!.next(), ['message', 'lua1', payload])
})

test('refuses long channels and large messages', async () => {
  using client = await logIn()
  const long = 'c'.repeat(RedisLimits.channelBytesMax + 1)
  assert.match(errorOf(await client.call('SUBSCRIBE', 'short', long)), /^ERR a channel or pattern may have at most/)
  assert.match(errorOf(await client.call('PUBLISH', long, 'x')), /^ERR a channel or pattern may have at most/)
  assert.match(
    errorOf(await client.call('PUBLISH', 'c', 'x'.repeat(ThreadLimits.broadcastBytesMax))),
    /^ERR .*TOO_LARGE/,
  )
  assert.equal(await client.call('PUBLISH', 'short', 'x'), 0)
})

test('publishing needs the role write, and a user who is limited to buckets has no channels (slow)', async () => {
  await putUser('reader', { role: 'read' })
  await putUser('limited', { role: 'write', buckets: ['db0'] })
  using reader = await logIn('reader')
  using limited = await logIn('limited')
  assert.match(errorOf(await reader.call('PUBLISH', 'c', 'x')), /^NOPERM/)
  assert.deepEqual(await reader.call('SUBSCRIBE', 'c'), ['subscribe', 'c', 1])
  const commands = ['SUBSCRIBE c', 'PSUBSCRIBE *', 'SSUBSCRIBE c', 'PUBLISH c x', 'SPUBLISH c x']
  for (const command of [...commands, 'PUBSUB CHANNELS', 'PUBSUB NUMSUB c', 'PUBSUB NUMPAT'])
    assert.match(errorOf(await limited.call(...command.split(' '))), /^NOPERM .* channels/)
  await putUser('reader', { role: 'read', buckets: ['db0'] })
  await assert.rejects(reader.next(), /closed/)
})

test('a subscriber that does not read is closed, and another one misses nothing (slow)', async () => {
  using slow = await logIn()
  using fast = await logIn()
  using publisher = await logIn()
  for (const client of [slow, fast]) await client.call('SUBSCRIBE', 'flood')
  slow.socket.pause()
  const payload = 'x'.repeat(256 * 1024)
  let count: Resp = 2
  for (let sent = 0; count === 2 && sent < 1000; sent++) {
    count = await publisher.call('PUBLISH', 'flood', payload)
    assert.deepEqual(await fast.next(), ['message', 'flood', payload])
  }
  assert.equal(count, 1)
  slow.socket.resume()
  await slow.closed
})

test('subscribers that get a large message in a later turn still get all messages in order (slow)', async () => {
  using held = new DisposableStack()
  const publisher = held.use(await logIn())
  const subscribers = await Promise.all(upTo(24).map(async () => held.use(await logIn())))
  for (const client of subscribers) await client.call('SUBSCRIBE', 'large')
  const payloads = ['a'.repeat(600_000), 'b', 'c'.repeat(600_000), 'd']
  const counts = await Promise.all(payloads.map((payload) => publisher.call('PUBLISH', 'large', payload)))
  assert.deepEqual(counts, [24, 24, 24, 24])
  for (const client of subscribers)
    for (const payload of payloads) assert.ok(((await client.next()) as string[])[2] === payload)
})

test('the messages of one user beyond its share wait for their turn, and those of others pass', async () => {
  const confirm: (() => void)[] = []
  const broadcasts = {
    send: (...[, , , done]: Parameters<Broadcasts['send']>) => confirm.push(() => done(undefined, [])),
  }
  const publishing = new SharedBudget(ThreadLimits.broadcastQueueBytesMax)
  const subscriberCounts = { ofOtherNodes: () => 0 }
  const shared = { services: { broadcasts }, subscriberCounts, publishing, heavyWork: new HeavyWork() }
  const { serve } = pubsubCommands.find(({ name }) => name === 'publish')!
  const publish = (user: string, message: string) => {
    const client = { server: shared, user, caller: { name: user, may: () => true }, signal: { aborted: false } }
    return serve(client as unknown as RedisClient, ['publish', 'news', message])
  }
  const replies = upTo(6).map(() => publish('mallory', 'x'.repeat(1_000_000)))
  assert.equal(confirm.length, 3)
  replies.push(publish('alice', 'x'))
  assert.equal(confirm.length, 4)
  for (const index of replies.keys()) {
    await until('the next message is sent', () => confirm.length > index)
    confirm[index]!()
  }
  assert.deepEqual([await Promise.all(replies), publishing.used], [replies.map(() => 0), 0])
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RedisLimits } from '../../../src/config.ts'
import { textOf, toBytes } from '../../../src/model/redis/binary-text.ts'
import type { Refusal } from '../../../src/model/redis/reply.ts'
import type { BroadcastListener } from '../../../src/server/broadcasts.ts'
import { Kind, Operation, type Subscriber, Subscriptions } from '../../../src/server/redis/subscriptions.ts'

function setUp() {
  let listener: BroadcastListener | undefined
  const table = new Subscriptions({
    listen: (_topic, given) => {
      listener = given
    },
  })
  const publish = (channel: string, payload = 'x') =>
    listener?.([Uint8Array.of(Operation.publish, Kind.channel), toBytes(channel), toBytes(payload)]).map(textOf)
  /** Subscribes to further names until the table refuses. */
  const fill = (client: Subscriber, kind: Kind, nameOf: (index: number) => string): string => {
    try {
      for (let index = 0; ; index++) {
        table.checkCapacity(client, kind, [nameOf(index)])
        table.add(client, kind, nameOf(index))
      }
    } catch (refusal) {
      return (refusal as Refusal).text
    }
  }
  return { table, publish, fill }
}

const subscriber = (user = '') => ({
  user,
  version: 2 as const,
  subscriptions: 0,
  resets: new Set<() => void>(),
  push: () => {},
  pushLater: () => {},
})

function reset(client: Subscriber): void {
  for (const each of [...client.resets]) each()
}

test('a thread listens only while it has subscribers', () => {
  const { table, publish } = setUp()
  const client = subscriber()
  for (const kind of Object.values(Kind)) table.add(client, kind, 'a')
  assert.deepEqual(publish('a'), ['2'])
  reset(client)
  assert.deepEqual([client.subscriptions, client.resets.size, publish('a')], [0, 0, undefined])
})

test('the memory of subscriptions is limited for a client and for the thread', () => {
  const { table, fill } = setUp()
  const longName = (index: number): string => String(index).padEnd(64 * 1024)
  const clients = Array.from({ length: RedisLimits.subscriptionBytesAllMax / RedisLimits.subscriptionBytesMax }, () =>
    subscriber(),
  )
  for (const client of clients) assert.match(fill(client, Kind.channel, longName), /this connection has too many/)
  table.checkCapacity(clients[0]!, Kind.channel, [longName(0)])
  assert.match(fill(subscriber(), Kind.channel, longName), /this node has too many/)
  reset(clients[0]!)
  assert.doesNotThrow(() => table.checkCapacity(subscriber(), Kind.channel, [longName(0)]))
})

test('patterns are limited by the work that one message can cause', () => {
  const { fill } = setUp()
  const client = subscriber()
  assert.match(
    fill(client, Kind.pattern, (index) => `*${'a'.repeat(500)}${index}`),
    /too long to match/,
  )
  assert.ok(client.subscriptions < 20)
  reset(client)
  assert.match(
    fill(client, Kind.pattern, (index) => `room:${index}:*`),
    /too long to match/,
  )
  assert.ok(client.subscriptions > 20_000)
})

test('one user cannot take all the memory or all the work of subscriptions', () => {
  const { table, fill } = setUp()
  const longName = (index: number): string => String(index).padEnd(64 * 1024)
  while (!/this node/.test(fill(subscriber('mallory'), Kind.channel, longName)));
  assert.doesNotThrow(() => table.checkCapacity(subscriber('alice'), Kind.channel, [longName(0), longName(1)]))
  const other = setUp()
  assert.match(
    other.fill(subscriber('mallory'), Kind.pattern, (index) => `*:${index}`),
    /too long to match/,
  )
  assert.doesNotThrow(() => other.table.checkCapacity(subscriber('alice'), Kind.pattern, ['*:news:today']))
})

test('a large message is copied to only a few subscribers at once', () => {
  const { table, publish } = setUp()
  const sent = { atOnce: 0, later: 0, keptBytes: 0 }
  const pushLater = (_message: unknown, bytes: number): void => {
    sent.later++
    sent.keptBytes += bytes
  }
  const client = { ...subscriber(), push: () => void sent.atOnce++, pushLater }
  for (let stars = 1; stars <= 100; stars++) table.add(client, Kind.pattern, '*'.repeat(stars))
  assert.deepEqual(publish('a', 'x'.repeat(2 ** 20)), ['100'])
  assert.deepEqual(sent, { atOnce: 4, later: 96, keptBytes: 2 ** 20 })
})

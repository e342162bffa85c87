/** Transactions that run beside the other transactions of their connection. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { toBytes } from '../../../src/model/redis/binary-text.ts'
import { hasArity, mayReturnValues } from '../../../src/model/redis/command.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { Keyspace } from '../../../src/model/redis/keyspace.ts'
import { replyBytes } from '../../../src/model/redis/reply.ts'
import { stringContent } from '../../../src/model/redis/values.ts'
import { PipelinedCommand } from '../../../src/server/redis/pipelined-command.ts'
import { randomArgs } from '../../model/redis/random-commands.ts'
import type { Resp, RespClient } from '../../support/redis.ts'
import { until } from '../../support/wait.ts'
import { errorOf } from './commands/fixture.ts'
import { RedisHarness } from './redis-harness.ts'

const send = (client: RespClient, lines: string): Promise<Resp[]> =>
  Promise.all(lines.split(', ').map((line) => client.call(...line.split(' '))))

const limit = (key: string): string => `MULTI, INCR ${key}, EXPIRE ${key} 60, EXEC`

function release(harness: RedisHarness): void {
  const held = harness.held!
  harness.held = undefined
  for (const run of held.reverse()) run()
}

test('Slot transactions: those of different slots run concurrently, and a slot keeps its order', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  harness.held = []
  const replies = send(client, ['a', 'a', 'b', 'a', 'c'].map(limit).join(', '))
  await until('one write of each slot has started', () => harness.writes >= 3)
  assert.equal(harness.writes, 3)
  release(harness)
  assert.equal((await replies).filter(Array.isArray).join(' '), '1,1 2,1 1,1 3,1 1,1')
  assert.equal(harness.admission.bodies.used, 0)
})

test('Slot transactions: they follow all earlier commands, and precede all later ones', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const held: NonNullable<RedisHarness['held']> = []
  harness.held = held
  const replies = send(client, `SET a 1, SET b 1, ${limit('c')}, ${limit('d')}, SET e 1, SET f 1`)
  for (const step of ['a', 'c', 'e']) {
    await until(`the write of ${step} and the next one have started`, () => held.length >= 2)
    held.pop()!()
    // A round trip on another connection gives the server time to start further writes.
    using other = await harness.connect()
    await other.call('PING')
    assert.equal(held.length, 1)
    held.pop()!()
  }
  await replies
  assert.equal([...harness.contents.keys()].join(''), 'badcfe')
})

test('Slot transactions: one that may have a large reply, or has other commands, runs alone', async (t) => {
  // Only MULTI and EXEC get here. The queued commands have their replies already.
  const calls = t.mock.method(PipelinedCommand.prototype, 'withCall')
  for (const command of ['GET b', 'SET b 1 get', 'GETDEL b', 'PING', 'SELECT 0']) {
    await using harness = await RedisHarness.start()
    using client = await harness.connect()
    harness.held = []
    const replies = send(client, `${limit('a')}, MULTI, INCR b, ${command}, EXEC`)
    await until('both EXECs are parsed', () => harness.writes > 0 && calls.mock.callCount() === 4)
    calls.mock.resetCalls()
    assert.equal(harness.writes, 1, command)
    release(harness)
    await replies
  }
})

test('Slot transactions: one that waits does not run in a bucket that has become available', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  harness.held = []
  const replies = send(client, `${limit('a')}, MULTI, SET a 2, SET {a}b 2, EXEC`)
  await until('both EXECs are parsed', () => harness.writes > 0 && harness.admission.requests.used === 2)
  Object.assign(harness.bucket, { consistency: 'available' })
  release(harness)
  assert.match(errorOf((await replies).at(-1)!), /^TRYAGAIN /)
  assert.equal(harness.writes, 1)
})

test('Slot transactions: a random pipeline has the replies of the same commands sent one by one', async () => {
  const random = new SeededRandom('slot transactions')
  const command = (key: string): string =>
    random
      .pick(['DECRBY # 1', 'DECRBY # 2', 'APPEND # 1', 'SET # 5', 'DEL #', 'STRLEN #', 'GET #', 'SADD # m'])
      .replace('#', key)
  const lines = Array.from({ length: 100 }, () => {
    const key = random.pick(['a', 'b', 'c'])
    if (random.chance(1, 3)) return [command(key)]
    const queued = Array.from({ length: random.below(4) }, () =>
      random.chance(1, 10) ? random.pick(['NOSUCH', 'PING', 'MULTI', 'INCR d']) : command(key),
    )
    return ['MULTI', ...queued, random.chance(1, 10) ? 'DISCARD' : 'EXEC']
  }).flat()
  await using pipelined = await RedisHarness.start()
  await using plain = await RedisHarness.start()
  using first = await pipelined.connect()
  using second = await plain.connect()
  const expected: Resp[] = []
  for (const line of lines) expected.push(...(await send(second, line)))
  assert.deepEqual(await send(first, lines.join(', ')), expected)
  assert.equal(pipelined.admission.bodies.used, 0)
})

test('Slot transactions: a command that is declared to return no values has a small reply', () => {
  const random = new SeededRandom('small replies')
  const large = '1'.repeat(2000)
  const holding = (...args: string[]) => {
    const keyspace = new Keyspace({ nowMs: 0, valueBytesMax: 1 << 20, seed: 0, contentOf: () => undefined })
    keyspace.run(dataCommands.get(args[0]!)!, args)
    return keyspace.changes.get('k')!
  }
  const contents = [
    stringContent(toBytes(`x${large}`), 0),
    holding('sadd', 'k', large),
    holding('hset', 'k', 'a', large),
  ]
  for (const command of dataCommands.values()) {
    for (let round = 0; round < 30; round++) {
      const args = randomArgs(random, command)
      if (!hasArity(command, args) || mayReturnValues(command, args)) continue
      const contentOf = () => contents[round % contents.length]
      const reply = new Keyspace({ nowMs: 0, valueBytesMax: 1 << 20, seed: 0, contentOf }).run(command, args)
      assert.ok(replyBytes(reply) < large.length, args.join(' '))
    }
  }
})

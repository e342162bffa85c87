/** A user that loses its rights loses them at once, also in the middle of its commands. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RedisLimits } from '../../../src/config.ts'
import { Caller } from '../../../src/server/auth/caller.ts'
import { commands } from '../../../src/server/redis/command-table.ts'
import type { RespClient } from '../../support/redis.ts'
import { until } from '../../support/wait.ts'
import { errorOf, numbered } from './commands/fixture.ts'
import { RedisHarness } from './redis-harness.ts'

/** Gives the user of all connections another role. */
function demote({ authenticator }: RedisHarness, role: 'monitor' | 'read'): void {
  authenticator.anonymous = new Caller({ name: 'ada', role, buckets: undefined })
  authenticator.version++
}

/** Sends commands, and returns when the first write is held. Its function lets all writes run. */
async function sendHeld(harness: RedisHarness, client: RespClient, ...lines: string[]) {
  harness.held = []
  const replies = Promise.all(lines.map((line) => client.call(...line.split(' '))))
  await until('a write has started', () => harness.held!.length > 0)
  return () => {
    const held = harness.held!
    harness.held = undefined
    for (const run of held) run()
    return replies
  }
}

test('Rights: commands that wait in a pipeline are checked again', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const release = await sendHeld(harness, client, 'SET {a}1 x', 'GET {a}2', 'SET {a}3 x', 'MSET {a}4 x {a}5 x')
  demote(harness, 'monitor')
  const [first, ...others] = await release()
  assert.equal(first, 'OK')
  for (const reply of others) assert.match(errorOf(reply), /^NOPERM/)
  assert.deepEqual([...harness.contents.keys()], ['{a}1'])
})

test('Rights: a command on many slots stops between its parts', async () => {
  await using harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  using client = await harness.connect()
  const release = await sendHeld(harness, client, `MSET ${numbered('k', 200).join(' v ')} v`)
  demote(harness, 'read')
  assert.match(errorOf((await release())[0]!), /^UNKNOWN .*FORBIDDEN/)
  assert.ok(harness.contents.size < 100, `${harness.contents.size} keys`)
})

test('Rights: EXEC runs no further command', async () => {
  await using harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  using client = await harness.connect()
  const release = await sendHeld(harness, client, 'MULTI', 'SET a 1', 'SET b 1', 'EXEC')
  demote(harness, 'read')
  await assert.rejects(release(), /closed/)
  assert.deepEqual([...harness.contents.keys()], ['a'])
})

test('Without a login, only the commands that log in, check or close a connection run (slow)', async () => {
  await using harness = await RedisHarness.start()
  harness.authenticator.anonymous = undefined
  const open = ['auth', 'hello', 'ping', 'quit', 'reset']
  for (const { name, arity } of commands.values().filter(({ name }) => !open.includes(name))) {
    using client = await harness.connect()
    const words = name.split('|')
    const args = Array.from({ length: Math.max(words.length, Math.abs(arity)) }, (_, at) => words[at] ?? '1')
    assert.match(errorOf(await client.call(...args)), /^NOAUTH/, name)
  }
})

test('An error of HELLO does not repeat a password in the wrong place', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  for (const line of ['HELLO sesame', 'HELLO 3 sesame', 'HELLO 3 AUTH sesame', 'HELLO 3 AUTH ada open sesame'])
    assert.match(errorOf(await client.call(...line.split(' '))), /^ERR (?!.*sesame)/, line)
})

test('EXEC starts no command after its deadline', async () => {
  await using harness = await RedisHarness.start()
  harness.bucket.nonAtomicMulti = true
  harness.readMs = RedisLimits.execMsMax + 1
  using client = await harness.connect()
  client.write('MULTI\r\nGET a\r\nSET b 1\r\nEXEC\r\n')
  for (const expected of ['OK', 'QUEUED', 'QUEUED']) assert.equal(await client.next(), expected)
  assert.match(JSON.stringify(await client.next()), /^\[null,{"error":"TRYAGAIN EXEC did not start/)
  assert.equal(harness.contents.size, 0)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { scratchBytesMax } from '../../../src/base/memory/scratch-bytes.ts'
import { commandText } from '../../support/redis.ts'
import { until } from '../../support/wait.ts'
import { useServer } from './commands/fixture.ts'
import { RedisHarness } from './redis-harness.ts'

const connect = useServer()

const states = [
  [],
  ['SET', '5'],
  ['SET', '9007199254740993'],
  ['SET', '9223372036854775807'],
  ['SETEX', '500', '-3'],
  ['SET', 'x'],
  ['SADD', '1'],
  ['HSET', '1', '1'],
]
const commands = [
  ['GET'],
  ['SET', ''],
  ['SET', '\xff'.repeat(scratchBytesMax + 1)],
  ...['100', '0', '-1', '01', '1.5', '999999999999999'].map((seconds) => ['SET', 'v', 'eX', seconds]),
  ['SET', 'v', 'PX', '100000'],
  ...['NX', 'nx EX 100', 'PX 100000 NX', 'NX NX', 'PX NX', 'NX PX 0', 'NX GET', 'XX EX 100', 'NX EX 100 NX'].map(
    (options) => ['SET', 'v', ...options.split(' ')],
  ),
  ['SETEX', '100', 'v'],
  ['INCR'],
  ['DECR'],
  ...['-7', '+7', '7,safe', '1:0:0', '9223372036854775807'].map((amount) => ['INCRBY', amount]),
]

test('KeyCall: a command alone does what it does in a transaction, where it is a command sequence (slow)', async (t) => {
  const client = await connect(t)
  let count = 0
  const outcomeOf = async ([first, ...state]: string[], [name, ...args]: string[], isAlone: boolean) => {
    const key = `key-call:${count++}`
    if (first !== undefined) await client.call(first, key, ...state)
    if (!isAlone) await client.call('MULTI')
    const reply = await client.call(name!, key, ...args)
    const [result] = isAlone ? [reply] : ((await client.call('EXEC')) as unknown[])
    return [result, await client.call('MGET', key), Math.ceil(Number(await client.call('TTL', key)) / 100)]
  }
  for (const state of states) {
    for (const command of commands) {
      const what = `${command.join(' ').slice(0, 40)} after ${state.join(' ')}`
      assert.deepEqual(await outcomeOf(state, command, true), await outcomeOf(state, command, false), what)
    }
  }
})

test('KeyCall: each reply of a pipeline has the value of its own key (slow)', async (t) => {
  const client = await connect(t)
  const keys = Array.from({ length: 200 }, (_, index) => `own:${index}`)
  await Promise.all(keys.map((key) => client.call('SET', key, key.padEnd(20))))
  assert.deepEqual(
    await Promise.all(keys.map((key) => client.call('GET', key))),
    keys.map((key) => key.padEnd(20)),
  )
})

test('KeyCall: a command does the same if a later one on its key joins it', async (t) => {
  const client = await connect(t)
  let count = 0
  const outcomeOf = async ([name, ...args]: string[], isJoined: boolean) => {
    const key = `joined:${count++}`
    client.write(commandText([name!, key, ...args]) + (isJoined ? commandText(['GET', key]) : ''))
    const replies = [await client.next(), await (isJoined ? client.next() : client.call('GET', key))]
    return [...replies, Math.ceil(Number(await client.call('TTL', key)) / 100)]
  }
  for (const command of commands)
    assert.deepEqual(await outcomeOf(command, true), await outcomeOf(command, false), command.join(' ').slice(0, 40))
})

test('KeyCall: a command that waits keeps its arguments when its input is freed', async () => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const held: (() => void)[] = []
  harness.held = held
  // The keys share a slot, so each write waits for the one before. The chunk is large enough to be
  // freed.
  const values = ['short', 'medium'.repeat(20), 'long'.repeat(scratchBytesMax + 1), '']
  const sets = values.map((value, at) => commandText(['SET', `{slot}${at}`, value]))
  client.write(`${sets.join('')}${commandText(['INCRBY', '{slot}n', '42'])}${commandText(['SET', 'last', 'v'])}`)
  await until('all commands are parsed', () => held.length === 2)
  harness.held = undefined
  for (const run of held) run()
  for (const reply of [...values.map(() => 'OK'), 42, 'OK']) assert.equal(await client.next(), reply)
  for (const [at, value] of values.entries()) assert.equal(await client.call('GET', `{slot}${at}`), value)
})

test('KeyCall: an inline command takes the same path as an array', async (t) => {
  await using harness = await RedisHarness.start()
  using client = await harness.connect()
  const mutate = t.mock.method(harness.router, 'mutate')
  client.write('sEt "a key" "\\xff\\n"\r\n')
  assert.equal(await client.next(), 'OK')
  assert.equal(await client.call('SET', 'other', 'text'), 'OK')
  assert.equal(mutate.mock.callCount(), 2)
  assert.equal(await client.call('GET', 'a key'), '\xff\n')
  const types = [...harness.contents.values()].map(({ contentType }) => contentType)
  assert.deepEqual(types, ['application/octet-stream', 'text/plain; charset=utf-8'])
})

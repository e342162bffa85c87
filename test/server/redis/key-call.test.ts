import assert from 'node:assert/strict'
import { test } from 'node:test'
import { scratchBytesMax } from '../../../src/base/scratch-bytes.ts'
import { useServer } from './commands/fixture.ts'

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
  ['SETEX', '100', 'v'],
  ['INCR'],
  ['DECR'],
  ...['-7', '+7', '7,safe', '1:0:0', '9223372036854775807'].map((amount) => ['INCRBY', amount]),
]

test('KeyCall: a command alone does what it does in a transaction, where it is a command sequence', async (t) => {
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

test('KeyCall: each reply of a pipeline has the value of its own key', async (t) => {
  const client = await connect(t)
  const keys = Array.from({ length: 200 }, (_, index) => `own:${index}`)
  await Promise.all(keys.map((key) => client.call('SET', key, key.padEnd(20))))
  assert.deepEqual(
    await Promise.all(keys.map((key) => client.call('GET', key))),
    keys.map((key) => key.padEnd(20)),
  )
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dataCommands } from '../../../../src/model/redis/data-commands.ts'
import { setContentType } from '../../../../src/model/versions/collection-format.ts'
import { Database } from '../database.ts'

test('Sets combine, and a stored result replaces its destination with its expiry', () => {
  const database = new Database()
  database.check(
    ['sadd a 1 2 3 3', 3],
    ['sadd b 2 3 4', 3],
    ['sinter a b', ['2', '3']],
    ['sdiff a b', ['1']],
    ['sintercard 2 a b limit 1', 1],
    ['set c v px 10', 'OK'],
    ['smove a c 1', /^-WRONGTYPE/],
    ['sunionstore c a b', 4],
    ['pttl c', -1],
    ['sinterstore a a missing', 0],
    ['exists a', 0],
  )
  assert.deepEqual(database.shown('c'), [setContentType, '["1","2","3","4"]'])
})

test('SRANDMEMBER draws each pair of members about equally often, also after changes in its transaction', () => {
  const database = new Database()
  database.run('sadd s x a y b')
  const stored = new Map(database.contents)
  const counts = new Map<string, number>()
  for (let round = 0; round < 1200; round++) {
    const keyspace = database.keyspace((key) => stored.get(key))
    const run = (...args: string[]) => keyspace.run(dataCommands.get(args[0]!)!, args)
    run('srem', 's', 'x', 'y')
    run('sadd', 's', 'c', 'd')
    const pair = (run('srandmember', 's', '2') as string[]).toSorted().join('')
    counts.set(pair, (counts.get(pair) ?? 0) + 1)
  }
  assert.deepEqual([...counts.keys()].sort(), ['ab', 'ac', 'ad', 'bc', 'bd', 'cd'])
  for (const [pair, count] of counts) assert.ok(count > 150 && count < 250, `${pair}: ${count}`)
})

test('SPOP removes what it returns, and SRANDMEMBER repeats members only for a negative count', () => {
  const database = new Database()
  const members = [...'abcdef']
  const listOf = (line: string): string[] => database.run(line) as string[]
  database.run(['sadd', 's', ...members])
  assert.deepEqual([...new Set(listOf('srandmember s -200'))].sort(), members)
  for (let round = 0; round < 20; round++) assert.equal(new Set(listOf('srandmember s 5')).size, 5)
  database.check(['srandmember s -4611686018427387904', /ask for less/])
  assert.deepEqual([...listOf('spop s 4'), ...listOf('smembers s')].sort(), members)
  database.check(['scard s', 2])
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Turns } from '../../../../src/server/redis/scripts/turns.ts'

test('Turns: one user leaves a place, and a free place goes to the user with the fewest', async () => {
  const turns = new Turns(3)
  const started: string[] = []
  const ends = new Map<string, () => void>()
  const add = (...names: string[]): Promise<void> => {
    for (const name of names) {
      void turns.take(name[0]!, () => {
        started.push(name)
        return new Promise<void>((resolve) => ends.set(name, resolve))
      })
    }
    return setImmediate()
  }
  await add('a1', 'a2', 'a3', 'a4')
  assert.deepEqual(started, ['a1', 'a2'])
  await add('b1', 'b2', 'c1')
  assert.deepEqual(started, ['a1', 'a2', 'b1'])
  for (const name of ['a1', 'b1', 'c1']) await setImmediate(ends.get(name)!())
  assert.deepEqual(started.slice(3), ['c1', 'b2', 'a3'])
})

test('Turns: a task that fails frees its place', async () => {
  const turns = new Turns(2)
  await assert.rejects(turns.take('a', () => Promise.reject(new Error('Failed'))))
  assert.equal(await turns.take('a', async () => 'next'), 'next')
})

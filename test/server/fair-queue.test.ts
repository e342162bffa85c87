import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { anonymous } from '../../src/cluster/topology/requester.ts'
import { FairQueue } from '../../src/server/fair-queue.ts'

test('FairQueue: one user leaves a place, and a free place goes to the user with the fewest', async () => {
  const queue = new FairQueue({ capacity: 3 })
  const started: string[] = []
  const ends = new Map<string, () => void>()
  const add = (...names: string[]): Promise<void> => {
    for (const name of names) {
      void queue.run(name[0]!, () => {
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

test('FairQueue: a task that fails frees its place', async () => {
  const queue = new FairQueue({ capacity: 2 })
  await assert.rejects(queue.run('a', () => Promise.reject(new Error('Failed'))))
  assert.equal(await queue.run('a', async () => 'next'), 'next')
})

test('FairQueue: a task is refused if it waits too long, and a smaller one then starts', async () => {
  const queue = new FairQueue()
  let free = 3
  const run = (size: number, waitMs: number, ended = Promise.resolve()): Promise<void> =>
    queue.run(anonymous.name, () => ended, {
      waitMs,
      resources: {
        tryReserve() {
          if (size > free) return false
          free -= size
          return true
        },
        release() {
          free += size
        },
      },
    })
  const first = Promise.withResolvers<void>()
  const [running, large, small] = [run(2, 1, first.promise), run(2, 1), run(1, 60_000)]
  assert.equal(free, 1, 'The small task waits behind the large one')
  await assert.rejects(large, { code: 'OVERLOADED' })
  await small
  first.resolve()
  await running
  assert.equal(free, 3)
})

test('A waiting task leaves the queue when its signal aborts', async () => {
  const queue = new FairQueue()
  const closing = new AbortController()
  const waiting = queue.reserve('alice', () => false, 60_000, closing.signal)
  closing.abort()
  await assert.rejects(waiting, { code: 'OVERLOADED', outcome: 'none' })
  assert.equal(queue.hasWaiting('alice'), false)
})

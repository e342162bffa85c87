import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { RedisLimits } from '../../../../src/config.ts'
import { ScriptThreads } from '../../../../src/server/redis/scripts/script-threads.ts'

const borrowAll = (threads: ScriptThreads) =>
  Promise.all(Array.from({ length: RedisLimits.scriptThreadsMax }, () => threads.borrow()))

test('Script threads: a call takes the first thread that is free, not the one that it has started (slow)', async () => {
  const threads = new ScriptThreads()
  const first = await threads.borrow()
  const waiting = threads.borrow()
  threads.giveBack(first)
  assert.equal(await waiting, first)
})

test('Script threads: a thread that fails rejects its batch, and makes room for another (slow)', async () => {
  const threads = new ScriptThreads()
  const all = await borrowAll(threads)
  const waiting = threads.borrow()
  // A request's timer would keep the process running.
  const timer = setInterval(() => {}, 1000)
  await assert.rejects(all[0]!.run([null as never]), TypeError).finally(() => clearInterval(timer))
  threads.giveBack(all[0]!)
  const next = await waiting
  assert.deepEqual([all.includes(next), next.hasEnded, all[0]!.hasEnded], [false, false, true])
})

test('Script threads: all but the latest end when they are idle (slow)', async (t) => {
  const threads = new ScriptThreads()
  const all = await borrowAll(threads)
  await setImmediate()
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] })
  t.mock.method(performance, 'now', () => Date.now())
  for (const thread of all) threads.giveBack(thread)
  t.mock.timers.tick(10_000)
  assert.deepEqual(
    all.map(({ hasEnded }) => hasEnded),
    all.map((thread) => thread !== all.at(-1)),
  )
})

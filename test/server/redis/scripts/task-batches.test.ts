/** Batches on the real pool. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { scriptOf } from '../../../../src/server/redis/scripts/script.ts'
import { ScriptPool, type TaskOutcome } from '../../../../src/server/redis/scripts/script-pool.ts'
import type { ScriptTask, TaskResult } from '../../../../src/server/redis/scripts/task.ts'
import { TaskBatches } from '../../../../src/server/redis/scripts/task-batches.ts'

const pool = new ScriptPool()
/** The owners of the tasks in each batch. */
let sent: string[][] = []
const batches = new TaskBatches({
  run: (tasks, onCut) => {
    sent.push(tasks.map(({ owner }) => owner))
    return pool.run(tasks, onCut)
  },
})

function taskOf(owner: string, sources: readonly string[], args: readonly string[] = []): ScriptTask {
  const jobOf = (source: string) =>
    ({ version: 2, calls: [{ script: scriptOf(source), keys: [], args, access: 'write' }] }) as const
  return { owner, jobs: sources.map(jobOf), contents: new Map(), seed: 1, nowMs: 0, valueBytesMax: 99 }
}

const run = (user: string, ...sources: string[]) => batches.run(user, () => taskOf(user, sources))
const replyOf = (outcome: TaskOutcome | undefined) => (outcome as TaskResult).results[0]!.replies[0]
const numbers = Array.from({ length: 20 }, (_, index) => index)

test('Task batches: the tasks that a user starts together share a batch, and each gets its own result (slow)', async () => {
  sent = []
  const outcomes = await Promise.all(numbers.map((number) => run(number % 2 ? 'ada' : 'eve', `return ${number}`)))
  assert.deepEqual(
    outcomes.map(replyOf),
    numbers.map((number) => `:${number}\r\n`),
  )
  assert.deepEqual(sent.slice(0, 2), [Array(10).fill('eve'), Array(10).fill('ada')])
})

test('Task batches: a task that is no longer wanted is left out, and large tasks are sent apart', async () => {
  sent = []
  const large = () => taskOf('ada', ['return #ARGV[1]'], ['x'.repeat(300_000)])
  const outcomes = await Promise.all([() => undefined, large, large].map((prepare) => batches.run('ada', prepare)))
  assert.deepEqual([outcomes[0], ...outcomes.slice(1).map(replyOf)], [undefined, ':300000\r\n', ':300000\r\n'])
  assert.deepEqual(sent, [['ada'], ['ada']])
})

test('Task batches: the tasks before and behind an endless script do not wait until it is stopped (slow)', async () => {
  // Two threads must have started, because that can take longer than the script's limit.
  await Promise.all([run('ada', 'for i = 1, 1e7 do end'), run('eve', 'for i = 1, 1e7 do end')])
  let isStopped = false
  const short = async (number: number) => [replyOf(await run('ada', `return ${number}`)), isStopped]
  const before = numbers.map(short)
  const endless = run('ada', 'return 1', 'while true do end').finally(() => {
    isStopped = true
  })
  const behind = numbers.map(short)
  const expected = numbers.map((number) => [`:${number}\r\n`, false])
  assert.deepEqual([await Promise.all(before), await Promise.all(behind)], [expected, expected])
  assert.deepEqual(await endless, { stopped: 1 })
})

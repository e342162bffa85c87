import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ThreadUsage } from '../../../../src/node/monitoring/load/thread-usage.ts'

test('Thread usage: it tells a lack of cores from a busy shard and a pause, and forgets after a minute', () => {
  const usage = new ThreadUsage()
  const sample = (nowMs: number, waitMs: number, shardMs: number): void =>
    usage.sample(
      [
        { runMs: 0, waitMs },
        { runMs: shardMs, waitMs: 0 },
      ],
      nowMs,
    )
  sample(0, 0, 0)
  sample(500, 250, 0)
  sample(1000, 500, 0)
  sample(1500, 500, 450)
  sample(4500, 500, 450)
  // The shard has restarted.
  sample(5000, 500, 10)
  assert.deepEqual(
    [usage.periods('starved'), usage.periods('busy'), usage.periods('paused')],
    [[[0, 1000]], [[1000, 1500]], [[1500, 4500]]],
  )
  assert.deepEqual(usage.shares(), { nodeThreadShare: 0, shardShare: 0.09, coreWaitShare: 0.1 })
  sample(65_000, 500, 10)
  assert.deepEqual([usage.periods('starved'), usage.shares()!.coreWaitShare], [[], 0])
})

test('Thread usage: a system that counts nothing has no figures', () => {
  const usage = new ThreadUsage()
  for (const nowMs of [0, 5000]) usage.sample([undefined, undefined], nowMs)
  assert.deepEqual([usage.shares(), usage.periods('paused')], [undefined, []])
})

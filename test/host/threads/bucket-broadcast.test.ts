import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { BucketBroadcast } from '../../../src/host/threads/bucket-broadcast.ts'

test('BucketBroadcast.broadcast() resolves when every running worker has taken the table', async () => {
  const workers = [
    { isUp: true, bucketsTaken: 0 },
    { isUp: true, bucketsTaken: 0 },
    { isUp: false, bucketsTaken: 0 },
  ]
  const news = new BucketBroadcast(workers, () => {})
  const reported: number[] = []
  for (const version of [1, 2]) void news.broadcast([], 5).then(() => reported.push(version))
  workers[0]!.bucketsTaken = 2
  news.settle()
  await nextIteration()
  assert.deepEqual(reported, [])
  workers[1]!.bucketsTaken = 1
  news.settle()
  await nextIteration()
  assert.deepEqual(reported, [1])
  workers[1]!.isUp = false
  news.settle()
  await nextIteration()
  assert.deepEqual(reported, [1, 2])
})

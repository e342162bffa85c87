import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { MetadataBroadcast } from '../../src/threads/metadata-broadcast.ts'

test('MetadataBroadcast.broadcast() resolves when every running worker has taken the table', async () => {
  const workers = [
    { isUp: true, metadataTaken: 0 },
    { isUp: true, metadataTaken: 0 },
    { isUp: false, metadataTaken: 0 },
  ]
  const news = new MetadataBroadcast(workers, () => {})
  const metadata = { buckets: [], bucketsBelow: 5, users: [], tokens: [], usersVersion: 0 }
  const reported: number[] = []
  for (const version of [1, 2]) void news.broadcast(metadata).then(() => reported.push(version))
  workers[0]!.metadataTaken = 2
  news.settle()
  await nextIteration()
  assert.deepEqual(reported, [])
  workers[1]!.metadataTaken = 1
  news.settle()
  await nextIteration()
  assert.deepEqual(reported, [1])
  workers[1]!.isUp = false
  news.settle()
  await nextIteration()
  assert.deepEqual(reported, [1, 2])
})

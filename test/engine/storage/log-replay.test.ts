import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hintBucketId } from '../../../src/config.ts'
import { isObsolete } from '../../../src/engine/storage/log-replay.ts'

test('isObsolete() holds for flushed segments, deleted buckets, and dropped partitions except their hints', () => {
  const store = {
    options: { isRetiredBucket: (bucketId: number) => bucketId === 2 },
    tables: { flushedThrough: 4 },
    partitions: { dropped: new Set([7]) },
  }
  const cases = [
    { sequence: 5, partition: 0, bucketId: 1, expected: false },
    { sequence: 4, partition: 0, bucketId: 1, expected: true },
    { sequence: 5, partition: 0, bucketId: 2, expected: true },
    { sequence: 5, partition: 7, bucketId: 1, expected: true },
    { sequence: 5, partition: 7, bucketId: hintBucketId, expected: false },
  ]
  for (const each of cases)
    assert.equal(isObsolete(store, each.sequence, each.partition, each.bucketId), each.expected, JSON.stringify(each))
})

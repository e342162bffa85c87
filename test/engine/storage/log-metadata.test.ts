import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkLogOwner } from '../../../src/engine/storage/log-metadata.ts'

test('checkLogOwner() accepts only the log of the same shard, with the same number of shards', () => {
  const options = { directory: 'log', shard: 1, shards: 2 }
  assert.equal(checkLogOwner({ shard: 1, shards: 2 }, options), undefined)
  const cases = [
    [{ shard: 0, shards: 2 }, /holds the log of shard 0 of 2, not that of shard 1 of 2/],
    [{ shard: 1, shards: 4 }, /holds the log of shard 1 of 4/],
    [undefined, /holds an unreadable head/],
  ] as const
  for (const [head, message] of cases) assert.match(checkLogOwner(head, options)!.message, message)
})

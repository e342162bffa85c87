import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../src/config.ts'
import type { ListPage } from '../../src/replication/requests.ts'
import { ListQueue } from '../../src/server/list-queue.ts'
import { strongBucket } from '../support/shard-fixture.ts'

test('The pages of one user wait beyond its share, and those of another pass them', () => {
  const running: (() => void)[] = []
  const queue = new ListQueue({ list: (_, __, done) => void running.push(() => done(undefined, {} as ListPage)) }, 2)
  const ended: string[] = []
  const list = (user: string): void =>
    queue.list(user, strongBucket, { limit: 1, values: false }, (error) => ended.push(error?.code ?? user))
  for (let count = 0; count < 100; count++) list('mallory')
  assert.equal(running.length, (Limits.userShare * Limits.listsPendingMax) / 2)
  list('alice')
  running.pop()!()
  assert.deepEqual(ended, ['alice'])
  while (running.length > 0) running.shift()!()
  assert.deepEqual(ended.slice(1), Array(100).fill('mallory'))
})

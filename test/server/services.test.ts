import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { ConnectionLimits, Limits } from '../../src/config.ts'
import type { ListPage } from '../../src/model/requests.ts'
import { queuedList } from '../../src/server/services.ts'
import { strongBucket } from '../support/engine/shard-fixture.ts'

test('The pages of one user wait beyond its share, and those of another pass them', async () => {
  const running: (() => void)[] = []
  const listPage = queuedList({ list: (_, __, done) => void running.push(() => done(undefined, {} as ListPage)) }, 2)
  const ended: string[] = []
  const list = (user: string): void =>
    void listPage(user, strongBucket, { limit: 1, values: false }).then(() => ended.push(user))
  for (let count = 0; count < 100; count++) list('mallory')
  assert.equal(running.length, (ConnectionLimits.userShare * Limits.listsPendingMax) / 2)
  list('alice')
  await setImmediate(running.pop()!())
  assert.deepEqual(ended, ['alice'])
  while (running.length > 0) await setImmediate(running.shift()!())
  assert.deepEqual(ended.slice(1), Array(100).fill('mallory'))
})
